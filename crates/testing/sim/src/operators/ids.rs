//! Workload and checker for the controller's id and timestamp allocation. Nodes request ranges all the time. No two
//! ranges may overlap, and a range must be above all that were allocated before it was requested.
//!
//! A request to a node that dies may stay unanswered. All others must be answered in the liveness phase. Some requests
//! try to bootstrap the cluster again (PS-08) or to register under another store's id (P7), and must be refused.
//!
//! Codes such as P7 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::{
    Answer, CommandError, ControlCommand, FirstState, ForwardBody, Labels, Query, StoreRecord,
};
use quorate_storage::{Identity, Incarnation, StoreId};
use quorate_store::rsm::CONTROLLER;
use quorate_store::{ClientOutcome, ClientRequest, Input, ReadFrom, RequestId, RouteMode, Target};

use super::questions::Questions;
use crate::cluster::{Cluster, Event};
use crate::rng::{Rng, mix};
use crate::violation::Violation;

/// The first request id, above those of `placement`.
pub(super) const FIRST: u64 = 7 << 60;
/// Two in this many requests are invalid and must be refused.
const REFUSED: u64 = 16;

/// The timeout of a request for timestamps, in milliseconds.
const TIMEOUT_MS: u32 = 2_000;

const UNIQUE: &str = "ids are given once and rise";
const TIMESTAMPS: &str = "timestamps are given once and rise";
const ONCE: &str = "a cluster begins once";
const IDENTITY: &str = "a store's id belongs to one incarnation";

/// The requests in flight and the ranges allocated so far.
pub(crate) struct Ids {
    /// A separate random stream.
    rng: Rng,
    questions: Questions<Asked>,
    given: Given,
    timestamps: Given,
}

/// The allocated ranges, as a map from start to exclusive end.
#[derive(Default)]
struct Given(BTreeMap<u64, u64>);

impl Given {
    /// The end of the highest range.
    fn end(&self) -> u64 {
        self.0.last_key_value().map_or(0, |(_, end)| *end)
    }

    /// The number of ranges.
    fn count(&self) -> u64 {
        self.0.len() as u64
    }

    /// Checks and records a range. `above` is the value of `end()` when the range was requested.
    fn give(&mut self, property: &'static str, first: u64, count: u32, above: u64) -> Result<(), Violation> {
        let end = first + u64::from(count);
        let before = self.0.range(..end).next_back();
        if let Some((other, other_end)) = before.filter(|(_, other_end)| **other_end > first) {
            let detail = format!("{first}..{end} was given, and {other}..{other_end} before");
            return Violation::err(property, detail);
        }
        if first < above {
            let detail = format!("{first}..{end} was asked for when all below {above} had been given");
            return Violation::err(property, detail);
        }
        self.0.insert(first, end);
        Ok(())
    }
}

/// What the controller is asked for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Intent {
    Ids(u32),
    Timestamps(u32),
    /// A second bootstrap.
    Begin,
    /// A registration under the id of this node's store, with a different incarnation.
    Impostor(usize),
}

struct Asked {
    intent: Intent,
    /// The end of the highest range when the request was sent.
    above: u64,
}

impl Ids {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            rng: Rng::new(mix(seed, FIRST)),
            questions: Questions::new(FIRST),
            given: Given::default(),
            timestamps: Given::default(),
        }
    }

    /// The number of unanswered requests to running nodes.
    pub(crate) fn under_way(&self) -> usize {
        self.questions.len()
    }

    /// The number of allocated id ranges.
    pub(crate) fn given(&self) -> u64 {
        self.given.count()
    }

    /// The number of allocated timestamp ranges.
    pub(crate) fn timestamps_given(&self) -> u64 {
        self.timestamps.count()
    }

    /// The highest id that was given.
    pub(crate) fn last(&self) -> Option<u64> {
        self.given.end().checked_sub(1)
    }

    /// Forgets the requests to a node that died.
    pub(super) fn lost(&mut self, node: usize) {
        self.questions.lost(node);
    }

    pub(super) fn answered(
        &mut self,
        node: usize,
        id: RequestId,
        outcome: &ClientOutcome,
    ) -> Result<(), Violation> {
        let Asked { intent, above } = self.questions.answered(node, id)?;
        match (intent, outcome) {
            (Intent::Begin, ClientOutcome::Done(Answer::Error(CommandError::AlreadyBootstrapped)))
            | (
                Intent::Impostor(_),
                ClientOutcome::Done(Answer::Error(
                    CommandError::OtherIncarnation | CommandError::StoreRemoved,
                )),
            ) => Ok(()),
            (Intent::Begin, other) => Violation::err(ONCE, format!("a second bootstrap got {other:?}")),
            (Intent::Impostor(of), other) => {
                let detail = format!("whoever came as store {} got {other:?}", of + 1);
                Violation::err(IDENTITY, detail)
            }
            (Intent::Ids(count), ClientOutcome::Done(Answer::Int(first))) => {
                self.given.give(UNIQUE, *first as u64, count, above)
            }
            (Intent::Timestamps(count), ClientOutcome::Done(Answer::Int(first))) => {
                self.timestamps.give(TIMESTAMPS, *first as u64, count, above)
            }
            (Intent::Timestamps(count), ClientOutcome::Done(other)) => {
                let detail = format!("{count} timestamps were asked for, and the answer is {other:?}");
                Violation::err(TIMESTAMPS, detail)
            }
            // The request timed out without a leader.
            (Intent::Timestamps(_), _) => Ok(()),
            (Intent::Ids(count), other) => {
                let detail = format!("{count} ids were asked for, and the answer is {other:?}");
                Violation::err(UNIQUE, detail)
            }
        }
    }

    /// Sends a random request through a random node, and schedules the next one.
    pub(crate) fn take(&mut self, cluster: &mut Cluster) {
        let Some(most_us) = cluster.sim.plan.load.take_ids_us_max else {
            return;
        };
        if cluster.sim.is_healing {
            return;
        }
        let nodes = cluster.nodes.len() as u64;
        let node = self.rng.below(nodes) as usize;
        let other = self.rng.below(nodes) as usize;
        let (kind, count) = (self.rng.below(REFUSED), self.rng.range(1, 5) as u32);
        let next_us = self.rng.below(most_us);
        let intent = match kind {
            0 => Intent::Begin,
            // Only after the real store has registered.
            1 if cluster.nodes[other].is_registered() => Intent::Impostor(other),
            2..8 => Intent::Timestamps(count * 100),
            _ => Intent::Ids(count),
        };
        self.ask(cluster, node, intent);
        cluster.sim.after(next_us, Event::TakeIds);
    }

    /// Sends a request to the controller through a node. Does nothing if the node is down.
    pub(crate) fn ask(&mut self, cluster: &mut Cluster, node: usize, intent: Intent) {
        if !cluster.nodes[node].is_up() {
            return;
        }
        let above = match intent {
            // With broken leases, a deposed leader may return lower timestamps.
            Intent::Timestamps(_) if cluster.sim.plan.lease_reads_may_be_stale() => 0,
            Intent::Timestamps(_) => self.timestamps.end(),
            _ => self.given.end(),
        };
        let id = self.questions.ask(node, Asked { intent, above });
        let command = match intent {
            Intent::Timestamps(count) => {
                cluster.sim.record(&[18, node as u64, id.0], || {
                    format!("n{} asks for {count} timestamps", node + 1)
                });
                let request = ClientRequest {
                    id,
                    stream: id.0,
                    target: Target::Shard(CONTROLLER),
                    body: ForwardBody::Read(Query::Timestamps { count }),
                    session: None,
                    mode: RouteMode::Proxy,
                    read_from: ReadFrom::Leader,
                    timeout_ms: TIMEOUT_MS,
                    limit_ms: None,
                    client: None,
                };
                return cluster.input(node, Input::Client(request));
            }
            Intent::Ids(count) => ControlCommand::AllocateIds { count },
            Intent::Begin => ControlCommand::Bootstrap(FirstState {
                cluster: cluster.nodes[node].identity.cluster,
                stores: vec![StoreId(1)],
                shards: 1,
                replicas: 1,
                next_id: 1000,
            }),
            Intent::Impostor(of) => {
                let Identity {
                    store, incarnation, ..
                } = cluster.nodes[of].identity;
                ControlCommand::Register(StoreRecord {
                    store,
                    incarnation: Incarnation(incarnation.0 + 1),
                    client: Bytes::new(),
                    peer: Bytes::new(),
                    http: Bytes::new(),
                    labels: Labels::new(),
                    roles: Default::default(),
                })
            }
        };
        cluster.sim.record(&[17, node as u64, id.0], || {
            format!("n{} asks the controller: {command:?}", node + 1)
        });
        cluster.input(node, Input::AskController { id, command });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(ids: &mut Ids, intent: Intent) -> RequestId {
        let above = ids.given.end();
        ids.questions.ask(0, Asked { intent, above })
    }

    fn given(first: i64) -> ClientOutcome {
        ClientOutcome::Done(Answer::Int(first))
    }

    #[test]
    fn ids_that_overlap_or_fall_are_found() {
        let mut ids = Ids::new(1);
        let early = asked(&mut ids, Intent::Ids(2));
        let first = asked(&mut ids, Intent::Ids(3));
        ids.answered(0, first, &given(10)).unwrap();
        // This was requested before the other was answered, so it may be lower.
        ids.answered(0, early, &given(8)).unwrap();
        for (count, wrong) in [(1, 12), (5, 6), (3, 10), (1, 7)] {
            let id = asked(&mut ids, Intent::Ids(count));
            let found = ids.answered(0, id, &given(wrong)).unwrap_err();
            assert_eq!(found.property, UNIQUE, "{count} from {wrong}");
        }
        let id = asked(&mut ids, Intent::Ids(1));
        ids.answered(0, id, &given(13)).unwrap();
        assert!(ids.answered(0, id, &given(14)).is_err(), "answered twice");
    }

    #[test]
    fn timestamps_that_come_twice_or_fall_are_found() {
        let mut given = Given::default();
        given.give(TIMESTAMPS, 100, 10, 0).unwrap();
        for (wrong, above) in [(109, 0), (95, 0), (99, 0), (200, 210)] {
            let found = given.give(TIMESTAMPS, wrong, 10, above).unwrap_err();
            assert_eq!(found.property, TIMESTAMPS, "{wrong}");
        }
        given.give(TIMESTAMPS, 90, 10, 0).unwrap();
        assert_eq!(given.end(), 110);
    }

    #[test]
    fn a_second_beginning_is_found() {
        let mut ids = Ids::new(1);
        let refused = ClientOutcome::Done(Answer::Error(CommandError::AlreadyBootstrapped));
        let id = asked(&mut ids, Intent::Begin);
        ids.answered(0, id, &refused).unwrap();
        let id = asked(&mut ids, Intent::Begin);
        let done = ClientOutcome::Done(Answer::Ok);
        assert_eq!(ids.answered(0, id, &done).unwrap_err().property, ONCE);
    }

    #[test]
    fn an_impostor_that_is_taken_in_is_found() {
        let mut ids = Ids::new(1);
        let refused = ClientOutcome::Done(Answer::Error(CommandError::OtherIncarnation));
        let id = asked(&mut ids, Intent::Impostor(2));
        ids.answered(0, id, &refused).unwrap();
        let id = asked(&mut ids, Intent::Impostor(2));
        let done = ClientOutcome::Done(Answer::Ok);
        assert_eq!(ids.answered(0, id, &done).unwrap_err().property, IDENTITY);
    }
}

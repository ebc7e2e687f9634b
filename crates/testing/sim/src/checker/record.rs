//! Records the simulated clients' requests and answers as a history, which the linearizability checker checks at the
//! end of the run. Commands on *key groups* (keys with one hash tag) go to `Groups` instead. The `Witness` records
//! what the shards apply, which shortens the checker's search.
//!
//! Times are in nanoseconds: the virtual microsecond, plus a counter that orders the events within it. Keys that were
//! changed by a command which the model does not cover are left out.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_proto::{ForwardBody, Op};
use quorate_raft::{Entry, Index};
use quorate_storage::ShardId;
use quorate_store::{ClientOutcome, RequestId, Target};

use super::groups::Groups;
use super::meaning::{Meaning, meaning, told};
use super::witness::Witness;
use crate::counts::GroupCounts;
use crate::linearizability::{Budget, History, OperationId, Unit, Verdict};
use crate::violation::Violation;

/// The checker's budget for one run. There is no time limit, because the verdict must not depend on the machine.
const BUDGET: Budget = Budget {
    steps: 5_000_000,
    bytes: 256 << 20,
    time: None,
};

/// Records the history of a run.
#[derive(Debug)]
pub(crate) struct Recorder {
    history: History,
    /// The requests in flight.
    under_way: BTreeMap<RequestId, (OperationId, ForwardBody)>,
    /// Keys that were changed by a command which the model does not cover.
    beyond_the_model: BTreeSet<Bytes>,
    stale_reads: bool,
    now_ns: u64,
    witness: Witness,
    groups: Groups,
}

impl Recorder {
    /// With `stale_reads`, reads need not be linearizable and are left out.
    pub(crate) fn new(stale_reads: bool) -> Self {
        Self {
            history: History::new(Unit::Nanoseconds),
            under_way: BTreeMap::new(),
            beyond_the_model: BTreeSet::new(),
            stale_reads,
            now_ns: 0,
            witness: Witness::default(),
            groups: Groups::default(),
        }
    }

    fn tick(&mut self, now_us: u64) -> u64 {
        self.now_ns = (self.now_ns + 1).max(now_us * 1000);
        self.now_ns
    }

    /// Records that a client sends a request.
    pub(crate) fn invoked(
        &mut self,
        now_us: u64,
        client: u64,
        id: RequestId,
        target: Target,
        body: &ForwardBody,
    ) {
        let at = self.tick(now_us);
        if self.groups.invoked(at, client, id, body) {
            return;
        }
        let is_read = matches!(body, ForwardBody::Read(_));
        // Only requests to shard 0 (the controller's) have no slot. They are left out, because the workload flushes
        // that shard now and then.
        if !matches!(target, Target::Slot(_)) || (is_read && self.stale_reads) {
            return;
        }
        match meaning(body) {
            Meaning::Command(key, command) => {
                let operation = self.history.invoke(client, key, command, at);
                self.under_way.insert(id, (operation, body.clone()));
            }
            Meaning::Nothing => {}
            Meaning::Beyond(keys) => self.beyond_the_model.extend(keys),
        }
    }

    /// Records an answer. A request that is never answered keeps an unknown outcome.
    pub(crate) fn answered(&mut self, now_us: u64, id: RequestId, outcome: &ClientOutcome) {
        let at = self.tick(now_us);
        self.groups.answered(at, id, outcome);
        let Some((id, body)) = self.under_way.remove(&id) else {
            return;
        };
        match outcome {
            ClientOutcome::Done(answer) => self.history.done(id, at, told(&body, answer)),
            ClientOutcome::Redirect { .. } | ClientOutcome::NotApplied(_) => self.history.not_applied(id, at),
            ClientOutcome::Unknown(_) => {}
        }
    }

    /// Records the first time that any replica applies an entry.
    pub(crate) fn applied(&mut self, now_us: u64, shard: ShardId, entry: &Entry) {
        let at = self.tick(now_us);
        self.witness.applied(at, shard, entry);
    }

    /// Records a leader's applied index.
    pub(crate) fn led(&mut self, now_us: u64, shard: ShardId, applied: Index) {
        let at = self.tick(now_us);
        self.witness.led(at, shard, applied);
    }

    /// A write is found in the log by its random seed. Records that the server has replaced the client's seed with
    /// its own.
    pub(crate) fn seed_replaced(&mut self, sent: u64, drawn: u64) {
        self.witness.seed_replaced(sent, drawn);
    }

    /// Records the writes of the *gathered pipeline* with this tag: commands that the server sends to their shard as
    /// one request.
    pub(crate) fn gathered(&mut self, tag: Bytes, steps: Vec<Option<Op>>) {
        self.witness.gathered(tag, steps);
    }

    pub(crate) fn witness(&self) -> &Witness {
        &self.witness
    }

    /// The history, without the keys in `beyond_the_model`.
    pub(crate) fn history(&self) -> History {
        let mut known = History::new(self.history.unit());
        for operation in self.history.operations() {
            if !self.beyond_the_model.contains(&operation.key) {
                known.push(operation.clone());
            }
        }
        known
    }

    /// Like `history`, but may move the history out instead of copying it.
    pub(crate) fn take(&mut self) -> History {
        if self.beyond_the_model.is_empty() {
            std::mem::take(&mut self.history)
        } else {
            self.history()
        }
    }

    /// Checks the key groups, which are not part of the history.
    pub(crate) fn check_groups(&self) -> Result<GroupCounts, Violation> {
        if self.groups.is_empty() {
            return Ok(GroupCounts::default());
        }
        let ran = self.witness.ran().map_err(Violation::unreadable)?;
        self.groups.check(&ran, self.stale_reads, &BUDGET)
    }

    /// Checks the history for linearizability.
    pub(crate) fn verdict(&self) -> Verdict {
        if self.beyond_the_model.is_empty() {
            self.witness.check(&self.history, &BUDGET)
        } else {
            self.witness.check(&self.history(), &BUDGET)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_proto::{Answer, Op, Query};

    fn append(value: &'static str) -> ForwardBody {
        ForwardBody::Write(Op::Append {
            key: "k".into(),
            value: value.into(),
        })
    }

    fn get() -> ForwardBody {
        ForwardBody::Read(Query::Get { key: "k".into() })
    }

    /// Runs requests sequentially within one microsecond. Their order must still count.
    fn verdict(recorder: &mut Recorder, requests: Vec<(ForwardBody, Option<Answer>)>) -> Verdict {
        for (id, (body, answer)) in (0..).zip(requests) {
            recorder.invoked(7, 1, RequestId(id), Target::Slot(0), &body);
            if let Some(answer) = answer {
                recorder.answered(7, RequestId(id), &ClientOutcome::Done(answer));
            }
        }
        recorder.verdict()
    }

    #[test]
    fn what_was_recorded_is_checked() {
        let bulk = |text: &'static str| Some(Answer::Bulk(text.into()));
        let good = vec![
            (append("a"), Some(Answer::Int(1))),
            (append("b"), None),
            (get(), bulk("ab")),
        ];
        assert_eq!(verdict(&mut Recorder::new(false), good), Verdict::Linearizable);
        let stale = || vec![(append("a"), Some(Answer::Int(1))), (get(), Some(Answer::Nil))];
        let found = verdict(&mut Recorder::new(false), stale());
        assert!(matches!(found, Verdict::NotLinearizable(_)), "{found}");
        assert_eq!(
            verdict(&mut Recorder::new(true), stale()),
            Verdict::Linearizable,
            "reads may be stale"
        );
    }

    #[test]
    fn keys_beyond_the_model_are_left_out() {
        let float = ForwardBody::Write(Op::IncrementFloat {
            key: "k".into(),
            delta: 0.5,
        });
        let mut recorder = Recorder::new(false);
        let found = verdict(
            &mut recorder,
            vec![(float, None), (get(), Some(Answer::Bulk("0.5".into())))],
        );
        assert_eq!(found, Verdict::Linearizable);
        assert!(recorder.history().operations().is_empty());
    }
}

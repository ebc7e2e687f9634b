//! The simulator's workload on *ordered* keys, which are sorted instead of hashed into slots: those of TiKV and etcd.
//! Its clients are async programs. For TiKV's transactions they run the client library against the server's code for
//! these commands.
//!
//! | file | subject |
//! | --- | --- |
//! | `link` | a client's connection, which delays requests and simulates crashes |
//! | `transactions`, `raw` | the client programs |
//! | `tikv` | programs that use locks as TiKV's Go client does |
//! | `etcd`, `revisions` | the clients of etcd's key space, and the checker of its history |
//! | `tenants` | create and delete further key spaces of etcd |
//! | `keys`, `splits` | the keys and ranges, and splits between them |
//! | `isolation`, `waits` | the checkers for snapshot isolation and for deadlocks |

mod etcd;
mod isolation;
mod keys;
mod link;
mod raw;
mod revisions;
mod splits;
mod tenants;
mod tikv;
mod transactions;
mod waits;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use quorate_proto::{Call, ForwardBody, UnknownReason};
use quorate_resp::ordered::target_of;
use quorate_store::{ClientOutcome, ClientRequest, Input, ReadFrom, Refusal, RequestId, RouteMode, Target};

use crate::cluster::{Cluster, Event, OrderedStep};
use crate::counts::OrderedCounts;
use crate::violation::Violation;
use link::{Action, SimLink};

/// The first request id of this workload. Each workload has its own range, by which answers are routed back to it.
pub(crate) const FIRST: u64 = 1 << 60;

type Program = Pin<Box<dyn Future<Output = Result<(), Violation>>>>;

/// An executor for the client programs. Each program waits for one thing at a time.
pub(crate) struct Ordered {
    link: SimLink,
    /// `None` for a program that has ended.
    programs: Vec<Option<Program>>,
    /// The node that has each request, and the program that waits for it.
    pending: BTreeMap<RequestId, (usize, Option<usize>)>,
    requests: u64,
}

impl Ordered {
    pub(crate) fn new(seed: u64, cluster: &mut Cluster) -> Self {
        let plan = cluster.sim.plan.ordered.unwrap_or_default();
        let link = SimLink::new(seed, plan, cluster.sim.plan.store.txn_retention_ms);
        let mut ordered = Self {
            link: link.clone(),
            programs: Vec::new(),
            pending: BTreeMap::new(),
            requests: 0,
        };
        if plan.etcd_clients > 0 {
            for client in 0..plan.etcd_clients {
                ordered.begin(cluster, Box::pin(etcd::client(link.clone(), client)));
            }
            ordered.begin(cluster, Box::pin(etcd::recorder(link.clone())));
            ordered.begin(cluster, Box::pin(etcd::watcher(link.clone())));
            for name in tenants::NAMES {
                ordered.begin(cluster, Box::pin(tenants::tenant(link.clone(), name)));
            }
            for holder in 1..=2 {
                ordered.begin(cluster, Box::pin(etcd::holder(link.clone(), holder)));
            }
        }
        if plan.clients == 0 {
            return ordered;
        }
        for _ in 0..plan.clients {
            ordered.begin(cluster, Box::pin(client(link.clone())));
        }
        for client in 0..2 {
            ordered.begin(cluster, Box::pin(raw::client(link.clone(), client)));
        }
        for _ in 0..3 {
            ordered.begin(cluster, Box::pin(tikv::contender(link.clone())));
        }
        ordered.begin(cluster, Box::pin(transactions::backups(link.clone())));
        ordered.begin(cluster, Box::pin(splits::operator(link)));
        ordered
    }

    fn begin(&mut self, cluster: &mut Cluster, program: Program) {
        cluster
            .sim
            .after(0, Event::Ordered(OrderedStep::Wake(self.programs.len())));
        self.programs.push(Some(program));
    }

    /// Starts the programs that read all keys and check the history. The other programs must have ended.
    pub(crate) fn begin_final_check(&mut self, cluster: &mut Cluster) {
        if self.link.plan.etcd_clients > 0 {
            self.begin(cluster, Box::pin(etcd::last(self.link.clone())));
        }
        if self.link.plan.clients == 0 {
            return;
        }
        self.begin(cluster, Box::pin(transactions::last(self.link.clone())));
        self.begin(cluster, Box::pin(raw::last(self.link.clone())));
    }

    /// Describes the programs that have not ended, if any.
    pub(crate) fn lacks(&self) -> Option<String> {
        let running = Vec::from_iter((0..self.programs.len()).filter(|at| self.programs[*at].is_some()));
        (!running.is_empty())
            .then(|| format!("of {} programs, {running:?} have not ended", self.programs.len()))
    }

    pub(crate) fn counts(&self) -> OrderedCounts {
        self.link.shared().counts
    }

    pub(crate) fn go_on(&mut self, cluster: &mut Cluster, step: OrderedStep) -> Result<(), Violation> {
        match step {
            // A sleeping program ignores this outcome. One whose node was down takes it for a refusal.
            OrderedStep::Wake(program) => {
                self.resume(cluster, Some(program), ClientOutcome::NotApplied(Refusal::Busy))
            }
            OrderedStep::Stray(body) => {
                self.send(cluster, None, *body);
                Ok(())
            }
        }
    }

    /// Runs a program until it waits again.
    fn resume(
        &mut self,
        cluster: &mut Cluster,
        program: Option<usize>,
        outcome: ClientOutcome,
    ) -> Result<(), Violation> {
        let Some(at) = program else { return Ok(()) };
        {
            let mut shared = self.link.shared();
            (shared.now_us, shared.is_healing, shared.outcome) =
                (cluster.sim.now_us, cluster.sim.is_healing, Some(outcome));
        }
        if let Some(running) = &mut self.programs[at]
            && let Poll::Ready(result) = running.as_mut().poll(&mut Context::from_waker(Waker::noop()))
        {
            self.programs[at] = None;
            result?;
        }
        let actions = std::mem::take(&mut self.link.shared().actions);
        for action in actions {
            match action {
                Action::Sleep { us } => cluster.sim.after(us, Event::Ordered(OrderedStep::Wake(at))),
                Action::Ask(body) => self.send(cluster, program, body),
                Action::Stray { body, after_us } => cluster
                    .sim
                    .after(after_us, Event::Ordered(OrderedStep::Stray(Box::new(body)))),
            }
        }
        Ok(())
    }

    /// Sends a request to a random node. If the node is down, the program is told that the request was not
    /// applied.
    fn send(&mut self, cluster: &mut Cluster, program: Option<usize>, body: ForwardBody) {
        let node = self.link.below(cluster.nodes.len() as u64) as usize;
        let opaque = match body.call() {
            Some(Call::Opaque(call)) => Some(call),
            _ => None,
        };
        // Only the leader keeps the time of leases.
        let needs_leader = opaque.is_some_and(quorate_model_etcd::is_for_leader);
        let is_etcd = opaque.is_some();
        if !cluster.nodes[node].is_up() {
            if let Some(program) = program {
                cluster
                    .sim
                    .after(1_000, Event::Ordered(OrderedStep::Wake(program)));
            }
            return;
        }
        self.requests += 1;
        let id = RequestId(FIRST + self.requests);
        cluster.sim.record(&[70, node as u64, id.0], || {
            format!(
                "program {program:?} asks n{}, request {}: {body:?}",
                node + 1,
                id.0
            )
        });
        let (timeout_ms, is_change) = (
            100 + self.link.below(700) as u32,
            matches!(body, ForwardBody::Manage(_)),
        );
        let request = ClientRequest {
            id,
            stream: id.0,
            target: if is_change || is_etcd {
                Target::of_ordered(&body)
            } else {
                target_of(&body)
            },
            body,
            session: None,
            mode: RouteMode::Proxy,
            read_from: if self.link.one_in(if is_etcd { 2 } else { 8 }) && !needs_leader {
                ReadFrom::Follower
            } else {
                ReadFrom::Leader
            },
            timeout_ms,
            // As with gRPC, a call has a limit, and those of one connection take turns together.
            limit_ms: (!is_change).then_some(2 * timeout_ms),
            client: Some(FIRST),
        };
        self.pending.insert(id, (node, program));
        cluster.input(node, Input::Client(request));
    }

    /// Resumes the program that waits for an answer.
    pub(crate) fn answered(
        &mut self,
        cluster: &mut Cluster,
        id: RequestId,
        outcome: &ClientOutcome,
    ) -> Result<(), Violation> {
        let Some((_, program)) = self.pending.remove(&id) else {
            let detail = format!("request {} is answered again", id.0);
            return Violation::err("every request is answered once", detail);
        };
        self.resume(cluster, program, outcome.clone())
    }

    /// Ends the requests of a node that died, with unknown outcomes.
    pub(crate) fn lost(&mut self, cluster: &mut Cluster, node: usize) -> Result<(), Violation> {
        let lost = self.pending.iter().filter(|(_, (asked, _))| *asked == node);
        for id in Vec::from_iter(lost.map(|(id, _)| *id)) {
            self.answered(
                cluster,
                id,
                &ClientOutcome::Unknown(UnknownReason::ConnectionLost),
            )?;
        }
        Ok(())
    }
}

/// A client of transactional keys, which runs one random transaction after the other.
async fn client(link: SimLink) -> Result<(), Violation> {
    while link.think(link.plan.think_us_max).await {
        match link.below(8) {
            0 => _ = tikv::pessimistic(&link.with_faults()).await,
            1 => transactions::read_the_past(&link).await?,
            2 if link.one_in(2) => _ = tikv::passing_read(&link, link.any_key()).await,
            _ => transactions::optimistic(&link).await?,
        }
    }
    Ok(())
}

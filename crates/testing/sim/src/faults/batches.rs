//! Faults that wait for a certain step of a cross-shard batch (two-phase commit), and then hit a node that takes part
//! in it.

use quorate_proto::PeerMessage;
use quorate_raft::Entry;
use quorate_storage::ShardId;
use quorate_storage::log::LogOp;

use crate::cluster::{BatchStep, Cluster, Event, FaultStep, Turn, node_of};
use crate::rng::Rng;

#[derive(Clone, Copy, Debug)]
enum When {
    Sent,
    Logged,
    Applied,
}

const AIMS: [(BatchStep, When); 12] = [
    (BatchStep::LockSlots, When::Sent),
    (BatchStep::Release, When::Sent),
    (BatchStep::Prepare, When::Sent),
    (BatchStep::Prepare, When::Logged),
    (BatchStep::Prepare, When::Applied),
    (BatchStep::Decide, When::Logged),
    (BatchStep::Decide, When::Applied),
    (BatchStep::Finish, When::Sent),
    (BatchStep::Finish, When::Logged),
    (BatchStep::Finish, When::Applied),
    (BatchStep::Question, When::Sent),
    (BatchStep::ValidateRead, When::Sent),
];

/// A fault that waits for its step.
#[derive(Debug)]
pub(super) struct BatchTrigger {
    aim: (BatchStep, When),
    rng: Rng,
}

impl BatchTrigger {
    pub(super) fn new(rng: &mut Rng) -> Self {
        Self {
            aim: *rng.pick(&AIMS),
            rng: rng.fork(),
        }
    }

    /// Schedules the fault if a node's event-loop turn contains the awaited step. Returns whether it does.
    pub(super) fn fires(&mut self, cluster: &mut Cluster, node: usize, turn: &Turn) -> bool {
        let Some((node, shard)) = self.victim(node, turn) else {
            return false;
        };
        let plan = &cluster.sim.plan;
        let after_us = self
            .rng
            .range_log(10, 2 * plan.net.delay_us_max + plan.disk.sync_us_max);
        let strike = FaultStep::MidBatch {
            node,
            shard: shard.0,
            rng: self.rng.fork(),
        };
        cluster.sim.after(after_us, Event::Fault(Box::new(strike)));
        true
    }

    fn victim(&mut self, node: usize, turn: &Turn) -> Option<(usize, ShardId)> {
        let (step, when) = self.aim;
        let is_it = |entry: &Entry| BatchStep::of_entry(entry) == Some(step);
        match when {
            When::Sent => turn.sends.iter().find_map(|(to, message)| match message {
                PeerMessage::Request(request) if BatchStep::of_request(message) == Some(step) => {
                    Some((*self.rng.pick(&[node, node_of(*to)]), request.shard))
                }
                _ => None,
            }),
            When::Logged => turn.log.iter().find_map(|op| match op {
                LogOp::Append { shard, entries } if entries.iter().any(is_it) => Some((node, *shard)),
                _ => None,
            }),
            When::Applied => turn
                .applied
                .iter()
                .find(|(_, entry)| is_it(entry))
                .map(|(shard, _)| (node, *shard)),
        }
    }
}

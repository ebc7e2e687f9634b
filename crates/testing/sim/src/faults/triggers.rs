//! The simulator's faults that wait for a certain state of the cluster. They hit short windows that faults at random
//! times would rarely find. An `await_*` method arms a *trigger*, and `turned` checks the triggers after each *turn*
//! (iteration of a node's event loop).
//!
//! Codes such as P4 name rules in `docs/internals/rules.md`.

use quorate_raft::{Role, Term};
use quorate_storage::log::LogOp;
use quorate_store::rsm::CONTROLLER;

use crate::cluster::{Cluster, Death, Step, Turn};
use crate::rng::Rng;

/// A fault step with its delay (`None` for at once) and its own random stream.
pub(super) type Due = (Option<u64>, Step, Rng);

/// The armed triggers. Each has its own random stream, so that a failing run can be shrunk by removing one without
/// changing the others.
#[derive(Debug, Default)]
pub(super) struct Triggers {
    leaders: Vec<NewLeader>,
    /// The process that receives a snapshot chunk dies when this countdown reaches zero.
    pieces: Option<(u64, Rng)>,
    /// The next node that resets a shard's log loses power.
    new_log: Option<Rng>,
    /// The next node on which a log batch overtakes a large one loses power.
    overtaking: Option<Rng>,
    changes: Vec<Change>,
}

/// Hits each new leader of a shard.
#[derive(Debug)]
struct NewLeader {
    shard: u64,
    /// The highest term whose leader was hit.
    struck: Term,
    until_us: u64,
    rng: Rng,
}

/// Hits a node soon after a placement or membership change has begun.
#[derive(Debug)]
struct Change {
    /// The number of the newest *config* (version of the controller's desired placement) when the trigger was armed.
    num: u64,
    until_us: u64,
    rng: Rng,
}

impl Triggers {
    /// Arms a trigger that, for a while, hits each leader of a shard soon after its election. Returns the steps that
    /// are due now.
    pub(super) fn await_leaders(&mut self, cluster: &Cluster, rng: &mut Rng) -> Vec<Due> {
        let timeout_us = cluster.sim.plan.store.election_timeout_us();
        let shard = rng.below(u64::from(cluster.sim.plan.shards) + 1);
        self.leaders.push(NewLeader {
            shard,
            struck: Term(0),
            until_us: cluster.sim.now_us + rng.range(timeout_us * 2, timeout_us * 16),
            rng: rng.fork(),
        });
        let leader = cluster.leader_of(shard);
        leader.map_or(Vec::new(), |node| self.leads(cluster, node))
    }

    /// Arms a trigger that kills the receiver of one of the next snapshot chunks.
    pub(super) fn await_snapshot(&mut self, rng: &mut Rng) {
        self.pieces = Some((rng.range_log(1, 30), rng.fork()));
    }

    /// Arms a power loss for the next node that resets a log after a snapshot or a split, at about the time of the
    /// sync. By then its engine must durably hold the state at which the log begins (P4, P5).
    pub(super) fn await_new_log(&mut self, rng: &mut Rng) {
        self.new_log = Some(rng.fork());
    }

    /// Arms a power loss for the next node on which a log batch overtakes a large one, before the large one is written.
    /// The node must not have acknowledged any of the large batch.
    pub(super) fn await_overtaking(&mut self, rng: &mut Rng) {
        self.overtaking = Some(rng.fork());
    }

    /// Arms a trigger for the next placement or membership change. `num` is the number of the newest config.
    pub(super) fn await_change(&mut self, cluster: &Cluster, num: u64, rng: &mut Rng) {
        let timeout_us = cluster.sim.plan.store.election_timeout_us();
        self.changes.push(Change {
            num,
            until_us: cluster.sim.now_us + 100 * timeout_us,
            rng: rng.fork(),
        });
    }

    /// Checks the triggers against a node's turn, and returns the steps that are due. `num` is the number of the newest
    /// config.
    pub(super) fn turned(&mut self, cluster: &Cluster, node: usize, turn: &Turn, num: u64) -> Vec<Due> {
        let mut due = self.leads(cluster, node);
        due.append(&mut self.changes(cluster, node, num));
        let begins = |op: &LogOp| matches!(op, LogOp::Reset { .. });
        if let Some(mut rng) = self.new_log.take_if(|_| turn.log.iter().any(begins)) {
            let sync_us = cluster.sim.plan.disk.sync_us_max;
            due.push((
                Some(rng.range_log(sync_us / 2, sync_us * 8)),
                Step::PowerLoss { node },
                rng,
            ));
        }
        if let Some(rng) = self.overtaking.take_if(|_| turn.coverage.log_overtakes > 0) {
            due.push((Some(1), Step::PowerLoss { node }, rng));
        }
        due
    }

    /// The steps that are due because this node became the leader of a watched shard.
    fn leads(&mut self, cluster: &Cluster, node: usize) -> Vec<Due> {
        let (now_us, timeout_us) = (cluster.sim.now_us, cluster.sim.plan.store.election_timeout_us());
        self.leaders.retain(|leader| now_us < leader.until_us);
        let mut due = Vec::new();
        for leader in &mut self.leaders {
            let replica = cluster.replica(node, leader.shard);
            let newly =
                replica.filter(|replica| replica.role == Role::Leader && replica.term > leader.struck);
            let Some(replica) = newly else {
                continue;
            };
            leader.struck = replica.term;
            let mut rng = leader.rng.fork();
            due.push(if rng.one_in(3) {
                // Partition it at once, so that no other node receives its first entry.
                (None, Step::CutOff { node }, rng)
            } else {
                (Some(rng.range_log(100, timeout_us)), Step::Depose { node }, rng)
            });
        }
        due
    }

    /// The steps that are due because a change has begun. They hit this node, the shard's leader or the controller's
    /// leader.
    fn changes(&mut self, cluster: &Cluster, node: usize, num: u64) -> Vec<Due> {
        let (now_us, timeout_us) = (cluster.sim.now_us, cluster.sim.plan.store.election_timeout_us());
        self.changes.retain(|change| now_us < change.until_us);
        if self.changes.is_empty() {
            return Vec::new();
        }
        let changing = cluster.nodes[node].status.iter().find(|replica| replica.changing);
        let changing = changing.map(|replica| replica.shard.0);
        let is_due = |change: &mut Change| changing.is_some() || change.num < num;
        let struck = |Change { mut rng, .. }| {
            let shard = changing.filter(|_| rng.one_in(3));
            let node = match shard {
                Some(_) if rng.one_in(2) => Some(node),
                shard => cluster.leader_of(shard.unwrap_or(CONTROLLER.0)),
            };
            let after_us = rng.range_log(100, timeout_us * 4);
            node.map(|node| (Some(after_us), Step::StrikeMidChange { node }, rng))
        };
        self.changes.extract_if(.., is_due).filter_map(struck).collect()
    }

    /// Counts a snapshot chunk. If its receiver is to die, returns how, and the delay until the restart.
    pub(super) fn chunk_arrives(&mut self) -> Option<(Death, u64)> {
        let (left, rng) = self.pieces.as_mut()?;
        *left -= 1;
        if *left > 0 {
            return None;
        }
        let back_us = rng.range_log(500, 20_000);
        let how = Death::any(rng);
        self.pieces = None;
        Some((how, back_us))
    }
}

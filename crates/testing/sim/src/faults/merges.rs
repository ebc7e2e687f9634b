//! The simulator's fault that merges random shards. It also arms *triggers*, which wait for a step of the merge and
//! then hit the node that took it, or start a burst of client requests.
//!
//! A merge needs two adjacent shards on the same stores. It begins with a *freeze*: a log entry after which a shard
//! applies no more writes.

use quorate_proto::Manage;
use quorate_request::Span;
use quorate_storage::{ShardId, StoreId};
use quorate_store::SLOTS;

use super::Faults;
use super::merge_steps::{MergeTrigger, Moment};
use crate::cluster::{Cluster, Event, FaultStep, Step, Turn};
use crate::operators::Operators;
use crate::oracle::Ranges;
use crate::plan::Fault;

impl Faults {
    /// Asks for a merge now, and `left` more times. Most requests are refused while other faults last.
    pub(super) fn merge_repeatedly(
        &mut self,
        cluster: &mut Cluster,
        operators: &mut Operators,
        ranges: &Ranges,
        left: u64,
    ) {
        if cluster.sim.is_healing {
            return;
        }
        self.merge(cluster, operators, ranges);
        if let Some(left) = left.checked_sub(1) {
            let timeout_us = cluster.sim.plan.store.election_timeout_us();
            let after_us = self.rng.range(timeout_us / 2, 3 * timeout_us);
            let next = FaultStep::Merge {
                left,
                rng: self.rng.fork(),
            };
            cluster.sim.after(after_us, Event::Fault(Box::new(next)));
        }
    }

    /// Asks for a merge of two neighbors through a random node. If no two are on the same stores, it moves one, and if
    /// there are none, it splits a shard.
    fn merge(&mut self, cluster: &mut Cluster, operators: &mut Operators, ranges: &Ranges) {
        let all = ranges.all();
        let are_neighbors = |left: &Span, right: &Span| {
            left.end() == right.start()
                && left.key_space() == right.key_space()
                && right.as_unsplittable().is_none()
        };
        let pairs = all
            .windows(2)
            .filter(|pair| are_neighbors(&pair[0].1, &pair[1].1));
        let pairs: Vec<(ShardId, ShardId)> = pairs.map(|pair| (pair[0].0, pair[1].0)).collect();
        if pairs.is_empty() {
            return self.split(cluster, operators, ranges);
        }
        let only_in = |one: ShardId, other: ShardId| -> Vec<StoreId> {
            let mut stores = cluster.holders(one.0);
            stores.retain(|store| !cluster.holders(other.0).contains(store));
            stores
        };
        let is_aligned = |(left, right): &(ShardId, ShardId)| {
            only_in(*left, *right).is_empty() && only_in(*right, *left).is_empty()
        };
        let aligned: Vec<_> = pairs.iter().copied().filter(is_aligned).collect();
        let (left, right) = *self.rng.pick(if aligned.is_empty() { &pairs } else { &aligned });
        let (add, remove, node) = (only_in(left, right), only_in(right, left), self.any_node(cluster));
        // Only swap replicas: in a run with disk damage, one damaged replica out of two would not be a minority.
        if aligned.is_empty() && add.len() == remove.len() && cluster.sim.plan.uses(Fault::Members) {
            operators
                .shards
                .ask(cluster, node, right.0, Manage::Change { add, remove });
        }
        operators.shards.ask(
            cluster,
            node,
            left.0,
            Manage::Merge {
                right,
                is_automatic: false,
            },
        );

        // Writes follow a freeze in the log only if they arrive just then.
        self.merge_triggers = vec![MergeTrigger {
            moment: Moment::LogsFreeze,
            left: self.rng.range(1, 4),
            strikes: false,
            rng: self.rng.fork(),
        }];
        for _ in 0..*self.rng.pick(&[0, 0, 1, 1, 2]) {
            self.merge_triggers.push(MergeTrigger {
                moment: *self.rng.pick(&Moment::ALL),
                left: self.rng.range(1, 4),
                strikes: true,
                rng: self.rng.fork(),
            });
        }
    }

    /// Fires the triggers whose step has come in this turn (iteration of a node's event loop).
    pub(super) fn watch_merges(&mut self, cluster: &mut Cluster, node: usize, turn: &Turn) {
        let is_due = |trigger: &mut MergeTrigger| {
            trigger.left -= u64::from(trigger.moment.is_in(turn));
            trigger.left == 0
        };
        for MergeTrigger { strikes, mut rng, .. } in
            Vec::from_iter(self.merge_triggers.extract_if(.., is_due))
        {
            if !strikes {
                let others_rng = std::mem::replace(&mut self.rng, rng);
                self.burst_on_slots(cluster, 0..SLOTS);
                self.rng = others_rng;
                continue;
            }
            cluster.sim.counts.coverage.merge_strikes += 1;
            let after_us = rng.range_log(1, cluster.sim.plan.store.tick_us);
            let (after_us, step) = match rng.below(6) {
                0 => (None, Step::CutOff { node }),
                1 => (Some(after_us), Step::Restart { node, left: 1 }),
                2 | 3 if cluster.sim.plan.uses(Fault::Damage) => (Some(after_us), Step::Damage { node }),
                2 | 4 => (Some(after_us), Step::PowerLoss { node }),
                _ => (Some(after_us), Step::Depose { node }),
            };
            self.take_steps(cluster, vec![(after_us, step, rng)]);
        }
    }
}

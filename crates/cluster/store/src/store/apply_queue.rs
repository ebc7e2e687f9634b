//! Chooses which shard applies committed entries next, so that none stalls the event loop (A4). Each iteration of the loop
//! (a "turn") has a budget of work, counted in rows (key-value pairs of the engine). The shards share it round-robin.
//!
//! Codes such as A4 name rules in `docs/internals/rules.md`.

use std::collections::VecDeque;

use quorate_storage::ShardId;

use crate::options::StoreOptions;
use crate::replica::Replica;
use crate::replica::apply::Batch;

/// The fixed cost of a shard's step, in rows: writing its records and running its Raft core.
const STEP_ROWS: u64 = 8;
/// The budget always allows this many steps per turn.
const STEPS_MIN: u64 = 8;

#[derive(Default)]
pub(super) struct ApplyQueue {
    /// The shards that have entries to apply. A shard that has used its share goes to the back.
    shards: VecDeque<ShardId>,
    spent_rows: u64,
    /// The indexes of the replicas that have a step in the current batch. Kept here to reuse the allocation.
    pub(super) stepped: Vec<usize>,
    /// The emptied batch of an earlier turn, kept to reuse its allocations.
    pub(super) batch: Option<Box<Batch>>,
}

impl ApplyQueue {
    pub(super) fn begin_turn(&mut self) {
        self.spent_rows = 0;
    }

    /// Queues a replica if it can make progress and is not queued yet.
    #[inline]
    pub(super) fn offer(&mut self, replica: &mut Replica) {
        if !replica.backlog.is_queued_to_apply && replica.backlog.can_go_on() {
            replica.backlog.is_queued_to_apply = true;
            self.shards.push_back(replica.descriptor().shard);
        }
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.shards.is_empty()
    }

    /// Whether a shard is queued and this turn has budget left.
    #[inline]
    pub(super) fn has_work(&self, options: &StoreOptions) -> bool {
        !self.is_empty() && self.rows_left(options) > 0
    }

    #[inline]
    fn rows_left(&self, options: &StoreOptions) -> u64 {
        options
            .turn_rows_max()
            .max(STEPS_MIN * STEP_ROWS)
            .saturating_sub(self.spent_rows)
    }

    /// The next shard of this turn, and its share of the rows.
    #[inline]
    pub(super) fn next(&mut self, options: &StoreOptions) -> Option<(ShardId, u64)> {
        if !self.has_work(options) {
            return None;
        }
        let share = self.rows_left(options) / self.shards.len() as u64;
        // With smaller shares the fixed cost of steps would use up the budget.
        Some((self.shards.pop_front()?, share.max(4 * STEP_ROWS)))
    }

    /// Charges a step of `rows` rows to the turn's budget.
    #[inline]
    pub(super) fn spend(&mut self, rows: u64) {
        self.spent_rows += STEP_ROWS + rows;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The shards that get a step in one turn, if each spends its share, or `rows` if that is more.
    fn turn(line: &mut ApplyQueue, rows: u64) -> Vec<u64> {
        let mut served = Vec::new();
        line.begin_turn();
        while let Some((shard, share)) = line.next(&StoreOptions::default()) {
            line.spend(share.max(rows));
            served.push(shard.0);
        }
        line.shards.extend(served.iter().copied().map(ShardId));
        served
    }

    #[test]
    fn busy_shards_share_a_turn_and_those_left_out_come_first_in_the_next() {
        let mut line = ApplyQueue::default();
        line.shards.extend((1..=6).map(ShardId));
        assert_eq!(turn(&mut line, 0), [1, 2, 3, 4, 5, 6]);
        let most = StoreOptions::default().work_rows_max;
        assert_eq!(turn(&mut line, most), [1, 2, 3, 4]);
        assert_eq!(turn(&mut line, most), [5, 6, 1, 2]);
    }
}

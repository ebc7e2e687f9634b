//! The list of replicas that are awake, that is, not hibernating. The work of each tick and each event-loop iteration
//! visits only these, so idle shards cost almost nothing. Work that must eventually reach hibernating replicas too
//! visits a few at a time (`visit_hibernating`).
//!
//! Codes such as Z2 name rules in `docs/internals/rules.md`.

use std::collections::BTreeSet;

use quorate_storage::ShardId;
use quorate_storage::engine::BatchSeq;

use crate::replica::Replica;
use crate::shards::Shards;

/// The most replicas that one tick wakes, so that the loss of a store does not stall the worker (Z2).
pub(crate) const WAKES_PER_TICK: usize = 512;
/// The number of replicas that one step of `visit_hibernating` examines.
const VISITS_PER_STEP: usize = 16;

impl Shards {
    /// The indexes of the awake replicas, ascending.
    #[inline]
    pub(crate) fn awake_indexes(&self) -> &[usize] {
        &self.awake
    }

    pub(crate) fn awake(&self) -> impl Iterator<Item = &Replica> {
        self.awake
            .iter()
            .map(|replica_index| &self.replicas[*replica_index])
    }

    pub(crate) fn awake_mut(&mut self) -> impl Iterator<Item = &mut Replica> {
        // `nth` skips the hibernating replicas between two awake ones; `next` is the index of the first in `rest`.
        // Indexing would not do, because the borrow checker cannot see that the indexes differ.
        let (mut rest, mut next) = (self.replicas.iter_mut(), 0);
        self.awake
            .iter()
            .filter_map(move |at| rest.nth(at - std::mem::replace(&mut next, at + 1)))
    }

    /// The number of steps in which `visit_hibernating` visits every replica.
    pub(crate) fn visit_steps(&self) -> u64 {
        self.len().div_ceil(VISITS_PER_STEP).max(1) as u64
    }

    /// A few hibernating replicas, different ones at each step, for work that is not urgent.
    pub(crate) fn visit_hibernating(&self, step: u64) -> impl Iterator<Item = &Replica> {
        let first = (step % self.visit_steps()) as usize * VISITS_PER_STEP;
        let visited = self.replicas[first..].iter().take(VISITS_PER_STEP);
        visited.filter(|replica| replica.is_asleep())
    }

    pub(crate) fn put_to_sleep(&mut self, replica_index: usize) {
        if let Ok(nth) = self.awake.binary_search(&replica_index) {
            self.awake.remove(nth);
            self.replicas[replica_index].fall_asleep();
            self.hibernating_bytes += self.replicas[replica_index].durability.take_bytes_since_durable();
            self.note_unreported(self.replicas[replica_index].descriptor().shard);
        }
    }

    pub(crate) fn wake(&mut self, replica_index: usize) {
        self.replicas[replica_index].end_hibernation();
        if let Err(nth) = self.awake.binary_search(&replica_index) {
            self.awake.insert(nth, replica_index);
        }
    }

    /// Bytes that all replicas have applied since the last `durability_requested`, whether or not that request has
    /// completed.
    pub(crate) fn bytes_since_durable(&self) -> u64 {
        self.hibernating_bytes
            + self
                .awake()
                .map(|replica| replica.durability.bytes_since_durable())
                .sum::<u64>()
    }

    /// Records that the engine was asked to make everything up to `batch`, its newest, durable.
    pub(crate) fn durability_requested(&mut self, batch: BatchSeq) {
        self.hibernating_bytes = 0;
        self.iter_mut()
            .for_each(|replica| replica.durability.requested(batch, replica.applied().index));
    }

    /// Remembers to include a hibernating or removed shard in the next report to the controller.
    pub(crate) fn note_unreported(&mut self, shard: ShardId) {
        self.unreported.insert(shard);
    }

    pub(crate) fn take_unreported(&mut self) -> BTreeSet<ShardId> {
        std::mem::take(&mut self.unreported)
    }
}

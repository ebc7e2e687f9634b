//! The leader's in-memory lock table: the one cross-shard batch that has slots of this shard, its phase, and its slots.
//!
//! Codes such as C5 name rules in `docs/internals/rules.md`.

use quorate_model_redis::scripts::FreeSlots;
use quorate_proto::{BatchId, Feature, LockToken, Op, Query};
use quorate_raft::{Index, Term};

use super::lock_queue::LockQueue;
use super::slots::Slots;
use crate::model::context::ShardState;
use crate::pending::search::Search;
use crate::pending::waiting::Waiting;
use crate::records::descriptor::Descriptor;

/// A batch that has seen this many ticks has lasted a full tick interval, which takes a fault or a long script.
pub(super) const SLOW_TICKS: u64 = 2;

/// The slot locks of a shard. They describe the end of the leader's log, not the applied state, and are valid for one
/// term.
#[derive(Default)]
pub(crate) struct SlotLocks {
    /// The leader's term while no request needs to be checked against locks, and otherwise 0.
    pub(super) open_in: Term,
    /// The term in which this leader has read what earlier leaders prepared (C5).
    pub(super) known_in: Term,
    /// The job that reads the prepared row, and the term in which it began.
    pub(super) inheriting: (Term, Search<Option<Batch>>),
    pub(super) batch: Option<Batch>,
    /// The newest batch that has ended here. No batch up to this one gets a lock (C3).
    pub(super) ended: Option<BatchId>,
    /// The slots of a Finish that may not be applied yet, and its index. Writes follow it in the log, but reads must wait.
    pub(super) finishing: Option<(Slots, Index)>,
    pub(in crate::model::redis) queue: LockQueue,
    pub(super) counts: LockCounts,
}

#[derive(Debug)]
pub(super) struct Batch {
    pub(super) id: BatchId,
    pub(super) phase: Phase,
    /// New requests for these slots wait in the lock queue.
    pub(super) marked: Slots,
    /// The slots whose `LockSlots` was served. Earlier requests have completed, and nothing else writes these slots
    /// (C2).
    pub(super) granted: Option<Slots>,
    /// The index of the last entry by which such an earlier request removes an expired key.
    pub(super) removals_until: Index,
    pub(super) ticks: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Phase {
    Locked {
        until_us: u64,
    },
    /// The batch's Prepare was accepted, and may be in the log.
    Prepared,
    /// The batch's Finish is being proposed. Raft gives it this index or refuses it.
    Finishing(Index),
}

/// Lock metrics since the last tick.
#[derive(Debug, Default)]
pub(crate) struct LockCounts {
    pub(crate) begun: u64,
    pub(crate) timed_out: u64,
    pub(crate) waited: u64,
}

pub(super) fn lock_token_of(shard: &ShardState<'_>) -> LockToken {
    LockToken {
        shard: shard.descriptor.shard,
        term: shard.raft.term(),
    }
}

impl Batch {
    pub(super) fn new(id: BatchId, phase: Phase) -> Self {
        Self {
            id,
            phase,
            marked: Slots::default(),
            granted: None,
            removals_until: Index(0),
            ticks: 0,
        }
    }

    pub(super) fn is_unprepared(&self) -> bool {
        matches!(self.phase, Phase::Locked { .. })
    }

    pub(super) fn was_granted(&self, slots: &Slots) -> bool {
        self.granted.as_ref().is_some_and(|granted| granted.covers(slots))
    }
}

impl SlotLocks {
    /// Whether a leader of this term lets every request pass.
    #[inline]
    pub(crate) fn is_open(&self, term: Term) -> bool {
        self.open_in == term
    }

    /// The batch with this id, if its lock is still valid under `lock_token` and it is not prepared yet (C3).
    pub(super) fn unbroken(
        &mut self,
        shard: &ShardState<'_>,
        id: BatchId,
        lock_token: LockToken,
    ) -> Option<&mut Batch> {
        let is_own =
            shard.serves() && self.known_in == shard.raft.term() && lock_token == lock_token_of(shard);
        self.batch
            .as_mut()
            .filter(|batch| is_own && batch.id == id && batch.is_unprepared())
    }

    pub(super) fn slow_batch(&self) -> Option<&Batch> {
        self.batch.as_ref().filter(|batch| batch.ticks >= SLOW_TICKS)
    }

    /// Whether a slow batch has locked this slot. Background work skips it, so as not to delay the other slots.
    pub(crate) fn is_stalled(&self, slot: u16) -> bool {
        self.slow_batch().is_some_and(|batch| batch.marked.has(slot))
    }

    pub(super) fn blocks_write(&self, op: &Op) -> bool {
        self.batch
            .as_ref()
            .is_some_and(|batch| batch.marked.stop_write(op))
    }

    /// Whether a read must wait in the lock queue: for a lock on one of its slots, or behind a write to one that waits
    /// for the lock on another (R8). The latter is optional, and ends when the batch turns out slow.
    pub(super) fn blocks_read(&self, query: &Query) -> bool {
        self.batch.as_ref().is_some_and(|batch| {
            batch.marked.stop_read(query) || batch.ticks < SLOW_TICKS && self.queue.writes_slot_of(query)
        })
    }

    /// The slots that scripts which begin now may use without having declared them (C16). A batch that marks one of
    /// them later is granted it only after these scripts (C2).
    pub(in crate::model::redis) fn free_slots(
        &self,
        shard: &ShardState<'_>,
        cluster_version: u16,
    ) -> FreeSlots {
        let mut free = FreeSlots::default();
        if cluster_version >= Feature::OneShardCommands.since() && self.known_in == shard.raft.term() {
            free.span = shard.descriptor.span.slots();
            let marked = self.batch.iter().map(|batch| &batch.marked);
            for locked in marked.chain(self.finishing.iter().map(|(slots, _)| slots)) {
                locked.take_from(&mut free);
            }
        }
        free
    }

    pub(super) fn awaits_finish(&self, query: &Query, applied: Index) -> bool {
        (self.finishing.as_ref()).is_some_and(|(slots, index)| applied < *index && slots.stop_read(query))
    }

    pub(super) fn granted(&self) -> Option<&Slots> {
        self.batch.as_ref()?.granted.as_ref()
    }

    /// Whether a batch may have committed on the slots of a read, although the applied state does not show it yet.
    pub(crate) fn is_ahead_of(&self, query: &Query, applied: Index) -> bool {
        self.granted().is_some_and(|slots| slots.stop_read(query)) || self.awaits_finish(query, applied)
    }

    /// Records that a read which came before the lock removes an expired key, with the entry at `index`.
    pub(crate) fn note_removal(&mut self, removal: &Op, index: Index) {
        if let Some(batch) = self
            .batch
            .as_mut()
            .filter(|batch| batch.marked.stop_write(removal))
        {
            batch.removals_until = index;
        }
    }

    /// The batch that has been prepared for so long that the shard should ask the coordinator for its decision.
    pub(crate) fn in_doubt(&self) -> Option<BatchId> {
        self.slow_batch()
            .filter(|batch| !batch.is_unprepared())
            .map(|batch| batch.id)
    }

    /// How many slots are locked or prepared, and for how many ticks they have been.
    pub(crate) fn held(&self, descriptor: &Descriptor) -> Option<(u32, u64)> {
        (self.batch.as_ref()).map(|batch| (batch.marked.count(descriptor), batch.ticks))
    }

    pub(crate) fn take_counts(&mut self) -> LockCounts {
        std::mem::take(&mut self.counts)
    }

    /// C3: drops all locks, and takes out the requests that wait for them.
    pub(crate) fn take_all(&mut self) -> Vec<Waiting> {
        let Self {
            mut queue, counts, ..
        } = std::mem::take(self);
        self.counts = counts;
        queue.take_all()
    }
}

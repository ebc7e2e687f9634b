//! What a leader knows about the batch that has slots of its shard.

use quorate_proto::{BatchId, LockToken, Op, Query};
use quorate_raft::{Index, Term};

use super::lock_queue::LockQueue;
use super::slots::Slots;
use crate::model::context::ShardState;
use crate::pending::search::Search;
use crate::pending::waiting::Waiting;
use crate::records::descriptor::Descriptor;

/// A batch that has seen so many ticks has lasted for a whole one, which takes a fault or a long script.
const SLOW_TICKS: u64 = 2;

/// It describes the end of the leader's log, not the applied state, and only within one term.
#[derive(Default)]
pub(crate) struct SlotLocks {
    /// The term of the leader as long as every request passes, and otherwise 0.
    pub(super) open_in: Term,
    /// The term in which the leader has found out what earlier ones have prepared (C5).
    pub(super) known_in: Term,
    /// The job that finds it out, and the term in which that began.
    pub(super) inheriting: (Term, Search<Option<Batch>>),
    pub(super) batch: Option<Batch>,
    /// No batch up to this one gets a hold (C3).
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
    /// Those for which a LockSlots was answered. Earlier requests are through, and nothing else writes them (C2).
    pub(super) granted: Option<Slots>,
    /// The last entry by which such an earlier request removes an expired key.
    pub(super) removals_until: Index,
    pub(super) ticks: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Phase {
    Locked {
        until_us: u64,
    },
    /// Its Prepare was taken, and may be in the log.
    Prepared,
    /// Its Finish is being handed to the core, which gives it this index or refuses it.
    Finishing(Index),
}

/// What has happened since the last tick.
#[derive(Debug, Default)]
pub(crate) struct LockCounts {
    pub(crate) begun: u64,
    pub(crate) timed_out: u64,
    pub(crate) waited: u64,
}

pub(super) fn ticket_of(shard: &ShardState<'_>) -> LockToken {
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

    /// C3: the batch with this name and ticket, unless its hold has ended or is prepared.
    pub(super) fn unbroken(
        &mut self,
        shard: &ShardState<'_>,
        id: BatchId,
        lock_token: LockToken,
    ) -> Option<&mut Batch> {
        let is_own = shard.serves() && self.known_in == shard.raft.term() && lock_token == ticket_of(shard);
        self.batch
            .as_mut()
            .filter(|batch| is_own && batch.id == id && batch.is_unprepared())
    }

    pub(super) fn slow_batch(&self) -> Option<&Batch> {
        self.batch.as_ref().filter(|batch| batch.ticks >= SLOW_TICKS)
    }

    /// Whether a sweep is to leave this slot out, so that it does not keep the others waiting.
    pub(crate) fn is_stalled(&self, slot: u16) -> bool {
        self.slow_batch().is_some_and(|batch| batch.marked.has(slot))
    }

    pub(super) fn blocks_write(&self, op: &Op) -> bool {
        self.batch
            .as_ref()
            .is_some_and(|batch| batch.marked.stop_write(op))
    }

    pub(super) fn blocks_read(&self, query: &Query) -> bool {
        self.batch
            .as_ref()
            .is_some_and(|batch| batch.marked.stop_read(query))
    }

    pub(super) fn awaits_finish(&self, query: &Query, applied: Index) -> bool {
        (self.finishing.as_ref()).is_some_and(|(slots, index)| applied < *index && slots.stop_read(query))
    }

    pub(super) fn granted(&self) -> Option<&Slots> {
        self.batch.as_ref()?.granted.as_ref()
    }

    /// Whether a batch may have taken effect on what a read looks at, although the applied state does not show it.
    pub(crate) fn is_ahead_of(&self, query: &Query, applied: Index) -> bool {
        self.granted().is_some_and(|slots| slots.stop_read(query)) || self.awaits_finish(query, applied)
    }

    /// A read that came before a hold removes an expired key, by the entry at `index`.
    pub(crate) fn note_removal(&mut self, removal: &Op, index: Index) {
        if let Some(batch) = self
            .batch
            .as_mut()
            .filter(|batch| batch.marked.stop_write(removal))
        {
            batch.removals_until = index;
        }
    }

    /// The batch about which to ask its coordinator.
    pub(crate) fn in_doubt(&self) -> Option<BatchId> {
        self.slow_batch()
            .filter(|batch| !batch.is_unprepared())
            .map(|batch| batch.id)
    }

    /// How many slots are held or prepared, and for how many ticks they have been.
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

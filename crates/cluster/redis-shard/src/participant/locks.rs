//! The leader's in-memory lock table: the cross-shard batches that have locks in this shard, and their phases.
//!
//! A batch is a coordinator's unit of two-phase commit. It locks with `LockSlots`, then logs a Prepare and a Finish. A
//! coordinator runs several batches at a time, each in a numbered *lane* of its own.
//!
//! A lock is *marked* when its `LockSlots` arrives, so that later requests wait, and *granted* when the earlier ones have
//! completed. A request's *footprint* is the list of locks that would conflict with it. A request that must wait is
//! *parked* in the lock queue. Its *ordering queue* is the sequence of its connection's requests that must keep their
//! order.
//!
//! Codes such as C5 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model_redis::cross_shard::locks::LockSet;
use quorate_model_redis::scripts::FreeSlots;
use quorate_proto::{BatchId, Lock, LockToken, Op, Prepare, Query, SessionWrite, Wait};
use quorate_raft::{Index, Term};
use quorate_storage::ShardId;
use quorate_store::Descriptor;
use quorate_store::redis_hooks::{PendingRead, QueuedWrite, Search, ShardState, Timeouts, Waiting};

use super::footprint;
use super::lock_queue::LockQueue;
use crate::blocking::ready_keys::UsedKeys;

/// A batch that has seen this many ticks has lasted a full tick interval, which takes a fault or a long script.
pub(super) const SLOW_TICKS: u64 = 2;

/// The locks of a shard. They describe the end of the leader's log, not the applied state, and are valid for one term.
///
/// Invariants: no two batches have conflicting locks or the same lane, and the first request of the queue waits for a
/// batch that is marked as awaited.
#[derive(Default)]
pub(crate) struct SlotLocks {
    /// The leader's term while no request needs to be checked against locks: `known_in` is that term, no batch is here, and
    /// every Finish is applied. Otherwise 0 or an earlier term.
    pub(super) open_in: Term,
    /// The term in which this leader has read what earlier leaders prepared (C5).
    pub(super) known_in: Term,
    /// The last term in which a follower has asked for a read index. In that term batches lock slots instead of keys (C19).
    pub(super) serves_followers_in: Term,
    /// The job that reads the prepared rows, and the term in which it began.
    pub(super) inheriting: (Term, Search<Vec<Batch>>),
    pub(super) batches: Vec<Batch>,
    /// How many batches have begun here. A parked request keeps the value that it found, to tell older batches from newer
    /// ones.
    pub(super) begun: u64,
    /// For each coordinator and lane, the newest batch that has ended here. No batch up to it gets a lock (C3).
    pub(super) ended: BTreeMap<(ShardId, u8), BatchId>,
    /// The locks of each Finish that may not be applied yet, and its index. Writes follow it in the log, but reads must
    /// wait.
    pub(super) finishing: Vec<(LockSet, Index)>,
    pub(super) queue: LockQueue,
    pub(super) counts: LockCounts,
}

#[derive(Debug)]
pub(super) struct Batch {
    pub(super) id: BatchId,
    /// The value of [`SlotLocks::begun`] once it had begun; 0 if it is inherited.
    pub(super) serial: u64,
    pub(super) phase: Phase,
    /// Whether its Finish has come. It then needs no other shard to end, so anybody may wait for it (C17).
    pub(super) is_decided: bool,
    /// Whether the lock queue must be looked at when it ends.
    pub(super) is_awaited: bool,
    /// New requests that conflict with these locks wait in the lock queue.
    pub(super) marked: LockSet,
    /// The locks that were refused, and that it never gets later. A repeated request must not mark what an earlier copy is
    /// then served with.
    pub(super) refused: LockSet,
    /// The locks whose `LockSlots` was served. Earlier requests have completed, and nothing else writes under these
    /// locks (C2).
    pub(super) granted: LockSet,
    /// The end of the log when its first `LockSlots` was served. `None` until then, and 0 if the batch is inherited.
    pub(super) granted_at: Option<Index>,
    /// The slots that its Prepare writes; `None` for all.
    pub(super) written_slots: Option<BTreeSet<u16>>,
    /// The keys that its Prepare writes, if the shard had blocked clients then (W5).
    pub(super) written_keys: Option<UsedKeys>,
    /// The index of the last entry by which a request that came before the locks removes an expired key. No lock is granted
    /// before that is applied.
    pub(super) removals_until: Index,
    /// Its age in ticks; see [`SLOW_TICKS`].
    pub(super) ticks: u64,
    /// When its coordinator last said that it is at work on the decision.
    pub(super) pending_us: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Phase {
    /// The locks are only in memory.
    Locked {
        /// They time out at this monotonic time, unless the coordinator renews them.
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

/// The key of the row that a batch's Prepare would write: one for each coordinator and lane. Lane 0 occurs only in old
/// logs, and all coordinators share its row.
pub(super) fn lane_of(batch: BatchId) -> (ShardId, u8) {
    match batch.lane {
        0 => (ShardId(0), 0),
        lane => (batch.coordinator, lane),
    }
}

fn conflict(held: &LockSet, footprint: &[Lock]) -> bool {
    // A request for the whole shard, such as a split, conflicts even with a batch that has no lock yet. That batch has a
    // lock token (this shard and term), which a split would void.
    (footprint.iter()).any(|lock| *lock == Lock::Shard || held.conflicts_with(*lock))
}

impl Batch {
    pub(super) fn new(id: BatchId, serial: u64, phase: Phase) -> Self {
        Self {
            id,
            serial,
            phase,
            is_decided: false,
            is_awaited: false,
            marked: LockSet::default(),
            refused: LockSet::default(),
            granted: LockSet::default(),
            granted_at: None,
            written_slots: None,
            written_keys: None,
            removals_until: Index(0),
            ticks: 0,
            pending_us: 0,
        }
    }

    /// C5: a batch that an earlier leader has prepared. It needs only the locks of what it writes.
    pub(super) fn inherited(prepare: &Prepare, shard: &Descriptor) -> Self {
        let mut batch = Self::new(prepare.batch, 0, Phase::Prepared);
        batch.note_prepare(prepare);
        batch.marked.extend(footprint::written_by(prepare));
        if shard.span.database().is_some() {
            batch.marked.extend([Lock::Shard]);
        } else if prepare.generation > 0 {
            // C18: any of its slots may have a new generation.
            let slots = footprint::slots_written_by(prepare).flatten();
            batch.marked.extend(slots.map(Lock::Slot));
        }
        (batch.granted, batch.granted_at) = (batch.marked.clone(), Some(Index(0)));
        batch
    }

    pub(super) fn note_prepare(&mut self, prepare: &Prepare) {
        let slots = footprint::slots_written_by(prepare).flatten();
        self.written_slots = (!prepare.flushes).then(|| slots.collect());
        self.phase = Phase::Prepared;
    }

    pub(super) fn is_unprepared(&self) -> bool {
        matches!(self.phase, Phase::Locked { .. })
    }

    pub(super) fn is_slow(&self) -> bool {
        self.ticks >= SLOW_TICKS
    }

    pub(super) fn was_granted(&self, mut locks: impl Iterator<Item = Lock>) -> bool {
        self.granted_at.is_some() && locks.all(|lock| self.granted.covers(lock))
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
        (self.batches.iter_mut()).find(|batch| is_own && batch.id == id && batch.is_unprepared())
    }

    pub(super) fn position(&self, id: BatchId) -> Option<usize> {
        self.batches.iter().position(|batch| batch.id == id)
    }

    pub(super) fn note_ended(&mut self, batch: BatchId) {
        let ended = self.ended.entry(lane_of(batch)).or_insert(batch);
        *ended = batch.max(*ended);
    }

    pub(super) fn has_slow_batch(&self) -> bool {
        self.batches.iter().any(Batch::is_slow)
    }

    /// O5: the oldest of the times at which the batches last made progress. A decided batch only waits for the main queue,
    /// which last made progress at `queue_us`.
    pub(crate) fn progress_us(&self, queue_us: u64, timeouts: Timeouts) -> u64 {
        let of_batch = |batch: &Batch| match batch.phase {
            // It loses its locks as soon as its coordinator stops renewing them.
            Phase::Locked { .. } => timeouts.now_us,
            _ if batch.is_decided => queue_us,
            _ if batch.is_slow() => batch.pending_us,
            _ => timeouts.now_us,
        };
        self.batches.iter().map(of_batch).min().unwrap_or(queue_us)
    }

    /// C22: keeps a batch's locks for as long as this read, if it is a `LockSlots` of the batch, may wait.
    pub(crate) fn follow_deadline(&mut self, read: &PendingRead) {
        if let Query::LockSlots(lock) = &read.query
            && let Some(position) = self.position(lock.batch)
            && let Phase::Locked { until_us } = &mut self.batches[position].phase
        {
            *until_us = read.deadline.at_us().max(*until_us);
        }
    }

    /// Records that the coordinator is at work on a prepared batch.
    pub(crate) fn note_pending(&mut self, id: BatchId, now_us: u64) {
        if let Some(position) = self.position(id) {
            self.batches[position].pending_us = now_us;
        }
    }

    /// The requests that wait for locks.
    pub(crate) fn parked(&self) -> impl Iterator<Item = &Waiting> {
        self.queue.iter()
    }

    pub(crate) fn parked_mut(&mut self) -> impl Iterator<Item = &mut Waiting> {
        self.queue.iter_mut()
    }

    /// Whether a slow batch has a lock in this slot. Background work skips it, so as not to delay the other slots.
    pub(crate) fn is_stalled(&self, slot: u16) -> bool {
        (self.batches.iter()).any(|batch| batch.is_slow() && batch.marked.conflicts_with(Lock::Slot(slot)))
    }

    /// Whether one of the first `begun` batches conflicts with a request; `u64::MAX` means any batch. If so, that batch is
    /// marked as awaited.
    fn awaits_batch(&mut self, footprint: &[Lock], begun: u64) -> bool {
        let mut batches = self.batches.iter_mut();
        let holder = batches.find(|batch| batch.serial <= begun && conflict(&batch.marked, footprint));
        holder.map(|batch| batch.is_awaited = true).is_some()
    }

    /// If a write must wait in the lock queue, its footprint.
    pub(super) fn blocks_write(&mut self, queued: &QueuedWrite) -> Option<Vec<Lock>> {
        self.batches.first()?;
        let footprint = footprint::of_write(&queued.op, queued.session.as_ref());
        let follows = queued.in_order && self.queue.has(queued.write.ordering_queue());
        (self.awaits_batch(&footprint, u64::MAX) || follows).then_some(footprint)
    }

    /// Whether a batch conflicts with a write that waits outside the lock queue. No new batch then overtakes it (C17).
    pub(crate) fn delays_write(&mut self, op: &Op, session: Option<&SessionWrite>) -> bool {
        if self.batches.is_empty() {
            return false;
        }
        let footprint = footprint::of_write(op, session);
        let is_delayed = self.awaits_batch(&footprint, u64::MAX);
        if is_delayed {
            self.queue.wanted.extend(footprint);
        }
        is_delayed
    }

    /// Like [`Self::blocks_write`], for a read that came when `begun` batches had begun. `follows` says that an earlier
    /// request of its ordering queue waits.
    pub(super) fn blocks_read(&mut self, query: &Query, follows: bool, begun: u64) -> Option<Vec<Lock>> {
        self.batches.first()?;
        let footprint = footprint::of_read(query);
        let is_blocked = match footprint[..] {
            // A wait conflicts with no lock. But ahead of a push of its own pipeline, it could time out on an empty list.
            [] => follows && matches!(query, Query::Wait(_)),
            // A read of the whole shard promises no snapshot of several slots, so it need not wait for batches that began
            // later. A search does.
            [Lock::Shard] if !matches!(query, Query::Search(_)) => self.awaits_batch(&footprint, begun),
            _ => {
                self.awaits_batch(&footprint, u64::MAX)
                    || follows
                    // R8: this wait is optional, and ends when the write turns out to wait long.
                    || conflict(&self.queue.written, &footprint)
                        && !self.batches.iter().any(|batch| batch.is_awaited && batch.is_slow())
            }
        };
        is_blocked.then_some(footprint)
    }

    /// The slots that scripts which begin now may use without having declared them (C16). A batch that marks a key in
    /// one of them later is granted it only after these scripts (C2).
    pub(crate) fn free_slots(&self, shard: &ShardState<'_>) -> FreeSlots {
        let marked = self.batches.iter().map(|batch| &batch.marked);
        let all = marked.chain(self.finishing.iter().map(|(locks, _)| locks));
        if self.known_in != shard.raft.term() || all.clone().any(|locks| locks.contains(Lock::Shard)) {
            return FreeSlots::default();
        }
        FreeSlots {
            span: shard.descriptor.span.slots(),
            locked: all.flat_map(LockSet::slots).collect(),
        }
    }

    /// Whether a read conflicts with a batch whose Finish is in the log, but not applied yet.
    pub(super) fn awaits_finish(&self, query: &Query, applied: Index) -> bool {
        if self.finishing.iter().all(|(_, index)| *index <= applied) {
            return false;
        }
        let footprint = footprint::of_read(query);
        (self.finishing.iter()).any(|(locks, index)| applied < *index && conflict(locks, &footprint))
    }

    /// The end of the log when the first of the batches that conflict with a request was granted a lock.
    fn granted_at(&self, footprint: impl FnOnce() -> Vec<Lock>) -> Option<Index> {
        self.batches.first()?;
        let footprint = footprint();
        let batches = self.batches.iter();
        (batches.filter(|batch| conflict(&batch.granted, &footprint)))
            .filter_map(|batch| batch.granted_at)
            .min()
    }

    /// Whether a batch was granted a lock that conflicts with this write.
    pub(crate) fn forbids(&self, op: &Op, session: Option<&SessionWrite>) -> bool {
        self.granted_at(|| footprint::of_write(op, session)).is_some()
    }

    /// If a batch may have committed on the keys of a read although the applied state does not show it yet, an index up
    /// to which all entries are older than that batch.
    pub(crate) fn ahead_of(&self, query: &Query, applied: Index) -> Option<Index> {
        if self.awaits_finish(query, applied) {
            return Some(Index(0));
        }
        self.granted_at(|| footprint::of_read(query))
    }

    /// Whether [`SlotLocks::ahead_of`] finds a batch.
    pub(crate) fn is_ahead_of(&self, query: &Query, applied: Index) -> bool {
        self.ahead_of(query, applied).is_some()
    }

    /// Whether a batch on the keys of a blocked client is prepared, and its result not applied yet.
    pub(crate) fn may_have_committed(&self, wait: &Wait, applied: Index) -> bool {
        let prepared = self.batches.iter().filter(|batch| !batch.is_unprepared());
        let finishing = self.finishing.iter().filter(|(_, index)| applied < *index);
        (prepared.map(|batch| &batch.granted))
            .chain(finishing.map(|(locks, _)| locks))
            .any(|locks| conflict(locks, &footprint::of_wait(wait)))
    }

    /// Records that a read which came before the lock removes an expired key, with the entry at `index`.
    pub(crate) fn note_removal(&mut self, removal: &Op, index: Index) {
        for batch in &mut self.batches {
            if conflict(&batch.marked, &footprint::of_write(removal, None)) {
                batch.removals_until = index;
            }
        }
    }

    /// The batches that have been prepared for so long that the shard should ask their coordinators for the decisions.
    pub(crate) fn in_doubt(&self) -> impl Iterator<Item = BatchId> {
        let batches = self.batches.iter();
        (batches.filter(|batch| batch.is_slow() && !batch.is_unprepared())).map(|batch| batch.id)
    }

    /// How many slots have a lock, and for how many ticks the oldest batch has been here.
    pub(crate) fn held(&self, descriptor: &Descriptor) -> Option<(u32, u64)> {
        let ticks = self.batches.iter().map(|batch| batch.ticks).max()?;
        let marked = self.batches.iter().map(|batch| &batch.marked);
        if marked.clone().any(|locks| locks.contains(Lock::Shard)) {
            return Some((descriptor.span.slot_count().into(), ticks));
        }
        Some((
            BTreeSet::from_iter(marked.flat_map(LockSet::slots)).len() as u32,
            ticks,
        ))
    }

    pub(crate) fn take_counts(&mut self) -> LockCounts {
        std::mem::take(&mut self.counts)
    }

    /// C3: drops all locks, and takes out the requests that wait for them.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = Waiting> + use<> {
        let mut old = std::mem::take(self);
        (self.counts, self.serves_followers_in) = (old.counts, old.serves_followers_in);
        old.queue.take_all().into_iter().map(|(request, _)| request)
    }
}

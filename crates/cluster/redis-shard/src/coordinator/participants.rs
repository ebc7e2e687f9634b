//! The shards that take part in a batch (cross-shard transactions that commit together): their lock tokens, and the
//! requests that lock, renew, prepare and release them.
//!
//! A lock token names the shard and the term of its leader, whose memory has the locks. A new token thus means lost locks.
//!
//! A request is routed by one of its shard's slots, its *routing slot*. A `Need` is something that a transaction must have
//! locked and fetched.
//!
//! Codes such as E12 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use quorate_model_redis::cross_shard::{BatchExecutor, Need};
use quorate_proto::{
    BatchId, ForwardBody, LockSlots, LockToken, LockedSlots, Op, Publication, Query, Release, Stage,
};
use quorate_request::Address;
use quorate_storage::ShardId;
use quorate_storage::engine::Change;

use super::io::{BACKGROUND, Environment, Outbox, Purpose, Timeout};

/// The approximate size limit of one `LockSlots`. The rest is requested once it is answered.
const LOCK_REQUEST_BYTES_MAX: usize = 512 << 10;

/// The interval at which locks are renewed.
const RENEWAL_US: u64 = LockSlots::SILENCE_US_MAX / 4;

pub(super) struct Participants {
    batch: BatchId,
    /// The slot range and lock token of each locked shard, by its first slot.
    held: BTreeMap<u16, (Range<u16>, LockToken)>,
    /// The first slots of the shards that have answered with a *view*: a snapshot that the shard keeps for a backup.
    viewed: BTreeSet<u16>,
    /// The routing slots of the requests that have not succeeded yet.
    awaited: BTreeSet<u16>,
    /// When the locks were last renewed.
    renewed_us: u64,
    /// How long the shards keep a lock that is not renewed.
    silence_us: u64,
    /// The messages and keyspace events that the Decide entry publishes. They are left out of the Prepares (E12).
    pub(super) left_to_decision: Vec<Publication>,
}

impl Participants {
    pub(super) fn new(batch: BatchId, now_us: u64) -> Self {
        Self {
            batch,
            held: BTreeMap::new(),
            viewed: BTreeSet::new(),
            awaited: BTreeSet::new(),
            renewed_us: now_us,
            silence_us: LockSlots::SILENCE_US_MAX,
            left_to_decision: Vec::new(),
        }
    }

    pub(super) fn have_answered(&self) -> bool {
        self.awaited.is_empty()
    }

    /// The routing slots of the requests that have not succeeded yet.
    pub(super) fn awaited(&self) -> impl Iterator<Item = u16> {
        self.awaited.iter().copied()
    }

    /// The locked shard that has this slot.
    pub(super) fn of(&self, slot: u16) -> Option<&(Range<u16>, LockToken)> {
        let (_, participant) = self.held.range(..=slot).next_back()?;
        participant.0.contains(&slot).then_some(participant)
    }

    /// Groups `needs` into one `LockSlots` for each shard. If the store's routes are stale, the response shows which
    /// slots still need another request.
    pub(super) fn lock_requests<'n>(
        &self,
        env: &Environment<'_>,
        needs: impl Iterator<Item = &'n Need>,
    ) -> Vec<(ShardId, LockSlots)> {
        let mut locks = BTreeMap::new();
        for need in needs {
            let slot = need.slot();
            let lock_token = self.of(slot).map(|(_, lock_token)| *lock_token);
            let shard = lock_token.map_or_else(|| (env.shard_of)(slot), |lock_token| lock_token.shard);
            let (lock, bytes) = locks.entry((shard, lock_token.is_some())).or_insert_with(|| {
                (
                    LockSlots::new(Address::from_slot(slot), self.batch, lock_token),
                    0,
                )
            });
            if *bytes < LOCK_REQUEST_BYTES_MAX {
                *bytes += need.add_to(lock);
            }
        }
        let tidy = |((shard, _), (mut lock, _)): ((ShardId, bool), (LockSlots, usize))| {
            lock.slots.sort_unstable();
            lock.slots.dedup();
            lock.rows.sort_unstable();
            lock.rows.dedup();
            let mut seen = BTreeSet::new();
            lock.ranges
                .retain(|range| seen.insert((range.start.clone(), range.end.clone(), range.is_descending)));
            (shard, lock)
        };
        locks.into_iter().map(tidy).collect()
    }

    pub(super) fn lock(&mut self, mut lock: LockSlots, timeout: Timeout, out: &mut Outbox) {
        self.silence_us = self.silence_us.max(2_000 * u64::from(timeout.ms));
        lock.silence_us_max = self.silence_us;
        let (slot, slots) = (lock.at.slot(), (!lock.is_whole).then(|| lock.slots.clone()));
        self.awaited.insert(slot);
        let body = ForwardBody::Read(Query::LockSlots(Box::new(lock)));
        out.ask(slot, body, timeout, Purpose::LockSlots(self.batch, slots));
    }

    /// Reads the clock of each slot's shard, by sending it an empty `LockSlots`.
    pub(super) fn ask_for_clocks(&mut self, slots: &[u16], timeout: Timeout, out: &mut Outbox) {
        for slot in slots {
            let lock_token = self.of(*slot).map(|(_, lock_token)| *lock_token);
            let lock = LockSlots::new(Address::from_slot(*slot), self.batch, lock_token);
            self.lock(lock, timeout, out);
        }
    }

    /// Records a shard's lock token. Returns false if one of its slots was locked under another token, which means that
    /// the earlier lock was lost (C3).
    pub(super) fn join(&mut self, held: &LockedSlots) -> bool {
        let new = (held.span.slots(), held.lock_token);
        match self.held.range(..new.0.end).next_back() {
            Some((_, known)) if known.0.end > new.0.start => *known == new,
            _ => self.held.insert(new.0.start, new).is_none(),
        }
    }

    /// Drops the view from an answer if its shard has given one already. The requests for two shards both reach the one into
    /// which they have just been merged, and a backup would read its keys twice.
    pub(super) fn drop_repeated_view(&mut self, held: &mut LockedSlots) {
        let first_slot = held.span.slots().start;
        held.view.take_if(|_| !self.viewed.insert(first_slot));
    }

    pub(super) fn succeeded(&mut self, slot: u16) {
        self.awaited.remove(&slot);
    }

    pub(super) fn tick(&mut self, now_us: u64, out: &mut Outbox) {
        if now_us >= self.renewed_us + RENEWAL_US {
            self.renewed_us = now_us;
            self.renew(out);
        }
    }

    /// Keeps the locks from timing out. A lost lock is detected when its shard votes.
    fn renew(&self, out: &mut Outbox) {
        for (slot, (_, lock_token)) in &self.held {
            let mut lock = LockSlots::new(Address::from_slot(*slot), self.batch, Some(*lock_token));
            lock.silence_us_max = self.silence_us;
            let body = ForwardBody::Read(Query::LockSlots(Box::new(lock)));
            out.ask(*slot, body, BACKGROUND, Purpose::Notice);
        }
    }

    /// Stores a page of a large value's elements in a locked slot, ahead of the Prepare (C23). `generation` is the highest
    /// number that the batch has given to a collection's rows.
    pub(super) fn stage(
        &mut self,
        slot: u16,
        changes: Vec<Change>,
        generation: u64,
        timeout: Timeout,
        out: &mut Outbox,
    ) {
        let (_, lock_token) = self
            .of(slot)
            .expect("C18: a slot with a new generation is locked");
        let stage = Stage {
            at: Address::from_slot(slot),
            batch: self.batch,
            lock_token: *lock_token,
            changes,
            generation,
        };
        self.awaited.insert(slot);
        out.ask(
            slot,
            ForwardBody::Write(Op::Stage(Box::new(stage))),
            timeout,
            Purpose::Vote(self.batch),
        );
    }

    /// The first phase of the commit: sends Prepare to the written shards and Release to the others. Returns one slot
    /// of each written shard.
    pub(super) fn ask_for_votes(
        &mut self,
        executor: &BatchExecutor,
        lock_timeout_ms: u32,
        out: &mut Outbox,
    ) -> Vec<u16> {
        let batch = self.batch;
        assert!(
            self.have_answered(),
            "C4: {batch:?} lets go of a slot before it holds all"
        );
        // A Prepare that was given up would still have to pass through its log before the locks are free.
        let timeout = Timeout {
            ms: 2 * lock_timeout_ms,
            is_renewed: true,
        };
        // E8: the keys that a script has read are reported by their own shard, so that the report precedes their later
        // changes.
        let is_left = |publication: &Publication| !matches!(publication, Publication::Read { .. });
        self.left_to_decision = executor
            .publications()
            .filter(|sent| is_left(sent))
            .cloned()
            .collect();
        let (mut written, mut only_read) = (Vec::new(), Vec::new());
        for (slots, lock_token) in self.held.values() {
            if let Some(mut prepare) = executor.prepare(slots, batch, *lock_token) {
                prepare.publications.retain(|sent| !is_left(sent));
                let body = ForwardBody::Write(Op::Prepare(Box::new(prepare)));
                out.ask(slots.start, body, timeout, Purpose::Vote(batch));
                written.push(slots.start);
            } else {
                only_read.push((slots.start, *lock_token));
            }
        }
        for (slot, lock_token) in only_read {
            let release = Release {
                at: Address::from_slot(slot),
                batch,
                lock_token,
                batch_writes: !written.is_empty(),
            };
            let body = ForwardBody::Read(Query::Release(Box::new(release)));
            out.ask(slot, body, timeout, Purpose::Vote(batch));
        }
        self.awaited.extend(self.held.keys());
        written
    }

    /// Tells the locked shards of the abort, and those that may still grant a lock.
    pub(super) fn abort(&self, out: &mut Outbox) {
        let unanswered = self.awaited.iter().filter(|slot| self.of(**slot).is_none());
        self.held
            .keys()
            .chain(unanswered)
            .for_each(|slot| out.abort(self.batch, *slot));
    }
}

//! Chooses the time by which keys expire in each shard, for a *batch*: the cross-shard transactions that a coordinator runs
//! and commits together (T5 to T7).
//!
//! A key expires by the clock of its shard's leader, which each answer to a LockSlots request reports. The
//! answers come at different moments, but time must not advance within a transaction. So the batch picks one
//! moment, and estimates what each clock showed then. The coordinator knows when it sent the request and when
//! the answer came, which gives a range for each clock:
//!
//! ```text
//! reported + (moment - answered)  <=  the leader's clock at the moment  <=  reported + (moment - asked)
//! ```
//!
//! A shard gets the latest time within its range that the coordinator or another shard has. So clocks that
//! agree give the whole batch one time, exactly as in Redis, and a clock outside a shard's range has no
//! effect on that shard.
//!
//! That time is ahead of what the leader's clock is known to have reached, by as long as the answer was on its way. The
//! batch must not take effect before the clock has caught up, or a key could expire early. It usually has by the time
//! that the shards have voted, so this *commit wait* costs nothing.
//!
//! Codes such as T5 name rules in `docs/internals/rules.md`.

use std::cell::Cell;
use std::collections::BTreeMap;

use quorate_proto::LockedSlots;

use crate::layout::EntryTime;

/// How far a shard's time may be ahead of what its leader's clock is known to have reached, when the batch takes
/// effect.
const UNCONFIRMED_MS_MAX: u64 = 10;

/// The longest commit wait. If it would be longer than this, or than half of the reading's round trip, the clocks
/// probably differ, and the leader is asked again instead.
const COMMIT_WAIT_US_MAX: u64 = 50_000;

/// What the coordinator's own clocks show at one moment.
#[derive(Clone, Copy, Debug)]
pub struct LocalTime {
    /// Its monotonic clock.
    pub mono_us: u64,
    /// Its wall clock.
    pub wall_ms: u64,
}

/// What a leader's wall clock showed at some moment between a LockSlots and its answer.
#[derive(Clone, Copy, Debug)]
pub struct ClockReading {
    /// The reported time.
    pub wall_ms: u64,
    /// When the LockSlots was sent, by the coordinator's monotonic clock.
    pub asked_us: u64,
    /// When the answer came, by the same clock.
    pub answered_us: u64,
}

impl ClockReading {
    /// A lower bound for the leader's clock at the coordinator's time `at_us`.
    fn earliest_ms(self, at_us: u64) -> u64 {
        self.shifted_ms(self.answered_us, at_us)
    }

    /// An upper bound for the leader's clock at `at_us`. The reading may have been rounded down by a
    /// millisecond.
    fn latest_ms(self, at_us: u64) -> u64 {
        self.shifted_ms(self.asked_us, at_us) + 1
    }

    fn shifted_ms(self, from_us: u64, to_us: u64) -> u64 {
        let wall_us = self.wall_ms.saturating_mul(1000);
        wall_us.saturating_add(to_us).saturating_sub(from_us) / 1000
    }
}

#[derive(Debug)]
pub(super) struct ShardClock {
    /// The end of the shard's slots, exclusive.
    pub(super) end: u16,
    /// The most recent reading.
    reading: ClockReading,
    /// The shard's time, which decides the deadlines set by cluster version 1.
    shard_ms: u64,
    /// No write to a locked key has a later time.
    written_ms: u64,
    /// The batch's time in this shard, or a lower bound until it is chosen. It never goes back.
    time_ms: u64,
    is_chosen: bool,
}

impl ShardClock {
    pub(super) fn time(&self) -> EntryTime {
        EntryTime {
            shard_ms: self.shard_ms.max(self.time_ms),
            wall_ms: Some(self.time_ms),
        }
    }
}

/// The clocks of the shards in which a batch holds locks.
#[derive(Debug, Default)]
pub(crate) struct Clocks {
    /// By first slot.
    pub(super) shards: BTreeMap<u16, ShardClock>,
    /// The moment that the batch has picked.
    pub(crate) moment: Option<LocalTime>,
    /// The end of the commit wait, by the coordinator's monotonic clock.
    pub(crate) reached_us: u64,
}

impl Clocks {
    /// Records the answer to a LockSlots. Keys that were locked before have not been written since.
    pub(crate) fn read(&mut self, locked: &LockedSlots, reading: ClockReading, has_new_locks: bool) {
        let slots = locked.span.slots();
        let shard = self.shards.entry(slots.start).or_insert(ShardClock {
            end: slots.end,
            reading,
            shard_ms: 0,
            written_ms: 0,
            time_ms: 0,
            is_chosen: false,
        });
        shard.reading = reading;
        if has_new_locks {
            shard.shard_ms = locked.shard_ms;
            // After a leader's clock has run ahead, the shard's time stays ahead, and the batch's time might
            // never reach it.
            shard.written_ms = locked.shard_ms.min(reading.wall_ms);
        }
    }

    /// Chooses a time for the shards that have none. Returns one slot of each shard whose leader must be
    /// asked again first.
    pub(crate) fn choose(&mut self, now: LocalTime) -> Vec<u16> {
        let moment = *self.moment.get_or_insert(now);
        for shard in self.shards.values_mut().filter(|shard| !shard.is_chosen) {
            shard.time_ms = shard.time_ms.max(shard.reading.earliest_ms(moment.mono_us));
        }
        let mut times = Vec::from_iter(self.shards.values().map(|shard| shard.time_ms));
        times.push(moment.wall_ms);
        times.sort_unstable();
        let mut unconfirmed = Vec::new();
        for (slot, shard) in self.shards.iter_mut().filter(|(_, shard)| !shard.is_chosen) {
            let latest_ms = shard.reading.latest_ms(moment.mono_us);
            let possible = &times[..times.partition_point(|time_ms| *time_ms <= latest_ms)];
            let time_ms = possible
                .last()
                .map_or(shard.time_ms, |last_ms| shard.time_ms.max(*last_ms));
            // A clock that was read after the moment has already passed its whole range.
            let ClockReading {
                asked_us,
                answered_us,
                ..
            } = shard.reading;
            let wait_us = match asked_us >= moment.mono_us {
                true => 0,
                false => (time_ms - shard.time_ms)
                    .saturating_sub(UNCONFIRMED_MS_MAX)
                    .saturating_mul(1000),
            };
            if wait_us <= COMMIT_WAIT_US_MAX.min(answered_us.saturating_sub(asked_us) / 2) {
                (shard.time_ms, shard.is_chosen) = (time_ms, true);
                self.reached_us = self.reached_us.max(moment.mono_us + wait_us);
            } else {
                unconfirmed.push(*slot);
            }
        }
        unconfirmed
    }

    /// Whether a key that was locked after the moment may have a write that is later than the batch's time.
    pub(crate) fn is_outdated(&self) -> bool {
        self.shards.values().any(|shard| shard.written_ms > shard.time_ms)
    }

    /// Lets [`Self::choose`] pick a new moment.
    pub(crate) fn advance(&mut self) {
        self.moment = None;
        self.shards.values_mut().for_each(|shard| shard.is_chosen = false);
    }

    /// Whether the shard with this slot has answered the batch.
    pub(crate) fn has_shard_of(&self, slot: u16) -> bool {
        self.of(slot).is_some()
    }

    fn of(&self, slot: u16) -> Option<&ShardClock> {
        let (_, shard) = self.shards.range(..=slot).next_back()?;
        (slot < shard.end).then_some(shard)
    }
}

/// The clocks as one transaction uses them.
#[derive(Debug)]
pub(crate) struct TransactionClock<'a> {
    pub(super) clocks: &'a Clocks,
    /// The latest time among the shards that the transaction has used.
    latest_ms: Cell<Option<u64>>,
    /// What TIME has replied in this run.
    replied_ms: Cell<Option<u64>>,
}

impl<'a> TransactionClock<'a> {
    pub(crate) fn new(clocks: &'a Clocks) -> Self {
        Self {
            clocks,
            latest_ms: Cell::default(),
            replied_ms: Cell::default(),
        }
    }

    /// Resets the clock for the next transaction.
    pub(crate) fn reset(&self) {
        self.latest_ms.set(None);
        self.replied_ms.set(None);
    }

    /// The time of a slot's shard. `None` if the slot is not locked yet, in which case the run will be
    /// repeated.
    pub(crate) fn of(&self, slot: u16) -> Option<EntryTime> {
        let shard = self.clocks.of(slot)?;
        self.latest_ms.set(self.latest_ms.get().max(Some(shard.time_ms)));
        Some(shard.time())
    }

    /// The reply to TIME, which is the same throughout a run.
    pub(super) fn time_reply(&self, otherwise_ms: u64) -> u64 {
        let replied_ms = self.replied_ms.get().or(self.latest_ms.get());
        let replied_ms = replied_ms.unwrap_or(otherwise_ms);
        self.replied_ms.set(Some(replied_ms));
        replied_ms
    }

    /// Ends a run. Returns whether it must be repeated, because TIME was called before the transaction
    /// reached the shard with the latest time. The next run gets that time.
    pub(crate) fn has_replied_wrong_time(&self) -> bool {
        let times = self.replied_ms.take().zip(self.latest_ms.get());
        times.is_some_and(|(replied_ms, latest_ms)| replied_ms != latest_ms)
    }
}

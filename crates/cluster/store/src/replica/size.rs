//! A leader's estimate of its shard's size: the last measurement, extrapolated by the bytes written since.
//! `control::survey` takes the measurements.
//!
//! The size of an entry says little about its effect: a delete of a few bytes may free a gigabyte. So any applied entry
//! makes the measurement outdated, and its bytes only decide how urgent the next one is (M7).
//!
//! Codes such as M7 name rules in `docs/internals/rules.md`.

use quorate_model_common::Space;
use quorate_request::Address;

use super::load::Tenure;
use crate::io::HEARTBEAT_EVERY_TICKS;
use crate::model::Measurement;

/// A shard that is being written is measured again after this many ticks. It may be sooner once an eighth of its size
/// was written, but not less than [`WRITTEN_MIN`].
const BUSY_TICKS: u64 = 10 * HEARTBEAT_EVERY_TICKS;
const WRITTEN_MIN: u64 = 1 << 20;
/// Ticks after which the measurement of a shard that is being written is overdue, and a rough one is repeated.
const OVERDUE_TICKS: u64 = 30 * HEARTBEAT_EVERY_TICKS;
/// The unit of [`Measured::growth`].
const GROWTH_UNIT: u64 = 256;

/// What a measurement is valid for: a tenure and the shard's data space. So an election, a split and a flush each
/// discard it.
pub(crate) type Subject = (Tenure, Space);

/// How soon a shard should be measured.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Urgency {
    /// The shard is being written, and the extrapolation will do for now.
    Routine,
    /// Writes have stopped, the shard may be too large, or the measurement is old.
    Soon,
    /// The size is unknown.
    Now,
}

/// The estimated size of a shard.
#[derive(Default, Debug)]
pub(crate) struct Size {
    /// Bytes of all entries that this replica has applied.
    written: u64,
    /// The value of `written` at the last heartbeat, and whether it had not changed since the one before.
    at_heartbeat: (u64, bool),
    measured: Option<Measured>,
}

/// The state of a shard when its measurement began.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Begun {
    pub(crate) subject: Subject,
    tick: u64,
    written: u64,
}

#[derive(Debug)]
struct Measured {
    begun: Begun,
    bytes: u64,
    /// By how much the shard has lately grown for each [`GROWTH_UNIT`] of bytes written: 0 under overwrites.
    growth: u64,
    is_rough: bool,
    /// About the highest address with data.
    last: Option<Address>,
    /// Where to split the shard, if it is too large.
    border: Option<Address>,
}

impl Size {
    /// Adds the bytes of an applied entry.
    pub(crate) fn grow(&mut self, bytes: u64) {
        self.written += bytes;
    }

    /// Notes whether anything was written since the last heartbeat.
    pub(crate) fn beat(&mut self) {
        self.at_heartbeat = (self.written, self.at_heartbeat.0 == self.written);
    }

    /// Discards a measurement of anything else than `subject`.
    pub(crate) fn keep_only(&mut self, subject: Subject) {
        self.measured
            .take_if(|measured| measured.begun.subject != subject);
    }

    /// Bytes of keys and values, roughly.
    pub(crate) fn bytes(&self) -> Option<u64> {
        let measured = self.measured.as_ref()?;
        Some(measured.bytes + (self.written - measured.begun.written) * measured.growth / GROWTH_UNIT)
    }

    /// Where to split the shard, if it was found too large.
    pub(crate) fn border(&self, subject: Subject) -> Option<&Address> {
        let measured = self.measured.as_ref();
        measured
            .filter(|measured| measured.begun.subject == subject)?
            .border
            .as_ref()
    }

    /// The tick in which the last measurement began.
    pub(crate) fn measured_tick(&self) -> Option<u64> {
        self.measured.as_ref().map(|measured| measured.begun.tick)
    }

    /// `None` if there is no reason to measure the shard. It is split above `split_bytes`, unless that is 0.
    pub(crate) fn urgency(&self, tick: u64, is_hibernating: bool, split_bytes: u64) -> Option<Urgency> {
        let Some(measured) = &self.measured else {
            return Some(Urgency::Now);
        };
        let (ticks, written) = (tick - measured.begun.tick, self.written - measured.begun.written);
        if written == 0 {
            return (measured.is_rough && ticks >= OVERDUE_TICKS).then_some(Urgency::Routine);
        }
        let is_quiet = is_hibernating || self.at_heartbeat == (self.written, true);
        let may_be_too_large =
            split_bytes > 0 && measured.bytes + written > split_bytes && written >= split_bytes / 16;
        if is_quiet || may_be_too_large || ticks >= OVERDUE_TICKS {
            return Some(Urgency::Soon);
        }
        let has_much = ticks >= HEARTBEAT_EVERY_TICKS && written >= WRITTEN_MIN.max(measured.bytes / 8);
        (has_much || ticks >= BUSY_TICKS).then_some(Urgency::Routine)
    }

    pub(crate) fn begin(&self, subject: Subject, tick: u64) -> Begun {
        Begun {
            subject,
            tick,
            written: self.written,
        }
    }

    /// Adopts a measurement.
    pub(crate) fn measured(&mut self, begun: Begun, found: &Measurement, split_bytes: u64) {
        let (bytes, mut growth, mut is_appended_to) = (found.bytes(), GROWTH_UNIT, false);
        if let Some(before) = &self.measured {
            let (grown, written) = (
                bytes.saturating_sub(before.bytes),
                begun.written - before.begun.written,
            );
            growth = (GROWTH_UNIT * grown / written.max(1)).min(2 * GROWTH_UNIT);
            let last = before.last.as_ref().filter(|last| last.key_space().is_some());
            is_appended_to =
                grown > 0 && last.is_some_and(|last| found.bytes_above(last) >= grown - grown / 4);
        }
        // With rising keys the lower part never grows again. Halving would leave twice as many shards, all half empty.
        let lower_bytes = if is_appended_to {
            split_bytes - split_bytes / 8
        } else {
            bytes / 2
        };
        let is_too_large = split_bytes > 0 && bytes > split_bytes;
        self.measured = Some(Measured {
            begun,
            bytes,
            growth,
            is_rough: found.is_rough,
            last: found.last().cloned(),
            border: is_too_large.then(|| found.border_after(lower_bytes)).flatten(),
        });
    }
}

#[cfg(test)]
mod tests {
    use quorate_raft::Term;
    use quorate_request::KeySpace;

    use super::*;

    const SUBJECT: Subject = ((Term(1), 1), Space(1));

    /// Measures keys of 1,000 bytes.
    fn measure(size: &mut Size, keys: impl Iterator<Item = u8>, split_bytes: u64) {
        let found = Measurement::of(keys.map(|key| (Address::from_key(KeySpace::Raw, &[key]), 1_000)));
        size.measured(size.begin(SUBJECT, 0), &found, split_bytes);
    }

    #[test]
    fn the_estimate_grows_with_new_keys_and_not_with_overwrites() {
        let mut size = Size::default();
        measure(&mut size, 0..10, 0);
        size.grow(10_000);
        assert_eq!(size.bytes(), Some(20_000));
        measure(&mut size, 0..10, 0);
        size.grow(10_000);
        assert_eq!(size.bytes(), Some(10_000));
        measure(&mut size, 0..15, 0);
        size.grow(10_000);
        assert_eq!(size.bytes(), Some(20_000));
        size.keep_only(((Term(2), 1), Space(1)));
        assert_eq!(
            (size.bytes(), size.urgency(0, false, 0)),
            (None, Some(Urgency::Now))
        );
    }

    #[test]
    fn one_small_entry_brings_on_a_measurement_once_writes_pause() {
        let mut size = Size::default();
        measure(&mut size, 0..200, 0);
        assert_eq!(size.urgency(10 * OVERDUE_TICKS, true, 0), None);
        size.grow(10);
        size.beat();
        assert_eq!(size.urgency(1, false, 0), None);
        assert_eq!(size.urgency(BUSY_TICKS, false, 0), Some(Urgency::Routine));
        assert_eq!(size.urgency(OVERDUE_TICKS, false, 0), Some(Urgency::Soon));
        size.beat();
        assert_eq!(size.urgency(1, false, 0), Some(Urgency::Soon));
    }

    #[test]
    fn rising_keys_leave_full_shards_behind_and_others_are_halved() {
        for (first, border) in [
            (Vec::from_iter(0..60), 70),
            (Vec::from_iter((0..90).step_by(2)), 45),
        ] {
            let mut size = Size::default();
            measure(&mut size, first.into_iter(), 80_000);
            assert_eq!(size.border(SUBJECT), None);
            size.grow(45_000);
            assert_eq!(size.urgency(1, false, 80_000), Some(Urgency::Soon));
            measure(&mut size, 0..90, 80_000);
            assert_eq!(
                size.border(SUBJECT),
                Some(&Address::from_key(KeySpace::Raw, &[border]))
            );
        }
    }
}

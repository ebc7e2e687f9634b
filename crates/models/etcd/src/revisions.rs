//! Raises the revision when a key space loses some of its history, by a restore or by a forced recovery.
//!
//! Clients may have seen revisions that the key space no longer knows of. The new one is taken from the clock, so that it is
//! above them all, and all earlier ones count as compacted. So no revision gets a second meaning, and every watcher learns
//! that it must list again.

use crate::messages::inner::{Recoveries, State};

/// A higher revision is refused, so that counting on from it cannot overflow.
pub(crate) const REVISION_MAX: i64 = i64::MAX / 2;
/// Lua's JSON library keeps 14 digits of a number, so its clients need revisions below this.
const SHORT_END: i64 = 100_000_000_000_000;
/// A raised revision counts the time since the start of 2026, faster than a key space makes revisions on average. It stays
/// short until 2057.
const START_MS: u64 = 1_767_225_600_000;
const REVISIONS_PER_MS: u64 = 100;
/// The step for a revision that is ahead of the clock.
const STEP: i64 = 1_000_000_000;

fn counted(ms: u64, per_ms: u64) -> i64 {
    ms.saturating_mul(per_ms)
        .min(REVISION_MAX.cast_unsigned())
        .cast_signed()
}

/// A revision that no client has seen. `known` is the highest that the key space knows of.
///
/// It takes no step beyond the clock while it has a choice, or a later restore of an older backup would go back.
pub(crate) fn unseen(known: i64, stamp_ms: u64) -> i64 {
    let by_clock = match known < SHORT_END {
        true => counted(stamp_ms.saturating_sub(START_MS), REVISIONS_PER_MS),
        false => counted(stamp_ms, 1000),
    };
    if known < by_clock { by_clock } else { known + STEP }
}

/// What a restore raised the revision to before cluster version 21: the time in microseconds. Logs of that time still need it.
pub(crate) fn long(known: i64, stamp_ms: u64) -> i64 {
    (known + STEP).max(counted(stamp_ms, 1000))
}

pub(crate) fn recover(state: &mut State, recoveries: &Recoveries, stamp_ms: u64) -> State {
    // The lost entries may have ended the import, so its revisions are raised when it ends again. A restore does that anyway.
    if state.import.is_some() {
        return state.clone();
    } else if state.recoveries < recoveries.count && !state.is_restoring {
        let revision = unseen(state.revision, stamp_ms);
        (state.revision, state.compacted, state.recovered_at) = (revision, revision, revision);
    }
    state.recoveries = state.recoveries.max(recoveries.count);
    state.clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR_MS: u64 = 365 * 86_400_000;

    #[test]
    fn a_later_restore_is_above_what_an_earlier_one_has_led_to() {
        let first_ms = START_MS + YEAR_MS;
        for backup in [1, 5_000_000_000, long(1, START_MS)] {
            let twice = unseen(unseen(backup, first_ms), first_ms + 1);
            assert!(unseen(backup, first_ms + 1_001) > twice + 50_000, "{backup}");
        }
    }

    #[test]
    fn revisions_stay_short_and_always_rise() {
        assert!(unseen(7, START_MS + 31 * YEAR_MS) < SHORT_END);
        for known in [1, SHORT_END - 1, SHORT_END, REVISION_MAX] {
            for stamp_ms in [0, START_MS, START_MS + YEAR_MS, u64::MAX] {
                assert!(unseen(known, stamp_ms) > known, "{known} at {stamp_ms}");
            }
        }
    }
}

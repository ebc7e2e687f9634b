//! Decides whether the archiver may trust its wall clock (Y8 in `docs/internals/rules.md`). That clock dates each
//! *round*, in which the archiver reads the logs of all shards, and a restore to a given time goes by those dates.
//!
//! The clock is compared with those of some shards' leaders. That writes to their audit logs, so it is done rarely. In
//! between, the monotonic clock shows whether the wall clock was set.

use std::time::Duration;

use crate::clock::{Reading, TOLERANCE_MS};

/// The time between two comparisons: if all clocks agree, if only some leader's is wrong, and if ours may be.
const EVERY_IF_AGREED: Duration = Duration::from_secs(600);
const EVERY_IF_TRUSTED: Duration = Duration::from_secs(60);
const EVERY_IF_DISPUTED: Duration = Duration::from_secs(10);
/// A clock that is not set gains or loses at most one part in this many.
const DRIFT_PARTS: u64 = 2_000;

/// What the comparisons with the leaders' clocks have shown.
#[derive(Default)]
pub struct ClockCheck {
    compared: Option<Reading>,
    /// When at least half of the leaders last agreed with our clock, unless it was disputed since.
    confirmed: Option<Reading>,
    /// The largest difference in the last comparison.
    difference_ms: u64,
}

impl ClockCheck {
    /// Whether this reading of the wall clock may be recorded as a round's time.
    pub fn trusts(&self, now: Reading) -> bool {
        self.confirmed
            .is_some_and(|confirmed| !now.has_jumped_since(confirmed))
    }

    /// Whether the clocks should be compared.
    pub fn is_due(&self, now: Reading) -> bool {
        let every = match self.difference() {
            _ if !self.trusts(now) => EVERY_IF_DISPUTED,
            Some(_) => EVERY_IF_TRUSTED,
            None => EVERY_IF_AGREED,
        };
        self.compared
            .is_none_or(|compared| now.has_jumped_since(compared) || now.since(compared) >= every)
    }

    /// The largest difference from a leader's clock, if that is too large.
    pub fn difference(&self) -> Option<Duration> {
        (self.difference_ms > TOLERANCE_MS).then(|| Duration::from_millis(self.difference_ms))
    }

    /// Takes the wall clocks of some leaders, which were read between `asked` and `answered`.
    pub fn compare(&mut self, asked: Reading, leaders_ms: &[u64], answered: Reading) {
        if leaders_ms.is_empty() || answered.has_jumped_since(asked) {
            return;
        }
        let difference = |leader_ms: &u64| {
            let behind_ms = asked.wall_ms.saturating_sub(*leader_ms);
            behind_ms.max(leader_ms.saturating_sub(answered.wall_ms))
        };
        let mut differences = Vec::from_iter(leaders_ms.iter().map(difference));
        differences.sort_unstable();
        let last = differences.len() - 1;
        let median_ms = differences[last / 2];
        if median_ms <= TOLERANCE_MS {
            self.confirmed = Some(answered);
        } else if !self.rules_out_error_of(median_ms, answered) {
            self.confirmed = None;
        }
        (self.compared, self.difference_ms) = (Some(answered), differences[last]);
    }

    /// Whether our clock was right, has not been set, and cannot have drifted this far. Then the leaders are wrong,
    /// even if they are the majority: they may all be on one node.
    fn rules_out_error_of(&self, error_ms: u64, now: Reading) -> bool {
        self.confirmed.is_some_and(|confirmed| {
            let drift_ms = (now.monotonic_ms - confirmed.monotonic_ms) / DRIFT_PARTS;
            self.trusts(now) && error_ms > 2 * TOLERANCE_MS + drift_ms
        })
    }
}

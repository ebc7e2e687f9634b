//! Time as the store sees it. The store reads no clock itself; the driver (the server or the simulator) passes the time
//! in with every call. Two helpers for background expiry are here too: the *steady clock*, a wall clock that ignores brief
//! jumps forward, and a cached time before which nothing expires.
//!
//! The rules are listed in `docs/internals/rules.md`.

use quorate_model_common::Space;
use quorate_raft::Term;

/// The readings of the monotonic clock and the wall clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Times {
    /// Monotonic microseconds, which keep counting while the machine is suspended. The driver reads this clock after
    /// receiving the inputs that it passes along with it; leases depend on that order.
    pub mono_us: u64,
    /// Milliseconds since the Unix epoch; may jump. They decide when keys expire (rules T), and nothing that replicas
    /// must agree on.
    pub wall_ms: u64,
}

/// The length of a period of `SteadyClock` in microseconds. A forward jump is accepted after one or two periods.
const STEADY_US: u64 = 300_000_000;

/// A cautious wall clock for background expiry, which cannot be undone.
///
/// It is the monotonic clock plus the smallest offset of the wall clock seen in the last one or two periods. So it
/// ignores a brief jump forward, and follows immediately when the wall clock is set back.
#[derive(Debug, Default)]
pub(crate) struct SteadyClock {
    /// The smallest offset of the wall clock from the monotonic clock, in the current and in the previous period.
    ahead_ms: Option<(i64, i64)>,
    since_us: u64,
}

impl SteadyClock {
    pub(crate) fn now_ms(&mut self, times: Times) -> u64 {
        let mono_ms = (times.mono_us / 1000).cast_signed();
        let ahead_ms = times.wall_ms.cast_signed().saturating_sub(mono_ms);
        let (mut now, mut last) = self.ahead_ms.unwrap_or((ahead_ms, ahead_ms));
        now = now.min(ahead_ms);
        let least = now.min(last);
        if times.mono_us >= self.since_us.saturating_add(STEADY_US) {
            (now, last) = (ahead_ms, now);
            self.since_us = times.mono_us;
        }
        self.ahead_ms = Some((now, last));
        u64::try_from(mono_ms.saturating_add(least)).unwrap_or_default()
    }
}

/// A cached search result: nothing in `space` expires before `until_ms`. Valid only within `term`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NothingDue {
    /// The term in which the leader has searched.
    pub term: Term,
    /// The key prefix that it has searched.
    pub space: Space,
    /// Nothing is due before this time.
    pub until_ms: u64,
}

impl NothingDue {
    /// Whether the search still holds. Another leader, or a flush, ends that.
    pub fn is_valid_in(&self, term: Term, space: Space) -> bool {
        (self.term, self.space) == (term, space)
    }

    /// Whether `known` says that nothing is due at `until_ms`.
    pub fn is_covered_by(&self, known: Option<Self>) -> bool {
        known.is_some_and(|known| known.is_valid_in(self.term, self.space) && self.until_ms < known.until_ms)
    }
}

//! The clocks, as the driver reports them and as removals may trust them.

use quorate_model_common::Space;
use quorate_raft::Term;

/// The times of the two clocks, which every call is given.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Times {
    /// Monotonic microseconds. They go on while the machine is suspended. The driver reads them after it has received
    /// the last input that comes with them.
    pub mono_us: u64,
    /// Milliseconds since the Unix epoch; may jump. They decide when keys expire (rules T), and nothing that replicas
    /// must agree on.
    pub wall_ms: u64,
}

/// Microseconds in a period of the steady clock. A clock that jumps ahead is believed after one or two periods.
const STEADY_US: u64 = 300_000_000;

/// A wall clock for removals, which cannot be undone. It is the monotonic clock plus the least difference between the
/// wall clock and it in the last one or two periods. So it ignores short jumps ahead, and follows at once when the wall
/// clock is set back.
#[derive(Debug, Default)]
pub(crate) struct SteadyClock {
    /// The least number of milliseconds that the wall clock was ahead, in this period and in the last one.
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

/// Nothing in this space expires before this time. Valid in this term only.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct NothingDue {
    pub(crate) term: Term,
    pub(crate) space: Space,
    pub(crate) until_ms: u64,
}

impl NothingDue {
    /// Whether `known` says that nothing is due at `until_ms`.
    pub(crate) fn is_covered_by(&self, known: Option<Self>) -> bool {
        known.is_some_and(|known| {
            (known.term, known.space) == (self.term, self.space) && self.until_ms < known.until_ms
        })
    }
}

//! The node's monotonic and wall clocks, and a periodic timer.
//!
//! Codes such as L1 name rules in `docs/internals/rules.md`.

use quorate_store::Times;
use rustix::time::{ClockId, clock_gettime};

use crate::platform;

/// Reads both clocks.
pub(crate) fn now() -> Times {
    let mono_us = mono_us();
    // `SystemTime` would add 70 instructions, twice in each turn of the event loop.
    let wall = clock_gettime(ClockId::Realtime);
    let wall_ms = wall.tv_sec.max(0).unsigned_abs() * 1000 + wall.tv_nsec.unsigned_abs() / 1_000_000;
    Times { mono_us, wall_ms }
}

/// The monotonic clock. It keeps counting while the machine is suspended, so that a leader lease has
/// expired when the machine resumes (L1).
pub(crate) fn mono_us() -> u64 {
    let boot = clock_gettime(platform::MONOTONIC_CLOCK);
    boot.tv_sec.unsigned_abs() * 1_000_000 + boot.tv_nsec.unsigned_abs() / 1000
}

/// A periodic timer. It is due immediately, and then after each period.
pub(crate) struct Every {
    period_us: u64,
    next_us: u64,
}

impl Every {
    pub(crate) fn new(period_us: u64) -> Self {
        Self {
            period_us,
            next_us: 0,
        }
    }

    /// Whether the timer is due. If so, the next period starts now, so two firings are never less than a period apart.
    pub(crate) fn is_due(&mut self, now_us: u64) -> bool {
        let is_due = now_us >= self.next_us;
        if is_due {
            self.next_us = now_us + self.period_us;
        }
        is_due
    }

    pub(crate) fn left_us(&self, now_us: u64) -> u64 {
        self.next_us.saturating_sub(now_us)
    }
}

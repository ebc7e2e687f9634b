//! The archiver's clocks, behind a trait so that tests can make them jump.

use std::fmt::Debug;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Two wall clocks agree if they differ by at most this.
pub(crate) const TOLERANCE_MS: u64 = 2_000;
/// A wall clock that gains or loses this much on the monotonic clock has been set.
const JUMP_MS: u64 = 500;

/// A source of time.
pub trait Clock: Debug + Send + Sync {
    /// Reads both clocks.
    fn now(&self) -> Reading;
}

/// The wall clock and the monotonic clock at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Reading {
    /// Milliseconds since the Unix epoch.
    pub wall_ms: u64,
    /// Milliseconds since any fixed moment.
    pub monotonic_ms: u64,
}

impl Reading {
    pub(crate) fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.monotonic_ms - earlier.monotonic_ms)
    }

    /// Whether the wall clock was set, or the machine was suspended.
    pub(crate) fn has_jumped_since(self, earlier: Self) -> bool {
        let expected_ms = earlier.wall_ms + (self.monotonic_ms - earlier.monotonic_ms);
        self.wall_ms.abs_diff(expected_ms) > JUMP_MS
    }
}

/// The clocks of this machine. The monotonic one counts from the given instant.
#[derive(Debug)]
pub(crate) struct SystemClock(pub(crate) Instant);

impl Clock for SystemClock {
    fn now(&self) -> Reading {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH);
        Reading {
            wall_ms: wall.map_or(0, |since| since.as_millis() as u64),
            monotonic_ms: self.0.elapsed().as_millis() as u64,
        }
    }
}

//! How fast merges work: no faster than the writes need, so that they leave processor and disk to those.
//!
//! A low priority is not enough. A thread that wakes up still waits until the merge has had its slice, up to 4 ms, a write
//! wakes about ten threads in a row, and the disk knows no priorities.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// A merge gives way after so many bytes.
pub(super) const STRETCH_BYTES: usize = 32 << 10;
/// Runs in the first level from which on merges do not rest. Writes are slowed only well beyond that.
const RESTLESS_FROM_RUNS: usize = 12;
/// What each run less adds to a rest. With four runs, a merge gets through 70 MB a second at most.
const REST_US: u64 = 60;

/// What writes tell merges.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// Set by each write and taken by the next rest, so that a store without writes merges at full speed.
    rest_us: AtomicU64,
    are_writes_slowed: AtomicBool,
}

/// What a merge does between two stretches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Break {
    None,
    /// It offers its core to others.
    Yield,
    Rest(Duration),
}

impl Pace {
    /// Notes a write that found so many runs in the first level.
    pub(super) fn written(&self, runs: usize, is_slowed: bool) {
        let rest_us = RESTLESS_FROM_RUNS.saturating_sub(runs) as u64 * REST_US;
        self.rest_us.store(rest_us, Ordering::Relaxed);
        self.are_writes_slowed.store(is_slowed, Ordering::Relaxed);
    }

    /// There is none while writes wait for merges, or for the space that they free.
    pub(super) fn next_break(&self, is_short_of_space: bool) -> Break {
        match self.rest_us.swap(0, Ordering::Relaxed) {
            _ if is_short_of_space || self.are_writes_slowed.load(Ordering::Relaxed) => Break::None,
            0 => Break::Yield,
            us => Break::Rest(Duration::from_micros(us)),
        }
    }
}

impl Break {
    pub(super) fn take(self) {
        match self {
            Self::None => {}
            Self::Yield => std::thread::yield_now(),
            Self::Rest(time) => std::thread::sleep(time),
        }
    }
}

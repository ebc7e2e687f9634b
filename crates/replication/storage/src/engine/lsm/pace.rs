//! Rate limiting for flushes and compactions. They run no faster than the write load requires, which leaves CPU and
//! disk to client writes.
//!
//! A low thread priority is not enough: a thread that wakes up still waits up to 4 ms for the compaction's time slice
//! to end, one write wakes about ten threads in sequence, and the disk has no priorities.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use super::space::DiskSpace;

/// Flushes and compactions pause after every this many bytes.
pub(super) const STRETCH_BYTES: usize = 32 << 10;
/// How many pauses follow the last write. An idle store works at full speed, but one whose writes are merely delayed
/// must not, because that would delay them further.
pub(super) const SLEEPS_AFTER_WRITE: u64 = 256;

/// The rate limiter of the flush thread or the compaction thread. Writers update it.
#[derive(Debug)]
pub(super) struct Pace {
    /// The backlog at which the thread stops sleeping. Writes are throttled only well beyond that.
    full_speed_from: usize,
    /// Each unit of backlog below that limit adds this much to a sleep.
    step_us: u64,
    sleep_us: AtomicU64,
    sleeps_left: AtomicU64,
    are_writes_slowed: AtomicBool,
    stretches: AtomicU64,
}

/// What a background thread does after each `STRETCH_BYTES`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Pause {
    None,
    /// Yield the CPU.
    Yield,
    Sleep(Duration),
}

impl Pace {
    /// The backlog is the number of runs in level 0. With four, a compaction processes at most 70 MB/s.
    pub(super) fn of_compactions() -> Self {
        Self::new(12, 60)
    }

    /// The backlog is the number of full memtables. With one, a flush writes at most 80 MB/s.
    pub(super) fn of_flushes() -> Self {
        Self::new(3, 200)
    }

    fn new(full_speed_from: usize, step_us: u64) -> Self {
        Self {
            full_speed_from,
            step_us,
            sleep_us: 0.into(),
            sleeps_left: 0.into(),
            are_writes_slowed: false.into(),
            stretches: 0.into(),
        }
    }

    /// Records a write, and the backlog at that time.
    pub(super) fn written(&self, backlog: usize, is_slowed: bool) {
        let sleep_us = self.full_speed_from.saturating_sub(backlog) as u64 * self.step_us;
        self.sleep_us.store(sleep_us, Relaxed);
        self.sleeps_left.store(SLEEPS_AFTER_WRITE, Relaxed);
        self.are_writes_slowed.store(is_slowed, Relaxed);
    }

    /// The next pause. There is none while writes are waiting for this thread or for the space that it frees.
    pub(super) fn next_pause(&self, is_short_of_space: bool) -> Pause {
        let taken = self
            .sleeps_left
            .try_update(Relaxed, Relaxed, |left| left.checked_sub(1));
        match self.sleep_us.load(Relaxed) {
            _ if is_short_of_space || self.are_writes_slowed.load(Relaxed) => Pause::None,
            us @ 1.. if taken.is_ok() => Pause::Sleep(Duration::from_micros(us)),
            _ => Pause::Yield,
        }
    }

    /// How often the thread has got on by [`STRETCH_BYTES`] or more.
    pub(super) fn stretches(&self) -> u64 {
        self.stretches.load(Relaxed)
    }

    /// Returns a function that counts bytes as progress, and never pauses.
    pub(super) fn progress_counter(&self) -> impl FnMut(usize) {
        let mut passed = 0;
        move |bytes| {
            passed += bytes;
            if passed >= STRETCH_BYTES {
                passed = 0;
                self.stretches.fetch_add(1, Relaxed);
            }
        }
    }

    /// Pauses if this range of processed bytes crosses a multiple of `STRETCH_BYTES`.
    pub(super) fn pause_if_due(&self, bytes: Range<usize>, space: &DiskSpace) {
        if bytes.start / STRETCH_BYTES == bytes.end / STRETCH_BYTES {
            return;
        }
        self.stretches.fetch_add(1, Relaxed);
        match self.next_pause(space.is_short()) {
            Pause::None => {}
            Pause::Yield => std::thread::yield_now(),
            Pause::Sleep(time) => std::thread::sleep(time),
        }
    }
}

//! How fast flushes and merges work: no faster than the writes need, so that they leave processor and disk to those.
//!
//! A low priority is not enough. A thread that wakes up still waits until the merge has had its slice, up to 4 ms, a write
//! wakes about ten threads in a row, and the disk knows no priorities.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use super::room::Room;

/// Flushes and merges give way after so many bytes.
pub(super) const STRETCH_BYTES: usize = 32 << 10;
/// Rests that follow a write. A store without writes works at full speed, but one whose writes are held up on their way
/// must not: that would hold them up for longer.
pub(super) const RESTS_AFTER_WRITE: u64 = 256;

/// What writes tell the thread that flushes, or the one that merges.
#[derive(Debug)]
pub(super) struct Pace {
    /// The backlog from which on there are no rests. Writes are slowed only well beyond that.
    restless_from: usize,
    /// What each one less adds to a rest.
    step_us: u64,
    rest_us: AtomicU64,
    rests_left: AtomicU64,
    are_writes_slowed: AtomicBool,
}

/// What a thread does between two stretches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Break {
    None,
    /// It offers its core to others.
    Yield,
    Rest(Duration),
}

impl Pace {
    /// The backlog is the runs in the first level. With four, a merge gets through 70 MB a second at most.
    pub(super) fn of_merges() -> Self {
        Self::new(12, 60)
    }

    /// The backlog is the full memtables. With one, a flush gets through 80 MB a second at most.
    pub(super) fn of_flushes() -> Self {
        Self::new(3, 200)
    }

    fn new(restless_from: usize, step_us: u64) -> Self {
        Self {
            restless_from,
            step_us,
            rest_us: 0.into(),
            rests_left: 0.into(),
            are_writes_slowed: false.into(),
        }
    }

    /// Notes a write that found this backlog.
    pub(super) fn written(&self, backlog: usize, is_slowed: bool) {
        let rest_us = self.restless_from.saturating_sub(backlog) as u64 * self.step_us;
        self.rest_us.store(rest_us, Relaxed);
        self.rests_left.store(RESTS_AFTER_WRITE, Relaxed);
        self.are_writes_slowed.store(is_slowed, Relaxed);
    }

    /// There is none while writes wait for the thread, or for the space that it frees.
    pub(super) fn next_break(&self, is_short_of_space: bool) -> Break {
        let taken = self
            .rests_left
            .fetch_update(Relaxed, Relaxed, |left| left.checked_sub(1));
        match self.rest_us.load(Relaxed) {
            _ if is_short_of_space || self.are_writes_slowed.load(Relaxed) => Break::None,
            us @ 1.. if taken.is_ok() => Break::Rest(Duration::from_micros(us)),
            _ => Break::Yield,
        }
    }

    /// Takes the next break if a stretch ends in these bytes.
    pub(super) fn give_way(&self, bytes: Range<usize>, room: &Room) {
        if bytes.start / STRETCH_BYTES == bytes.end / STRETCH_BYTES {
            return;
        }
        match self.next_break(room.is_short()) {
            Break::None => {}
            Break::Yield => std::thread::yield_now(),
            Break::Rest(time) => std::thread::sleep(time),
        }
    }
}

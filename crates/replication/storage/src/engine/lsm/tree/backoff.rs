//! Decides whether an event loop's non-blocking read of a table's data block tries the page cache, or fails at once. A read
//! that fails is repeated by a background job, which may wait for the disk.
//!
//! If the block is not cached, Linux submits the disk's read on the calling thread before it returns the failure. With far
//! more data than memory, that takes two fifths of the event loop's time. So after several misses in a row, the next reads
//! fail without trying, and the jobs submit theirs in parallel.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

/// The longest pause. The reads between the pauses notice when the page cache has the data again.
const SKIPS_MAX: u32 = 7;

/// Shared by all threads. A lost update only makes one pause longer or shorter.
#[derive(Default)]
pub(super) struct Backoff {
    /// The length of the pause after the next miss.
    next_pause: AtomicU32,
    skips_left: AtomicU32,
}

impl Backoff {
    /// Calls `read` unless this is a pause. `None` is a miss.
    pub(super) fn attempt<T>(&self, read: impl FnOnce() -> Option<T>) -> Option<T> {
        if let Some(left) = self.skips_left.load(Relaxed).checked_sub(1) {
            self.skips_left.store(left, Relaxed);
            return None;
        }
        let (found, pause) = (read(), self.next_pause.load(Relaxed));
        if found.is_none() {
            self.skips_left.store(pause, Relaxed);
            self.next_pause.store(SKIPS_MAX.min(pause + 1), Relaxed);
        } else if pause > 0 {
            self.next_pause.store(0, Relaxed);
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Which of so many reads ask a page cache that has the blocks for which `is_hit` holds.
    fn asked(reads: u32, is_hit: impl Fn(u32) -> bool) -> Vec<u32> {
        let (backoff, mut asked) = (Backoff::default(), Vec::new());
        for number in 0..reads {
            backoff.attempt(|| {
                asked.push(number);
                is_hit(number).then_some(())
            });
        }
        asked
    }

    #[test]
    fn a_single_miss_causes_no_pause() {
        assert_eq!(asked(20, |number| number % 2 == 0), Vec::from_iter(0..20));
    }

    #[test]
    fn pauses_grow_up_to_their_limit_and_end_with_a_hit() {
        let growing = [0, 1, 3, 6, 10, 15, 21, 28, 36, 44];
        assert_eq!(
            asked(55, |number| number > 44),
            [&growing[..], &[52, 53, 54]].concat()
        );
    }
}

//! Detects that a read of an on-disk table hangs, without a clock and without a list of the reads.
//!
//! Each read counts itself in the current *epoch*. The epoch rises only when no read of the one before is left. So it
//! stands still while any read hangs, however many others succeed.

use std::sync::atomic::{AtomicU64, Ordering};

/// The blocking reads that are under way.
#[derive(Debug, Default)]
pub(super) struct Waits {
    epoch: AtomicU64,
    /// The reads of the even epochs, and those of the odd ones.
    under_way: [AtomicU64; 2],
}

/// A read, until this is dropped.
pub(super) struct Wait<'a>(&'a AtomicU64);

impl Waits {
    pub(super) fn begin(&self) -> Wait<'_> {
        let count = self.reads_of(self.epoch.load(Ordering::Relaxed));
        count.fetch_add(1, Ordering::Relaxed);
        Wait(count)
    }

    /// Begins the next epoch if it can, and returns the current one.
    pub(super) fn progress(&self) -> u64 {
        let next = |epoch| (self.reads_of(epoch + 1).load(Ordering::Relaxed) == 0).then_some(epoch + 1);
        let before = self.epoch.try_update(Ordering::Relaxed, Ordering::Relaxed, next);
        before.map_or_else(|same| same, |before| before + 1)
    }

    fn reads_of(&self, epoch: u64) -> &AtomicU64 {
        &self.under_way[(epoch % 2) as usize]
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_read_that_hangs_stops_the_progress_and_overlapping_ones_do_not() {
        let waits = Waits::default();
        let mut read = waits.begin();
        for epoch in 1..5 {
            assert_eq!(waits.progress(), epoch);
            read = waits.begin();
        }
        for _ in 0..3 {
            drop(waits.begin());
            assert_eq!(waits.progress(), 5);
        }
        drop(read);
        assert_eq!(waits.progress(), 6);
    }
}

//! Extends request deadlines while a large write is in progress.
//!
//! A large command gets a longer timeout, but small ones queue up after it: a shard commits in order, and the log
//! writes one large batch at a time. So while a large write may be in progress here, every request may wait as long. An
//! entry that is slow to apply has the same effect.

use quorate_storage::log::{LogBatch, LogOp};

/// The timeout of the largest command at default settings. No deadline is extended by more.
const DELAY_US_MAX: u64 = 25_000_000;
const MIB_MAX: u64 = 64;

/// Shorter jobs fit into the default timeout, and move no deadline.
pub(crate) const LONG_JOB_US: u64 = 2_000_000;

/// Decides whether a deadline has passed, allowing for large writes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Deadlines {
    /// Until then, large writes may hold up others.
    held_up_until_us: u64,
}

impl Deadlines {
    /// Extends deadlines for a large append to the log. Followers append it too, so the stores that forward requests do
    /// the same. Returns the microseconds that it allows for the append.
    pub(crate) fn large_write(&mut self, batch: &LogBatch, now_us: u64) -> u64 {
        let appended = batch.ops.iter().flat_map(|op| match op {
            LogOp::Append { entries, .. } => &entries[..],
            _ => &[],
        });
        let bytes: usize = appended.map(|entry| entry.payload.len()).sum();
        let takes_us = (bytes as u64 >> 20) * DELAY_US_MAX / MIB_MAX;
        self.held_up_until_us = (self.held_up_until_us.max(now_us) + takes_us).min(now_us + DELAY_US_MAX);
        takes_us
    }

    /// Extends deadlines for an apply job that has run for `taken_us`. The leader's job for the same entries might take
    /// as long again.
    pub(crate) fn applying(&mut self, taken_us: u64, now_us: u64) {
        if taken_us > LONG_JOB_US {
            self.hold_up_until(now_us + taken_us.min(DELAY_US_MAX));
        }
    }

    pub(crate) fn held_up_until_us(&self) -> u64 {
        self.held_up_until_us
    }

    /// Extends deadlines until `until_us`, for example because another worker has a large write.
    pub(crate) fn hold_up_until(&mut self, until_us: u64) {
        self.held_up_until_us = self.held_up_until_us.max(until_us);
    }

    /// Whether a large write may still be in progress. It delays elections too, because votes are logged after it.
    pub(crate) fn is_held_up(&self, now_us: u64) -> bool {
        now_us < self.held_up_until_us
    }

    /// Whether a request with this deadline must be answered now.
    pub(crate) fn is_late(&self, deadline_us: u64, now_us: u64) -> bool {
        let latest_us = deadline_us.saturating_add(DELAY_US_MAX);
        self.held_up_until_us.clamp(deadline_us, latest_us) <= now_us
    }
}

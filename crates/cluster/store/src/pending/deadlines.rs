//! When a request is late.
//!
//! A large command has more time than a small one, but small ones wait behind it: a shard commits in order, and the log
//! writes one large batch at a time. So while a large write may be under way here, every request may wait as long.
//! The same holds for an entry that takes long to apply.

use quorate_storage::log::{LogBatch, LogOp};

/// The time of the largest command at default settings. No request is later by more.
const DELAY_US_MAX: u64 = 25_000_000;
const MIB_MAX: u64 = 64;

/// Shorter jobs fit into the default timeout, and move no deadline.
pub(crate) const LONG_JOB_US: u64 = 2_000_000;

/// Judges the deadlines of requests.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Deadlines {
    /// Until then, large writes may hold up others.
    held_up_until_us: u64,
}

impl Deadlines {
    /// The log got a batch of its own for a large append. Followers get it too, so the stores that forward know of it.
    pub(crate) fn large_write(&mut self, batch: &LogBatch, now_us: u64) {
        let appended = batch.ops.iter().flat_map(|op| match op {
            LogOp::Append { entries, .. } => &entries[..],
            _ => &[],
        });
        let bytes: usize = appended.map(|entry| entry.payload.len()).sum();
        let takes_us = (bytes as u64 >> 20) * DELAY_US_MAX / MIB_MAX;
        self.held_up_until_us = (self.held_up_until_us.max(now_us) + takes_us).min(now_us + DELAY_US_MAX);
    }

    /// A job has been applying entries for so long. If it ended now, that of the shard's leader might take as long again.
    pub(crate) fn applying(&mut self, taken_us: u64, now_us: u64) {
        if taken_us > LONG_JOB_US {
            self.hold_up_until(now_us + taken_us.min(DELAY_US_MAX));
        }
    }

    pub(crate) fn held_up_until_us(&self) -> u64 {
        self.held_up_until_us
    }

    /// The log of another worker got a large write.
    pub(crate) fn hold_up_until(&mut self, until_us: u64) {
        self.held_up_until_us = self.held_up_until_us.max(until_us);
    }

    /// Whether a large write may still be under way. An election waits for it too: votes go to the log behind it.
    pub(crate) fn is_held_up(&self, now_us: u64) -> bool {
        now_us < self.held_up_until_us
    }

    /// Whether a request with this deadline must be answered now.
    pub(crate) fn is_late(&self, deadline_us: u64, now_us: u64) -> bool {
        let latest_us = deadline_us.saturating_add(DELAY_US_MAX);
        self.held_up_until_us.clamp(deadline_us, latest_us) <= now_us
    }
}

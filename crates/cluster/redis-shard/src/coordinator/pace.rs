//! The waiting times of a coordinator, which runs cross-shard transactions in *batches*: sets of transactions that lock
//! their keys at the shards and commit together. It must decide how long to collect transactions for a batch, when a shard
//! counts as slow, and how long to back off after a refused lock.
//!
//! These times scale with how long the coordinator's own Raft log takes to commit an entry. That is one round trip and one
//! disk sync whatever the transactions are, so it measures the network and the disks.

use std::collections::BTreeSet;

use quorate_storage::ShardId;

/// A shard's answer never counts as late before this. Shorter delays come from thread scheduling as often as from the shard.
const LATE_US_MIN: u64 = 10_000;
/// The upper limit of the estimated commit time.
const COMMIT_US_MAX: u64 = 100_000;

/// A commit that is quicker than expected lowers the expectation by this fraction of the difference.
const FALL_DIVISOR: u64 = 16;

/// The least time between two *regroupings*: aborting a slow batch, so that its quick transactions can run without the slow
/// ones. Under overload every batch looks slow, and the repeated work would make that worse.
const REGROUPING_US: u64 = 1_000_000;

#[derive(Default)]
pub(super) struct Pace {
    /// The estimated commit time; 0 until it is measured. It rises quickly and falls slowly, so it follows the slower recent
    /// commits. A coordinator whose own thread is overloaded sees bursts of slow commits and late answers. Compared with an
    /// average, every shard would then seem slow, and batches would be split just when large ones are needed.
    commit_us: u64,
    /// The shards whose last answer to a request for locks (`LockSlots`) was late. Transactions that need one are batched
    /// apart from the others.
    pub(super) slow_shards: BTreeSet<ShardId>,
    /// The earliest time of the next regrouping.
    regroups_from_us: u64,
}

impl Pace {
    /// Sets the first estimate of the commit time, unless there is one already.
    pub(super) fn begin_with(&mut self, us: u64) {
        if self.commit_us == 0 {
            self.commit_us = us.clamp(1, COMMIT_US_MAX);
        }
    }

    /// Updates the estimate with a commit that took `us`.
    pub(super) fn note_commit(&mut self, us: u64) {
        // Limits the rise, or one stalled commit would make the following batches collect transactions for a long time.
        let most_us = (4 * self.commit_us).clamp(1_000, COMMIT_US_MAX);
        let us = us.clamp(1, most_us);
        self.commit_us = us.max(self.commit_us - self.commit_us.saturating_sub(us).div_ceil(FALL_DIVISOR));
    }

    /// Records that a shard took `us` to answer a request for locks.
    pub(super) fn note_answer(&mut self, shard: ShardId, us: u64) {
        if us >= self.late_us() {
            self.slow_shards.insert(shard);
        } else {
            self.slow_shards.remove(&shard);
        }
    }

    /// How long new transactions are collected for the next batch after one has begun. A batch takes about five commits'
    /// time, so two or three run at once under a steady load.
    pub(super) fn linger_us(&self) -> u64 {
        2 * self.commit_us
    }

    /// After how long the answer to a request for locks is late. It takes a round trip, and may wait for a commit at the
    /// shard.
    pub(super) fn late_us(&self) -> u64 {
        (self.commit_us * 5 / 2).max(LATE_US_MIN)
    }

    /// How long a transaction waits after it was refused a lock for the `nth` time: an exponential backoff.
    pub(super) fn pause_us(&self, nth: u32, tick_us: u64) -> u64 {
        let first_us = self.linger_us().max(1_000);
        (first_us << nth.saturating_sub(1).min(8)).min(tick_us.max(first_us))
    }

    /// How long later transactions may take the locks that a transaction waits for. Reserving them at once would stall
    /// a hot key whenever one of its transactions waits for another key.
    pub(super) fn overtaking_us(&self) -> u64 {
        8 * self.commit_us + LATE_US_MIN
    }

    /// Whether a batch may be aborted now to regroup its transactions. If so, the next one must wait `REGROUPING_US`.
    pub(super) fn may_regroup(&mut self, now_us: u64) -> bool {
        let may = now_us >= self.regroups_from_us;
        if may {
            self.regroups_from_us = now_us + REGROUPING_US;
        }
        may
    }
}

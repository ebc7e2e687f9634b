//! What a coordinator takes for a short and a long time. All of it derives from how long its own log takes to commit an
//! entry: a round trip and a sync, whatever the transactions are.

use std::collections::BTreeSet;

use quorate_storage::ShardId;

/// Shorter delays come from the scheduling of threads as often as from a shard.
const LATE_US_MIN: u64 = 10_000;
const COMMIT_US_MAX: u64 = 100_000;

/// A commit that is quicker than expected lowers the expectation by this fraction of the difference.
const FALL_DIVISOR: u64 = 16;

/// A batch is dropped to regroup its transactions at most this often. Under overload every batch looks slow, and the
/// repeated work would make that worse.
const REGROUPING_US: u64 = 1_000_000;

#[derive(Default)]
pub(super) struct Pace {
    /// The time of the slower recent commits; 0 until it is measured. A coordinator whose own worker is overloaded sees
    /// bursts of slow commits and late answers. By an average it would take every shard for a slow one, and split its
    /// batches just when it needs large ones.
    commit_us: u64,
    /// The shards whose last answer to a `LockSlots` was late. Transactions that need one get batches of their own.
    pub(super) slow_shards: BTreeSet<ShardId>,
    regroups_from_us: u64,
}

impl Pace {
    /// Sets the time of a commit, unless it is known.
    pub(super) fn begin_with(&mut self, us: u64) {
        if self.commit_us == 0 {
            self.commit_us = us.clamp(1, COMMIT_US_MAX);
        }
    }

    pub(super) fn note_commit(&mut self, us: u64) {
        // One stall must not make transactions wait long for company.
        let most_us = (4 * self.commit_us).clamp(1_000, COMMIT_US_MAX);
        let us = us.clamp(1, most_us);
        self.commit_us = us.max(self.commit_us - self.commit_us.saturating_sub(us).div_ceil(FALL_DIVISOR));
    }

    pub(super) fn note_answer(&mut self, shard: ShardId, us: u64) {
        if us >= self.late_us() {
            self.slow_shards.insert(shard);
        } else {
            self.slow_shards.remove(&shard);
        }
    }

    /// How long transactions are collected after a batch has begun. A batch takes about five commits' time, so two or
    /// three run at once under a steady load.
    pub(super) fn linger_us(&self) -> u64 {
        2 * self.commit_us
    }

    /// When the answer to a `LockSlots` is late. It takes a round trip, and may wait for a commit.
    pub(super) fn late_us(&self) -> u64 {
        (self.commit_us * 5 / 2).max(LATE_US_MIN)
    }

    /// How long a transaction waits after it was refused a lock for the `nth` time.
    pub(super) fn pause_us(&self, nth: u32, tick_us: u64) -> u64 {
        let first_us = self.linger_us().max(1_000);
        (first_us << nth.saturating_sub(1).min(8)).min(tick_us.max(first_us))
    }

    /// How long later transactions may take the locks that a transaction waits for. Reserving them at once would stall
    /// a hot key whenever one of its transactions waits for another key.
    pub(super) fn overtaking_us(&self) -> u64 {
        8 * self.commit_us + LATE_US_MIN
    }

    /// Whether a batch may be dropped now to regroup its transactions. If so, counts that as done.
    pub(super) fn may_regroup(&mut self, now_us: u64) -> bool {
        let may = now_us >= self.regroups_from_us;
        if may {
            self.regroups_from_us = now_us + REGROUPING_US;
        }
        may
    }
}

//! Decides when the cluster gets further coordinators, which run the transactions whose keys are in several shards.
//!
//! Each coordinator takes a share of those transactions, and commits them in batches. More coordinators spread the work over
//! more threads, but have smaller batches, so that each transaction costs more log entries. So a cluster starts with one,
//! and a busy coordinator asks the controller (the shard that manages the cluster) for more.

use quorate_request::COORDINATORS_MAX;

/// Below this rate the work is not worth spreading, and a further shard would cost more in heartbeats.
const SPREADS_PER_SECOND: u64 = 24;
/// At this rate a coordinator takes much of its worker's time.
const SATURATED_PER_SECOND: u64 = 8_000;

const MEASURED_US: u64 = 1_000_000;

/// Counts a coordinator's transactions.
#[derive(Default)]
pub(super) struct Rate {
    since_us: Option<u64>,
    transactions: u64,
}

impl Rate {
    pub(super) fn add(&mut self, transactions: u64) {
        self.transactions += transactions;
    }

    /// The transactions per second, if they have been counted for long enough. Counting then begins again.
    pub(super) fn take(&mut self, now_us: u64) -> Option<u64> {
        let passed_us = now_us - *self.since_us.get_or_insert(now_us);
        (passed_us >= MEASURED_US).then(|| {
            self.since_us = Some(now_us);
            std::mem::take(&mut self.transactions) * 1_000_000 / passed_us
        })
    }
}

/// The size of a cluster, as one of its stores sees it.
#[derive(Clone, Copy)]
pub(crate) struct Cluster {
    pub(crate) stores: usize,
    pub(crate) workers_per_store: usize,
}

/// How many coordinators the cluster should have, if it has `now` and one of them commits `per_second` transactions. The
/// number at most doubles, and never falls.
pub(crate) fn wanted(cluster: Cluster, now: u8, per_second: u64) -> u8 {
    let most = match per_second {
        0..SPREADS_PER_SECOND => 0,
        // Three stores have a replica of every shard anyway, so a second coordinator would cost more than it spreads.
        SPREADS_PER_SECOND..SATURATED_PER_SECOND => cluster.stores.saturating_sub(2),
        _ => cluster.stores * cluster.workers_per_store,
    };
    let most = u8::try_from(most).unwrap_or(u8::MAX).min(COORDINATORS_MAX);
    now.saturating_mul(2).min(most).max(now)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number at which growth ends, if the transactions are shared evenly.
    fn settled(stores: usize, per_second: u64) -> u8 {
        let cluster = Cluster {
            stores,
            workers_per_store: 4,
        };
        (0..10).fold(1, |now, _| wanted(cluster, now, per_second / u64::from(now)))
    }

    #[test]
    fn coordinators_follow_the_load_up_to_the_size_of_the_cluster() {
        assert_eq!([1, 3, 9, 27].map(|stores| settled(stores, 10)), [1; 4]);
        assert_eq!([1, 3, 9, 27].map(|stores| settled(stores, 400)), [1, 1, 7, 25]);
        assert_eq!(
            [1, 3, 9, 300].map(|stores| settled(stores, 1_000_000)),
            [4, 12, 36, 64]
        );
    }
}

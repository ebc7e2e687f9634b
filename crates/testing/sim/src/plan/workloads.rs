//! Chooses which workloads (kinds of simulated clients) a simulation runs, from its random seed and its profile (a
//! named preset of faults and workloads).
//!
//! A profile that is named after a workload always has it. The profile `everything` draws a mix for each seed, because
//! running all workloads at once would cost several times as much, and each would get less done.

use super::Profile;
use crate::rng::Rng;

/// The optional workloads of a run. The basic workload, whose clients use strings and collections, is not listed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Workloads {
    /// Scripts, blocking commands, streams and messages.
    pub(super) queues: bool,
    /// Followers may serve the reads of strings and collections.
    pub(super) follower_reads: bool,
    /// Clients of the ordered key spaces: MVCC transactions on `txn`, plain reads and writes on `raw`, or those of `etcd`.
    pub(super) ordered: bool,
    /// Cross-shard transactions. Their clients flush database 0, so no other Redis workload runs with them.
    pub(super) transactions: bool,
    /// An operator moves the databases of the other clients to dedicated shards.
    pub(super) moves_databases: bool,
}

impl Workloads {
    pub(super) fn draw(seed: u64, profile: Profile) -> Self {
        // The constant keeps these draws independent of others from the same seed.
        let mut rng = Rng::new(seed ^ 0x3012_C10A);
        let mut has =
            |own: Profile, one_in| profile == own || profile == Profile::Everything && rng.one_in(one_in);
        let transactions = has(Profile::Transactions, 4);
        Self {
            queues: has(Profile::Queues, 3) && !transactions,
            follower_reads: has(Profile::Followers, 3),
            ordered: has(Profile::Ordered, 6) || profile == Profile::Etcd,
            transactions,
            moves_databases: profile == Profile::Everything && !transactions && rng.one_in(3),
        }
    }
}

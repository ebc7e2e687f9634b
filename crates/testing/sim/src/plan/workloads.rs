//! Chooses a seed's workloads. A profile that is named after a workload always has it. The profile `everything` draws a
//! mix for each seed, because running all workloads at once would cost several times as much, and each would get less
//! done.

use super::Profile;
use crate::rng::Rng;

/// The workloads that a seed has in addition to, or in place of, the clients of strings and collections.
#[derive(Clone, Copy, Debug)]
pub(super) struct Workloads {
    /// Scripts, blocking commands, streams and messages.
    pub(super) queues: bool,
    /// Followers may serve the reads of strings and collections.
    pub(super) follower_reads: bool,
    /// Transactions on ordered keys, and raw keys.
    pub(super) ordered: bool,
    /// Cross-shard transactions. Their clients flush database 0, so no other Redis workload runs with them.
    pub(super) transactions: bool,
}

impl Workloads {
    pub(super) fn draw(seed: u64, profile: Profile) -> Self {
        let mut rng = Rng::new(seed ^ 0x3012_C10A);
        let mut has =
            |own: Profile, one_in| profile == own || profile == Profile::Everything && rng.one_in(one_in);
        let transactions = has(Profile::Transactions, 4);
        Self {
            queues: has(Profile::Queues, 3) && !transactions,
            follower_reads: has(Profile::Followers, 3),
            ordered: has(Profile::Ordered, 6),
            transactions,
        }
    }
}

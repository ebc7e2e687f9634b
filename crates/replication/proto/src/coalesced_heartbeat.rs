//! What stands in for the heartbeats of shards that sleep (rules Z).

use std::collections::BTreeMap;

use quorate_raft::{Index, Term};
use quorate_storage::ShardId;

use crate::codec::wire;

wire! {
    /// A worker tells all workers of another store that it runs, and that nothing but `news` has happened to the sleeping
    /// shards that they share.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct CoalescedHeartbeat {
        /// The sender's process.
        pub process: u64,
        /// The worker that sends it.
        pub worker: u8,
        /// One more than that of its last coalesced heartbeat to this store.
        pub number: u64,
        /// The term and last index at which a replica goes to sleep; none if it is awake.
        pub news: BTreeMap<ShardId, Option<(Term, Index)>>,
    }
}

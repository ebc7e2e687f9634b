//! Coalesced heartbeats. Idle shards hibernate and send no Raft heartbeats; one message per worker and peer stands in
//! for all of them (rules Z).
//!
//! Codes such as Z2 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_raft::{Index, Term};
use quorate_storage::ShardId;

use crate::codec::wire;

wire! {
    /// Sent periodically by a worker to all workers of another store. It says that the worker is alive, and that
    /// nothing except `news` has happened to the hibernating shards that they share. If it stops arriving, those shards
    /// wake up (Z2).
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct CoalescedHeartbeat {
        /// The sender's process.
        pub process: u64,
        /// The worker that sends it.
        pub worker: u8,
        /// A sequence number per sending worker and receiving store. A gap wakes all replicas that depend on this
        /// worker (Z3).
        pub number: u64,
        /// The replicas whose state has changed: the term and last index at which one hibernates, or `None` if it is
        /// awake.
        pub news: BTreeMap<ShardId, Option<(Term, Index)>>,
    }
}

//! The messages by which the nodes with a Sentinel port agree on the master that they name to clients (ADR 36).
//!
//! A node with that port poses as a Redis Sentinel, for clients that find their server that way. The *master* is only
//! the node to which these clients are sent; it has nothing to do with Raft's leaders.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_storage::StoreId;

use crate::codec::wire;

wire! {
    /// The state of a Sentinel. It is sent to all peers periodically, and whenever it changes.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct SentinelHello {
        /// The advertised host of the sender's Sentinel port.
        pub host: Bytes,
        /// The advertised port.
        pub port: u16,
        /// Whether the sender can serve clients.
        pub can_serve: bool,
        /// Whether the sender is willing to become the master.
        pub is_candidate: bool,
        /// The highest claim that the sender knows.
        pub claim: Option<MasterClaim>,
        /// Whether the sender hears the store of that claim, and that store can serve.
        pub sees_master: bool,
    }

    /// A hello, with the facts by which the Sentinels rank the candidates for master.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct SentinelReport {
        /// The sender's state.
        pub hello: SentinelHello,
        /// For how long the sender has been running.
        pub uptime_ms: u64,
        /// Whether the sender can connect to the advertised client address of each other Sentinel's node. A node is
        /// left out while that is uncertain.
        pub probes: BTreeMap<StoreId, bool>,
    }

    /// The claim that a store is the master. The highest claim wins, by epoch and then by store.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
    pub struct MasterClaim {
        /// One more than the epoch of the claim that this one replaces.
        pub epoch: u64,
        /// The master.
        pub store: StoreId,
    }
}

//! The measurements on which the controller's schedulers base moves, splits and merges of shards: sizes, loads, free
//! space and distances. `trends` derives them from heartbeats.
//!
//! Until the cluster has switched to a version whose heartbeats report them, they all have their default values. The
//! schedulers that use them then find nothing to do.
//!
//! Loads are *work*: the processor time that requests cost, in microseconds per second. A *border* is where two
//! shards meet, and a *group* is the set of stores that a shard is assigned to.

use std::collections::BTreeMap;

use quorate_storage::StoreId;

/// The measurements of a store.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct StoreFigures {
    /// Its worker threads; 0 if unknown.
    pub workers: u32,
    /// Its disk, if the store is up and knows the free space.
    pub disk: Option<Disk>,
    /// For how long it has had clearly more work than the other stores of its group.
    pub overloaded_us: u64,
}

/// The free space of a store.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Disk {
    /// Bytes that can be written before the store counts as full; negative if it is full.
    pub room_bytes: i64,
    /// The free bytes below which it counts as full.
    pub reserved_bytes: u64,
    /// The bytes per second by which the free space has shrunk lately.
    pub shrinkage_bytes: u64,
    /// Whether replicas had to leave it recently. It then gets none for the sake of balance.
    pub was_short: bool,
}

/// The measurements of a shard.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub struct ShardFigures {
    /// Bytes of keys and values.
    pub bytes: u64,
    /// Whether a leader has counted `bytes`. Otherwise they are a guess.
    pub is_counted: bool,
    /// The average work of the leader.
    pub leader_us: u64,
    /// The average work of each follower.
    pub follower_us: u64,
    /// Whether the averages cover enough time to move the shard by them.
    pub is_measured: bool,
    /// Bytes that are written per second.
    pub written_bytes: u64,
    /// The busiest of the databases that could move to a dedicated shard, and its work.
    pub busiest_database: Option<(u8, u64)>,
    /// Whether the leader knows a border that divides the load.
    pub has_load_border: bool,
    /// Whether the border at the shard's start was made automatically.
    pub is_start_automatic: bool,
    /// For how long it has had little load. This time passes more slowly if earlier merges had to be undone.
    pub quiet_us: u64,
    /// Whether the leader has moved too recently to move for balance, load or distance.
    pub keeps_leader: bool,
    /// The store at which most of its commands arrive, if leading there would not overload that store.
    pub clients_at: Option<StoreId>,
    /// Whether the leader has moved to its clients too recently to do so again, or to move for the sake of counts.
    pub has_followed_clients: bool,
    /// Whether a replica has moved for load too recently for another to do so.
    pub keeps_replicas: bool,
    /// Whether a split or merge has failed too recently to try another.
    pub keeps_borders: bool,
}

/// The round trips that stores have measured, in microseconds, by the measuring store and its peer.
pub type RoundTrips = BTreeMap<(StoreId, StoreId), u64>;

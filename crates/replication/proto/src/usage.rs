//! What heartbeats report about the use of stores and shards, so that the controller's schedulers can place shards by
//! bytes, free space, load and distance. A *border* is a slot or key at which two shards meet, or would after a split.

use std::collections::BTreeMap;

use quorate_storage::StoreId;

use crate::codec::wire;

wire! {
    /// The resources of a store.
    #[derive(Clone, PartialEq, Eq, Default, Debug)]
    pub struct StoreUsage {
        /// The size of its disk in bytes, if known.
        pub capacity_bytes: Option<u64>,
        /// The store counts as full once fewer bytes than this are free: its `low_space_bytes`, plus what its engine
        /// needs for the flushes and compactions that are due.
        pub reserved_bytes: u64,
        /// Bytes that its engine occupies on the disk, including deleted data that has not been compacted away.
        pub engine_bytes: u64,
        /// Its worker threads, each of which can keep one processor busy.
        pub workers: u32,
        /// The shortest recent round trip to other stores, in microseconds. Leaders measure it to their followers, so
        /// a pair of stores may appear in the report of either, of both or of neither.
        pub round_trips_us: BTreeMap<StoreId, u64>,
    }

    /// What a shard's leader knows about splitting, merging or moving the shard.
    #[derive(Clone, PartialEq, Eq, Default, Debug)]
    pub struct ShardUsage {
        /// The shard's load. None until the leader has led for long enough to know.
        pub work: Option<ShardWork>,
        /// The leader knows a border that has lately had at least a quarter of the requests on either side.
        pub has_load_border: bool,
        /// The border at the shard's start was made automatically, so the scheduler may merge across it.
        pub is_start_automatic: bool,
        /// The shard takes part in a merge.
        pub is_merging: bool,
    }

    /// The processor time that a shard's requests cost, estimated from their number and size. Times are
    /// microseconds per second, so 1,000,000 is about one busy worker.
    #[derive(Clone, PartialEq, Eq, Default, Debug)]
    pub struct ShardWork {
        /// What only the leader pays: reads, and taking and answering writes.
        pub leader_us: u64,
        /// What every replica pays, the leader too: logging and applying writes.
        pub replica_us: u64,
        /// What the leader pays besides `leader_us` to coordinate cross-shard transactions.
        pub coordinator_us: u64,
        /// Bytes per second that are written to the shard.
        pub written_bytes: u64,
        /// The part of `leader_us + replica_us` that each of the databases from 1 on causes, if the shard has several.
        /// Idle databases are left out.
        pub database_us: BTreeMap<u8, u64>,
    }
}

impl ShardWork {
    /// All that the leader's store pays.
    #[must_use]
    pub fn total_us(&self) -> u64 {
        (self.leader_us.saturating_add(self.replica_us)).saturating_add(self.coordinator_us)
    }
}

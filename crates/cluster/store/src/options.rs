//! The settings of a store.
//!
//! Codes such as L1 name rules in `docs/internals/rules.md`.

use quorate_proto::Retention;

/// A store's settings.
#[derive(Clone, Debug)]
pub struct StoreOptions {
    /// Microseconds of one tick.
    pub tick_us: u64,
    /// Ticks between heartbeats.
    pub heartbeat_ticks: u32,
    /// Ticks without a leader before a replica campaigns, at random from `[T, 2T)`.
    pub election_ticks: u32,
    /// Whether leaders use read leases (rules L). Without them every read needs a ReadIndex round.
    pub leases: bool,
    /// How far two clocks may drift apart, as a fraction (L1).
    pub clock_drift_max: f64,
    /// Ticks without requests after which a shard hibernates (rules Z). 0 means never.
    pub sleep_after_ticks: u64,
    /// Bytes of log entries that a shard keeps for followers that lag. A follower that lags further gets a snapshot.
    pub log_retention_bytes: u64,
    /// Bytes of log entries that all shards of the store keep together.
    pub log_retention_store_bytes: u64,
    /// Log entries that a shard keeps.
    pub log_retention_entries: u64,
    /// Whether logs are compacted to the three retention limits. If not, they keep all their entries.
    pub log_compaction: bool,
    /// Bytes that all shards may apply before the engine is made durable.
    pub durable_every_bytes: u64,
    /// The memory that this store can afford for one write. Entries get the least of all stores (A13).
    pub budget_bytes: u64,
    /// The memory for what queries cache of search indexes.
    pub index_cache_bytes: usize,
    /// A job that applies entries keeps this many bytes of rows in memory, and as many of answers. More go to disk (A14).
    pub spill_from_bytes: usize,
    /// Rows that one read or entry may touch on the store's own thread. If it needs more, it becomes a job.
    pub work_rows_max: u64,
    /// The most bytes of entries in one append message.
    pub append_bytes_max: u64,
    /// Bytes of one snapshot chunk.
    pub snapshot_chunk_bytes: usize,
    /// Milliseconds after which an exactly-once session is forgotten, from its opening on (S3).
    pub session_ttl_ms: u64,
    /// Sessions that a shard remembers. If there are more, the oldest are forgotten (S3).
    pub sessions_max: u64,
    /// Bytes that a shard's session table may take. If it takes more, oversized answers are dropped, and then the oldest
    /// sessions are forgotten (S3).
    pub session_bytes_max: u64,
    /// Bytes of snapshots that are sent in a second, to all followers together; 0 means no limit. The limit applies per
    /// tick, and a chunk is never cut. With `None` it adapts to what disks, links and clients bear.
    pub snapshot_bytes_per_second: Option<u64>,
    /// A shard with more bytes of keys and values than this is split. 0 means that shards are only split by hand.
    pub split_bytes: u64,
    /// If both shards of a merge have more bytes than this, one is copied before they freeze (F8).
    pub frozen_copy_bytes_max: u64,
    /// Milliseconds for which old versions of transactional keys stay readable. 0 leaves the safe point to clients.
    pub txn_retention_ms: u64,
    /// The history that is kept in those of etcd's key spaces that this store leads, and that have no retention of their own.
    pub etcd_retention: Retention,
    /// Requests of this node's clients that should be under way at a time. From half as many on the store is
    /// [crowded](crate::FastPath::is_crowded). Beyond all, requests with a [limit](crate::ClientRequest::limit_ms) are refused.
    pub requests_max: usize,
    /// The largest window of a shard, in rows: the cost that its leader admits before any of it is applied (A6).
    pub admitted_rows_max: u64,
    /// Bytes of writes that a worker has in flight to another store (A10).
    pub forwarded_bytes_max: usize,
    /// Read jobs of each kind that a worker always has at the threads. Further ones wait for their client's turn (A11).
    pub read_jobs_min: usize,
    /// Settings of the controller's schedulers, for the time in which this store leads the controller. `None` switches
    /// them off.
    pub schedule: Option<Policy>,
    /// Whether this store has founded the cluster, and the user has not chosen the number of shards. The scheduler may then
    /// remove their borders.
    pub automatic_first_borders: bool,
    /// Whether leaders convert and count the keys that old releases have stored. Only the simulator turns this off, to get such keys.
    pub converts_old_data: bool,
    /// Whether the cluster keeps its version after an upgrade, until [`Input::FinishUpgrade`](crate::Input::FinishUpgrade). One store is enough.
    pub hold_upgrades: bool,
    /// Whether to move leaderships to each shard's preferred store. Ignored if the schedulers are on, since they move
    /// them too.
    pub spread_leaders: bool,
    /// How many coordinators the cluster gets once it has cross-shard transactions. Further ones follow their load.
    pub coordinators_min: u8,
    /// The store counts as full while the disk of the Raft log has fewer bytes left than this (H1). 0 means never.
    pub low_space_bytes: u64,
    /// Seed of all random numbers.
    pub seed: u64,
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self {
            tick_us: 50_000,
            heartbeat_ticks: 2,
            election_ticks: 10,
            leases: true,
            clock_drift_max: 0.01,
            sleep_after_ticks: 100,
            log_retention_bytes: 16 << 20,
            log_retention_store_bytes: 1 << 30,
            log_retention_entries: 1_000_000,
            log_compaction: true,
            durable_every_bytes: 32 << 20,
            budget_bytes: 1 << 30,
            index_cache_bytes: 128 << 20,
            spill_from_bytes: 64 << 20,
            // Less than one full sweep of a collection's elements, so that sweeps, up to 32 in a row, run as jobs.
            work_rows_max: 768,
            append_bytes_max: 1 << 20,
            snapshot_chunk_bytes: 64 << 10,
            session_ttl_ms: 24 * 3_600_000,
            sessions_max: 100_000,
            session_bytes_max: 64 << 20,
            snapshot_bytes_per_second: None,
            split_bytes: 4 << 30,
            frozen_copy_bytes_max: 1 << 20,
            txn_retention_ms: 3 * 3_600_000,
            etcd_retention: Retention::Forever,
            requests_max: 200_000,
            admitted_rows_max: 1 << 20,
            forwarded_bytes_max: 32 << 20,
            read_jobs_min: 8,
            schedule: Some(Policy::default()),
            automatic_first_borders: false,
            converts_old_data: true,
            hold_upgrades: false,
            spread_leaders: true,
            coordinators_min: 1,
            low_space_bytes: 256 << 20,
            seed: 0,
        }
    }
}

/// The [`StoreOptions`] that must be the same on all stores for leases to be used (L5).
#[derive(Clone, Copy, PartialEq, Debug)]
#[allow(missing_docs, reason = "the options explain them")]
pub struct LeaseTiming {
    pub tick_us: u64,
    pub election_ticks: u32,
    pub leases: bool,
    pub clock_drift_max: f64,
}

impl StoreOptions {
    /// The lease settings, which peers compare with their own.
    #[must_use]
    pub fn lease_timing(&self) -> LeaseTiming {
        LeaseTiming {
            tick_us: self.tick_us,
            election_ticks: self.election_ticks,
            leases: self.leases,
            clock_drift_max: self.clock_drift_max,
        }
    }

    /// Rows that the reads of one event-loop iteration may touch on the store's thread. Applying entries has a budget
    /// of the same size.
    #[must_use]
    #[inline]
    pub fn turn_rows_max(&self) -> u64 {
        self.work_rows_max.saturating_mul(4)
    }

    /// The election timeout T in microseconds.
    #[must_use]
    pub fn election_timeout_us(&self) -> u64 {
        self.tick_us * u64::from(self.election_ticks)
    }

    /// Microseconds for which a lease lasts, from the send time of the round that a quorum acknowledged (L1).
    #[must_use]
    pub fn lease_us(&self) -> u64 {
        let timeout = self.tick_us * u64::from(self.election_ticks.saturating_sub(1));
        (timeout as f64 / (1.0 + self.clock_drift_max)) as u64
    }
}

/// How many changes the schedulers may have under way at a time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// Shards whose members are changing.
    pub changes: usize,
    /// Replicas on their way to one store.
    pub incoming: usize,
    /// Leaders that one round may move, and also shards that it may split or merge.
    pub leaders: usize,
}

/// Settings of the schedulers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Policy {
    /// Microseconds without a heartbeat after which a store's replicas are replaced.
    pub replace_after_us: u64,
    /// Least number of microseconds between two rounds.
    pub round_us: u64,
    /// How many changes may be under way.
    pub limits: Limits,
    /// Microseconds over which loads are averaged, and for which a load must last before anything is done about it.
    pub load_window_us: u64,
    /// The work of all leaders together, in microseconds per second, from which on a cluster counts as having load.
    pub busy_us: u64,
    /// Whether shards are split to spread their load.
    pub split_by_load: bool,
    /// Whether a busy database gets a dedicated shard.
    pub dedicate_shards: bool,
    /// Microseconds for which two small neighbors must have had little load before they are merged. 0 means never.
    pub merge_after_us: u64,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            replace_after_us: 1_800_000_000,
            round_us: 1_000_000,
            limits: Limits {
                changes: 16,
                incoming: 4,
                leaders: 16,
            },
            load_window_us: 8_000_000,
            busy_us: 1_000,
            split_by_load: true,
            dedicate_shards: false,
            merge_after_us: 300_000_000,
        }
    }
}

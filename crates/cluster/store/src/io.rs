//! The inputs, effects and settings of a store.
//!
//! Codes such as L1 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_member::LogToken;
use quorate_proto::{
    ControlCommand, KeyEvents, KeySpace, Labels, PeerMessage, Published, Roles, StoreRecord, Topic,
};
use quorate_storage::engine::BatchSeq;
use quorate_storage::log::LogBatch;
use quorate_storage::{ShardId, StoreId};

use crate::api::{ClientOutcome, ClientRequest, Deferred, Notice, RequestId};
use crate::model::Round;
use crate::model::rsm::Policy;
use crate::pending::jobs::Job;

pub use quorate_proto::BULK_ANSWER_BYTES_MIN;

/// Ticks between two heartbeats to the controller's leader: one second at default settings.
pub const HEARTBEAT_EVERY_TICKS: u64 = 20;

/// An event that the driver reports.
///
/// If the store has several workers, the first gets the inputs about peers, the registration and disk space, and a
/// shard's worker gets its leader transfers. Every worker gets ticks, the shutdown, and the inputs about its own
/// clients, log and engine requests.
#[derive(Clone, Debug)]
pub enum Input {
    /// A client of this node sent a request.
    Client(ClientRequest),
    /// A peer sent a message.
    Peer {
        /// The peer.
        from: StoreId,
        /// The message.
        message: PeerMessage,
    },
    /// A worker of a peer sent a message on its own connection. Any worker may get these.
    WorkerLink {
        /// The peer.
        from: StoreId,
        /// The [number](crate::Store::link) of the peer's main connection when the worker link (per-worker connection)
        /// was opened.
        link: u64,
        /// The number of the sending worker.
        number: usize,
        /// The message.
        message: PeerMessage,
    },
    /// The connection to a peer is ready.
    PeerUp {
        /// The peer.
        store: StoreId,
        /// The protocol version of the connection: the newest that both sides know.
        version: u16,
        /// The peer's lease settings. Older versions send none, and are assumed to have this store's.
        timing: Option<LeaseTiming>,
        /// The peer's [`StoreOptions::hold_upgrades`].
        holds_upgrades: bool,
    },
    /// As [`Input::PeerUp`], for a connection through a third store. It has no worker links, so the first worker sends for all.
    RelayedPeerUp {
        /// The peer.
        store: StoreId,
        /// The protocol version of the connection.
        version: u16,
        /// The peer's timing.
        timing: Option<LeaseTiming>,
        /// The peer's [`StoreOptions::hold_upgrades`].
        holds_upgrades: bool,
    },
    /// The connection to a peer broke. Messages in flight may or may not have arrived.
    PeerDown {
        /// The peer.
        store: StoreId,
    },
    /// One tick has passed. Ticks are never less than [`crate::StoreOptions::tick_us`] apart: leases depend on it (L1).
    Tick,
    /// All log writes up to this one are durable.
    LogWritten {
        /// The newest durable write.
        token: LogToken,
    },
    /// All batches of the engine up to this one are durable.
    EngineDurable {
        /// The newest durable batch.
        up_to: BatchSeq,
    },
    /// An operator asks for another store to lead a shard. This store must lead the shard, and the other one must have
    /// a replica that is nearly up to date. Otherwise nothing happens, and the operator sees by the shard's leader
    /// whether it did.
    TransferLeader {
        /// The shard.
        shard: ShardId,
        /// The store that is to lead.
        to: StoreId,
    },
    /// The node's addresses, labels and roles. The driver reports them once, after it has opened the store. The store
    /// passes them to the controller, and repeats that now and then; the answer has the addresses of the other stores
    /// ([`Effects::stores`]). If the controller does not admit the store, a later call fails with
    /// [`crate::StoreError::NotAdmitted`].
    Register(Registration),
    /// An operator finishes a held upgrade; for the first worker. The controller's leader proposes the switch unless
    /// there are [obstacles](crate::Store::upgrade_obstacles). Other stores only check whether they have missed it.
    FinishUpgrade,
    /// See [`Store::want_key_space`](crate::Store::want_key_space).
    WantKeySpace(KeySpace),
    /// The driver sends a command to the controller. The answer comes like that to a client's request. The store
    /// repeats the command until there is an answer, so without one it goes on until the store stops.
    AskController {
        /// The id under which the answer is reported.
        id: RequestId,
        /// What is asked.
        command: ControlCommand,
    },
    /// The driver changes the users. The outcome is Ok once they are in force on every node (U2), Nil if a concurrent
    /// change won, and unknown if the controller has recorded them but most stores do not confirm it.
    ChangeUsers {
        /// The id under which the outcome is reported.
        id: RequestId,
        /// One more than that of the [users](crate::Store::users) from which the table was made.
        change: u64,
        /// The new table.
        table: Bytes,
    },
    /// The number of this node's subscribers to a topic has changed.
    Subscribers {
        /// The topic.
        topic: Topic,
        /// The new number of subscribers.
        count: u32,
    },
    /// A client of this node sets which keyspace notifications the cluster publishes.
    KeyEvents(KeyEvents),
    /// The prefixes of the keys that clients of this worker track now. [`Effects::notices`] tells of all changes of such
    /// keys, and perhaps of others. Each probe carries the prefixes, so they must be few.
    Tracking(Vec<bytes::Bytes>),
    /// Asks for a barrier. The outcome is Ok once all workers of the connected stores know of the subscriptions,
    /// notifications and tracking reported so far, or have been silent for too long (E4).
    Confirm(RequestId),
    /// The driver has checked the space on the disk of the Raft log (H1).
    DiskSpace {
        /// Bytes left.
        available_bytes: u64,
        /// The size of the disk, if known.
        capacity_bytes: Option<u64>,
    },
    /// The node is about to stop. The store hands its leaderships to other stores. It goes on taking and forwarding
    /// requests; the driver stops sending them once [`crate::Store::leads`] is false.
    Shutdown,
}

/// How other nodes, clients and tools reach a node, and what it is used for. Addresses are at most
/// [`quorate_proto::ADDRESS_BYTES_MAX`] long.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Registration {
    /// The address for clients.
    pub client: Bytes,
    /// The address for other nodes.
    pub peer: Bytes,
    /// The address for tools (HTTP).
    pub http: Bytes,
    /// Labels that the operator has given it. They must satisfy [`quorate_proto::are_labels`].
    pub labels: Labels,
    /// The kinds of shards that it may hold.
    pub roles: Roles,
}

/// What the driver is to do, in the order of the fields.
#[derive(Debug, Default)]
pub struct Effects {
    /// Messages to send. They may be lost.
    pub sends: Vec<(StoreId, PeerMessage)>,
    /// Batches to write to the Raft log. The driver reports [`Input::LogWritten`] when they are durable.
    pub log: Vec<(LogToken, LogBatch)>,
    /// Outcomes of requests, exactly one for each.
    pub replies: Vec<(RequestId, ClientOutcome)>,
    /// Reads that wait until the driver passes them to [`crate::Store::resume`].
    pub deferred: Vec<Deferred>,
    /// Make the engine durable at least up to this batch, and report [`Input::EngineDurable`].
    pub make_durable: Option<BatchSeq>,
    /// New addresses of the stores from the controller, for the driver's connections.
    pub stores: Option<Vec<StoreRecord>>,
    /// Scripts to run. The driver passes the result of each to [`crate::Store::round_ended`].
    pub rounds: Vec<Round>,
    /// Work for other threads. The driver passes the result of each to [`crate::Store::job_ended`].
    pub jobs: Vec<Job>,
    /// Notices for this worker's subscribers and key-tracking clients. Unlike the order of the fields, deliver them
    /// before the replies.
    pub notices: Vec<Notice>,
    /// Messages for this node's subscribers, in order.
    pub published: Vec<Published>,
    /// The messages of panics that have failed a request instead of the node (O4). A server logs them, and a test fails.
    pub panics: Vec<String>,
}

impl Effects {
    /// Whether there is nothing to do.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        // A driver sleeps when this is true, so the pattern names every field: a new one cannot be forgotten.
        let Self {
            sends,
            log,
            replies,
            deferred,
            make_durable,
            stores,
            rounds,
            jobs,
            notices,
            published,
            panics,
        } = self;
        sends.is_empty()
            && log.is_empty()
            && replies.is_empty()
            && deferred.is_empty()
            && make_durable.is_none()
            && stores.is_none()
            && rounds.is_empty()
            && jobs.is_empty()
            && notices.is_empty()
            && published.is_empty()
            && panics.is_empty()
    }
}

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
    /// Bytes of long answers to writes that a worker makes in one turn. Further ones are dropped.
    pub answers_bytes_max: u64,
    /// Bytes of rows that a coordinator fetches for one transaction. One that needs more is refused.
    pub fetched_bytes_max: u64,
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
    /// Requests of this node's clients that should be under way at a time. From half as many on the store is
    /// [crowded](crate::FastPath::is_crowded). Beyond all, requests with a [limit](ClientRequest::limit_ms) are refused.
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
    /// Whether the cluster keeps its version after an upgrade, until [`Input::FinishUpgrade`]. One store is enough.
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
            answers_bytes_max: 128 << 20,
            fetched_bytes_max: 256 << 20,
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
            requests_max: 200_000,
            admitted_rows_max: 1 << 20,
            forwarded_bytes_max: 32 << 20,
            read_jobs_min: 8,
            schedule: Some(Policy::default()),
            automatic_first_borders: false,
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

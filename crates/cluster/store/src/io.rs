//! The boundary between a store, which does no I/O, and its *driver* (a worker's event loop in the server, or the simulator).
//! The driver reports events as `Input`s, and carries out the `Effects` that the store leaves.
//!
//! Codes such as L1 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_member::LogToken;
use quorate_proto::{ControlCommand, KeySpace, Labels, PeerMessage, Roles, StoreRecord};
use quorate_storage::engine::BatchSeq;
use quorate_storage::log::LogBatch;
use quorate_storage::{ShardId, StoreId};

use crate::api::{ClientOutcome, ClientRequest, Deferred, RequestId};
use crate::opaque::Opaque;
use crate::options::LeaseTiming;
use crate::pending::jobs::Job;
use crate::pending::tasks::Task;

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
        /// The peer's [`crate::StoreOptions::hold_upgrades`].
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
        /// The peer's [`crate::StoreOptions::hold_upgrades`].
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
    /// Something for the [model of the hash slots](crate::redis_hooks::WorkerModel), from a client of this worker.
    Model(Opaque),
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
    /// A model's work, which the driver passes back in the model's way.
    pub tasks: Vec<Task>,
    /// Work for other threads. The driver passes the result of each to [`crate::Store::job_ended`].
    pub jobs: Vec<Job>,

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
            tasks,
            jobs,
            panics,
        } = self;
        sends.is_empty()
            && log.is_empty()
            && replies.is_empty()
            && deferred.is_empty()
            && make_durable.is_none()
            && stores.is_none()
            && tasks.is_empty()
            && jobs.is_empty()
            && panics.is_empty()
    }
}

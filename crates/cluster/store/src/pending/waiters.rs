//! The types in which a replica keeps reads and writes until they end. Each has a `Waiter`, which says who gets the outcome:
//! a client of this node, a peer that forwarded the request, or nobody.
//!
//! An *ordering queue* has the requests of one connection for one slot, which must take effect in order.
//!
//! Codes such as T2 name rules in `docs/internals/rules.md`.

use quorate_proto::{ForwardBody, Op, Query, Session, SessionWrite};
use quorate_raft::{Index, Term};
use quorate_storage::{ShardId, StoreId};

use super::cost::Cost;
use super::deadline::Deadline;
use super::fair_queue::Client;
use super::routed::{OrderingQueueKey, Routed, Ticket};

/// The most workers of a store.
pub const WORKERS_MAX: usize = 32;

/// The id of a forwarded request, modulo this number, tells its sender's worker and ordering queue (O7).
pub(crate) const FORWARD_ID_STEP: u64 = (1 << 24) * WORKERS_MAX as u64;

/// How a leader knows the requests of one ordering queue, which it must not reorder (O8).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum OrderingQueueId {
    /// A queue of this worker.
    Here(OrderingQueueKey),
    /// A queue of another worker or store, by a hash. Two queues with the same hash only wait for each other.
    Forwarded(StoreId, u64),
}

impl OrderingQueueId {
    /// The queue of a client's or a peer's request.
    #[inline]
    fn of(waiter: &Waiter) -> Option<Self> {
        Some(match waiter {
            Waiter::Client(ticket) => Self::Here(ticket.ordering_queue),
            Waiter::Session(routed) => Self::Here(routed.ticket().ordering_queue),
            Waiter::Peer { store, id } => Self::Forwarded(*store, id % FORWARD_ID_STEP),
            Waiter::BlindWrites(_) | Waiter::None => return None,
        })
    }
}

/// The receiver of an outcome.
#[derive(Clone, Debug)]
pub enum Waiter {
    /// A client of this node.
    Client(Ticket),
    /// A client of this node whose whole request is kept, because it may go on after this attempt. That is a write with an
    /// exactly-once session, a transaction with watched keys (which cannot be retried from its log entry), or a request to
    /// merge shards. See also [`Waiter::retrying`].
    Session(Box<Routed>),
    /// Clients of this node whose *blind writes* (plain SETs, which read nothing) are packed into one operation, in their
    /// order.
    BlindWrites(Vec<Ticket>),
    /// A peer that forwarded a request.
    Peer {
        /// The peer.
        store: StoreId,
        /// Its id for the request.
        id: u64,
    },
    /// Nobody waits: it is a write of the store itself.
    None,
}

impl Waiter {
    /// The receiver for a request that has had no effect. With the client's `request`, the router can try it again.
    pub fn retrying(self, request: Option<Box<Routed>>) -> Self {
        request.map_or(self, Self::Session)
    }
}

/// A request for a leader replica of this worker.
#[derive(Debug)]
pub(crate) struct ForLeader {
    /// The replica's index in `Shards`.
    pub(crate) replica_index: usize,
    pub(crate) waiter: Waiter,
    pub(crate) deadline: Deadline,
    /// The client, for fair queueing. `None` for a store's own request, which is not queued (A7).
    pub(crate) client: Option<Client>,
    /// Whether earlier requests of the connection are in flight, which this one must not overtake.
    pub(crate) in_order: bool,
    pub(crate) body: ForwardBody,
    /// The size limit for a read's answer.
    pub(crate) bytes_max: Option<u32>,
    pub(crate) session: Option<Session>,
    /// The client's request, which is tried elsewhere if the replica no longer leads.
    pub(crate) request: Option<Box<Routed>>,
}

/// A write that was proposed and is not yet applied.
#[derive(Debug)]
pub(crate) struct PendingWrite {
    /// The index and term of the write's entry.
    pub(crate) entry: (Index, Term),
    /// `None` if the write was answered before its entry was applied.
    pub(crate) waiter: Option<Waiter>,
    pub(crate) deadline: Deadline,
    pub(crate) cost: Cost,
    /// When the write was proposed.
    pub(crate) since_us: u64,
    /// The operation, kept once another leader's entry has replaced its own in the local log. If that entry is
    /// committed, the write certainly did not run, and is proposed again.
    pub(crate) replaced: Option<Box<Op>>,
}

/// A write that is not proposed yet.
#[derive(Debug)]
pub struct NewWrite {
    /// Who gets its outcome.
    pub waiter: Waiter,
    /// When it times out.
    pub deadline: Deadline,
    /// Who is charged for it; `None` for the store's own.
    pub client: Option<Client>,
    /// The cost at which it was admitted; zero if it has bypassed admission control.
    pub cost: Cost,
    /// The client's request, which is tried elsewhere if the core refuses it. A write on the fast path has none.
    pub request: Option<Box<Routed>>,
}

/// A read that waits for a quorum's confirmation, or for an index to be applied.
#[derive(Clone, Debug)]
pub struct PendingRead {
    /// Who gets its outcome.
    pub waiter: Waiter,
    /// When the read arrived at the leader.
    pub since_us: u64,
    /// When it times out.
    pub deadline: Deadline,
    pub(crate) client: Option<Client>,
    /// What it asks.
    pub query: Query,
    /// The size limit for the answer.
    pub bytes_max: Option<u32>,
    /// Whether earlier requests of the read's connection were in flight when it arrived.
    pub in_order: bool,
    /// Whether the read waits for other connections' writes to its keys, which it may give up (R8).
    pub(crate) is_wait_optional: bool,
    /// The latest wall-clock time by which the read checks expiry.
    pub wall_ms_max: u64,
    /// Whether the read had to wait for a write after it was first served, usually the removal of an expired key (T2).
    pub has_awaited_write: bool,
    /// The client's request, which is tried elsewhere if this replica no longer leads.
    pub(crate) request: Option<Box<Routed>>,
}

impl PendingRead {
    /// The queue in which it keeps its order.
    #[inline]
    #[must_use]
    pub fn ordering_queue(&self) -> Option<OrderingQueueId> {
        OrderingQueueId::of(&self.waiter)
    }

    /// Fixes the time by which the read checks expiry, in case it is served again (T4). Otherwise it would never finish
    /// on a hash in which another field expires during each wait.
    pub(crate) fn keep_time(&mut self, wall_ms: u64) {
        self.wall_ms_max = self.wall_ms_max.min(wall_ms);
    }

    /// Prepares the read for a wait during which later reads of its connection may pass it. After that it could not be
    /// sent back as too long (rule 2 of `ordering_queues`), so its limit is lifted.
    pub(crate) fn overtakable(mut self, wall_ms: u64) -> Self {
        self.keep_time(wall_ms);
        self.bytes_max = None;
        self.is_wait_optional = false;
        self
    }
}

/// A read for a replica on this node that need not lead.
#[derive(Clone, Debug)]
pub(crate) struct FollowerRead {
    /// The worker that has the client's connection.
    pub(crate) worker: usize,
    /// The read's id among that worker's forwarded requests.
    pub(crate) id: u64,
    pub(crate) ordering_queue: OrderingQueueKey,
    pub(crate) deadline: Deadline,
    pub(crate) client: Option<Client>,
    pub(crate) shard: ShardId,
    pub(crate) query: Query,
    /// The size limit for the answer.
    pub(crate) bytes_max: Option<u32>,
    pub(crate) may_be_stale: bool,
}

/// A group of reads that may come from one ordering queue, and so are answered in order even if jobs serve them (J2).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ReadGroup {
    /// Reads at a leader.
    OrderingQueue(OrderingQueueId),
    /// Reads of a client of the given worker, at a follower.
    Following(usize, OrderingQueueKey),
    /// Reads that need no order.
    None,
}

/// A read's position in the read queue: its group, and a number that rises with each read.
pub(crate) type ReadPlace = (ReadGroup, u64);

impl NewWrite {
    /// The queue in which it keeps its order.
    #[inline]
    #[must_use]
    pub fn ordering_queue(&self) -> Option<OrderingQueueId> {
        OrderingQueueId::of(&self.waiter)
    }

    /// A write of the store itself.
    pub(crate) fn own() -> Self {
        Self {
            waiter: Waiter::None,
            deadline: Deadline::NEVER,
            client: None,
            cost: Cost::default(),
            request: None,
        }
    }
}

/// A write that waits in its shard's model.
#[derive(Debug)]
pub struct QueuedWrite {
    /// What it does.
    pub op: Op,
    /// The session under which it runs once.
    pub session: Option<SessionWrite>,
    /// Who waits for it, and until when.
    pub write: NewWrite,
    /// When the write arrived at the leader.
    pub since_us: u64,
    /// When it was first set aside so that blocked clients (BLPOP and the like) are served first (W6).
    pub yields_since_us: Option<u64>,
    /// Whether earlier requests of the write's connection were in flight when it arrived.
    pub in_order: bool,
    /// The shard's version when the write arrived.
    pub version: u64,
    /// Whether the worker's model has yet to [complete](crate::redis_hooks::WorkerModel::complete) it.
    /// A PUBLISH, for example, waits for the number of its receivers.
    pub is_incomplete: bool,
}

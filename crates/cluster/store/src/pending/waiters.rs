//! Reads and writes that a replica has taken, and the receivers of their outcomes.
//!
//! Codes such as T2 name rules in `docs/internals/rules.md`.

use quorate_proto::{ForwardBody, Op, Query, Session, SessionWrite};
use quorate_raft::{Index, Term};
use quorate_storage::{ShardId, StoreId};

use super::cost::Cost;
use super::deadline::Deadline;
use super::fair_queue::Client;
use super::routed::{OrderingQueueKey, Routed, Ticket};

/// The receiver of an outcome.
#[derive(Clone, Debug)]
pub(crate) enum Waiter {
    /// A client of this node.
    Client(Ticket),
    /// A client of this node whose request may be tried again: a write with an exactly-once session or with watches,
    /// or see [`Waiter::retrying`].
    Session(Box<Routed>),
    /// Clients of this node whose SETs are one `Op::Sets`, in their order.
    SetBatch(Vec<Ticket>),
    /// A peer that forwarded a request.
    Peer { store: StoreId, id: u64 },
    /// Nobody waits: it is a write of the store itself.
    None,
}

impl Waiter {
    /// The receiver for a request that has had no effect. With the client's `request`, the router can try it again.
    pub(crate) fn retrying(self, request: Option<Box<Routed>>) -> Self {
        request.map_or(self, Self::Session)
    }
}

/// A request for a leader replica of this worker.
#[derive(Debug)]
pub(crate) struct ForLeader {
    /// The replica's index in `Shards`.
    pub(crate) at: usize,
    pub(crate) waiter: Waiter,
    pub(crate) deadline: Deadline,
    /// `None` for a store's own request, which takes no turns (A7).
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
pub(crate) struct NewWrite {
    pub(crate) waiter: Waiter,
    pub(crate) deadline: Deadline,
    pub(crate) client: Option<Client>,
    /// The cost at which it was admitted; zero if it has taken no turn.
    pub(crate) cost: Cost,
    /// The client's request, which is tried elsewhere if the core refuses it. A write on the fast path has none.
    pub(crate) request: Option<Box<Routed>>,
}

/// A read that waits for a quorum's confirmation, or for an index to be applied.
#[derive(Clone, Debug)]
pub(crate) struct PendingRead {
    pub(crate) waiter: Waiter,
    /// When the read arrived at the leader.
    pub(crate) since_us: u64,
    pub(crate) deadline: Deadline,
    pub(crate) client: Option<Client>,
    pub(crate) query: Query,
    /// The size limit for the answer.
    pub(crate) bytes_max: Option<u32>,
    /// Whether earlier requests of the read's connection were in flight when it arrived.
    pub(crate) in_order: bool,
    /// Whether the read waits for other connections' writes to its keys, which it may give up (R8).
    pub(crate) is_wait_optional: bool,
    /// The latest wall-clock time by which the read checks expiry.
    pub(crate) wall_ms_max: u64,
    /// Whether the read had to wait for a write after it was first served, usually the removal of an expired key (T2).
    pub(crate) has_awaited_write: bool,
    /// The client's request, which is tried elsewhere if this replica no longer leads.
    pub(crate) request: Option<Box<Routed>>,
}

impl PendingRead {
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
pub(crate) enum ReadGroup {
    /// Reads of a client of this worker, at a leader.
    OrderingQueue(OrderingQueueKey),
    /// Reads of a client of the given worker, at a follower.
    Following(usize, OrderingQueueKey),
    /// Reads that a store has forwarded for one slot or, in the next variant, for a whole shard.
    Slot(StoreId, u16),
    Shard(StoreId, ShardId),
    /// Reads that need no order.
    None,
}

/// A read's position in the read queue: its group, and a number that rises with each read.
pub(crate) type ReadPlace = (ReadGroup, u64);

impl NewWrite {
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

/// A write that waits in the sequencer.
#[derive(Debug)]
pub(crate) struct QueuedWrite {
    pub(crate) op: Op,
    pub(crate) session: Option<SessionWrite>,
    pub(crate) write: NewWrite,
    /// When the write arrived at the leader.
    pub(crate) since_us: u64,
    /// When it first yielded to blocked clients (W6).
    pub(crate) yields_since_us: Option<u64>,
    /// Whether earlier requests of the write's connection were in flight when it arrived.
    pub(crate) in_order: bool,
    /// The shard's version when the write arrived.
    pub(crate) version: u64,
}

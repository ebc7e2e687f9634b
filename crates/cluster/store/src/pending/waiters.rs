//! Requests that wait for an outcome.

use bytes::Bytes;
use quorate_proto::{Op, Query, SessionWrite, SetsWriter};
use quorate_storage::{ShardId, StoreId};

use super::routed::{OrderingQueueKey, Routed, Ticket};
use crate::time::Times;

/// The receiver of an outcome.
#[derive(Clone, Debug)]
pub(crate) enum Waiter {
    /// A client of this node.
    Client(Ticket),
    /// A client of this node whose request may be tried again: a write with a session, or see [`Waiter::retrying`].
    Session(Box<Routed>),
    /// Clients of this node whose SETs share an entry.
    SetBatch(Box<SealedSetBatch>),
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

/// The SETs of the entry that was taken last. While it has any, an empty payload keeps its place.
#[derive(Default)]
pub(crate) struct SetBatch {
    pub(crate) tickets: Vec<Ticket>,
    pub(crate) sets: SetsWriter,
    /// When the first one came, and how long each may take.
    pub(crate) times: Times,
    pub(crate) timeout_ms: u32,
}

/// The SETs of an entry that is complete.
#[derive(Clone, Debug)]
pub(crate) struct SealedSetBatch {
    /// In the order of the SETs.
    pub(crate) tickets: Vec<Ticket>,
    /// The entry's data, from which they can be tried again.
    pub(crate) entry: Bytes,
    pub(crate) deadline_us: u64,
}

/// A write that was proposed and is not yet applied.
#[derive(Debug)]
pub(crate) struct PendingWrite {
    /// `None` if the write was answered before its entry was applied.
    pub(crate) waiter: Option<Waiter>,
    pub(crate) deadline_us: u64,
    /// When it was proposed.
    pub(crate) since_us: u64,
    /// The data of its entry, once the log here has an entry of another leader in its place. If that one is committed,
    /// the write certainly did not run, and is proposed again.
    pub(crate) replaced: Option<Bytes>,
}

/// A write that the core does not have yet.
#[derive(Debug)]
pub(crate) struct NewWrite {
    pub(crate) waiter: Waiter,
    pub(crate) deadline_us: u64,
    /// The client's request, which is tried elsewhere if the core refuses it.
    pub(crate) request: Option<Box<Routed>>,
}

/// A read that waits for a quorum's confirmation, or for an index to be applied.
#[derive(Clone, Debug)]
pub(crate) struct PendingRead {
    pub(crate) waiter: Waiter,
    /// When it came to the leader.
    pub(crate) since_us: u64,
    pub(crate) deadline_us: u64,
    pub(crate) query: Query,
    /// How long its answer may be.
    pub(crate) bytes_max: Option<u32>,
    /// Whether earlier requests of its connection were under way when it came.
    pub(crate) in_order: bool,
    /// It judges deadlines by no later time than this.
    pub(crate) wall_ms_max: u64,
    /// Whether it had to wait for a write after it was first served, mostly for the removal of an expired key (T2).
    pub(crate) has_awaited_write: bool,
    /// The client's request, which is tried elsewhere if this replica no longer leads.
    pub(crate) request: Option<Box<Routed>>,
}

impl PendingRead {
    /// Fixes the time by which the read judges expiry, in case it is served again (T4). Otherwise it would never end on a
    /// hash in which another field expires during each wait.
    pub(crate) fn keep_time(&mut self, wall_ms: u64) {
        self.wall_ms_max = self.wall_ms_max.min(wall_ms);
    }

    /// Prepares the read for a wait during which later reads of its connection may pass it. After that it could not be
    /// sent back as too long (rule 2 of `ordering_queues`), so its limit is lifted.
    pub(crate) fn overtakable(mut self, wall_ms: u64) -> Self {
        self.keep_time(wall_ms);
        self.bytes_max = None;
        self
    }
}

/// A read for a replica on this node that need not lead.
#[derive(Clone, Debug)]
pub(crate) struct FollowerRead {
    /// The worker of its client.
    pub(crate) worker: usize,
    /// Its id among that worker's forwards.
    pub(crate) id: u64,
    pub(crate) ordering_queue: OrderingQueueKey,
    pub(crate) deadline_us: u64,
    pub(crate) shard: ShardId,
    pub(crate) query: Query,
    /// How long its answer may be.
    pub(crate) bytes_max: Option<u32>,
    pub(crate) may_be_stale: bool,
}

/// Reads that may be of one ordering queue, and are answered in order although jobs do them (J2).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Line {
    /// Those of a client of this worker, at a leader.
    OrderingQueue(OrderingQueueKey),
    /// Those of a client of some worker, at a follower.
    Following(usize, OrderingQueueKey),
    /// Those that a store has forwarded for a slot, or for a shard.
    Slot(StoreId, u16),
    Shard(StoreId, ShardId),
    /// Those that need no order.
    None,
}

/// A line, and a number that rises with each read.
pub(crate) type ReadPlace = (Line, u64);

impl NewWrite {
    /// A write of the store itself.
    pub(crate) fn own() -> Self {
        Self {
            waiter: Waiter::None,
            deadline_us: u64::MAX,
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
    /// When it came to the leader.
    pub(crate) since_us: u64,
    /// The shard's version when it came.
    pub(crate) version: u64,
}

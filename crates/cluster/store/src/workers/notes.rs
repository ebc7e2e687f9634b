//! What workers tell each other.

use std::sync::Arc;

use quorate_proto::{
    Answer, Epoch, Order, Outcome, PeerMessage, Recovery, SessionTotals, ShardHeartbeat, Survivor, Topic,
    UnsplittableSet, Users,
};
use quorate_raft::{ReplicaId, Term};
use quorate_storage::engine::BatchSeq;
use quorate_storage::{ShardId, StoreId};

use super::neighbors::Change;
use crate::api::{ClientOutcome, RequestId};
use crate::io::{HEARTBEAT_EVERY_TICKS, LeaseTiming};
use crate::pending::waiters::FollowerRead;
use crate::records::descriptor::{Applied, Descriptor};

/// Ticks after which a [`Report`] is too old for a heartbeat. One comes after half as many.
pub(crate) const REPORT_TICKS_MAX: u64 = 2 * HEARTBEAT_EVERY_TICKS;

/// A message from one worker of a store to another. See [`Store::mail`](crate::Store::mail).
#[derive(Clone, Debug)]
pub struct WorkerMessage {
    pub(crate) from: usize,
    pub(crate) note: Note,
}

#[derive(Clone, Debug)]
pub(crate) enum Note {
    /// A message of another store; or of this one, if a worker treats another like a peer.
    Peer {
        from: StoreId,
        message: PeerMessage,
    },
    /// The same from a worker link. It counts only while the connection with this number is up (K3).
    WorkerLink {
        from: StoreId,
        link: u64,
        message: PeerMessage,
    },
    /// For the first worker: send this, if the connection with this number is still up (K3).
    Send {
        to: StoreId,
        link: u64,
        message: PeerMessage,
    },
    PeerUp {
        store: StoreId,
        path: Path,
        version: u16,
        timing: Option<LeaseTiming>,
    },
    PeerDown {
        store: StoreId,
    },
    Condition(Condition),
    Replicas(Arc<[Change]>),
    /// For the first worker's heartbeats.
    Report(Box<Report>),
    /// What the controller wants of a shard of the receiver.
    Order(Box<Order>),
    Recover(Box<Recovery>, UnsplittableSet),
    FollowerRead(Box<FollowerRead>),
    /// The outcome of the read with this id; `None` if it is left to the leader.
    FollowerAnswer(u64, Option<Outcome>),
    Birth(Box<Birth>),
    Users(Box<UserLease>),
    /// For the first worker: the controller has answered a change of the users.
    UsersRecorded {
        id: RequestId,
        answer: Answer,
    },
    /// The outcome of that change.
    Reply(RequestId, ClientOutcome),
    /// How many clients of the sender subscribed to a topic, and how many do now.
    Subscribers {
        topic: Topic,
        before: u32,
        now: u32,
    },
}

/// What a worker has found out about the whole store.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Condition {
    /// The cluster's version. The engine has the record of it.
    pub(crate) version: u16,
    /// A write to its log is late (H2).
    pub(crate) is_late: bool,
    pub(crate) sends_snapshots: bool,
    /// Until then, large writes may hold up others.
    pub(crate) held_up_until_us: u64,
    /// Only the first worker finds these out: whether the disk is full (H1), how many replicas shards should have,
    /// and whether writes over several slots are atomic.
    pub(crate) is_full: bool,
    pub(crate) replicas: Option<u8>,
    pub(crate) is_atomic: bool,
}

/// A worker's part of the store's heartbeats.
#[derive(Clone, Debug)]
pub(crate) struct Report {
    /// Its shards that may have changed since its last report.
    pub(crate) shards: Vec<ShardNews>,
    pub(crate) survivors: Vec<Survivor>,
}

/// A shard, with its report if it is led here.
pub(crate) type ShardNews = (ShardId, Option<(ShardSummary, ShardHeartbeat)>);

/// The parts of a shard's report whose change causes a new one. Range and members follow from the epoch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ShardSummary {
    pub(crate) epoch: Epoch,
    pub(crate) term: Term,
    pub(crate) pending: Vec<ReplicaId>,
    /// The size in eighths of a power of two, so that only a change of about an eighth is reported.
    pub(crate) size: Option<u64>,
    /// The load, likewise. Small loads count as equal.
    pub(crate) load: u64,
}

/// A replica to which a split has given its first state.
#[derive(Clone, Debug)]
pub(crate) struct Birth {
    pub(crate) descriptor: Descriptor,
    pub(crate) applied: Applied,
    pub(crate) sessions: SessionTotals,
    /// The batch of the engine that has the state.
    pub(crate) batch: BatchSeq,
    /// This store led the shard that was split.
    pub(crate) campaigns: bool,
}

/// The first worker's users, and whether clients may be judged by them.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct UserLease {
    pub(crate) users: Users,
    pub(crate) end_us: u64,
    pub(crate) behind_us: Option<u64>,
    pub(crate) doubt_us: u64,
    pub(crate) grace_end_us: u64,
    pub(crate) came_late: bool,
}

/// How a peer is connected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Path {
    Direct,
    /// Through a third store (ADR 29).
    Relayed,
}

//! The messages that the workers of a store send each other.
//!
//! A *worker* is one of a node's threads, with its own shards and clients. The first one also handles what concerns the
//! whole store, such as connections to peers and heartbeats to the *controller*, the shard that manages the cluster.
//!
//! Codes such as K3 name rules in `docs/internals/rules.md`.

use std::sync::Arc;

use quorate_model_common::Space;
use quorate_proto::{
    Answer, DiskReport, Epoch, Order, Outcome, PeerMessage, Recovery, SessionTotals, ShardHeartbeat,
    ShardUsage, Survivor, Unsent, UnsplittableSet, Users,
};
use quorate_raft::{ReplicaId, Term};
use quorate_storage::engine::BatchSeq;
use quorate_storage::{ShardId, StoreId};

use super::neighbors::Change;
use crate::api::{ClientOutcome, RequestId};
use crate::io::HEARTBEAT_EVERY_TICKS;
use crate::opaque::Opaque;
use crate::options::LeaseTiming;
use crate::pending::waiters::FollowerRead;
use crate::records::descriptor::{Applied, Descriptor};
use crate::records::tombstone::Tombstone;

/// Ticks after which a [`Report`] is too old to be used in a heartbeat. Workers report twice as often.
pub(crate) const REPORT_TICKS_MAX: u64 = 2 * HEARTBEAT_EVERY_TICKS;

/// A message from one worker of a store to another. See [`Store::mail`](crate::Store::mail).
#[derive(Clone, Debug)]
pub struct WorkerMessage {
    pub(crate) from: usize,
    pub(crate) note: Note,
}

#[derive(Clone, Debug)]
pub(crate) enum Note {
    /// A message from another store, or from this store when one worker forwards to another as if to a peer.
    Peer {
        from: StoreId,
        message: PeerMessage,
    },
    /// A peer's message that arrived on a worker link (a per-worker connection). Valid only while connection number
    /// `link` is up (K3).
    WorkerLink {
        from: StoreId,
        link: u64,
        message: PeerMessage,
    },
    /// Asks the first worker to send a message, if connection number `link` is still up (K3).
    Send {
        to: StoreId,
        link: u64,
        message: PeerMessage,
    },
    /// A message that the first worker sends for the receiver is still queued for this peer, on a link that makes progress.
    StillSending(StoreId, Unsent),
    PeerUp {
        store: StoreId,
        path: Path,
        version: u16,
        timing: Option<LeaseTiming>,
    },
    PeerDown {
        store: StoreId,
    },
    /// The sender's new status.
    Condition(Condition),
    /// The sender's replicas that have changed, so that the receiver can route requests to them.
    Replicas(Arc<[Change]>),
    /// For the first worker's heartbeats.
    Report(Box<Report>),
    /// An order from the controller for one of the receiver's shards.
    Order(Box<Order>),
    /// The controller's order to recover a shard by force, with the databases that have shards of their own.
    Recover(Box<Recovery>, UnsplittableSet),
    /// A read for one of the receiver's replicas, which need not lead.
    FollowerRead(Box<FollowerRead>),
    /// The outcome of the follower read with this id; `None` if the leader has to serve it.
    FollowerAnswer(u64, Option<Outcome>),
    /// A replica that a split has created for the receiver to start.
    NewReplica(Box<NewReplica>),
    /// For the worker of a merged shard: one of its two parts.
    Part(Box<Part>),
    /// For the worker of such a part: the engine batch that has ended it.
    Ended(Box<Tombstone>, BatchSeq),
    Users(Box<UserLease>),
    /// For the first worker: the controller has answered a change of the users.
    UsersRecorded {
        id: RequestId,
        answer: Answer,
    },
    /// The final outcome of a change of the users, for the worker whose client requested it.
    Reply(RequestId, ClientOutcome),
    /// Something from the sender's model for the receiver's.
    Model(Opaque),
}

/// A worker's status, as far as it affects the whole store.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Condition {
    /// The cluster version, which the worker has already recorded in the engine.
    pub(crate) version: u16,
    /// The first worker judges the disk by these (H2).
    pub(crate) sync_times: SyncTimes,
    pub(crate) sends_snapshots: bool,
    /// Whether the disk is full (H1). This field and the following ones are set only by the first worker.
    pub(crate) is_full: bool,
    pub(crate) disk: DiskReport,
    /// How many replicas each shard should have. `None` until the controller has reported it.
    pub(crate) replicas: Option<u8>,
    /// Whether an upgrade of the cluster's version waits for an operator.
    pub(crate) is_version_held: bool,
    /// How recent the cluster's archive and last backup are.
    pub(crate) copies: quorate_proto::Copies,
}

/// How long the syncs of a worker's log take.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct SyncTimes {
    /// The mean duration of syncs in the last round that had any. It is weighted by time, as clients experience it:
    /// one long sync delays more writes than one short sync.
    pub(crate) mean_us: u64,
    /// For how long writes have been pending while the log completed none.
    pub(crate) waited_us: u64,
}

impl SyncTimes {
    /// The worse of each figure.
    pub(crate) fn worst(self, other: Self) -> Self {
        Self {
            mean_us: self.mean_us.max(other.mean_us),
            waited_us: self.waited_us.max(other.waited_us),
        }
    }
}

/// A worker's part of the store's heartbeats.
#[derive(Clone, Debug)]
pub(crate) struct Report {
    /// The worker's shards that may have changed since its last report.
    pub(crate) shards: Vec<ShardNews>,
    /// The log positions of its replicas that have no leader, for a forced recovery.
    pub(crate) survivors: Vec<Survivor>,
    pub(crate) round_trips: Vec<RoundTrip>,
}

/// The shortest recent round trip of a worker's Raft heartbeats to a peer, and when it was measured.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RoundTrip {
    pub(crate) to: StoreId,
    pub(crate) took_us: u64,
    pub(crate) measured_us: u64,
}

/// A shard, with its report if it is led here.
pub(crate) type ShardNews = (ShardId, Option<(ShardSummary, ShardHeartbeat)>);

/// The parts of a shard's report whose change triggers a new report. Span and members are covered by the epoch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ShardSummary {
    pub(crate) epoch: Epoch,
    pub(crate) term: Term,
    /// The replicas that the leader cannot count on: unreachable, new or far behind.
    pub(crate) pending: Vec<ReplicaId>,
    /// The size, rounded so that only a change of about 3 % is reported.
    pub(crate) size: Option<u64>,
    /// The load in requests and as work, each rounded to about an eighth. Small loads count as equal.
    pub(crate) load: u64,
    pub(crate) work: Option<u64>,
    /// The report's usage without the work.
    pub(crate) borders: Option<ShardUsage>,
}

/// A new replica whose initial state is in the engine, and that its worker has yet to start.
#[derive(Clone, Debug)]
pub(crate) struct NewReplica {
    pub(crate) descriptor: Descriptor,
    pub(crate) applied: Applied,
    pub(crate) sessions: SessionTotals,
    /// The engine batch that wrote the state.
    pub(crate) batch: BatchSeq,
    /// Whether the replica should campaign immediately, for example because this store led the parent shard.
    pub(crate) campaigns: bool,
    /// The watches on its keys that this store knew (V5).
    pub(crate) inheritance: Vec<Opaque>,
}

/// The last state of a replica whose shard is merged. The replica runs no more, but the engine still has its records.
#[derive(Clone, Debug)]
pub(crate) struct Part {
    pub(crate) descriptor: Descriptor,
    /// Whether it was the leader.
    pub(crate) has_led: bool,
    /// See [`NewReplica::inheritance`].
    pub(crate) inheritance: Vec<Opaque>,
    /// The key prefix of the other part, if that has a complete copy of its rows, and is claimed for that.
    pub(crate) copied_to: Option<Space>,
}

/// The first worker's copy of the users and the state of its lease on them. The fields are those of `UserCopy`.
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

//! Messages between stores: Raft traffic, forwarded client requests, snapshot transfers, and cluster management. Any
//! message may be lost when a connection breaks.
//!
//! Codes such as P3 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_raft::{Index, Message, MessageBody, ReplicaId, SnapshotMeta};
use quorate_request::Span;
use quorate_storage::{ShardId, StoreId};

use crate::clients::ClientsMessage;
use crate::codec::{Added, AtMost, Fixed, wire};
use crate::relay::CircuitMessage;
use crate::{
    Answer, CoalescedHeartbeat, DiskReport, Epoch, FirstRegion, Heartbeat, HeartbeatAnswer, Manage,
    Membership, MergeMessage, MergeState, Op, PubSubMessage, Query, Recovery, SURVIVORS_MAX, Session,
    ShardInfo, Survivor, UsersMessage,
};

/// Answers of at least this size travel on the bulk connection, where they may overtake any other message.
pub const BULK_ANSWER_BYTES_MIN: usize = 256 << 10;

/// Identifies a message that is still waiting for its link, so that its delay is not mistaken for a failure.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Unsent {
    /// The forwarded request with this id.
    Request(u64),
    /// The final response to the request with this id.
    Response(u64),
    /// A Raft append of this shard.
    Append(ShardId),
}

impl PeerMessage {
    /// The forwarded request, in any of its forms.
    #[must_use]
    #[inline]
    pub fn request(&self) -> Option<&Request> {
        match self {
            Self::Request(request) | Self::LimitedRead { request, .. } => Some(request),
            _ => None,
        }
    }

    /// How the message is reported while it waits for its link. `None` if no request's timeout depends on it.
    #[must_use]
    pub fn unsent(&self) -> Option<Unsent> {
        match self {
            Self::Raft(envelope) => matches!(envelope.message.body, MessageBody::Append { .. })
                .then_some(Unsent::Append(envelope.shard)),
            Self::Response(Response { id, outcome }) => {
                (!matches!(outcome, Outcome::Working(_))).then_some(Unsent::Response(*id))
            }
            _ => self.request().map(|request| Unsent::Request(request.id)),
        }
    }
}

wire! {
    /// A message on a peer connection.
    #[derive(Clone, PartialEq, Debug)]
    pub enum PeerMessage {
        /// A Raft message between two replicas of one shard.
        Raft(RaftEnvelope) = 1,
        /// A client's request, which its node forwards to the store that it believes to lead the shard.
        Request(Request) = 2,
        /// The answer to a [`PeerMessage::Request`].
        Response(Response) = 3,
        /// A piece of a Raft snapshot, for a replica that needs entries which the leader's log has dropped (bulk
        /// connection).
        SnapshotChunk(SnapshotChunk) = 4,
        /// The acknowledgement of a [`PeerMessage::SnapshotChunk`].
        SnapshotAck(SnapshotAck) = 5,
        /// A leader asks a follower to send a snapshot to another one.
        SnapshotRequest(SnapshotRequest) = 13,
        /// The progress of a [`PeerMessage::SnapshotRequest`].
        SnapshotReport(SnapshotReport) = 14,
        /// A quarantined replica, whose log is corrupt and may have lost votes, asks another replica for its term (P3).
        TermQuery(TermQuery) = 6,
        /// The answer to a [`PeerMessage::TermQuery`].
        TermAnswer(TermAnswer) = 7,
        /// The state of the sender's disk, by which leaders decide whether to accept writes and where to transfer
        /// leadership (H1).
        StoreHealth(StoreHealth) = 8,
        /// How fast the sender's disk is, for stores to compare theirs with (H2).
        DiskReport(DiskReport) = 190,
        /// The memory budgets of writes that stores can afford (A13): the sender's own, and those that it has heard of.
        Budgets(Vec<(StoreId, u64)>) = 191,
        /// The members of a shard, as the sender knows them. Leaders send it to stores without a replica, and any
        /// store sends it when asked. A replica that it does not name was removed (M4).
        ShardInfo(ShardInfo) = 9,
        /// A replica that hears no leader asks for its shard's members. Answered by [`PeerMessage::ShardInfo`].
        ShardQuery {
            /// The shard.
            shard: ShardId,
        } = 10,
        /// A store's periodic report to the controller's leader, about itself and the shards that it leads.
        Heartbeat(Box<Heartbeat>) = 11,
        /// The answer to a [`PeerMessage::Heartbeat`].
        HeartbeatAnswer(HeartbeatAnswer) = 12,
        /// A store reports its replicas that hear no leader to the controller's leader, which needs this to plan an
        /// unsafe recovery.
        Survivors(Vec<Survivor> as AtMost<SURVIVORS_MAX>) = 15,
        /// The controller's leader tells the receiver that its replica continues alone, because the shard lost its
        /// majority.
        Recover(Box<Recovery>) = 16,
        /// Replaces [`PeerMessage::Recover`] for the shard of slot 0 if some databases have moved to dedicated shards,
        /// which the survivor may have missed.
        RecoverWithout {
            /// The recovery.
            recovery: Box<Recovery>,
            /// The databases with dedicated shards, as the bits of an [`UnsplittableSet`](crate::UnsplittableSet).
dedicated: u16,
        } = 140,
        /// The controller's leader tells the receiver to create its replica of a new key space.
        FirstRegion(Box<FirstRegion>) = 56,
        /// Tells a store without [`AlwaysAtomic`](crate::Feature::AlwaysAtomic) whether writes over several slots are atomic.
Atomic(bool) = 88,
        /// The controller's leader says how recent the cluster's archive and last backup are.
        Copies(crate::Copies) = 96,
        /// Distributes the ACL users among the stores.
        Users(Box<UsersMessage>) = 17,
        /// Publish/subscribe and the invalidation of client-side caches.
        PubSub(Box<PubSubMessage>) = 18,
        /// Replaces [`PeerMessage::Request`] for a read whose client has little buffer space left, as backpressure.
        LimitedRead {
            /// The leader sends [`Outcome::TooLong`] in place of a longer answer.
            bytes_max: u32,
            /// The read.
            request: Request,
        } = 19,
        /// Queries about the receiver's client connections, and their responses.
        Clients(Box<ClientsMessage>) = 20,
        /// Stands in for the Raft heartbeats of hibernating shards.
        CoalescedHeartbeat(CoalescedHeartbeat) = 110,
        /// Traffic that is relayed through a third store. The transport handles it; it never reaches the store.
        Circuit(Box<CircuitMessage>) = 160,
        /// The state of the sender's Sentinel port. The server handles it; it never reaches the store.
        SentinelReport(Box<crate::SentinelReport>) = 181,
        /// Coordinates the merge of two shards.
        Merge(Box<MergeMessage>) = 212,
        /// A leader passes its watched keys on to the store that is about to lead them.
        Watches(Box<crate::WatchTable>) = 213,
        /// A follower that has not stored or applied all that it has got tells its leader at each tick how it gets on.
        CatchingUp(CatchingUp) = 214,
        /// Nobody waits for the forwarded requests with these ids any more. Those that are reads in a job are to end (J6).
        CancelReads(Vec<u64>) = 230,
    }

    /// A Raft message of one shard.
    #[derive(Clone, PartialEq, Debug)]
    pub struct RaftEnvelope {
        /// The shard.
        pub shard: ShardId,
        /// From a leader: its monotonic time in microseconds when it sent the message. From a follower: the newest
        /// such time that it received from the leader of the message's term, or 0. Leases start at it (L1).
        pub sent_at_us: u64,
        /// The message of the Raft core.
        pub message: Message,
    }

    /// A forwarded client request.
    #[derive(Clone, PartialEq, Debug)]
    pub struct Request {
        /// Unique per sending process.
        pub id: u64,
        /// The shard that the sender routed it to.
        pub shard: ShardId,
        /// The shard's epoch as the sender knows it. An outdated one may get [`Outcome::StaleEpoch`].
        pub epoch: Epoch,
        /// Milliseconds until the client stops waiting, unless it hears of progress.
        pub timeout_ms: u32,
        /// Earlier requests of the same client connection are in flight to the receiver. This one must not overtake
        /// them, and if it is a read, they must be answered first.
        pub in_order: bool,
        /// A write's identity for exactly-once execution, which makes it safe to resend.
        pub session: Option<Session>,
        /// Who asks.
        pub sender: Option<Sender> as Added,
        /// What is asked.
        pub body: ForwardBody,
    }

    /// The client behind a forwarded request, and how long it waits.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct Sender {
        /// The number by which the client takes turns with others. `None` for a request of the store itself.
        pub client: Option<u64>,
        /// Milliseconds for which it waits without progress (O5).
        pub timeout_ms: u32,
        /// By how many milliseconds progress may postpone the request's deadline; `None` without a limit.
        pub spare_ms: Option<u32>,
    }

    /// How far a follower is with its shard's log (A9). Without a leader: the sender's vote waits for its busy disk (O5).
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct CatchingUp {
        /// The shard.
        pub shard: ShardId,
        /// The last entry that the follower has applied.
        pub applied: Index,
        /// Milliseconds since it last made progress.
        pub idle_ms: u32,
    }

    /// The body of a request to a shard's leader.
    #[derive(Clone, PartialEq, Debug)]
    pub enum ForwardBody {
        /// A write.
        Write(Op) = 1,
        /// A linearizable read.
        Read(Query) = 2,
        /// A change of the shard's replicas.
        Manage(Manage) = 3,
    }

    /// The answer to a forwarded request.
    #[derive(Clone, PartialEq, Debug)]
    pub struct Response {
        /// The request's id.
        pub id: u64,
        /// The outcome.
        pub outcome: Outcome,
    }

    /// The outcome of a request: done, certainly not applied, or unknown (rules O).
    #[derive(Clone, PartialEq, Debug)]
    pub enum Outcome {
        /// Applied, or read.
        Done(Answer) = 1,
        /// Not proposed here: ask the leader. Not applied.
        NotLeader {
            /// The store that may lead.
            leader: Option<StoreId>,
        } = 2,
        /// Not proposed: the sender's view of the shard is stale. Not applied.
        StaleEpoch {
            /// The shard's epoch here.
            epoch: Epoch,
            /// The shards that serve the request's keys now, as far as the answering store knows.
            shards: Vec<ShardInfo>,
        } = 3,
        /// Not proposed, because the leader cannot take it at present. The sender may retry. Not applied.
        Busy = 4,
        /// The write was proposed, but an entry of another term was committed at its index (O1). Not applied.
        Superseded = 5,
        /// Not proposed: a disk that it needs is nearly full (H1). Not applied.
        DiskFull = 7,
        /// Refused by the shard's session table, which deduplicates retried writes (S). Not applied.
        Session(SessionRefusal) = 8,
        /// May or may not be applied, now or later.
        Unknown(UnknownReason) = 6,
        /// The answer to a [`PeerMessage::LimitedRead`] exceeds its limit, and would have this many bytes.
        TooLong(u32) = 9,
        /// The request must be resent to a coordinator. Not applied, and not recorded in its session.
        NeedsCoordinator(CoordinatorReason) = 74,
        /// The leader or the coordinator could not run it before its deadline. Not applied.
        Late {
            /// The shard that it was waiting for, if that shard does not answer.
            silent: Option<ShardId>,
        } = 73,
        /// Like [`Outcome::Late`], when the cause is known.
        Delayed(Delay) = 75,
        /// Not final: what the request waits for makes progress, and another response follows. The request has this
        /// many milliseconds left from now on (O5).
        Working(u32) = 127,
    }
}

wire! {
    listed:
    /// Why a request cannot run where it was sent, but can at a coordinator of cross-shard transactions.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum CoordinatorReason {
        /// A script uses data that it has not declared, and that its shard cannot give it.
        UndeclaredData = 1,
        /// A command uses two databases, and one of them has moved to another shard.
        DatabaseMoved = 2,
        /// The request needs the stored scripts or functions, and its database has left the shard that has them.
        StoredCode = 3,
        /// The shard's disk is full, and only a coordinator can tell whether this write of several keys is a retry.
        DiskFull = 4,
        /// At a further coordinator, the transaction has met a conflict, or follows one that has. It must go to the
        /// first coordinator.
        Conflict = 5,
    }
}

wire! {
    listed:
    /// What a request was waiting for when it timed out.
    #[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
    pub enum Delay {
        /// A script, which holds up the writes of its shard.
        #[error("it timed out behind a script in its shard; find that in SLOWLOG and shorten it, or raise request_timeout_ms")]
        Script = 1,
        /// The locks of a cross-shard transaction.
        #[error("it timed out on keys that a transaction over shards had locked; see `quorate ctl status`")]
        Lock = 2,
        /// Its own turn or end at a coordinator.
        #[error("the transaction over shards timed out at its coordinator; see `quorate ctl status`, or give its keys one hash tag")]
        Coordinator = 3,
        /// The thread that reads its rows.
        #[error("the read timed out waiting for the disk or for a thread; raise cache_bytes or request_timeout_ms")]
        Read = 4,
    }
}

wire! {
    listed:
    /// Why an outcome is unknown.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    #[non_exhaustive]
    pub enum UnknownReason {
        /// The deadline passed after it was proposed.
        Timeout = 1,
        /// The connection to the leader broke after it was sent.
        ConnectionLost = 2,
        /// The leader is stopping.
        ShuttingDown = 3,
        /// The replica skipped the entry by installing a snapshot.
        Snapshot = 4,
        /// Another store leads now, and the one that received the request has not answered.
        LeaderChanged = 6,
        /// The shard has no leader that could tell. Only clients see this reason: other nodes get a timeout, which
        /// every version knows.
        NoLeader = 7,
        /// The shard has forgotten the session, or this write of it (S3). If the write ran, its answer is gone. It
        /// does not run now.
        Forgotten = 5,
        /// The replica was removed before it learned whether the entry was committed.
        Removed = 16,
        /// The leader had no memory left for the answer. Only clients see this reason, as with `NoLeader`.
        ReplyDropped = 96,
    }
}

wire! {
    listed:
    /// Why a shard refuses a session's write.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    #[non_exhaustive]
    pub enum SessionRefusal {
        /// The session's opening time is too far ahead of the shard's time (S1).
        FromFuture = 1,
        /// Another command ran under the same identity (S4).
        OtherCommand = 2,
        /// The write was settled as one that never runs.
        NeverRuns = 3,
    }
}

wire! {
    /// The metadata of a Raft snapshot that is being sent.
    #[derive(Clone, PartialEq, Debug)]
    pub struct SnapshotHeader {
        /// The snapshot's index, term and Raft configuration.
        pub meta: SnapshotMeta,
        /// The term of the leader on whose behalf it is sent.
        pub term: quorate_raft::Term,
        /// That leader: the sender, or the replica that asked the sender for it ([`SnapshotRequest`]).
        pub leader: ReplicaId,
        /// The shard's epoch.
        pub epoch: Epoch,
        /// The shard's key range; empty for shard 0.
        pub span: Span,
        /// The shard's time (T1).
        pub stamp_ms: u64 as Fixed,
        /// What the shard knows of merges.
        pub merge_state: MergeState as Added,
        /// The shard's replicas and their stores.
        pub membership: Membership,
    }

    /// A piece of a Raft snapshot, sent by the leader or by a follower on its behalf.
    #[derive(Clone, PartialEq, Debug)]
    pub struct SnapshotChunk {
        /// The shard.
        pub shard: ShardId,
        /// Sending replica.
        pub from: ReplicaId,
        /// Receiving replica.
        pub to: ReplicaId,
        /// Identifies the transfer. Unique per sending process.
        pub id: u64,
        /// Counted from 0, without gaps.
        pub seq: u32,
        /// Repeated in every chunk.
        pub header: SnapshotHeader,
        /// Key-value pairs in ascending order, written by [`encode_pair`](crate::encode_pair). The keys lack the
        /// shard's prefix in the engine.
        pub pairs: Bytes,
        /// CRC32C of `pairs`.
        pub crc: u32 as Fixed,
        /// No more chunks follow.
        pub last: bool,
    }

    /// The receiver's reply to a [`SnapshotChunk`].
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct SnapshotAck {
        /// The shard.
        pub shard: ShardId,
        /// The receiving replica.
        pub from: ReplicaId,
        /// The sending replica.
        pub to: ReplicaId,
        /// The snapshot's id.
        pub id: u64,
        /// The next chunk that the receiver expects. None if it does not want the snapshot.
        pub next: Option<u32>,
        /// All of it is installed.
        pub done: bool,
    }

    /// A leader asks a follower to send a snapshot to a third replica, to spare its own disk and network.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct SnapshotRequest {
        /// The shard.
        pub shard: ShardId,
        /// The leader.
        pub from: ReplicaId,
        /// The replica that is to send the snapshot.
        pub to: ReplicaId,
        /// The replica that is to receive it.
        pub target: ReplicaId,
        /// Unique per asking process; repeated in the reports.
        pub id: u64,
        /// The leader's term.
        pub term: quorate_raft::Term,
        /// The lowest index that the snapshot may have. The leader may have dropped the log entries before it.
        pub index: Index,
    }

    /// A follower's report to the leader on a snapshot that it was asked to send.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct SnapshotReport {
        /// The shard.
        pub shard: ShardId,
        /// The replica that was asked to send it.
        pub from: ReplicaId,
        /// The leader.
        pub to: ReplicaId,
        /// The replica that is to receive it.
        pub target: ReplicaId,
        /// The request's id.
        pub id: u64,
        /// The progress.
        pub state: SnapshotState,
    }

    /// The progress of a snapshot.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum SnapshotState {
        /// The snapshot is being sent. Repeated periodically, to show that the sender is alive.
        Sending = 1,
        /// Every chunk was acknowledged.
        Delivered = 2,
        /// Not sent, or given up. The leader must find another way.
        Refused = 3,
    }

    /// A quarantined replica asks another for its term, to learn an upper bound on the votes that it may have lost (P3,
    /// ADR 0004). The query travels on the Raft channel, so no message from an earlier process of the asking store can
    /// arrive after it.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct TermQuery {
        /// The shard.
        pub shard: ShardId,
        /// The asking replica.
        pub from: ReplicaId,
        /// The replica that is asked.
        pub to: ReplicaId,
        /// The asking process. The answer repeats it, so that an answer to an earlier process is recognized.
        pub process: u64 as Fixed,
    }

    /// The answer to a [`TermQuery`].
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct TermAnswer {
        /// The shard.
        pub shard: ShardId,
        /// The answering replica.
        pub from: ReplicaId,
        /// The replica that asked.
        pub to: ReplicaId,
        /// The process that asked.
        pub process: u64 as Fixed,
        /// The term of the answering replica.
        pub term: quorate_raft::Term,
        /// The version of the membership that the answering replica has applied.
        pub conf_ver: u64,
        /// The answering replica is not quarantined itself, and its log has no membership change that it has not
        /// applied.
        pub is_sound: bool,
    }

    /// The state of a store's disk. Its peers get it when they connect, when it changes, and now and then.
    #[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
    pub struct StoreHealth {
        /// The disk has less space left than the low-space mark (H1).
        pub is_full: bool,
        /// The disk is slow (H2), or the store is about to stop.
        pub is_slow: bool,
    }
}

/// Which worker of a store a message of a data model is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ModelAddressee {
    /// The one that has this shard.
    Shard(ShardId),
    /// The one with this number, modulo the number of workers.
    Worker(u8),
    /// The model chooses among all.
    Any,
}

impl PeerMessage {
    /// Whom the message is for, if it is one that stores only carry between their data models.
    #[must_use]
    #[inline]
    pub fn model_addressee(&self) -> Option<ModelAddressee> {
        match self {
            Self::Watches(table) => Some(ModelAddressee::Shard(table.shard)),
            Self::PubSub(message) => Some(match &**message {
                PubSubMessage::Echo(echo) | PubSubMessage::EchoWithLease(echo) => {
                    ModelAddressee::Worker(echo.probe.worker)
                }
                PubSubMessage::Receipt(receipt) | PubSubMessage::ReceiptPostponed(receipt) => {
                    ModelAddressee::Worker(receipt.asker)
                }
                _ => ModelAddressee::Any,
            }),
            _ => None,
        }
    }

    /// Whether this is a model's message that must not overtake any that the first worker has sent.
    #[must_use]
    #[inline]
    pub fn is_model_barrier(&self) -> bool {
        matches!(self, Self::PubSub(message)
            if matches!(**message, PubSubMessage::Probe(_) | PubSubMessage::ProbeWithPrefixes { .. }))
    }
}

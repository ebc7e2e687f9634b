//! The store's interface for this node's clients: the requests that a front end submits, and how they end.
//!
//! A result has four forms on its way back:
//!
//! - An `Answer` is the value that a read or write has produced.
//! - An `Outcome` is how one attempt at a shard ended: with an answer, or for example with "not the leader".
//! - A `ClientOutcome` is how the request ended, after all retries.
//! - A *reply* is what the front end encodes from that for its client.
//!
//! Codes such as O1 name rules in `docs/internals/rules.md`.

use quorate_proto::addressing::address_of_body;
use quorate_proto::{
    Answer, CoordinatorReason, Delay, ForwardBody, KeySpace, Query, Region, Session, UnknownReason,
};
use quorate_request::{Address, Span};
use quorate_storage::{ShardId, StoreId};
use siphasher::sip::SipHasher13;

use crate::time::Times;

/// A request's id, which the driver (the server or the simulator) chooses. The outcome carries it, exactly once.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RequestId(pub u64);

impl RequestId {
    /// The greatest id, and the greatest stream of a [`ClientRequest`], that a driver may use. The store uses higher
    /// ones for requests of its own.
    pub const DRIVER_MAX: Self = Self(u64::MAX - (1 << 32));

    /// The id, and the stream, of a [worker model's](crate::redis_hooks::WorkerModel) request with this number. Numbers repeat
    /// after 2^28.
    #[must_use]
    pub fn of_worker_model(number: u64) -> Self {
        Requester::WorkerModel.id(number)
    }

    /// The inverse of [`Self::of_worker_model`].
    #[must_use]
    pub fn number_of_worker_model(self) -> u64 {
        self.0 - Requester::WorkerModel.id(0).0
    }

    /// Whether this is a request of the store itself.
    pub(crate) fn is_own(self) -> bool {
        self > Self::DRIVER_MAX
    }
}

/// A part of the store that sends requests of its own. Each has a range of the ids above [`RequestId::DRIVER_MAX`], by which
/// an outcome finds its way back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Requester {
    ControllerClient,
    Models,
    WorkerModel,
    FollowerReads,
    Users,
    Prerequisites,
}

impl Requester {
    const ALL: [Self; 6] = [
        Self::ControllerClient,
        Self::Models,
        Self::WorkerModel,
        Self::FollowerReads,
        Self::Users,
        Self::Prerequisites,
    ];
    const IDS_EACH: u64 = 1 << 28;

    /// The id, and the stream, of this part's `nth` request. Ids repeat only long after their requests have ended.
    pub(crate) fn id(self, nth: u64) -> RequestId {
        RequestId(RequestId::DRIVER_MAX.0 + 1 + self as u64 * Self::IDS_EACH + nth % Self::IDS_EACH)
    }

    /// The sender of one of the store's own requests.
    pub(crate) fn of(id: RequestId) -> Self {
        Self::ALL[((id.0 - Self::ALL[0].id(0).0) / Self::IDS_EACH) as usize]
    }
}

/// The shard that a request is for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Target {
    /// The shard that has this slot.
    Slot(u16),
    /// The shard that has exactly these slots, for a write to all its keys. If a split or a merge has changed its range,
    /// the request is refused with [`Refusal::ShardEndsAt`] or [`Refusal::ShardSplit`].
    Slots {
        /// The first slot.
        start: u16,
        /// The slot after the last.
        end: u16,
    },
    /// A shard by its id.
    Shard(ShardId),
    /// The shard that has the request's key in an ordered key space: see [`Target::of_ordered`].
    Key {
        /// The key space.
        space: KeySpace,
        /// A hash of the key. Requests for other keys need not keep their order.
        ordering_queue: u64,
    },
}

impl Target {
    /// The target of a call on ordered keys, or of a split at such a key.
    #[must_use]
    pub fn of_ordered(body: &ForwardBody) -> Self {
        let address = address_of_body(body);
        let key = address.as_ref().and_then(Address::key);
        Self::Key {
            space: address
                .as_ref()
                .and_then(Address::key_space)
                .unwrap_or(KeySpace::Raw),
            ordering_queue: key.map_or(0, |key| SipHasher13::new().hash(key)),
        }
    }
}

/// What happens when another store leads the shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RouteMode {
    /// Forward and retry within the deadline.
    Proxy,
    /// Tell the client which store leads.
    Redirect,
}

/// Which replica may answer a read. If the local replica cannot answer, the read goes to the leader, as all writes do.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ReadFrom {
    /// Only the leader.
    #[default]
    Leader,
    /// The replica on this node, once it has applied an index that the leader names. The read is linearizable.
    Follower,
    /// The replica on this node, at once. The answer may be of any age.
    Stale,
}

/// A request of a client of this node.
#[derive(Clone, Debug)]
pub struct ClientRequest {
    /// The id under which the outcome is reported.
    pub id: RequestId,
    /// The client's connection. Requests of one stream for one target take effect in the order of their arrival, except
    /// for writes whose outcome is unknown. See also [`Self::ACROSS_SLOTS`].
    pub stream: u64,
    /// The shard that it is for.
    pub target: Target,
    /// The read, write or administrative command.
    pub body: ForwardBody,
    /// The session that makes a write run exactly once. Reads need none.
    pub session: Option<Session>,
    /// What to do if another store leads.
    pub mode: RouteMode,
    /// Which replica may answer, if it is a read.
    pub read_from: ReadFrom,
    /// Milliseconds for which the client waits while nothing that the request waits for makes progress (O5).
    pub timeout_ms: u32,
    /// Milliseconds after which the request ends despite progress, for a client that has a deadline of its own.
    pub limit_ms: Option<u32>,
    /// The client's number for fair queueing (A6), if that is not the stream. It must be the same for a stream's requests.
    pub client: Option<u64>,
}

impl ClientRequest {
    /// Added to a connection's number, this makes a stream whose requests keep their order whichever slots they name (O8).
    /// That is cheap only within a shard: a request for another shard waits until those before it have ended. The stream
    /// must not name slot 0 or the coordinator, and needs [`Feature::OrderInShards`](quorate_proto::Feature::OrderInShards).
    pub const ACROSS_SLOTS: u64 = 1 << 61;

    /// Whether a stream was made with [`Self::ACROSS_SLOTS`]. The store's own streams have the higher bits set too.
    #[inline]
    pub(crate) fn is_across_slots(stream: u64) -> bool {
        stream / Self::ACROSS_SLOTS == 1
    }

    /// A request that the store itself makes of a shard's leader. It has its own stream, and no session. Its deadline is
    /// fixed, because it drives the store's retries.
    pub fn own(id: RequestId, target: Target, body: ForwardBody, timeout_ms: u32) -> Self {
        Self {
            id,
            stream: id.0,
            target,
            body,
            session: None,
            mode: RouteMode::Proxy,
            read_from: ReadFrom::Leader,
            timeout_ms,
            limit_ms: Some(timeout_ms),
            client: None,
        }
    }

    /// The client's number for fair queueing. `None` for the store's own requests, which are not queued.
    #[inline]
    pub(crate) fn client_number(&self) -> Option<u64> {
        (!self.id.is_own()).then(|| self.client.unwrap_or(self.stream & !Self::ACROSS_SLOTS))
    }
}

/// A request that a model's [`Leader`](crate::plugin::Leader) or [`Service`](crate::plugin::Service) makes
/// of any shard, as a client would. It has no session, so a write must be harmless to repeat.
#[derive(Clone, Debug)]
pub struct OwnRequest {
    /// The sender's number for it, which comes back with its outcome.
    pub number: u64,
    /// The shard that it is for.
    pub target: Target,
    /// The read or write.
    pub body: ForwardBody,
    /// After this time it has an outcome in any case.
    pub timeout_ms: u32,
}

/// The fast path, which a driver may try before it makes a [`ClientRequest`] without a session for a key of `slot`. The
/// store must have received the earlier requests of that stream and slot, and `times` must have been read after the
/// command arrived.
pub trait FastPath {
    /// The answer, if the leader is here and has it at once.
    fn read(&mut self, times: Times, stream: u64, slot: u16, query: &Query) -> Option<Answer>;
    /// Like [`Self::read`], for simple reads of strings in any slots. Either all are answered, as of one moment, or none.
    fn read_together(&mut self, times: Times, stream: u64, reads: &[(u16, Query)]) -> Option<Vec<Answer>>;
    /// Returns whether the write was taken. If so, its outcome is reported under `id`, like that of any request, and
    /// `body` must not be used any more.
    fn write(
        &mut self,
        times: Times,
        id: RequestId,
        stream: u64,
        slot: u16,
        body: &mut ForwardBody,
        timeout_ms: u32,
    ) -> bool;
    /// Whether so many requests are under way that connections should leave their pipelines in their sockets.
    fn is_crowded(&self) -> bool {
        false
    }
}

impl std::fmt::Debug for dyn FastPath {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("FastPath")
    }
}

/// A read that waits until its client can buffer the answer: see [`Store::read_within`](crate::Store::read_within).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Deferred {
    /// The id of its request.
    pub id: RequestId,
    /// The request's stream.
    pub stream: u64,
    /// The request's target.
    pub target: Target,
    /// The size of the answer that did not fit; 0 if unknown.
    pub bytes: u32,
}

/// How a request ended (rules O).
#[derive(Clone, PartialEq, Debug)]
pub enum ClientOutcome {
    /// The write was applied, or the read answered.
    Done(Answer),
    /// Another store leads the shard ([`RouteMode::Redirect`]). Not applied.
    Redirect {
        /// The store that leads.
        leader: StoreId,
    },
    /// Certainly not applied.
    NotApplied(Refusal),
    /// May or may not be applied, now or later.
    Unknown(UnknownReason),
}

/// Why a request was certainly not applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// No leader was found, or none answered, within the deadline. The shard may have one that this node does not reach.
    #[error("no leader of shard {0} answered in time")]
    NoLeader(ShardId),
    /// Fewer than a majority of the nodes that hold the shard can be reached from here, so it cannot have a leader.
    #[error("no majority: {reachable} of {of} nodes can be reached")]
    NoMajority {
        /// Nodes that can be reached, this one included.
        reachable: u32,
        /// The shard's voters.
        of: u32,
    },
    /// An entry of another term was committed in its place (O1).
    #[error("the write was superseded by another leader's")]
    Superseded,
    /// The request was not proposed, and meanwhile a later request of its stream took effect.
    #[error("a later command of the connection took effect first")]
    Overtaken,
    /// The deadline passed while the request waited for earlier ones, or for its turn.
    #[error("it timed out behind earlier commands that made no progress; see `quorate ctl status`")]
    Behind,
    /// The deadline passed while the request waited for this.
    #[error(transparent)]
    Delayed(Delay),
    /// The request was not sent, because it depends on an earlier write that is not known to be applied (Q1).
    #[error("an earlier write of the pipeline has failed")]
    EarlierFailed,
    /// The request needs more than its shard has: keys or a database. The coordinator can run it (Q3).
    #[error("the request needs data of another shard")]
    NeedsCoordinator(CoordinatorReason),
    /// Too many requests are under way for another with a deadline of its own, or the request cannot run yet.
    #[error("too many requests under way")]
    Busy,
    /// The disk of this store, or one that the quorum needs, has too little space left (H1).
    #[error("a disk that the write needs is full, and only deletes are accepted until there is space")]
    DiskFull,
    /// This node knows no shard that has the slot.
    #[error("no shard holds the slot")]
    NoShard,
    /// The request was meant for a whole shard, and the shard was split or merged.
    #[error("the shard was split or merged meanwhile")]
    ShardSplit,
    /// A shard begins with the request's [`Target::Slots`], but ends before this slot instead.
    #[error("the shard was split or merged, and now ends before slot {0}")]
    ShardEndsAt(u16),
    /// The key does not fit the engine.
    #[error("the key is longer than {} bytes", quorate_model_common::KEY_BYTES_MAX)]
    KeyTooLong,
    /// By its id, the session was opened too far in the shard's future (S1).
    #[error("the session was opened in the future by more than {} s", quorate_model_common::sessions::FUTURE_MS_MAX / 1000)]
    SessionFromFuture,
    /// Another command ran under the same session and number (S4).
    #[error("another command ran under this session and number")]
    OtherCommand,
    /// A STATUS request has decided that it never runs.
    #[error("a STATUS of this session and number settled that it never runs")]
    NeverRuns,
    /// The node is stopping.
    #[error("the node is shutting down")]
    ShuttingDown,
}

/// A span and the stores that serve it, as far as this node knows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShardRoute {
    /// The shard.
    pub shard: ShardId,
    /// The shard's range; never empty.
    pub span: Span,
    /// The store that leads, if known.
    pub leader: Option<StoreId>,
    /// The stores with a replica, sorted.
    pub stores: Vec<StoreId>,
}

impl From<&Region> for ShardRoute {
    fn from(region: &Region) -> Self {
        let mut stores = Vec::from_iter(region.members.iter().map(|(_, store)| *store));
        stores.sort_unstable();
        Self {
            shard: region.shard,
            span: region.span.clone(),
            leader: region.leader,
            stores,
        }
    }
}

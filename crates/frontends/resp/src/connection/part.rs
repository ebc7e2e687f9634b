//! A *part*: a request for the store as a command builds it, with a target and a body. A command may make one or several.
//! The session (a connection's state) then adds an id, a timeout and a routing mode, of which the part can override some.

use quorate_model_redis::request::router;
use quorate_model_redis::request::{Request, wire};
use quorate_proto::{ForwardBody, Op, Query};
use quorate_storage::ShardId;
use quorate_store::{ClientRequest, ReadFrom, RouteMode, Target};

use super::NodeView;
use super::envelope::Envelope;
use crate::wire::Args;

/// What to ask of the store, and where to send it: a command's only request, or one of several.
#[derive(Clone, Debug)]
pub(crate) struct Part {
    pub(crate) target: Target,
    pub(crate) body: ForwardBody,
    is_forwarded: bool,
    freshness: Freshness,
    timeout: Timeout,
}

/// Which replicas may answer a read.
#[derive(Clone, Copy, Debug)]
enum Freshness {
    AsClientChose,
    NotStale,
    Leader,
}

/// How a request's timeout differs from the node's setting, in milliseconds.
#[derive(Clone, Copy, Debug)]
enum Timeout {
    Configured,
    AtMost(u32),
    Exactly(u32),
}

impl Part {
    /// A request that is sent as the connection's settings say.
    #[inline]
    pub(crate) fn new(target: Target, body: ForwardBody) -> Self {
        Self {
            target,
            body,
            is_forwarded: false,
            freshness: Freshness::AsClientChose,
            timeout: Timeout::Configured,
        }
    }

    /// Addresses and encodes a request that the node makes on its own for the connection `stream`, whatever the client's mode.
    pub(crate) fn routed(request: Request, node: &NodeView, stream: u64) -> Self {
        let destination = router::address(&request, || node.dedicated());
        let (body, _) = wire::encode(request, destination, stream);
        Self::to_slot(destination.slot(), body)
    }

    /// A request for the shard that has this slot.
    #[inline]
    pub(crate) fn to_slot(slot: u16, body: ForwardBody) -> Self {
        Self::new(Target::Slot(slot), body)
    }

    /// A request for a shard, by its id. It fails if the shard is merged meanwhile.
    pub(crate) fn to_shard(shard: ShardId, body: ForwardBody) -> Self {
        Self::new(Target::Shard(shard), body)
    }

    /// Has the request forwarded to its leader even in cluster mode, where the client would otherwise get MOVED.
    pub(crate) fn forwarded(mut self) -> Self {
        self.is_forwarded = true;
        self
    }

    /// Has a read answered by the leader, whichever replicas the client has chosen.
    pub(crate) fn at_leader(mut self) -> Self {
        self.freshness = Freshness::Leader;
        self
    }

    /// Keeps a read linearizable even if the client has chosen stale reads.
    pub(crate) fn never_stale(mut self) -> Self {
        self.freshness = Freshness::NotStale;
        self
    }

    /// Has the request end after this time at the latest, however busy its shard is.
    pub(crate) fn within(mut self, timeout_ms: u32) -> Self {
        self.timeout = Timeout::AtMost(timeout_ms);
        self
    }

    /// Replaces the timeout, for a request that waits as long as its client wants.
    pub(crate) fn waiting(mut self, timeout_ms: u32) -> Self {
        self.timeout = Timeout::Exactly(timeout_ms);
        self
    }

    /// The request for the store. `envelope` has the connection's settings, which this part may override.
    #[inline]
    pub(super) fn into_request(self, mut envelope: Envelope) -> ClientRequest {
        envelope.mode = match &self.body {
            _ if self.is_forwarded => RouteMode::Proxy,
            // Every node accepts administrative requests, whatever the mode of the connection.
            ForwardBody::Manage(_)
            | ForwardBody::Read(Query::Control(_) | Query::Timestamps { .. } | Query::TxnTimestamps { .. })
            | ForwardBody::Write(Op::Control(_)) => RouteMode::Proxy,
            // MOVED can only name a slot.
            ForwardBody::Write(Op::SettleAt(_)) => RouteMode::Proxy,
            // A scan has chosen its shards, and must not skip one whose leader has moved.
            ForwardBody::Read(Query::Scan { .. } | Query::ScanIn(_)) => RouteMode::Proxy,
            // The client has the beginning of this long reply, so it cannot be redirected any more.
            ForwardBody::Read(Query::Rest(_)) => RouteMode::Proxy,
            // Clients do not know which node coordinates cross-shard transactions.
            ForwardBody::Read(Query::CrossShard(_)) | ForwardBody::Write(Op::CrossShard(_)) => {
                RouteMode::Proxy
            }
            _ => envelope.mode,
        };
        envelope.read_from = match (self.freshness, envelope.read_from) {
            (Freshness::Leader, _) => ReadFrom::Leader,
            (Freshness::NotStale, ReadFrom::Stale) => ReadFrom::Follower,
            (_, chosen) => chosen,
        };
        match self.timeout {
            Timeout::Configured => {}
            Timeout::AtMost(ms) => {
                (envelope.timeout_ms, envelope.limit_ms) = (envelope.timeout_ms.min(ms), Some(ms))
            }
            Timeout::Exactly(ms) => envelope.timeout_ms = ms,
        }
        envelope.wrap(self.target, self.body)
    }
}

/// Builds the request with this index from a command's arguments.
pub(crate) type MakePart = fn(&Args, usize) -> Part;

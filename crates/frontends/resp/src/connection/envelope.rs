//! What a connection adds to a request for the store: who asks, and under which settings.
//!
//! The *store* is the layer that routes a request to its shard's leader. A request's *target* is what it is
//! routed by, such as a slot, and its *body* the read or write itself. The *reply queue* has an entry for
//! each request in flight.

use quorate_model_redis::request::{Request, wire};
use quorate_proto::{Destination, ForwardBody, Session};
use quorate_store::{ClientRequest, ReadFrom, RequestId, RouteMode, Target};

/// The fields of a [`ClientRequest`] besides its target and body. They are fixed when the command runs, even if its request
/// is sent later.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Envelope {
    /// The connection's id in the upper half, and that of the request's entry in the reply queue in the lower.
    pub(crate) id: RequestId,
    /// The number under which the store keeps the connection's requests in order.
    pub(crate) stream: u64,
    /// The identity of an exactly-once write, if the command came with ONCE.
    pub(crate) session: Option<Session>,
    /// Whether a request for another node's leader is forwarded, or answered with MOVED.
    pub(crate) mode: RouteMode,
    pub(crate) read_from: ReadFrom,
    /// How long the request may go without progress.
    pub(crate) timeout_ms: u32,
    /// How long it may take in all, however much progress it makes. `None` means no such limit.
    pub(crate) limit_ms: Option<u32>,
}

impl Envelope {
    pub(crate) fn of(request: &ClientRequest) -> Self {
        let ClientRequest {
            id,
            stream,
            session,
            mode,
            read_from,
            timeout_ms,
            limit_ms,
            ..
        } = *request;
        Self {
            id,
            stream,
            session,
            mode,
            read_from,
            timeout_ms,
            limit_ms,
        }
    }

    /// The id of the request's entry in the reply queue.
    #[inline]
    pub(crate) fn entry_id(&self) -> u32 {
        self.id.0 as u32
    }

    /// The request for the store with this body.
    #[inline]
    pub(crate) fn wrap(self, target: Target, body: ForwardBody) -> ClientRequest {
        let Self {
            id,
            stream,
            session,
            mode,
            read_from,
            timeout_ms,
            limit_ms,
        } = self;
        ClientRequest {
            id,
            stream,
            target,
            body,
            session,
            mode,
            read_from,
            timeout_ms,
            limit_ms,
            client: None,
        }
    }

    /// Encodes a Redis request for its destination: a shard, or the coordinator of cross-shard transactions.
    /// One that must not be answered with MOVED is forwarded, whatever the connection's mode.
    #[inline]
    pub(crate) fn encode(mut self, request: Request, destination: Destination) -> ClientRequest {
        let (body, may_redirect) = wire::encode(request, destination, self.stream);
        if !may_redirect {
            self.mode = RouteMode::Proxy;
        }
        self.wrap(Target::Slot(destination.slot()), body)
    }
}

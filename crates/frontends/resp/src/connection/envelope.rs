//! What a connection adds to a request for the store: who asks, and under which settings.

use quorate_model_redis::request::{Request, wire};
use quorate_proto::{Destination, ForwardBody, Session};
use quorate_store::{ClientRequest, ReadFrom, RequestId, RouteMode, Target};

/// The fields of a [`ClientRequest`] besides its target and body. They are fixed when the command runs, even if its request
/// is sent later.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Envelope {
    pub(crate) id: RequestId,
    pub(crate) stream: u64,
    pub(crate) session: Option<Session>,
    pub(crate) mode: RouteMode,
    pub(crate) read_from: ReadFrom,
    pub(crate) timeout_ms: u32,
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

    /// Encodes a typed request for the store.
    #[inline]
    pub(crate) fn encode(mut self, request: Request, destination: Destination) -> ClientRequest {
        let (body, may_redirect) = wire::encode(request, destination, self.stream);
        if !may_redirect {
            self.mode = RouteMode::Proxy;
        }
        self.wrap(Target::Slot(destination.slot()), body)
    }
}

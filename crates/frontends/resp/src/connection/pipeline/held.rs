//! A *held* request: one that a connection has built but not sent, because it must follow an earlier request of its
//! pipeline, or that it keeps for another attempt. Its `footprint` says which requests it must follow.

use quorate_model_redis::request::Request;
use quorate_proto::{CoordinatorReason, Destination, ForwardBody, Op};
use quorate_store::{ClientRequest, Refusal};

use super::Footprint;
use crate::connection::Part;
use crate::connection::envelope::Envelope;

#[derive(Clone, Debug)]
pub(crate) struct Held {
    pub(super) envelope: Envelope,
    pub(super) payload: Payload,
    pub(super) footprint: Footprint,
    /// Whether it follows a request that was held before it.
    pub(super) waits: bool,
    /// Whether it may be *gathered*: sent together with other held requests, as one step of a single request.
    pub(super) may_gather: bool,
    /// Set if it is not to be sent, because an earlier request has waited in vain for the same leader or lock.
    pub(super) refusal: Option<Refusal>,
}

/// What a held request asks for.
#[derive(Clone, Debug)]
pub(crate) enum Payload {
    /// It is encoded when it is sent, so it can still be gathered, or rerouted to the coordinator of cross-shard
    /// transactions.
    Typed(Request, Destination),
    /// It is sent as it is.
    Encoded(Part),
}

impl Held {
    #[inline]
    pub(crate) fn new(envelope: Envelope, payload: Payload, footprint: Footprint) -> Self {
        Self {
            envelope,
            payload,
            footprint,
            waits: false,
            may_gather: false,
            refusal: None,
        }
    }

    pub(super) fn of_part(request: ClientRequest) -> Self {
        let (envelope, footprint) = (Envelope::of(&request), Footprint::of_part(&request));
        let ClientRequest { target, body, .. } = request;
        Self::new(envelope, Payload::Encoded(Part::new(target, body)), footprint)
    }

    pub(super) fn entry_id(&self) -> u32 {
        self.envelope.entry_id()
    }

    pub(super) fn typed(&self) -> Option<&Request> {
        match &self.payload {
            Payload::Typed(request, _) => Some(request),
            Payload::Encoded(_) => None,
        }
    }

    /// Whether the request only asks if an exactly-once write was applied.
    pub(super) fn is_status_query(&self) -> bool {
        let Payload::Encoded(part) = &self.payload else {
            return false;
        };
        matches!(part.body, ForwardBody::Write(Op::Settle { .. } | Op::SettleAt(_)))
    }

    /// Readdresses a request that its shard has returned, or would return. Its footprint must say that it may leave its slot.
    pub(super) fn reroute(&mut self, reason: CoordinatorReason) {
        let Payload::Typed(request, destination) = &mut self.payload else {
            unreachable!("{:?} cannot leave its slot", self.payload)
        };
        request.last_refusal = Some(reason);
        *destination = Destination::ACROSS_SLOTS;
        self.footprint = Footprint::of(request, *destination, true);
    }

    /// The request for the store.
    pub(super) fn encode(self) -> ClientRequest {
        match self.payload {
            Payload::Typed(request, destination) => self.envelope.encode(request, destination),
            Payload::Encoded(part) => self.envelope.wrap(part.target, part.body),
        }
    }
}

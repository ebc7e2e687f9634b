//! A local client's request while it is routed to a leader and retried. `Routed` is the whole request with
//! its state across attempts, and `Ticket` the part that is needed to answer it. A request's *target* is what
//! it is routed by, such as a slot. The *coordinator* runs requests whose keys are in several shards. The
//! numbered rules are those of `requests/ordering_queues.rs`, which keeps a connection's requests in order
//! across retries.
//!
//! Codes such as S6 name rules in `docs/internals/rules.md`.

use quorate_proto::{ForwardBody, UnknownReason, properties};
use quorate_request::SLOTS;
use quorate_storage::{ShardId, StoreId};

use super::deadline::Deadline;
use super::fair_queue::Client;
use crate::api::{ClientRequest, RequestId, Target};

/// Identifies an ordering queue: the requests of one stream (a connection) for one target, which must keep their order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct OrderingQueueKey {
    pub(crate) stream: u64,
    pub(crate) target: Target,
}

impl OrderingQueueKey {
    /// The queue of a request with this stream and target.
    #[inline]
    #[must_use]
    pub fn of(stream: u64, target: Target) -> Self {
        let target = match Self::slot_among_all(stream, target) {
            Some(_) => Target::Slots { start: 0, end: SLOTS },
            None => target,
        };
        Self { stream, target }
    }

    /// The slot of a request whose queue has the requests for all slots.
    #[inline]
    pub(crate) fn slot_among_all(stream: u64, target: Target) -> Option<u16> {
        match target {
            Target::Slot(slot) if ClientRequest::is_across_slots(stream) => Some(slot),
            _ => None,
        }
    }
}

/// A shard's id and version, which rises with each split or merge. Only the low 32 bits of each are kept.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ShardVersion(u32, u32);

impl ShardVersion {
    #[inline]
    pub(crate) fn new(shard: ShardId, version: u64) -> Self {
        Self(shard.0 as u32, version as u32)
    }
}

/// The size limit for a read's answer (rule 6 of `ordering_queues`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AnswerLimit {
    Any,
    Bytes(u32),
    /// The read is deferred until the driver (the server or the simulator) resumes it.
    Deferred,
    /// The limit in bytes with which a deferred read was resumed.
    Resumed(u32),
}

impl AnswerLimit {
    pub(crate) fn bytes_max(self) -> Option<u32> {
        match self {
            AnswerLimit::Any => None,
            AnswerLimit::Deferred => Some(0),
            AnswerLimit::Bytes(bytes) | AnswerLimit::Resumed(bytes) => Some(bytes),
        }
    }
}

/// A client's request, with its position in its ordering queue.
#[derive(Clone, Debug)]
pub struct Routed {
    pub(crate) request: ClientRequest,
    /// The number of the request on this node. An ordering queue is sorted by it.
    pub(crate) order: u64,
    pub(crate) deadline: Deadline,
    /// Set if the outcome of an attempt at this write is unknown, with the reason. The write may have run.
    pub(crate) unsure: Option<UnknownReason>,
    /// The shard for which this node opened the write's exactly-once session (S6).
    pub(crate) own_session: Option<ShardId>,
    /// The write, while the request only asks whether it ran (rule 2). The request's body is an `Op::Settle` then.
    pub(crate) in_question: Option<Box<ForwardBody>>,
    /// Set once a request for the coordinator is no longer tried at the shard of its keys.
    pub(crate) needs_coordinator: bool,
    /// The shard and its version by which this attempt is routed, mixed with its database if that may have moved.
    /// The requests that an ordering queue has in flight all have the same. With `None` the request must be the only one.
    pub(crate) shard_version: Option<ShardVersion>,
    /// How long its answer may be, if it is a read.
    pub(crate) room: AnswerLimit,
}

impl Routed {
    /// Restores a request from its ticket and its body.
    pub(crate) fn again(ticket: Ticket, body: ForwardBody, deadline: Deadline) -> Self {
        let OrderingQueueKey { stream, target } = ticket.ordering_queue;
        let target = ticket.slot.map_or(target, Target::Slot);
        // The timeout is unused, since the deadline is known.
        let mut request = ClientRequest::own(ticket.id, target, body, 0);
        request.stream = stream;
        Self {
            request,
            order: ticket.order,
            deadline,
            unsure: None,
            own_session: None,
            in_question: None,
            needs_coordinator: false,
            shard_version: ticket.shard_version,
            room: AnswerLimit::Any,
        }
    }

    /// Whether the write could be tried again under another session: this node chose the present one, and the write
    /// certainly did not run under it.
    pub(crate) fn may_change_session(&self) -> bool {
        self.own_session.is_some() && self.unsure.is_none()
    }

    /// O3: the time before the deadline that is kept for the way to a leader and back, so that a refusal arrives in time.
    /// Zero unless this is a client's write that can still be reported as not applied.
    pub(crate) fn reserve_us(&self, election_timeout_us: u64) -> u64 {
        let is_write = matches!(self.request.body, ForwardBody::Write(_));
        if !is_write || self.unsure.is_some() || self.request.id.is_own() {
            return 0;
        }
        (election_timeout_us / 2).min(self.deadline.timeout_us() / 4)
    }

    /// The request's client, for fair queueing. `store` is this node.
    #[inline]
    pub(crate) fn client(&self, store: StoreId) -> Option<Client> {
        self.request
            .client_number()
            .map(|number| Client { store, number })
    }

    /// What identifies the request and its place in its order.
    pub fn ticket(&self) -> Ticket {
        let ClientRequest {
            id, stream, target, ..
        } = self.request;
        Ticket {
            id,
            ordering_queue: OrderingQueueKey::of(stream, target),
            slot: OrderingQueueKey::slot_among_all(stream, target),
            order: self.order,
            write: !matches!(self.request.body, ForwardBody::Read(_)),
            settles: self.in_question.is_some(),
            shard_version: self.shard_version,
            shows_no_data: properties::shows_no_data(&self.request.body),
        }
    }
}

/// The part of a request that is needed to answer it.
#[derive(Clone, Copy, Debug)]
pub struct Ticket {
    /// The id under which its outcome is reported.
    pub id: RequestId,
    pub(crate) ordering_queue: OrderingQueueKey,
    /// The request's slot, unless that is the target of its ordering queue.
    pub(crate) slot: Option<u16>,
    /// See [`Routed::order`].
    pub(crate) order: u64,
    /// Whether it is not a read.
    pub write: bool,
    /// Whether the request only asks if an earlier attempt was applied (rule 2 of `ordering_queues`).
    pub(crate) settles: bool,
    /// Whether its client gets no data from it, as from the wait of a blocking command. Earlier requests may then still be
    /// repeated after it (rule 2 of `ordering_queues`).
    pub(crate) shows_no_data: bool,
    /// See [`Routed::shard_version`].
    pub(crate) shard_version: Option<ShardVersion>,
}

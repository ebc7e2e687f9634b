//! The steps of a transaction over shards, as messages and entries show them. Faults and scenes aim at them.

use quorate_proto::{Command, ForwardBody, Op, PeerMessage, Query};
use quorate_raft::{Entry, Payload};

/// A step of a transaction over shards.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BatchStep {
    /// The coordinator holds slots, and reads.
    LockSlots,
    /// It lets go of a shard that it has only read.
    Release,
    /// A shard keeps the writes aside.
    Prepare,
    /// The coordinator commits.
    Decide,
    /// A shard applies or discards the writes.
    Finish,
    /// A prepared shard asks for the decision.
    Question,
    /// An MGET reads.
    OptimisticRead,
    /// It asks whether that has changed.
    ValidateRead,
}

impl BatchStep {
    /// The step that a request asks for.
    #[must_use]
    pub fn of_request(message: &PeerMessage) -> Option<Self> {
        let (PeerMessage::Request(request) | PeerMessage::LimitedRead { request, .. }) = message else {
            return None;
        };
        match &request.body {
            ForwardBody::Write(op) => Self::of_op(op),
            ForwardBody::Read(Query::LockSlots(_)) => Some(Self::LockSlots),
            ForwardBody::Read(Query::Release(_)) => Some(Self::Release),
            ForwardBody::Read(Query::Decision(_)) => Some(Self::Question),
            ForwardBody::Read(Query::OptimisticRead(_)) => Some(Self::OptimisticRead),
            ForwardBody::Read(Query::ValidateRead(_)) => Some(Self::ValidateRead),
            _ => None,
        }
    }

    /// The step that an entry holds.
    #[must_use]
    pub fn of_entry(entry: &Entry) -> Option<Self> {
        let Payload::Normal(data) = &entry.payload else {
            return None;
        };
        Self::of_op(&Command::decode(data).ok()?.op)
    }

    fn of_op(op: &Op) -> Option<Self> {
        match op {
            Op::Prepare(_) => Some(Self::Prepare),
            Op::Decide { .. } | Op::DecideAndPublish { .. } => Some(Self::Decide),
            Op::Finish(_) => Some(Self::Finish),
            _ => None,
        }
    }
}

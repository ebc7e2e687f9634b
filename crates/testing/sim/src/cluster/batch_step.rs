//! Recognizes the steps of a cross-shard batch in messages and log entries, so that the simulator's faults and
//! scripted tests can target them. A *batch* is the transactions that one *coordinator* node commits together, by
//! two-phase commit.

use quorate_proto::{Command, ForwardBody, Op, PeerMessage, Query};
use quorate_raft::{Entry, Payload};

use super::Turn;
use crate::counts::TransactionCounts;

/// A step of a cross-shard batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BatchStep {
    /// The coordinator locks keys and reads them.
    LockSlots,
    /// The coordinator unlocks a shard that it has only read.
    Release,
    /// A shard stores the writes without applying them.
    Prepare,
    /// The coordinator commits.
    Decide,
    /// A shard applies or discards the writes.
    Finish,
    /// A prepared shard asks for the decision.
    Question,
    /// The optimistic read of a cross-shard MGET.
    OptimisticRead,
    /// The validation that the optimistically read keys have not changed.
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

/// Adds a turn (one iteration of a node's event loop) to the coverage counters: the transactions sent to a
/// coordinator other than the first, and those that left their batch because of a conflict.
pub(super) fn count(counts: &mut TransactionCounts, turn: &Turn) {
    let is_spread = |message: &PeerMessage| {
        matches!(message, PeerMessage::Request(request)
            if matches!(&request.body, ForwardBody::Write(Op::CrossShard(sent)) if sent.coordinator > 0))
    };
    counts.spread += turn
        .sends
        .iter()
        .filter(|(_, message)| is_spread(message))
        .count() as u64;
    counts.conflicts += turn.batch_conflicts;
}

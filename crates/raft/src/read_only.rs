//! The queue of read index requests (Raft paper §8, thesis §6.4).
//!
//! The leader records its commit index for each request, and attaches the request's context to a round of heartbeats.
//! When a quorum has responded, no newer leader can have existed when the request arrived, so the read is linearizable
//! once that index is applied.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use crate::{Index, ReadContext, ReplicaId};

/// A request for a read index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ReadRequest {
    /// The member that asked; `None` for this one.
    pub(crate) from: Option<ReplicaId>,
    pub(crate) context: ReadContext,
}

#[derive(Clone, Debug)]
struct Pending {
    request: ReadRequest,
    /// The commit index when the request came.
    index: Index,
    acks: Vec<ReplicaId>,
}

/// Requests in the order in which they came. A round that confirms one confirms all before it.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReadOnly {
    queue: VecDeque<Pending>,
}

impl ReadOnly {
    /// Adds a request to the queue, unless its context is there already.
    pub(crate) fn add(&mut self, request: ReadRequest, index: Index) {
        if self.position(request.context).is_none() {
            self.queue.push_back(Pending {
                request,
                index,
                acks: Vec::new(),
            });
        }
    }

    fn position(&self, context: ReadContext) -> Option<usize> {
        // Responses are nearly always for the newest request.
        self.queue
            .iter()
            .rposition(|pending| pending.request.context == context)
    }

    /// Records that `from` responded to the heartbeat with `context`. Returns all members that have responded, or
    /// `None` if the request is not pending.
    pub(crate) fn acknowledge(&mut self, from: ReplicaId, context: ReadContext) -> Option<&[ReplicaId]> {
        let at = self.position(context)?;
        let acks = &mut self.queue[at].acks;
        if !acks.contains(&from) {
            acks.push(from);
        }
        Some(acks)
    }

    /// A quorum acknowledged `context`: that request and all before it are confirmed.
    pub(crate) fn confirm(&mut self, context: ReadContext) -> Vec<(ReadRequest, Index)> {
        match self.position(context) {
            Some(at) => self
                .queue
                .drain(..=at)
                .map(|pending| (pending.request, pending.index))
                .collect(),
            None => Vec::new(),
        }
    }

    /// The context for the next heartbeats. Confirming the newest request confirms all earlier ones too.
    pub(crate) fn newest(&self) -> Option<ReadContext> {
        self.queue.back().map(|pending| pending.request.context)
    }

    pub(crate) fn clear(&mut self) {
        self.queue.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(context: u128) -> ReadRequest {
        ReadRequest {
            from: None,
            context: ReadContext(context),
        }
    }

    #[test]
    fn a_round_confirms_all_that_came_before_it() {
        let mut reads = ReadOnly::default();
        for context in 1..=4 {
            reads.add(request(context), Index(10 * context as u64));
        }
        assert_eq!(
            reads.newest(),
            Some(ReadContext(4)),
            "heartbeats carry the newest"
        );
        assert_eq!(
            reads.acknowledge(ReplicaId(2), ReadContext(3)),
            Some(&[ReplicaId(2)][..])
        );
        let confirmed = reads.confirm(ReadContext(3));
        let expected = [1, 2, 3].map(|context| (request(context), Index(10 * context as u64)));
        assert_eq!(confirmed, expected);
        assert_eq!(
            reads.acknowledge(ReplicaId(3), ReadContext(2)),
            None,
            "answered already"
        );
        assert_eq!(reads.confirm(ReadContext(2)), []);
        assert_eq!(
            reads.newest(),
            Some(ReadContext(4)),
            "it came after that round was sent (R1)"
        );
        reads.clear();
        assert_eq!(reads.newest(), None);
    }

    #[test]
    fn a_context_waits_once_and_a_member_counts_once() {
        let mut reads = ReadOnly::default();
        reads.add(request(1), Index(5));
        reads.add(request(1), Index(9));
        for _ in 0..2 {
            let acks = reads.acknowledge(ReplicaId(2), ReadContext(1)).map(<[_]>::len);
            assert_eq!(acks, Some(1));
        }
        assert_eq!(reads.confirm(ReadContext(1)), [(request(1), Index(5))]);
    }
}

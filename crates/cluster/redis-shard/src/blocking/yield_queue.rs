//! The requests that a shard's leader has set aside so that blocked clients (BLPOP and the like) are served first.
//! `yielding` decides which those are: the ones on *ready* keys, which have had a write that may wake such a client.
//!
//! An *ordering queue* is the sequence of one connection's requests for one slot, which must keep their order.
//!
//! Codes such as O8 name rules in `docs/internals/rules.md`.

use std::collections::BTreeSet;

use quorate_model_redis as kv;
use quorate_proto::Query;
use quorate_store::redis_hooks::{OrderingQueueId, PendingRead, Waiting};

#[derive(Debug, Default)]
pub(crate) struct YieldQueue {
    /// The requests that are set aside, in the order in which they left the main queue.
    pub(crate) requests: Vec<Waiting>,
    /// Their slots.
    slots: BTreeSet<u16>,
    /// Their ordering queues. Later requests of these are set aside too, whatever their keys are (O8).
    ordering_queues: BTreeSet<OrderingQueueId>,
    /// How many pushes to ready keys they have.
    pub(crate) pushes: usize,
    /// The pushes that have arrived before this time are part of a *burst*: so many were set aside that they go on
    /// together.
    pub(crate) burst_end_us: u64,
    /// The time of the last tick.
    pub(crate) now_us: u64,
}

impl YieldQueue {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    pub(crate) fn push(&mut self, request: Waiting) {
        self.slots.extend(slots_of(&request));
        self.ordering_queues.extend(request.ordering_queue());
        self.requests.push(request);
    }

    /// Whether a request of this ordering queue is set aside.
    pub(crate) fn has(&self, queue: Option<OrderingQueueId>) -> bool {
        queue.is_some_and(|queue| self.ordering_queues.contains(&queue))
    }

    /// Whether a request in a slot of this read is set aside.
    pub(crate) fn has_slot_of(&self, query: &Query) -> bool {
        kv::slots_of_query(query).any(|slot| self.slots.contains(&slot))
    }

    /// Whether a read may be behind a request of its connection that is set aside.
    pub(crate) fn precedes(&self, read: &PendingRead) -> bool {
        let Query::Leave { seed, .. } = &read.query else {
            return self.has(read.ordering_queue());
        };
        // A `Leave` ends a client's wait, and follows only that wait. The other requests may be waiting for the very
        // reservation that it ends.
        self.requests.iter().any(|request| {
            matches!(request, Waiting::Read(PendingRead { query: Query::Wait(wait), .. }) if wait.run.seed == *seed)
        })
    }

    pub(crate) fn take_all(&mut self) -> Vec<Waiting> {
        self.slots.clear();
        self.ordering_queues.clear();
        self.pushes = 0;
        std::mem::take(&mut self.requests)
    }
}

pub(crate) fn slots_of(request: &Waiting) -> Vec<u16> {
    match request {
        Waiting::Read(read) => kv::slots_of_query(&read.query).collect(),
        Waiting::Write(queued) => kv::slots_of_op(&queued.op).collect(),
    }
}

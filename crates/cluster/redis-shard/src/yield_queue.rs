//! The requests that a leader has set aside until blocked clients are served. `yielding` decides which those are.

use std::collections::BTreeSet;

use quorate_model_redis as kv;
use quorate_proto::Query;
use quorate_store::slot_model::{PendingRead, Waiting};

#[derive(Debug, Default)]
pub(crate) struct YieldQueue {
    /// The requests that are set aside, in the order in which they left the main queue.
    pub(crate) requests: Vec<Waiting>,
    /// Their slots. A connection's requests keep their order within a slot, whatever their keys are.
    slots: BTreeSet<u16>,
    /// How many pushes to ready keys they have.
    pub(crate) pushes: usize,
    /// The pushes that have arrived before this time are part of a burst.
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
        self.requests.push(request);
    }

    pub(crate) fn has_any(&self, mut slots: impl Iterator<Item = u16>) -> bool {
        slots.any(|slot| self.slots.contains(&slot))
    }

    /// Whether a read may be behind a request of its connection that is set aside.
    pub(crate) fn precedes(&self, query: &Query) -> bool {
        let Query::Leave { seed, .. } = query else {
            return self.has_any(kv::slots_of_query(query));
        };
        // The others may be waiting for the very reservation that it ends.
        self.requests.iter().any(|request| {
            matches!(request, Waiting::Read(PendingRead { query: Query::Wait(wait), .. }) if wait.run.seed == *seed)
        })
    }

    pub(crate) fn take_all(&mut self) -> Vec<Waiting> {
        self.slots.clear();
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

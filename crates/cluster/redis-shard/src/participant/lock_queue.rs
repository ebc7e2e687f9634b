//! The requests that wait at a shard's leader because a *batch* (cross-shard transactions that commit together) has locked
//! their keys, in the order of their arrival.
//!
//! An *ordering queue* is the sequence of one connection's requests for one slot, which must keep their order.
//!
//! Codes such as R8 name rules in `docs/internals/rules.md`.

use std::collections::BTreeSet;

use quorate_model_redis::cross_shard::locks::LockSet;
use quorate_proto::{Lock, Query};
use quorate_store::redis_hooks::{OrderingQueueId, Waiting};

/// A request, with the number of batches that had begun in its shard when it came.
pub(super) type Parked = (Waiting, u64);

#[derive(Debug, Default)]
pub(super) struct LockQueue {
    requests: Vec<Parked>,
    /// What the requests wait to use. No new batch gets these locks, or overlapping batches could starve them (C17).
    pub(super) wanted: LockSet,
    /// What the writes among them will change. Later reads of these keys wait for them (R8).
    pub(super) written: LockSet,
    /// The ordering queues of the requests. Later requests of these wait too, whatever their keys are (O8).
    ordering_queues: BTreeSet<OrderingQueueId>,
}

impl LockQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Waiting> {
        self.requests.iter().map(|(request, _)| request)
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Waiting> {
        self.requests.iter_mut().map(|(request, _)| request)
    }

    /// Adds a request that conflicts with the locks in `footprint`.
    pub(super) fn push(&mut self, (request, arrival): Parked, footprint: Vec<Lock>) {
        let is_whole = footprint.contains(&Lock::Shard);
        match &request {
            Waiting::Write(_) => {
                if !is_whole {
                    self.written.extend(footprint.iter().copied());
                }
                self.wanted.extend(footprint);
            }
            // A read of the whole shard waits only for the batches that began before it, so it need not keep new ones out.
            Waiting::Read(read) if is_whole && !matches!(read.query, Query::LockSlots(_)) => {}
            Waiting::Read(_) => self.wanted.extend(footprint),
        }
        self.ordering_queues.extend(request.ordering_queue());
        self.requests.push((request, arrival));
    }

    /// Whether a request of this ordering queue waits here.
    pub(super) fn has(&self, queue: Option<OrderingQueueId>) -> bool {
        queue.is_some_and(|queue| self.ordering_queues.contains(&queue))
    }

    pub(super) fn take_all(&mut self) -> Vec<Parked> {
        std::mem::take(self).requests
    }
}

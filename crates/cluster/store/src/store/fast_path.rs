//! The fast path for the most common requests: single-key reads under a leader lease, and plain SETs.
//!
//! It skips routing and queueing, and applies only if this worker leads the shard and the request need not wait for
//! anything. Otherwise it changes nothing, and the caller makes an ordinary request.

use quorate_model_common::Budgeted;
use quorate_proto::{Answer, Op, PlainSet, Query};

use super::Store;
use crate::api::{FastPath, RequestId, Target};
use crate::pending::routed::OrderingQueueKey;
use crate::replica::reads::ReadPolicy;
use crate::shards::router::Place;
use crate::time::Times;

/// A fast-path read is not charged to this event-loop iteration's budget, so it must be small.
const READ_ROWS_MAX: u64 = 64;

impl Store {
    /// The index of the local replica that leads a slot's shard, if it is taking requests.
    #[inline]
    fn leader_of_slot(&self, slot: u16) -> Option<usize> {
        let Place::Here(at) = self.shards.place_of_slot(slot)? else {
            return None;
        };
        let replica = &self.shards[at];
        (replica.serves() && replica.raft.transferring_to().is_none() && replica.descriptor().has_slot(slot))
            .then_some(at)
    }
}

impl FastPath for Store {
    fn read(&mut self, times: Times, stream: u64, slot: u16, query: &Query) -> Option<Answer> {
        let at = self.leader_of_slot(slot)?;
        let (host, replica, target) = (&mut self.host, &mut self.shards[at], Target::Slot(slot));
        let is_next = !self
            .requests
            .has_ordering_queue(OrderingQueueKey { stream, target });
        if !is_next
            || replica.read_policy(host, times, query, false) != ReadPolicy::Local
            || replica.intercepts_read(query, false)
            || replica.logged_write(query).is_some()
            || replica.has_queued_write(query)
        {
            return None;
        }
        let view = Budgeted::new(&*host.engine, READ_ROWS_MAX);
        let (_, shard) = replica.lend();
        let answer = self.services.read_key(&view, &shard, times, query)?;
        replica.count_leased_read(host);
        Some(answer)
    }

    fn write(
        &mut self,
        times: Times,
        id: RequestId,
        stream: u64,
        slot: u16,
        op: &Op,
        timeout_ms: u32,
    ) -> bool {
        let target = Target::Slot(slot);
        if let Some(set) = PlainSet::of(op)
            && let Some(at) = self.leader_of_slot(slot)
            && self.shards[at].can_batch_set(&self.host, op)
            && let Some(ticket) =
                self.requests
                    .write_here(&self.host, id, OrderingQueueKey { stream, target })
        {
            self.shards[at].take_set(&mut self.host, times, (ticket, timeout_ms), (slot, set));
            return true;
        }
        false
    }
}

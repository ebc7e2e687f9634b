//! The fast path for requests that have nothing to wait for, at the worker that leads their shard.
//!
//! Routing keeps a copy of each request, so that it can be sent again. The fast path does without: a read is answered at
//! once under the leader's lease, and a small write goes straight into the next log entry, from which it is recovered if
//! it has to be retried. If anything is in the way, nothing is changed, and the caller makes an ordinary request.

use quorate_model_common::Budgeted;
use quorate_proto::{Answer, BlindWrite, ForwardBody, Op, Query, properties};
use quorate_request::Unsplittable;

use super::Store;
use crate::api::{FastPath, RequestId, Target};
use crate::model::{Admission, dispatch};
use crate::pending::deadline::Deadline;
use crate::pending::routed::{OrderingQueueKey, Routed, Ticket};
use crate::pending::waiters::{NewWrite, QueuedWrite, Waiter};
use crate::pending::waiting::Waiting;
use crate::replica::reads::ReadPolicy;
use crate::shards::router::ShardLocation;
use crate::time::Times;

/// The budget of a read of single values. It is so small that it is not charged to this event-loop iteration's.
const POINT_ROWS_MAX: u64 = 64;

impl Store {
    /// The index of the replica at `place`, if it is here and takes requests as the leader.
    #[inline]
    fn leader_at(&self, place: Option<ShardLocation>) -> Option<usize> {
        let ShardLocation::Here(replica_index) = place? else {
            return None;
        };
        self.shards[replica_index]
            .takes_requests()
            .then_some(replica_index)
    }

    /// Whether the store lets the leader at `replica_index` answer a read from its applied state now. The model may still make it wait.
    #[inline(always)]
    fn may_read(&self, times: Times, replica_index: usize, queue: OrderingQueueKey, query: &Query) -> bool {
        let is_next = !self.requests.has_ordering_queue(queue);
        is_next && self.shards[replica_index].read_policy(&self.host, times, query, None) == ReadPolicy::Local
    }

    /// The index of the leader of `slot`, if it is here and may answer a read of one value now.
    #[inline(always)]
    fn leader_for_key(&self, times: Times, stream: u64, slot: u16, query: &Query) -> Option<usize> {
        let replica_index = self.leader_at(self.shards.place_of_slot(slot))?;
        let queue = OrderingQueueKey::of(stream, Target::Slot(slot));
        (self.shards[replica_index].descriptor().has_slot(slot)
            && self.may_read(times, replica_index, queue, query))
        .then_some(replica_index)
    }

    /// Has the model of the leader at `replica_index` answer a read, and takes its cost from `rows_left`.
    #[inline(always)]
    fn read_at_once(
        &mut self,
        times: Times,
        replica_index: usize,
        query: &Query,
        rows_left: &mut u64,
    ) -> Option<Answer> {
        let (model, shard) = self.shards[replica_index].model_and_state();
        let view = Budgeted::new(&*self.host.engine, *rows_left);
        let answer = model.read_at_once(&view, &shard, times.wall_ms, query, &mut self.services.key_counts);
        *rows_left = view.left();
        answer
    }

    /// Whether the leader at `replica_index` has room for any client's write, and nothing is in the way of this one.
    #[inline(always)]
    fn may_write(&self, replica_index: usize, op: &Op) -> bool {
        let replica = &self.shards[replica_index];
        replica.admits_all(&self.host) && replica.obstacle(&self.host, op).is_none()
    }

    /// Whether the write is small, and so has no key that is too long, and its model admits it at once.
    #[inline(always)]
    fn is_admitted(&mut self, times: Times, replica_index: usize, op: &mut Op) -> bool {
        if properties::weight_in_shared_entry(op).is_none() {
            return false;
        }
        let model = self.shards[replica_index].model_and_state();
        matches!(
            dispatch::admit(model, self.control.machine(), times, op),
            Admission::Now
        )
    }

    /// Like [`FastPath::write`], but never packs a blind write with others. The write's key changes are then reported under its
    /// `id`, which a client that tracks keys needs.
    #[inline(never)]
    pub(super) fn write_at_leader(
        &mut self,
        times: Times,
        id: RequestId,
        stream: u64,
        slot: u16,
        body: &mut ForwardBody,
        deadline: Deadline,
    ) -> bool {
        let dedicated = (slot == Unsplittable::HOME_SLOT)
            .then(|| self.shards.dedicated_place(body))
            .flatten();
        let Some(replica_index) = self.leader_at(dedicated.or_else(|| self.shards.place_of_slot(slot)))
        else {
            return false;
        };
        let is_accepted = !self.host.models.needs_session(body) && !properties::is_changed_by_leader(body);
        let target = Target::Slot(slot);
        if let ForwardBody::Write(op) = body
            && is_accepted
            && self.may_write(replica_index, op)
            && self.is_admitted(times, replica_index, op)
            && let Some(ticket) = self.requests.write_here(
                &self.host,
                id,
                (stream, target),
                self.shards[replica_index].descriptor(),
            )
        {
            let write = NewWrite {
                waiter: Waiter::Client(ticket),
                deadline,
                ..NewWrite::own()
            };
            if !self.worker_model.complete(&mut self.host, op) {
                self.queue_incomplete(
                    times,
                    replica_index,
                    (ticket, std::mem::replace(op, Op::Noop)),
                    write,
                );
                return true;
            }
            self.shards[replica_index].take_write(
                &mut self.host,
                times,
                std::mem::replace(op, Op::Noop),
                None,
                write,
            );
            return true;
        }
        false
    }

    /// Leaves a write to the shard's model after all. It may have to be tried elsewhere then, so it needs its request.
    #[cold]
    fn queue_incomplete(
        &mut self,
        times: Times,
        replica_index: usize,
        (ticket, op): (Ticket, Op),
        mut write: NewWrite,
    ) {
        let body = ForwardBody::Write(op.clone());
        write.request = Some(Box::new(Routed::again(ticket, body, write.deadline)));
        let replica = &mut self.shards[replica_index];
        let queued = QueuedWrite {
            in_order: true,
            is_incomplete: true,
            ..QueuedWrite::new(replica.descriptor(), op, None, write, times.mono_us)
        };
        replica.enqueue(&mut self.host, Waiting::Write(queued));
    }

    /// Answers commands that travel as their words.
    #[inline(never)]
    fn read_commands(
        &mut self,
        times: Times,
        slot: u16,
        queue: OrderingQueueKey,
        query: &Query,
    ) -> Option<Answer> {
        let dedicated = self
            .host
            .models
            .redis
            .database_of_query(query)
            .and_then(|space| Some(self.shards.runs_in(space).next()?.1));
        let replica_index = self.leader_at(dedicated.or_else(|| self.shards.place_of_slot(slot)))?;
        if self
            .host
            .models
            .redis
            .moved_address(self.shards[replica_index].descriptor(), query)
            .is_some()
            || !self.may_read(times, replica_index, queue, query)
        {
            return None;
        }
        let rows = self.host.read_budget.rows();
        let mut rows_left = rows;
        let answer = self.read_at_once(times, replica_index, query, &mut rows_left);
        let (host, replica) = (&mut self.host, &mut self.shards[replica_index]);
        host.read_budget.spend(rows - rows_left);
        replica.load.counts.read_rows += rows - rows_left;
        answer.inspect(|_| replica.count_leased_read(host, query))
    }
}

impl FastPath for Store {
    fn read(&mut self, times: Times, stream: u64, slot: u16, query: &Query) -> Option<Answer> {
        if properties::has_commands(query) {
            return self.read_commands(
                times,
                slot,
                OrderingQueueKey::of(stream, Target::Slot(slot)),
                query,
            );
        }
        let replica_index = self.leader_for_key(times, stream, slot, query)?;
        let mut rows_left = POINT_ROWS_MAX;
        let answer = self.read_at_once(times, replica_index, query, &mut rows_left)?;
        self.shards[replica_index].load.counts.read_rows += POINT_ROWS_MAX - rows_left;
        self.shards[replica_index].count_leased_read(&mut self.host, query);
        Some(answer)
    }

    // No entry is applied between these reads, and a key of a half-finished transaction is still locked. So the values
    // existed together, and need no validation.
    fn read_together(&mut self, times: Times, stream: u64, reads: &[(u16, Query)]) -> Option<Vec<Answer>> {
        let mut leaders = Vec::with_capacity(reads.len());
        for (slot, query) in reads {
            leaders.push((self.leader_for_key(times, stream, *slot, query)?, query, 0));
        }
        let (counted, mut rows_left) = (self.services.key_counts, POINT_ROWS_MAX);
        let mut answers = Vec::with_capacity(reads.len());
        for (replica_index, query, rows) in &mut leaders {
            let rows_before = rows_left;
            let Some(answer) = self.read_at_once(times, *replica_index, query, &mut rows_left) else {
                // The ordinary path will count the hits and misses.
                self.services.key_counts = counted;
                return None;
            };
            *rows = rows_before - rows_left;
            answers.push(answer);
        }
        for (replica_index, query, rows) in leaders {
            self.shards[replica_index].load.counts.read_rows += rows;
            self.shards[replica_index].count_leased_read(&mut self.host, query);
        }
        Some(answers)
    }

    fn write(
        &mut self,
        times: Times,
        id: RequestId,
        stream: u64,
        slot: u16,
        body: &mut ForwardBody,
        timeout_ms: u32,
    ) -> bool {
        let target = Target::Slot(slot);
        let deadline = Deadline::new(times.mono_us, timeout_ms, None);
        if let ForwardBody::Write(op) = body
            && let Some(blind) = BlindWrite::of(op)
            && let Some(replica_index) = self.leader_at(self.shards.place_of_slot(slot))
            && self.shards[replica_index].descriptor().has_slot(slot)
            && self.shards[replica_index].can_pack_blind_write(deadline)
            && self.may_write(replica_index, op)
            && let Some(ticket) = self.requests.write_here(
                &self.host,
                id,
                (stream, target),
                self.shards[replica_index].descriptor(),
            )
        {
            self.shards[replica_index].take_blind_write(
                &mut self.host,
                times,
                (slot, blind),
                ticket,
                deadline,
            );
            return true;
        }
        self.write_at_leader(times, id, stream, slot, body, deadline)
    }

    fn is_crowded(&self) -> bool {
        2 * self.under_way() >= self.host.options.requests_max
    }
}

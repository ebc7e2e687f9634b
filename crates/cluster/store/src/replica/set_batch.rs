//! Batches the plain SETs of one event-loop iteration into one log entry, so that Raft, the log and the followers pay
//! the cost per entry once.

use bytes::Bytes;
use quorate_proto::{Feature, Op, PlainSet};

use super::Replica;
use crate::host::Host;
use crate::pending::routed::Ticket;
use crate::pending::waiters::{NewWrite, SealedSetBatch, Waiter};
use crate::time::Times;

/// Limits that keep a batch small enough to be applied on the reactor thread.
const SETS_MAX: usize = 128;
const BYTES_MAX: usize = 32 << 10;

impl Replica {
    /// Whether a SET may share an entry now. Not if a split may be in the log before it: the whole entry would be refused
    /// for one key, and later writes of the other keys would overtake it.
    #[inline]
    pub(crate) fn can_batch_set(&self, host: &Host, op: &Op) -> bool {
        let term = self.raft.term();
        let keeps_slots = self.applied.term == term && !self.is_splitting();
        keeps_slots
            && host.knows(Feature::LargeKeys)
            && !host.health.may_lack_space()
            && !self.intercepts_write(op)
    }

    /// Takes a SET for which [`Replica::can_batch_set`] holds.
    #[inline]
    pub(crate) fn take_set(
        &mut self,
        host: &mut Host,
        times: Times,
        (ticket, timeout_ms): (Ticket, u32),
        (slot, set): (u16, PlainSet<'_>),
    ) {
        let set_batch = &self.writes.set_batch;
        let has_room = (1..SETS_MAX).contains(&set_batch.tickets.len()) && set_batch.sets.bytes() < BYTES_MAX;
        if !has_room || (set_batch.times.wall_ms, set_batch.timeout_ms) != (times.wall_ms, timeout_ms) {
            self.begin_set_batch(host, times, timeout_ms);
        }
        self.writes.set_batch.tickets.push(ticket);
        self.writes.set_batch.sets.add(slot, set, times.wall_ms);
        let index = self.last_taken();
        if let Some(sequencer) = self.model.sequencer_mut() {
            sequencer.set_proposed(set.key, index, self.applied.index);
        }
    }

    #[inline(never)]
    fn begin_set_batch(&mut self, host: &mut Host, times: Times, timeout_ms: u32) {
        self.end_set_batch();
        self.writes.stamp_ms = self.next_stamp_ms(times);
        (self.writes.set_batch.times, self.writes.set_batch.timeout_ms) = (times, timeout_ms);
        self.writes.set_batch.tickets.reserve(8);
        self.writes.payloads.push(Bytes::new());
        self.mark_dirty(host);
    }

    /// Seals the open SET batch, if any. Must be called before another write is taken, and before the new writes are
    /// proposed.
    pub(super) fn end_set_batch(&mut self) {
        let writes = &mut self.writes;
        let set_batch = &mut writes.set_batch;
        if set_batch.tickets.is_empty() {
            return;
        }
        let entry = set_batch
            .sets
            .finish(writes.stamp_ms, writes.stamp_ms - set_batch.times.wall_ms);
        writes.payloads[writes.new.len()] = entry.clone();
        // The entry itself is counted when it is proposed.
        self.load.serve(set_batch.tickets.len() as u64 - 1);
        let deadline_us = set_batch
            .times
            .mono_us
            .saturating_add(u64::from(set_batch.timeout_ms) * 1000);
        writes.new.push(NewWrite {
            waiter: Waiter::SetBatch(Box::new(SealedSetBatch {
                tickets: std::mem::take(&mut set_batch.tickets),
                entry,
                deadline_us,
            })),
            deadline_us,
            request: None,
        });
    }
}

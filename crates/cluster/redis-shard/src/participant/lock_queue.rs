//! The requests that wait for the locks of cross-shard batches, in the order of their arrival.
//!
//! Codes such as R8 name rules in `docs/internals/rules.md`.

use std::collections::BTreeSet;

use quorate_model_redis as kv;
use quorate_model_redis::cross_shard::locks::LockSet;
use quorate_proto::{Lock, Op, Query};
use quorate_store::slot_model::Waiting;

/// A request, with the number of batches that had begun in its shard when it came.
pub(super) type Parked = (Waiting, u64);

#[derive(Debug, Default)]
pub(super) struct LockQueue {
    requests: Vec<Parked>,
    /// What the requests wait to use. No new batch gets these locks, or overlapping batches could starve them (C17).
    pub(super) wanted: LockSet,
    /// What the writes among them will change (R8).
    pub(super) written: LockSet,
    /// The slots of the writes on a single slot. A connection's requests keep their order within a slot, whatever
    /// their keys are.
    slots_of_writes: BTreeSet<u16>,
    /// The same for reads.
    slots_of_reads: BTreeSet<u16>,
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
            Waiting::Write(queued) => {
                if !is_whole {
                    self.slots_of_writes.extend(only(kv::slots_of_op(&queued.op)));
                    self.written.extend(footprint.iter().copied());
                }
                self.wanted.extend(footprint);
            }
            // It waits only for the batches that it has met.
            Waiting::Read(read) if is_whole && !matches!(read.query, Query::LockSlots(_)) => {}
            Waiting::Read(read) => {
                self.slots_of_reads.extend(only(kv::slots_of_query(&read.query)));
                self.wanted.extend(footprint);
            }
        }
        self.requests.push((request, arrival));
    }

    /// Whether a write may be behind one of its connection that waits here.
    pub(super) fn precedes_write(&self, op: &Op) -> bool {
        !self.is_empty() && only(kv::slots_of_op(op)).is_some_and(|slot| self.slots_of_writes.contains(&slot))
    }

    /// The same for a read, which must not overtake earlier reads either.
    pub(super) fn precedes_read(&self, query: &Query) -> bool {
        only(kv::slots_of_query(query))
            .is_some_and(|slot| self.slots_of_writes.contains(&slot) || self.slots_of_reads.contains(&slot))
    }

    pub(super) fn take_all(&mut self) -> Vec<Parked> {
        std::mem::take(self).requests
    }
}

/// The slot, if they are all the same.
fn only(mut slots: impl Iterator<Item = u16>) -> Option<u16> {
    slots.next().filter(|first| slots.all(|slot| slot == *first))
}

//! The set of slots that a batch locks in a shard, and which requests conflict with it.
//!
//! Codes such as C10 name rules in `docs/internals/rules.md`.

use std::collections::BTreeSet;

use quorate_model_redis::cross_shard::participant::{slot_of_row, slots_of_range};
use quorate_model_redis::scripts::FreeSlots;
use quorate_model_redis::{self as kv, DATABASES_SLOT};
use quorate_proto::{BackupStep, LockSlots, Op, Prepare, Query, Unsplittable, WatchedKey};

use crate::records::descriptor::Descriptor;

/// Some or all slots of a shard. A dedicated shard is always locked as a whole: its clients name slot 0, and the
/// coordinator the slot of its database.
#[derive(Clone, Debug, Default)]
pub(super) struct Slots {
    is_whole: bool,
    some: BTreeSet<u16>,
}

pub(super) fn slot_of_watch(watched: &WatchedKey) -> u16 {
    match watched.database {
        0 => kv::slot_of(&watched.key),
        _ => DATABASES_SLOT,
    }
}

impl Slots {
    /// The slots of this shard that a `LockSlots` needs.
    pub(super) fn asked_by(lock: &LockSlots, descriptor: &Descriptor) -> Self {
        let ranges = lock.ranges.iter().filter_map(slots_of_range);
        let named = (lock.slots.iter().copied())
            .chain(lock.rows.iter().filter_map(|row| slot_of_row(row)))
            .chain(ranges.clone().map(|slots| slots.start))
            .chain(lock.sessions.iter().map(|(slot, _)| *slot))
            .chain(lock.watched.iter().map(slot_of_watch));
        Self {
            is_whole: lock.is_whole
                || descriptor.span.database().is_some()
                || lock.opens_view
                || lock.listing.is_some()
                || ranges.clone().any(|slots| slots.len() > 1),
            some: named.filter(|slot| descriptor.has_slot(*slot)).collect(),
        }
    }

    /// The slots that a Prepare writes. Recording an exactly-once session's answer counts as a write to its slot (C10).
    pub(super) fn written_by(prepare: &Prepare) -> Self {
        let rows = prepare.changes.iter().filter_map(|(row, _)| slot_of_row(row));
        Self {
            is_whole: prepare.flushes || Unsplittable::database_at(prepare.at.slot()).is_some(),
            some: rows
                .chain(prepare.answers.iter().map(|answer| answer.slot))
                .collect(),
        }
    }

    pub(super) fn add(&mut self, more: Self) {
        self.is_whole |= more.is_whole;
        self.some.extend(more.some);
    }

    /// Adds the slots that a write declares, if it has several.
    pub(super) fn add_if_several(&mut self, op: &Op) {
        let first = kv::slot_of_op(op);
        if kv::slots_of_op(op).any(|slot| Some(slot) != first) {
            self.some.extend(kv::slots_of_op(op));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        !self.is_whole && self.some.is_empty()
    }

    /// Takes these slots away from the free ones.
    pub(super) fn take_from(&self, free: &mut FreeSlots) {
        if self.is_whole {
            *free = FreeSlots::default();
        } else {
            free.locked.extend(&self.some);
        }
    }

    pub(super) fn has(&self, slot: u16) -> bool {
        self.is_whole || self.some.contains(&slot)
    }

    /// The slots, unless they are the whole shard.
    pub(super) fn listed(&self) -> Option<impl Iterator<Item = u16>> {
        (!self.is_whole).then(|| self.some.iter().copied())
    }

    pub(super) fn covers(&self, other: &Self) -> bool {
        self.is_whole || !other.is_whole && self.some.is_superset(&other.some)
    }

    pub(super) fn are_in(&self, descriptor: &Descriptor) -> bool {
        self.some.iter().all(|slot| descriptor.has_slot(*slot))
    }

    pub(super) fn count(&self, descriptor: &Descriptor) -> u32 {
        if self.is_whole {
            descriptor.span.slot_count().into()
        } else {
            self.some.len() as u32
        }
    }

    /// Whether a write conflicts with a lock on these slots (C1).
    pub(super) fn stop_write(&self, op: &Op) -> bool {
        match op {
            Op::Flush | Op::Load { .. } | Op::ForgetSessions { .. } | Op::Merge(_) | Op::Split(_) => true,
            Op::Sweep { due } => due.iter().any(|(_, key)| self.has(kv::slot_of(key))),
            Op::SweepElements { slot, .. } => self.has(*slot),
            op => kv::slots_of_op(op).any(|slot| self.has(slot)),
        }
    }

    /// Whether a read conflicts with a lock on these slots (C1).
    pub(super) fn stop_read(&self, query: &Query) -> bool {
        match query {
            // One read index serves a follower's reads of all slots.
            Query::ReadIndex => true,
            Query::Scan { .. } => true,
            Query::ScanIn(scan) if scan.database == 0 => true,
            Query::Backup(backup) => backup.step == BackupStep::Open,
            Query::OptimisticRead(request) => request.keys.iter().any(|key| self.has(kv::slot_of(key))),
            Query::ValidateRead(request) => request.slots.iter().any(|slot| self.has(*slot)),
            // These continue on a snapshot that was taken earlier.
            Query::Rest(_) => false,
            Query::Listing { page, .. } if page.database == 0 => false,
            // These return no data: a woken client sends its command again.
            Query::Wait(_) | Query::Leave { .. } => false,
            query => kv::slots_of_query(query).any(|slot| self.has(slot)),
        }
    }
}

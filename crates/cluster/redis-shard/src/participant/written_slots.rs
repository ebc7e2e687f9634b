//! Remembers at a shard's leader which slots have writes in the log. A coordinator of cross-shard transactions may read the
//! keys that it locks (`LockSlots`) only after the earlier writes to them. With this table it waits only for the entries
//! that concern it (C2).
//!
//! Codes such as C2 name rules in `docs/internals/rules.md`.

use std::collections::BTreeSet;

use quorate_model_redis::cross_shard::participant::slot_of_row;
use quorate_model_redis::{self as kv, slot_of};
use quorate_proto::{Lock, LockSlots, Op};
use quorate_raft::Index;
use quorate_store::Descriptor;
use rustc_hash::FxHashMap;

use super::footprint::asked_by;

/// The index of the last entry that writes each slot. Valid for one term.
#[derive(Debug, Default)]
pub(crate) struct WrittenSlots {
    /// `None` until the first `LockSlots`, so that a shard without cross-shard transactions spends no time on this.
    by_slot: Option<FxHashMap<u16, Index>>,
    /// The last entry that may write any slot.
    any: Index,
}

impl WrittenSlots {
    /// Begins to tell slots apart. The entries up to `last` may write any.
    pub(crate) fn begin(&mut self, last: Index) {
        if self.by_slot.is_none() {
            (self.by_slot, self.any) = (Some(FxHashMap::default()), last);
        }
    }

    #[inline]
    pub(crate) fn add_slot(&mut self, slot: u16, index: Index) {
        if let Some(by_slot) = &mut self.by_slot {
            by_slot.insert(slot, index);
        }
    }

    #[inline]
    pub(crate) fn add(&mut self, op: &Op, index: Index) {
        let Some(by_slot) = &mut self.by_slot else {
            return;
        };
        let mut add = |slot| _ = by_slot.insert(slot, index);
        match op {
            // A Stage or a Prepare changes no key, and only the lock table knows what a Finish writes.
            Op::Stage(_) | Op::Prepare(_) | Op::Finish(_) => {}
            Op::Ran(ran) => {
                add(ran.slot);
                let rows = ran.changes.iter();
                rows.filter_map(|(row, _)| slot_of_row(row)).for_each(add);
            }
            Op::SweepElements { slot, .. } => add(*slot),
            Op::RunIn(_) | Op::SweepDatabases { .. } | Op::Convert { database: 1.., .. } => {
                add(kv::DATABASES_SLOT)
            }
            op if op.keys().next().is_some() => op.keys().map(|key| slot_of(key)).for_each(add),
            _ => self.any = index,
        }
    }

    /// Records a Finish that writes these slots, or any if `None`.
    pub(super) fn add_finish(&mut self, slots: Option<&BTreeSet<u16>>, index: Index) {
        match slots {
            Some(slots) => slots.iter().for_each(|slot| self.add_slot(*slot, index)),
            None => self.any = index,
        }
    }

    /// The last entry that may write a slot of the lock. `None` if that may be any entry.
    pub(crate) fn last_write(&self, lock: &LockSlots, descriptor: &Descriptor) -> Option<Index> {
        let asked = asked_by(lock, descriptor);
        if asked.iter().any(|(_, lock)| *lock == Lock::Shard) {
            return None;
        }
        self.last_write_of(asked.into_iter().map(|(slot, _)| slot))
    }

    /// Like [`Self::last_write`], for these slots.
    pub(crate) fn last_write_of(&self, slots: impl Iterator<Item = u16>) -> Option<Index> {
        let by_slot = self.by_slot.as_ref()?;
        let written = slots.filter_map(|slot| by_slot.get(&slot).copied());
        Some(written.fold(self.any, Index::max))
    }
}

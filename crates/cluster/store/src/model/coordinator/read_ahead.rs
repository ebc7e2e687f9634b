//! Prefetching: when a slot is locked, also fetches the element ranges that the last batch read there. For repeated
//! pops from the ends of a queue, this saves a pass.

use std::collections::BTreeMap;

use quorate_model_redis::cross_shard::BatchExecutor;
use quorate_proto::{LockSlots, RowRange};

const SLOTS_MAX: usize = 1024;
const RANGES_PER_SLOT_MAX: usize = 8;
const BOUNDS_BYTES_MAX: usize = 256;
const ROWS_MAX: u32 = 256;

#[derive(Default)]
pub(super) struct ReadAhead(BTreeMap<u16, Vec<RowRange>>);

impl ReadAhead {
    pub(super) fn learn(&mut self, executor: &BatchExecutor) {
        if self.0.len() >= SLOTS_MAX {
            self.0.clear();
        }
        for (slot, read) in executor.reads().take(SLOTS_MAX) {
            let ranges = self.0.entry(slot).or_default();
            if ranges.len() < RANGES_PER_SLOT_MAX && read.start.len() + read.end.len() <= BOUNDS_BYTES_MAX {
                let limit = 2 * (read.limit.min(ROWS_MAX) + 4);
                ranges.push(RowRange {
                    limit,
                    ..read.clone()
                });
            }
        }
    }

    /// Adds the remembered ranges to a request and forgets them. `learn` adds them again if they are still read.
    pub(super) fn add_to(&mut self, lock: &mut LockSlots) {
        lock.ranges
            .extend(lock.slots.iter().filter_map(|slot| self.0.remove(slot)).flatten());
    }
}

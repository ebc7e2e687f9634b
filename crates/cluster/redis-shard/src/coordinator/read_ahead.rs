//! Prefetching at a coordinator of cross-shard transactions. It fetches rows from the shards for each batch of transactions,
//! and every row that it did not foresee costs another round trip. So it predicts a batch's reads from earlier batches:
//!
//! - When a key is locked, the element ranges that the last batch read in its slot are fetched too. That serves repeated pops
//!   from the ends of a queue.
//! - A script that read more than its declared keys when it last ran gets a *reconnaissance pass*: it first runs without
//!   locks on [`RecentKeys`], the values that recent batches have left, to find out what it reads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quorate_model_redis::cross_shard::participant::slot_of_row;
use quorate_model_redis::cross_shard::{BatchExecutor, RecentKeys};
use quorate_proto::{LockSlots, RowRange};

use super::member::Member;

/// The limits of what is remembered: slots, ranges in each, the length of a range's two bounds, its rows, and scripts.
const SLOTS_MAX: usize = 1024;
const RANGES_PER_SLOT_MAX: usize = 8;
const BOUNDS_BYTES_MAX: usize = 256;
const ROWS_MAX: u32 = 256;

const SCRIPTS_MAX: usize = 256;

/// Only a batch with at most this many declared keys gets a reconnaissance pass. A larger one shares its round trips
/// among many transactions, so a further pass would cost more than it saves.
const PREDICTED_KEYS_MAX: usize = 64;

/// The keys of a batch that has fetched or written more than this are not recorded, because copying them takes too long.
const RECORDED_BYTES_MAX: usize = 128 << 10;

#[derive(Default)]
pub(super) struct ReadAhead {
    /// By slot, the ranges of collections' elements that recent batches have read.
    ranges: BTreeMap<u16, Vec<RowRange>>,
    /// The digests of the scripts that read more than their declared keys when they last ran.
    scripts: BTreeSet<Bytes>,
    recent: Arc<RecentKeys>,
}

impl ReadAhead {
    /// Learns from a batch that has committed.
    pub(super) fn learn(&mut self, members: &[Member], executor: &BatchExecutor) {
        self.learn_ranges(executor);
        if executor.fetched.bytes().max(executor.bytes()) <= RECORDED_BYTES_MAX {
            self.learn_scripts(members, executor);
        }
    }

    fn learn_scripts(&mut self, members: &[Member], executor: &BatchExecutor) {
        if self.scripts.len() >= SCRIPTS_MAX {
            self.scripts.clear();
        }
        let mut has_any = false;
        for member in members {
            match member.transaction.first_script() {
                Some(call) if member.reads_undeclared => {
                    self.scripts.insert(Bytes::copy_from_slice(call.digest));
                    has_any = true;
                }
                Some(call) => _ = self.scripts.remove(call.digest),
                None => {}
            }
        }
        if has_any {
            executor.leave_keys_in(Arc::make_mut(&mut self.recent));
        }
    }

    /// The keys for a reconnaissance pass, if a batch of these transactions is to begin with one.
    pub(super) fn keys_to_predict(&self, members: &[Member]) -> Option<Arc<RecentKeys>> {
        let is_small = members
            .iter()
            .map(|member| member.needs.len().max(1))
            .sum::<usize>()
            <= PREDICTED_KEYS_MAX;
        let mut calls = members
            .iter()
            .filter_map(|member| member.transaction.first_script());
        let is_worthwhile =
            is_small && !members[0].is_alone && calls.any(|call| self.scripts.contains(call.digest));
        is_worthwhile.then(|| Arc::clone(&self.recent))
    }

    fn learn_ranges(&mut self, executor: &BatchExecutor) {
        if self.ranges.len() >= SLOTS_MAX {
            self.ranges.clear();
        }
        for (slot, read) in executor.reads().take(SLOTS_MAX) {
            let ranges = self.ranges.entry(slot).or_default();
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
        let slots = lock.rows.iter().filter_map(|row| slot_of_row(row));
        let slots = slots.chain(lock.slots.iter().copied());
        lock.ranges
            .extend(slots.filter_map(|slot| self.ranges.remove(&slot)).flatten());
    }
}

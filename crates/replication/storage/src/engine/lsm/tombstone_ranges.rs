//! A cache of key ranges in which scans have found only tombstones. A workload that keeps deleting at one end, such as
//! a queue, would make every scan skip the same tombstones until they are compacted. With this cache, later scans seek
//! past them.
//!
//! Unlike RocksDB's range tombstones, these ranges delete nothing and are never stored. A range belongs to one layer (a
//! memtable, or all tables together), and says that this layer and all older ones, read together, had no value there as
//! of some write batch. No write can make that false, so writers ignore the cache. A scan still reads the newer layers,
//! and those B+-tree leaves of the layer's own memtable that have gained keys since.
//!
//! A flush passes the memtable's ranges on to the tables, split around the values that it writes. Compactions do not
//! change what reads see, and leave the ranges alone.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::slice;
use std::sync::Arc;

use bytes::Bytes;

use super::locks::read;
use super::memtable::Memtable;
use super::merge::changes;

/// Fewer consecutive tombstones are not worth remembering.
pub(super) const DELETES_MIN: u64 = 32;
/// The cost of carrying a range through a flush, measured in skipped tombstones. Its worth drops by this much each
/// time, so it expires after its tombstones were compacted away.
const UPKEEP: u64 = 4;
/// The memory limit for the ranges of one layer, and the overhead of each besides its keys.
const BYTES_MAX: usize = 4 << 20;
const RANGE_BYTES: usize = 192;
/// When the cache is full, the range of least worth among this many is evicted.
const CANDIDATES: usize = 8;

/// A key range `[start, end)` that holds no value.
#[derive(Clone)]
pub(super) struct TombstoneRange {
    pub(super) start: Bytes,
    pub(super) end: Bytes,
    /// The number of the last write batch that the scan saw when it found the range. Unused for the tables' ranges.
    pub(super) batch: u64,
    /// The approximate number of tombstones in the range, which is the work that it saves a scan.
    pub(super) worth: u64,
}

impl TombstoneRange {
    fn bytes(&self) -> usize {
        RANGE_BYTES + self.start.len() + self.end.len()
    }
}

/// The tombstone ranges of one layer. They do not overlap.
#[derive(Clone, Default)]
pub(super) struct TombstoneRanges {
    by_start: BTreeMap<Bytes, TombstoneRange>,
    bytes: usize,
}

impl TombstoneRanges {
    pub(super) fn is_empty(&self) -> bool {
        self.by_start.is_empty()
    }

    /// The range that a scan passes through when it continues from `key`.
    pub(super) fn ahead_of(&self, key: &[u8], is_reverse: bool) -> Option<&TombstoneRange> {
        let bound = if is_reverse { Excluded(key) } else { Included(key) };
        let (_, range) = self.by_start.range::<[u8], _>((Unbounded, bound)).next_back()?;
        (key < &range.end[..] || is_reverse && key == range.end).then_some(range)
    }

    /// Inserts a range. It replaces the overlapping parts of others, and inherits a share of their worth.
    pub(super) fn insert(&mut self, mut new: TombstoneRange) {
        // The end of a scan can be far longer than a key.
        if new.start >= new.end || new.bytes() > BYTES_MAX / 16 {
            return;
        }
        while let Some((start, old)) = self.by_start.range(..new.end.clone()).next_back()
            && old.end > new.start
        {
            let mut old = self.remove(&start.clone());
            // Equal shares for the overlap and for what remains of `old` on either side of it.
            old.worth /= 1 + u64::from(old.start < new.start) + u64::from(new.end < old.end);
            new.worth += old.worth;
            self.add(TombstoneRange {
                end: new.start.clone(),
                ..old.clone()
            });
            self.add(TombstoneRange {
                start: new.end.clone(),
                ..old
            });
        }
        while self.bytes + new.bytes() > BYTES_MAX {
            let following = self.by_start.range(new.end.clone()..).chain(&self.by_start);
            let least = following.take(CANDIDATES).min_by_key(|(_, range)| range.worth);
            let start = least.expect("a single range always fits").0.clone();
            self.remove(&start);
        }
        self.add(new);
    }

    /// The tables' ranges after `memtable` has been flushed into them.
    pub(super) fn after_flush(mut self, memtable: &Arc<Memtable>) -> Self {
        // Finding a spill's values in each range would need the disk.
        if memtable.spilled.is_some() {
            return Self::default();
        }
        let found = read(&memtable.tombstone_ranges).clone();
        found.by_start.into_values().for_each(|range| self.insert(range));
        let mut left = Self::default();
        for range in self.by_start.into_values() {
            let put = |key: &[u8], value: Option<&[u8]>| value.map(|_| Bytes::copy_from_slice(key));
            let puts = changes(slice::from_ref(memtable), &range.start, &range.end, put).flatten();
            // A range must never cover a value, or scans would skip it. Cutting the list short is safe only because the
            // worth of each piece is then 0, so that the whole range is dropped below.
            let mut ends: Vec<_> = puts.take((range.worth / UPKEEP) as usize).collect();
            ends.push(range.end);
            let worth = (range.worth / ends.len() as u64).saturating_sub(UPKEEP);
            if worth < DELETES_MIN / 2 {
                continue;
            }
            let mut start = range.start;
            for end in ends {
                let start = std::mem::replace(&mut start, successor(&end).into());
                left.insert(TombstoneRange {
                    start,
                    end,
                    batch: 0,
                    worth,
                });
            }
        }
        left
    }

    fn add(&mut self, range: TombstoneRange) {
        if range.start < range.end {
            self.bytes += range.bytes();
            let replaced = self.by_start.insert(range.start.clone(), range);
            assert!(replaced.is_none(), "tombstone ranges overlap");
        }
    }

    fn remove(&mut self, start: &[u8]) -> TombstoneRange {
        let range = self.by_start.remove(start).expect("it was just found");
        self.bytes -= range.bytes();
        range
    }
}

/// The smallest key that is greater than `key`.
pub(super) fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_bounded_and_the_worthiest_stay() {
        let key = |n: u64| Bytes::from(format!("{n:01000}"));
        let mut tombstone_ranges = TombstoneRanges::default();
        for n in 0..5000 {
            let worth = if n == 7 { 1_000_000 } else { DELETES_MIN };
            tombstone_ranges.insert(TombstoneRange {
                start: key(n),
                end: key(n + 1),
                batch: 0,
                worth,
            });
        }
        tombstone_ranges.insert(TombstoneRange {
            start: key(0),
            end: vec![u8::MAX; BYTES_MAX].into(),
            batch: 0,
            worth: DELETES_MIN,
        });
        assert!(
            tombstone_ranges
                .by_start
                .values()
                .map(TombstoneRange::bytes)
                .sum::<usize>()
                <= BYTES_MAX
        );
        assert!(tombstone_ranges.ahead_of(&key(7), false).is_some());
    }
}

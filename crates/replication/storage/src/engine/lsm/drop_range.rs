//! Dropping key ranges, in the manner of RocksDB's `DeleteFilesInRange`.
//!
//! Keys in the memtables get tombstones right away, a slice per call. Then the compaction thread deletes the tables
//! that are entirely within the range, and writes tombstones for the keys left at its edges. So a large range costs
//! little more than a small one, and most of its space is freed at once. All ranges that are due share one run of
//! tombstones, and so its syncs.

use std::ops::RangeInclusive;
use std::slice;
use std::sync::Arc;

use bytes::Bytes;

use super::keys::head;
use super::large_values::{around_own, own_ranges};
use super::layers::{Layers, Shared, spills};
use super::memtable::Memtable;
use super::merge::changes;
use super::tree::{Item, Step};
use crate::engine::{EngineError, bounds};

/// A call examines this many keys for each one that it may delete, because some are already deleted.
const LOOKS_PER_DELETE: usize = 4;

/// The progress of a range drop.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum DropState {
    /// The memtables may still have keys of the range, which flushes may add to the tables.
    Unknown,
    /// The memtables are done: the compaction thread can start on the tables.
    Due,
    Underway,
    /// The tables have no keys of the range either.
    Empty,
}

pub(super) struct RangeDrop {
    start: Bytes,
    end: Bytes,
    /// The range's bounds as 16-byte prefixes, for a fast test: after a `FLUSHALL`, every written key is checked
    /// against hundreds of ranges.
    heads: RangeInclusive<u128>,
    /// The memtables' keys before this one have been deleted.
    next: Bytes,
    state: DropState,
}

impl RangeDrop {
    fn is(&self, start: &[u8], end: &[u8]) -> bool {
        self.start == start && self.end == end
    }

    fn has(&self, key: &[u8]) -> bool {
        key >= &self.start[..] && (self.end.is_empty() || key < &self.end[..])
    }

    fn overlaps_spill<'m>(&self, memtables: impl IntoIterator<Item = &'m Arc<Memtable>>) -> bool {
        spills(memtables).any(|spilled| spilled.overlaps(&self.start, &self.end))
    }

    /// Restarts the drop, because a value was written into the range meanwhile.
    fn start_over(&mut self) {
        self.next = self.start.clone();
        self.state = DropState::Unknown;
    }
}

impl Layers {
    /// Restarts the drop of every range that contains this newly written key.
    pub(super) fn note_put(&mut self, key: &[u8]) {
        let head = head(key);
        let hit = self
            .dropping
            .iter_mut()
            .filter(|range| range.heads.contains(&head) && range.has(key));
        hit.for_each(RangeDrop::start_over);
    }

    /// Restarts the drop of every range in which this memtable has a key.
    pub(super) fn note_memtable(&mut self, memtable: &Arc<Memtable>) {
        for range in &mut self.dropping {
            let mut keys = changes(slice::from_ref(memtable), &range.start, &range.end, |_, _| ());
            if keys.next().is_some() || range.overlaps_spill([memtable]) {
                range.start_over();
            }
        }
    }

    /// Deletes up to `limit` further keys of the range from the memtables, and returns how many. Once none is left, the
    /// range is due for the compaction thread.
    fn delete_next(&mut self, dropping: &mut RangeDrop, limit: usize) -> usize {
        let memtables: Vec<_> = self.memtables().cloned().collect();
        let found = changes(&memtables, &dropping.next, &dropping.end, |key, value| {
            (Bytes::copy_from_slice(key), value.is_some())
        });
        let mut keys = Vec::new();
        dropping.state = DropState::Due;
        for (looks, (key, is_alive)) in found.enumerate() {
            if is_alive && keys.len() == limit || looks / LOOKS_PER_DELETE > limit {
                dropping.next = key;
                dropping.state = DropState::Unknown;
                break;
            }
            keys.extend(is_alive.then_some(key));
        }
        self.write(keys.iter().map(|key| (&key[..], None)));
        keys.len()
    }
}

impl Shared {
    /// See [`crate::engine::Engine::drop_range`].
    pub(super) fn drop_range(&self, start: &[u8], end: &[u8], limit: usize) -> Result<bool, EngineError> {
        if bounds(start, end).is_none() {
            return Ok(false);
        }
        let mut layers = self.layers_to_change("drop range", 0)?;
        if layers.forget_recent() > 0 {
            self.refresh_readers(&mut layers);
        }
        let heads = head(start)..=if end.is_empty() { u128::MAX } else { head(end) };
        let known = layers
            .dropping
            .extract_if(.., |dropping| dropping.heads == heads && dropping.is(start, end))
            .next();
        let mut dropping = known.unwrap_or_else(|| RangeDrop {
            start: Bytes::copy_from_slice(start),
            end: Bytes::copy_from_slice(end),
            heads,
            next: Bytes::copy_from_slice(start),
            state: DropState::Unknown,
        });
        let mut deleted = 0;
        // The keys of a spill are left to its flush, which is under way.
        if dropping.state == DropState::Unknown && !dropping.overlaps_spill(layers.memtables()) {
            deleted = layers.delete_next(&mut dropping, limit);
            self.request_compaction(&mut layers);
        }
        let is_left = dropping.state != DropState::Empty;
        if is_left {
            layers.dropping.push(dropping);
        }
        if deleted > 0 {
            self.changed(layers);
        }
        Ok(is_left)
    }

    /// Removes the ranges that are due from the tables. Returns whether there were any.
    pub(super) fn clear_tables(&self) -> Result<bool, EngineError> {
        let mut ranges = Vec::new();
        for dropping in &mut self.layers().dropping {
            if dropping.state == DropState::Due {
                dropping.state = DropState::Underway;
                ranges.push((dropping.start.clone(), dropping.end.clone()));
            }
        }
        if ranges.is_empty() {
            return Ok(false);
        }
        ranges.sort_unstable();
        let own: Vec<_> = ranges
            .iter()
            .flat_map(|(start, end)| own_ranges(start, end))
            .collect();
        let part = |nth: usize| {
            ranges
                .iter()
                .filter_map(move |(start, end)| around_own(start, end)[nth])
        };
        let ranges = part(0).chain(part(1));
        for range in ranges
            .clone()
            .chain(own.iter().map(|(start, end)| (&start[..], &end[..])))
            .filter_map(|(start, end)| bounds(start, end))
        {
            self.tree.drop_tables(range)?;
        }
        self.publish(None)?;
        let tables = Arc::clone(&self.layers().tables);
        let (mut error, mut last) = (None, Bytes::new());
        let keys = ranges.flat_map(|(start, end)| tables.keys(start, end));
        let keys = keys.map_while(|key| key.map_err(|failed| error = Some(failed)).ok());
        // Ranges may overlap, and the keys of a run must ascend.
        let left = keys.filter_map(|key| {
            (key > last).then(|| {
                last = key;
                Item::new(&last, None)
            })
        });
        let mut step = self.tree.write(left)?;
        if let Some(error) = error {
            return Err(error);
        }
        if step != Step::NoSpace {
            step = self.tree.write(tables.deletes_of_own(&own)?)?;
        }
        self.publish(None)?;
        let state = if step == Step::NoSpace {
            DropState::Due
        } else {
            DropState::Empty
        };
        for dropping in &mut self.layers().dropping {
            if dropping.state == DropState::Underway {
                dropping.state = state;
            }
        }
        Ok(true)
    }
}

//! Ranges that are dropped.
//!
//! Keys in memory get deletes at once, slice by slice. Then the thread that merges deletes the tables that lie wholly in
//! the range, and writes deletes for what is left at their edges. So a large range costs little more than a small one,
//! and most of its space comes back at once. All ranges that are due share one run of deletes, and so its syncs.

use std::sync::Arc;

use bytes::Bytes;

use super::apart::{around_own, own_ranges};
use super::layers::{Layers, Shared};
use super::merge::Changes;
use super::tree::{Item, Step};
use crate::engine::{EngineError, bounds};

/// How far the tables are.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Below {
    /// They may have keys of the range, and flushes may add some.
    Unknown,
    /// All that is in memory is deleted: the thread that merges can begin.
    Due,
    Underway,
    /// They have none.
    Empty,
}

pub(super) struct Dropping {
    start: Bytes,
    end: Bytes,
    /// In memory, the keys of the range before this are deleted.
    next: Bytes,
    below: Below,
}

impl Dropping {
    fn is(&self, start: &[u8], end: &[u8]) -> bool {
        self.start == start && self.end == end
    }

    /// A value was written while the range is dropped: it is looked through again.
    pub(super) fn written(&mut self, key: &[u8]) {
        if key >= &self.start[..] && (self.end.is_empty() || key < &self.end[..]) {
            self.next = self.start.clone();
            self.below = Below::Unknown;
        }
    }
}

impl Layers {
    /// Deletes the next keys of the range, at most `limit`, as far as they are in memory. Returns how many. If that was
    /// all, the tables are due.
    fn delete_next(&mut self, dropping: &mut Dropping, limit: usize) -> usize {
        let memtables: Vec<_> = self.memtables().cloned().collect();
        let mut changes = Changes::new(memtables.into_iter(), &dropping.next, &dropping.end, false);
        let mut keys = Vec::new();
        dropping.below = Below::Due;
        while let Some(change) = changes.next() {
            if changes.value(change).is_some() {
                let key = Bytes::copy_from_slice(changes.key(change));
                if keys.len() == limit {
                    dropping.next = key;
                    dropping.below = Below::Unknown;
                    break;
                }
                keys.push(key);
            }
            changes.pass(change);
        }
        // While it refers to the active memtable, a write would seal that.
        drop(changes);
        keys.iter().for_each(|key| self.put(key, None));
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
        let recent = layers.forget_recent();
        let known = layers
            .dropping
            .extract_if(.., |dropping| dropping.is(start, end))
            .next();
        let mut dropping = known.unwrap_or_else(|| Dropping {
            start: Bytes::copy_from_slice(start),
            end: Bytes::copy_from_slice(end),
            next: Bytes::copy_from_slice(start),
            below: Below::Unknown,
        });
        let mut deleted = 0;
        if dropping.below == Below::Unknown {
            deleted = layers.delete_next(&mut dropping, limit);
            self.ask_to_merge(&mut layers);
        }
        let is_left = dropping.below != Below::Empty;
        if is_left {
            layers.dropping.push(dropping);
        }
        if deleted > 0 {
            self.changed(layers);
        } else {
            drop(layers);
        }
        drop(recent);
        Ok(is_left)
    }

    /// Removes from the tables what is being dropped. Returns whether there was any such range.
    pub(super) fn clear_tables(&self) -> Result<bool, EngineError> {
        let mut ranges = Vec::new();
        for dropping in &mut self.layers().dropping {
            if dropping.below == Below::Due {
                dropping.below = Below::Underway;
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
            .chain(own.iter().filter_map(|(start, end)| bounds(start, end)))
        {
            self.tree.drop_tables(range)?;
        }
        self.publish(None)?;
        let tables = Arc::clone(&self.layers().tables);
        let (mut error, mut last) = (None, Bytes::new());
        let pairs = ranges.flat_map(|range| tables.rows(range, false));
        let pairs = pairs.map_while(|pair| pair.map_err(|failed| error = Some(failed)).ok());
        // Ranges may overlap, and the keys of a run must ascend.
        let left = pairs.filter_map(|(key, _)| {
            (key > last).then(|| {
                last = key;
                Item::new(&last, None)
            })
        });
        let mut step = self.tree.write(left)?;
        if let Some(error) = error {
            return Err(error);
        }
        if step != Step::NoRoom {
            step = self.tree.write(tables.deletes_of_own(&own)?)?;
        }
        self.publish(None)?;
        let below = if step == Step::NoRoom {
            Below::Due
        } else {
            Below::Empty
        };
        for dropping in &mut self.layers().dropping {
            if dropping.below == Below::Underway {
                dropping.below = below;
            }
        }
        Ok(true)
    }
}

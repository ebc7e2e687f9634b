//! The ordered index of the changes in a `Txn` (a write batch that can be read), for range scans. The changes are a
//! list of keys with new values, where `None` is a delete.

use std::collections::BTreeMap;

use bytes::Bytes;

#[derive(Default)]
pub(super) struct Ordered {
    /// The position of the latest change of each key.
    pub(super) latest: BTreeMap<Bytes, usize>,
    /// The number of changes that are indexed.
    known: usize,
    /// Disjoint ranges, as start and end, in which scans have found only rows that the transaction has deleted. Later
    /// scans skip them, so that repeatedly popping from the front of a collection is not quadratic.
    deleted_ranges: BTreeMap<Bytes, Bytes>,
}

impl Ordered {
    /// Indexes the changes that were added since the last call.
    pub(super) fn catch_up(&mut self, changes: &[(Bytes, Option<Bytes>)]) {
        for (at, (key, value)) in changes.iter().enumerate().skip(self.known) {
            self.latest.insert(key.clone(), at);
            if value.is_some() {
                self.note_put(key);
            }
        }
        self.known = changes.len();
    }

    /// Cuts a key that now has a value out of the deleted range that contains it, if any.
    pub(super) fn note_put(&mut self, key: &Bytes) {
        if let Some((_, end)) = self.deleted_ranges.range_mut::<Bytes, _>(..=key).next_back()
            && *key < *end
        {
            let (after, end) = ([&key[..], &[0]].concat(), std::mem::replace(end, key.clone()));
            if after < end {
                self.deleted_ranges.insert(after.into(), end);
            }
        }
    }

    /// Records that `[start, end)` has no rows, merging it with adjacent ranges. Returns the end of the merged range.
    pub(super) fn note_deleted_range(&mut self, mut start: Bytes, mut end: Bytes) -> Bytes {
        while let Some((from, to)) = self.deleted_ranges.range::<Bytes, _>(..=&end).next_back()
            && *to >= start
        {
            let from = from.clone();
            end = end.max(to.clone());
            self.deleted_ranges.remove(&from);
            start = start.min(from);
        }
        self.deleted_ranges.insert(start, end.clone());
        end
    }
}

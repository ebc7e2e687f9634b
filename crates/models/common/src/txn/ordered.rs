//! What ordered reads know of a transaction's changes.

use std::collections::BTreeMap;

use bytes::Bytes;

#[derive(Default)]
pub(super) struct Ordered {
    /// The latest change of each key.
    pub(super) latest: BTreeMap<Bytes, usize>,
    /// The number of changes that it has.
    known: usize,
    /// Start and end of ranges in which reads have found only rows that the transaction has deleted. They do not overlap.
    voids: BTreeMap<Bytes, Bytes>,
}

impl Ordered {
    pub(super) fn catch_up(&mut self, changes: &[(Bytes, Option<Bytes>)]) {
        for (at, (key, value)) in changes.iter().enumerate().skip(self.known) {
            self.latest.insert(key.clone(), at);
            if value.is_some() {
                self.note_put(key);
            }
        }
        self.known = changes.len();
    }

    pub(super) fn note_put(&mut self, key: &Bytes) {
        if let Some((_, end)) = self.voids.range_mut::<Bytes, _>(..=key).next_back()
            && *key < *end
        {
            let (behind, end) = ([&key[..], &[0]].concat(), std::mem::replace(end, key.clone()));
            if behind < end {
                self.voids.insert(behind.into(), end);
            }
        }
    }

    /// Notes that `[start, end)` has no row. Returns up to where there is known to be none.
    pub(super) fn note_void(&mut self, mut start: Bytes, mut end: Bytes) -> Bytes {
        while let Some((from, to)) = self.voids.range::<Bytes, _>(..=&end).next_back()
            && *to >= start
        {
            let from = from.clone();
            end = end.max(to.clone());
            self.voids.remove(&from);
            start = start.min(from);
        }
        self.voids.insert(start, end.clone());
        end
    }
}

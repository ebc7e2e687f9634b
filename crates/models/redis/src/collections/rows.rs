//! Access to the rows of one large collection, by names relative to its generation (the number in the keys of its
//! rows).
//!
//! A *row* is a key-value pair of the storage engine, an LSM tree. A removed row leaves a *tombstone* that
//! slows scans down, so removals are counted. After many, a collection is *rebuilt* under a new generation,
//! or *rehashed* (see `rehash`).

use bytes::{Buf as _, Bytes};
use quorate_storage::engine::{EngineError, Pair, Pairs, ScanHint, View as _};

use crate::keys::Keys;
use crate::layout::{LARGE, malformed};
use crate::txn::Order;

/// Generation, and the counts of changes and of removals.
const ENCODED_BYTES: usize = 24;
/// The bit in the stored count of removals that holds `is_extended`.
const EXTENDED: u64 = 1 << 63;

/// Under the old encodings, a collection is rebuilt once it has had this many removals per remaining element,
/// and [`TOMBSTONES_MIN`] in total.
const TOMBSTONES_PER_ELEMENT: u64 = 16;
pub(super) const TOMBSTONES_MIN: u64 = 256;
/// A rebuild happens within one command, so it is done only up to this many elements.
const REBUILT_MAX: u64 = 2048;

/// The most rows that a coordinator is asked to fetch ahead of a scan.
const PREFETCHED_MAX: u64 = 1 << 16;

/// The handle of a large collection's rows. It is stored in the key's value.
#[derive(Clone, Debug)]
pub(crate) struct Rows {
    slot: u16,
    generation: u64,
    /// Incremented by every change, so that the key's value, and thus its WATCH fingerprint, changes with any
    /// element.
    changes: u64,
    /// The rows removed since the last rebuild or rehash: an estimate of the tombstones.
    removed: u64,
    /// Whether the key's value has a part that only the new encodings have: the rehash state, a stream's
    /// index, or the summaries of a document's chunks. Of a Bloom filter it says that pages may be lists of bits, and of a list
    /// that it has a packed part.
    pub(crate) is_extended: bool,
    /// Whether the current command has allocated the generation, so that all its rows are among the transaction's changes.
    is_new: bool,
}

impl Rows {
    /// Allocates a generation for a collection that becomes large.
    pub(crate) fn new(keys: &mut Keys<'_, '_>, slot: u16) -> Result<Self, EngineError> {
        Ok(Self {
            slot,
            generation: keys.generations.next(keys.txn)?,
            changes: 0,
            removed: 0,
            is_extended: false,
            is_new: true,
        })
    }

    /// Allocates a generation for a copy. It gives out no [number](Self::new_number) that the original has.
    pub(super) fn for_copy(&self, keys: &mut Keys<'_, '_>, slot: u16) -> Result<Self, EngineError> {
        let changes = self.changes;
        Ok(Self {
            changes,
            ..Self::new(keys, slot)?
        })
    }

    /// Reads what [`Rows::encode`] writes, and returns the rest.
    pub(crate) fn decode(payload: &Bytes, slot: u16) -> Result<(Self, Bytes), EngineError> {
        let numbers = payload
            .as_chunks()
            .0
            .first_chunk()
            .ok_or_else(|| malformed("collection without its generation"))?;
        let [generation, changes, removed] = numbers.map(u64::from_le_bytes);
        let rows = Self {
            slot,
            generation,
            changes,
            removed: removed & !EXTENDED,
            is_extended: removed & EXTENDED != 0,
            is_new: false,
        };
        Ok((rows, payload.slice(ENCODED_BYTES..)))
    }

    /// Begins the payload of a large collection.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.push(LARGE);
        out.extend_from_slice(&self.generation.to_le_bytes());
        out.extend_from_slice(&self.changes.to_le_bytes());
        let flag = if self.is_extended { EXTENDED } else { 0 };
        out.extend_from_slice(&(self.removed | flag).to_le_bytes());
    }

    pub(crate) fn slot(&self) -> u16 {
        self.slot
    }

    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    pub(super) fn removed(&self) -> u64 {
        self.removed
    }

    pub(super) fn forget_removals(&mut self) {
        self.removed = 0;
    }

    /// Whether a collection of `count` elements should be rebuilt now. If so, resets the count of removals,
    /// so that a collection that turns out too large to copy is not tried again by every command.
    pub(super) fn take_rebuild_due(&mut self, count: u64) -> bool {
        let has_many_tombstones = !self.is_extended
            && (1..=REBUILT_MAX).contains(&count)
            && self.removed >= TOMBSTONES_MIN.max(TOMBSTONES_PER_ELEMENT * count);
        if has_many_tombstones {
            self.removed = 0;
        }
        has_many_tombstones
    }

    pub(crate) fn get(&self, keys: &Keys<'_, '_>, name: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let key = self.key(keys, name);
        if self.is_new {
            return keys.txn.get_new(&key);
        }
        keys.txn.get(&key)
    }

    /// [`Self::get`] for a group of short rows. See [`crate::txn::Txn::get_all`].
    pub(super) fn get_all(
        &self,
        keys: &Keys<'_, '_>,
        names: impl Iterator<Item = impl AsRef<[u8]>>,
    ) -> Result<Vec<Option<Bytes>>, EngineError> {
        if self.is_new {
            return names.map(|name| self.get(keys, name.as_ref())).collect();
        }
        keys.txn
            .get_all(&Vec::from_iter(names.map(|name| self.key(keys, name.as_ref()))))
    }

    pub(crate) fn put(&mut self, keys: &mut Keys<'_, '_>, name: &[u8], value: Bytes) {
        self.changes += 1;
        let key = self.key(keys, name);
        keys.txn.put(key, value);
    }

    pub(crate) fn delete(&mut self, keys: &mut Keys<'_, '_>, name: &[u8]) {
        self.removed += 1;
        self.changes += 1;
        let key = self.key(keys, name);
        keys.txn.delete(key);
    }

    /// A number that this collection has not given out before.
    pub(super) fn new_number(&mut self) -> u64 {
        self.changes += 1;
        self.changes
    }

    /// Sets or removes a row without charging the transaction's write limit. For tree pages and rows that
    /// only move; the caller charges what the client has changed.
    pub(super) fn change_unmetered(&mut self, keys: &mut Keys<'_, '_>, name: &[u8], value: Option<Bytes>) {
        self.count_change();
        self.finish_change(keys, name, value);
    }

    /// The first half of [`Self::change_unmetered`], for a row that may change again before it is written.
    pub(super) fn count_change(&mut self) {
        self.changes += 1;
    }

    /// Writes a row whose changes are [counted](Self::count_change).
    pub(super) fn finish_change(&self, keys: &mut Keys<'_, '_>, name: &[u8], value: Option<Bytes>) {
        let (key, meter) = (self.key(keys, name), keys.txn.meter.take());
        keys.txn.change(key.into(), value);
        keys.txn.meter = meter;
    }

    /// Names and values in `[start, end)`. An empty `end` is the end of the collection.
    pub(crate) fn range<'k>(
        &self,
        keys: &'k Keys<'_, '_>,
        start: &[u8],
        end: &[u8],
        order: Order,
    ) -> NamedRows<'k> {
        let start = self.key(keys, start);
        let end = if end.is_empty() {
            keys.location.element_key(self.slot, self.generation + 1, &[])
        } else {
            self.key(keys, end)
        };
        NamedRows {
            pairs: keys.txn.range(&start, &end, order),
            prefix_bytes: keys.location.element_prefix_len(),
        }
    }

    /// Lends the names and values in `[start, end)` to `visitor`, for as long as it returns true. Returns whether it always has.
    pub(super) fn visit(
        &self,
        keys: &Keys<'_, '_>,
        [start, end]: [&[u8]; 2],
        mut visitor: impl FnMut(&[u8], &[u8]) -> Result<bool, EngineError>,
    ) -> Result<bool, EngineError> {
        let (prefix_bytes, mut wants_more) = (keys.location.element_prefix_len(), true);
        keys.txn
            .visit(&self.key(keys, start), &self.key(keys, end), &mut |key, value| {
                wants_more = visitor(&key[prefix_bytes..], value)?;
                Ok(wants_more)
            })?;
        Ok(wants_more)
    }

    /// Announces a scan of all rows in `[start, end)`, which are at most `count`. A cross-shard coordinator then fetches
    /// them at once, where it would otherwise read ahead in growing steps. The scan itself reports any error.
    pub(super) fn prefetch(&self, keys: &Keys<'_, '_>, start: &[u8], end: &[u8], count: u64) {
        let hint = ScanHint {
            pairs: count.min(PREFETCHED_MAX) as u32,
            filter: None,
        };
        keys.txn
            .scan_hinted(&self.key(keys, start), &self.key(keys, end), hint)
            .next();
    }

    fn key(&self, keys: &Keys<'_, '_>, name: &[u8]) -> Vec<u8> {
        keys.location.element_key(self.slot, self.generation, name)
    }
}

/// An iterator over the names and values of rows.
pub(crate) struct NamedRows<'k> {
    pairs: Pairs<'k>,
    prefix_bytes: usize,
}

impl Iterator for NamedRows<'_> {
    type Item = Result<Pair, EngineError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let mut pair = self.pairs.next()?;
        // Unlike `slice`, this does not make the key shared, which would allocate.
        if let Ok((key, _)) = &mut pair {
            key.advance(self.prefix_bytes);
        }
        Some(pair)
    }
}

//! The rows (key-value pairs) that a `Txn` has read ahead of time from its view of the storage engine, many keys
//! together so that their CPU cache misses overlap. The view does not change, so they stay valid.

use bytes::Bytes;
use quorate_storage::engine::View;

use super::index::{Index, hash_of};
use crate::budget::BYTES_PER_ROW;

/// The most keys that one transaction preloads. It bounds the memory, and the time that no budget counts.
pub(super) const KEYS_MAX: usize = 2048;

#[derive(Default)]
pub(super) struct Preloaded {
    rows: Vec<(Bytes, Option<Bytes>)>,
    index: Index,
    /// The number of keys that were looked up, with or without a result.
    asked: usize,
}

impl Preloaded {
    #[inline]
    pub(super) fn room(&self) -> usize {
        KEYS_MAX - self.asked
    }

    pub(super) fn add(&mut self, view: &dyn View, mut keys: Vec<Vec<u8>>) {
        keys.truncate(self.room());
        self.asked += keys.len();
        let mut found = Vec::with_capacity(keys.len());
        view.peek(
            &Vec::from_iter(keys.iter().map(Vec::as_slice)),
            &mut |at, value| {
                // Only short values are kept. A read of one counts as one row of work, whether it comes from here or
                // from the view.
                if value.is_none_or(|value| value.len() < BYTES_PER_ROW) {
                    found.push((at, value.map(Bytes::copy_from_slice)));
                }
            },
        );
        let with_key = |(at, value): (usize, _)| (std::mem::take(&mut keys[at]).into(), value);
        self.rows.extend(found.into_iter().map(with_key));
        self.index.catch_up(&self.rows);
    }

    #[inline]
    pub(super) fn get(&self, key: &[u8]) -> Option<&Option<Bytes>> {
        let at = self.index.find(&self.rows, hash_of(key), key)?;
        Some(&self.rows[at].1)
    }
}

//! A cache at a coordinator of cross-shard transactions: the values of keys as its recent batches of transactions have left
//! them. A *reconnaissance pass* runs a script on these values, to predict which keys it will read.
//!
//! A job queue's script reads a counter or a list, and then the key that it names. That takes a round trip for the
//! declared keys and another for each such step. But the coordinator has usually written those keys itself a moment ago.
//! So it first runs the script on these old values, without locks, and asks for everything that it has read at once.
//! Calvin predicts the keys of a transaction in the same way.
//!
//! The values may be stale, so the pass only tells what to fetch. Its writes and replies are discarded.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::rows::{key_of, slot_of};

/// Everything is forgotten once this many bytes were added.
const BYTES_MAX: usize = 8 << 20;
/// A longer row is not kept. Every small collection is shorter.
const ROW_BYTES_MAX: usize = 8 << 10;

/// Rows of keys of database 0.
///
/// The rows of one slot are all from one batch. Otherwise a renamed collection could be here under both names, which is
/// no state that commands could have left.
#[derive(Clone, Debug, Default)]
pub struct RecentKeys {
    by_slot: BTreeMap<u16, BTreeMap<Vec<u8>, Bytes>>,
    /// No collection here has a higher generation (the number in the keys of its rows).
    pub(super) generation: u64,
    added_bytes: usize,
}

impl RecentKeys {
    /// Replaces the slots of these rows. Of two rows with the same name, the later one counts.
    pub(super) fn replace<'r>(
        &mut self,
        rows: impl Iterator<Item = (&'r Bytes, &'r Option<Bytes>)>,
        generation: u64,
    ) {
        if self.added_bytes > BYTES_MAX {
            *self = Self::default();
        }
        let mut by_slot = BTreeMap::<_, BTreeMap<_, _>>::new();
        for (row, value) in rows.filter(|(row, _)| key_of(row).is_some()) {
            let of_slot = by_slot.entry(slot_of(row)).or_default();
            match value
                .as_ref()
                .filter(|value| row.len() + value.len() <= ROW_BYTES_MAX)
            {
                Some(value) => {
                    self.added_bytes += super::need::ROW_BYTES + row.len() + value.len();
                    // A copy, because the value shares the buffer of a whole answer.
                    of_slot.insert(row.to_vec(), Bytes::copy_from_slice(value));
                }
                None => _ = of_slot.remove(&row[..]),
            }
        }
        self.by_slot.extend(by_slot);
        self.generation = self.generation.max(generation);
    }

    pub(super) fn get(&self, row: &[u8]) -> Option<Bytes> {
        self.by_slot.get(&slot_of(row))?.get(row).cloned()
    }
}

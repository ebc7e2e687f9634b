//! Filters a query's candidate documents by a numeric range, such as `@price:[10 20]`, from a cached column of the
//! field's numbers instead of from the storage engine.
//!
//! A document's id begins with the hash slot of its key, so a range of slots is a range of ids. The slots are divided
//! into *groups* of 128, and the column has one cached *block* for each group. A block is two parallel arrays:
//!
//! ```text
//! ids:     id1  id2  id2  id5 ...   sorted; once for each number that the document has in the field
//! values:  n1   n2a  n2b  n5  ...   8 bytes each, encoded so that they sort like the numbers
//! ```
//!
//! Writes never touch the cache. Instead the index stores a *fingerprint* for each slot and group: the sum of the
//! hashes of its documents' *entries* (the row that lists all indexed values of one document). A block is stale if
//! its group's fingerprint has changed since it was read. Then only the slots that changed are read again.

use std::ops::{Range, RangeInclusive};

use quorate_storage::engine::EngineError;

use crate::cache::{Block, positions_of, positions_within};
use crate::entry::Entry;
use crate::index::Index;
use crate::number::sortable;
use crate::rows::{ENTRY, Id, NUMBER, hash, ids_of, item_name, split};
use crate::totals::group_of;

/// A field is cached for queries whose candidates are at least this share (1/n) of the documents.
const CANDIDATES_SHARE: usize = 128;
/// The most blocks that one query loads or refreshes. This bounds the time that it spends here if writes keep making
/// blocks stale.
const BLOCKS_READ_MAX: usize = 4;

impl Index<'_> {
    /// Returns those of the sorted `candidates` that have a number within `range` in the field at position `field` of
    /// the schema. `None` if the column is not worth caching, is too large, or lacks too many blocks; the caller must
    /// then test the range in another way.
    pub(crate) fn in_range(
        &self,
        candidates: &[Id],
        field: u16,
        range: &RangeInclusive<f64>,
    ) -> Result<Option<Vec<Id>>, EngineError> {
        let (documents, ids_max) = (
            self.totals.documents as usize,
            self.cache.ids_max(size_of::<f64>()),
        );
        if candidates.len() * CANDIDATES_SHARE < documents || documents > ids_max {
            return Ok(None);
        }
        // An entry lists each number as an item named `NUMBER field number`. This prefix selects the field's items.
        let prefix = item_name(NUMBER, field, &[]);
        let range = sortable(*range.start())..=sortable(*range.end());
        let (column, mut blocks_read, mut matches) = (hash(&prefix), 0, Vec::new());
        for (first_slot, group_totals) in &self.groups {
            let (cache_key, slots) = (
                (self.id, column, *first_slot),
                group_of(&self.shard.slots, *first_slot),
            );
            let in_group = &candidates[positions_within(candidates, ids_of(&slots))];
            if in_group.is_empty() {
                continue;
            }
            let block = match self.cache.get(cache_key) {
                Some(block) if block.is_current(group_totals.fingerprint) => block,
                // Each number is one of the group's postings (index rows), so their count bounds the block's size.
                _ if blocks_read == BLOCKS_READ_MAX || group_totals.postings as usize > ids_max => {
                    return Ok(None);
                }
                _ => {
                    blocks_read += 1;
                    self.block_of_group(cache_key, &slots, group_totals.fingerprint, |ids, block| {
                        self.read_numbers(&prefix, ids, block)
                    })?
                }
            };
            let numbers = block.values.as_chunks().0;
            matches.extend(
                positions_of(&block.ids, in_group)
                    .filter(|at| range.contains(&numbers[*at]))
                    .map(|at| block.ids[at]),
            );
        }
        matches.dedup();
        // Counts this work against the read's budget, as one row for each group.
        self.view.charge(self.groups.len() as u64)?;
        Ok(Some(matches))
    }

    /// Appends to `block` the numbers of the documents in `ids`, from a scan of their entries.
    fn read_numbers(&self, prefix: &[u8], ids: Range<Id>, block: &mut Block) -> Result<(), EngineError> {
        let [start, end] = [ids.start, ids.end].map(|id| self.rows.key_of(&[ENTRY], id));
        self.view.visit(&start, &end, &mut |row, entry| {
            for item in Entry::decode(entry)?.with_prefix(prefix) {
                let (_, id) = split(row)?;
                block.ids.push(id);
                block.values.extend_from_slice(&item.name[prefix.len()..]);
            }
            Ok(true)
        })
    }
}

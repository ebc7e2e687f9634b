//! Tests candidates for a range of numbers without reading a row. The cache has the numbers of a field in the order of their
//! documents, in a block for each group of slots.

use std::ops::{Range, RangeInclusive};

use quorate_storage::engine::EngineError;

use crate::cache::{Block, among, places};
use crate::entry::Entry;
use crate::index::Index;
use crate::number::sortable;
use crate::rows::{ENTRY, Id, NUMBER, hash, ids_of, name, split};
use crate::totals::group_of;

/// A field is cached for queries whose candidates are at least this share (1/n) of the documents.
const CANDIDATES_SHARE: usize = 128;
/// The most blocks that one query reads or brings up to date. So under many writes it loses little time here.
const READ_MAX: usize = 4;

impl Index<'_> {
    /// The candidates that have a number in a range. `None` if the cache does not tell that yet.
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
        let (prefix, range) = (
            name(NUMBER, field, &[]),
            sortable(*range.start())..=sortable(*range.end()),
        );
        let (column, mut read, mut kept) = (hash(&prefix), 0, Vec::new());
        for (first_slot, totals) in &self.groups {
            let (key, slots) = (
                (self.id, column, *first_slot),
                group_of(&self.shard.slots, *first_slot),
            );
            let own = &candidates[among(candidates, ids_of(&slots))];
            if own.is_empty() {
                continue;
            }
            let block = match self.cache.get(key) {
                Some(block) if block.is_current(totals.fingerprint) => block,
                _ if read == READ_MAX || totals.postings as usize > ids_max => return Ok(None),
                _ => {
                    read += 1;
                    self.block_of_group(key, &slots, totals.fingerprint, |ids, block| {
                        self.read_numbers(&prefix, ids, block)
                    })?
                }
            };
            let numbers = block.values.as_chunks().0;
            kept.extend(
                places(&block.ids, own)
                    .filter(|at| range.contains(&numbers[*at]))
                    .map(|at| block.ids[at]),
            );
        }
        kept.dedup();
        self.view.charge(self.groups.len() as u64)?;
        Ok(Some(kept))
    }

    fn read_numbers(&self, prefix: &[u8], ids: Range<Id>, block: &mut Block) -> Result<(), EngineError> {
        let [start, end] = [ids.start, ids.end].map(|id| self.rows.of(&[ENTRY], id));
        self.view.visit(&start, &end, &mut |row, entry| {
            for item in Entry::decode(entry)?.with_prefix(prefix) {
                block.ids.push(split(row)?.1);
                block.values.extend_from_slice(&item.name[prefix.len()..]);
            }
            Ok(true)
        })
    }
}

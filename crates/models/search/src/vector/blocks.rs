//! Reads the *codes* of a field's vectors: the compressed copies that a vector search scans.
//!
//! They come in *blocks*, each with sorted document ids and one code of a fixed size for each. The cache has a block
//! for each group of 128 hash slots, which is valid while the group's *fingerprint* (a hash of its indexed data)
//! stays the same. A group that is too large for the cache is read from the engine in pages.

use std::ops::Range;

use quorate_storage::engine::EngineError;

use super::Probe;
use crate::cache::Block;
use crate::index::Index;
use crate::rows::{CODE, Id, hash, ids_of, item_name, split};
use crate::totals::group_of;

/// How many bytes of codes are read at a time if they are not cached.
const PAGE_BYTES: usize = 1 << 20;

impl Index<'_> {
    /// Passes all codes of the probe's field to `take`, in order, except those of groups for which `is_needed` is false.
    pub(super) fn for_each_block<E: From<EngineError>>(
        &self,
        probe: &Probe,
        is_needed: impl Fn(Range<Id>) -> bool,
        mut take: impl FnMut(&Block) -> Result<(), E>,
    ) -> Result<(), E> {
        let (code_bytes, column) = (
            probe.field.code_bytes(),
            hash(&item_name(CODE, probe.number, &[])),
        );
        for (first_slot, totals) in self.groups.iter().filter(|(_, totals)| totals.vector_bytes > 0) {
            let slots = group_of(&self.shard.slots, *first_slot);
            let mut ids = ids_of(&slots);
            if !is_needed(ids.clone()) {
                continue;
            }
            let count_max = totals.vector_bytes as usize / (probe.field.bytes() + code_bytes);
            if count_max <= self.cache.ids_max(code_bytes) {
                let key = (self.id, column, slots.start);
                let read = |ids, block: &mut Block| self.read_codes(probe, ids, usize::MAX, block).map(drop);
                take(&*self.block_of_group(key, &slots, totals.fingerprint, read)?)?;
                continue;
            }
            while !ids.is_empty() {
                let mut page = Block::default();
                ids.start = self.read_codes(probe, ids.clone(), PAGE_BYTES, &mut page)?;
                take(&page)?;
            }
        }
        Ok(())
    }

    /// Appends codes from their rows, until the block has `bytes`. Returns the first id that it has not read.
    fn read_codes(
        &self,
        probe: &Probe,
        ids: Range<Id>,
        bytes: usize,
        block: &mut Block,
    ) -> Result<Id, EngineError> {
        let (name, mut next) = (item_name(CODE, probe.number, &[]), ids.end);
        self.view.visit(
            &self.rows.key_of(&name, ids.start),
            &self.rows.key_of(&name, ids.end),
            &mut |row, codes| {
                let (_, id) = split(row)?;
                if block.values.len() >= bytes {
                    next = id;
                    return Ok(false);
                }
                for code in codes.chunks_exact(probe.field.code_bytes()) {
                    block.ids.push(id);
                    block.values.extend_from_slice(code);
                }
                Ok(true)
            },
        )?;
        Ok(next)
    }
}

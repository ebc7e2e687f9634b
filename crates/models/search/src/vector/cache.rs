//! Keeps the codes of vectors in memory, side by side, because scanning their rows would take a hundred times as long.
//!
//! Writes never touch the cache. A block of it is valid for any snapshot in which its group of slots has the same
//! *fingerprint*, which is a sum of hashes of the group's vectors (IX4). If that differs, the slots whose own fingerprints
//! differ are read again.
//!
//! Codes such as IX4 name rules in `docs/internals/rules.md`.

use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::unsync::{Cache, DefaultLifecycle};
use quorate_storage::engine::EngineError;
use rustc_hash::FxBuildHasher;

use super::Probe;
use crate::index::Index;
use crate::rows::{CODE, Id, Rows, SLOT_TOTALS, first_id, ids_of, name};
use crate::totals::{self, Totals, group_of};

/// The codes of a group are cached if they take at most this share (1/n) of the cache.
const BLOCK_SHARE: usize = 4;
/// How many bytes of codes are read at a time if they are not cached.
const PAGE_BYTES: usize = 1 << 20;

/// The id of an index, a field, and the first slot of a group.
type Key = (u64, u16, u16);

/// A store's cache of codes, for all its indexes and threads.
pub struct CodeCache {
    blocks: Mutex<Cache<Key, Arc<Block>, Bytes, FxBuildHasher>>,
    bytes_max: usize,
}

/// Codes in the order of their documents' ids. A document with several vectors has its id repeated.
#[derive(Default)]
pub(super) struct Block {
    pub(super) ids: Vec<Id>,
    pub(super) codes: Vec<u8>,
    fingerprint: u128,
    slots: Vec<(u16, u128)>,
}

#[derive(Clone)]
struct Bytes;

impl Weighter<Key, Arc<Block>> for Bytes {
    fn weight(&self, _: &Key, block: &Arc<Block>) -> u64 {
        (size_of::<Block>() + size_of_val(&*block.ids) + block.codes.len() + size_of_val(&*block.slots))
            as u64
    }
}

impl CodeCache {
    /// A cache that takes no memory until it is used, and then at most so much.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        let blocks = Cache::with(
            bytes_max as u64,
            Bytes,
            FxBuildHasher,
            DefaultLifecycle::default(),
        );
        Self {
            blocks: Mutex::new(blocks),
            bytes_max,
        }
    }
}

impl std::fmt::Debug for CodeCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CodeCache")
            .field("bytes_max", &self.bytes_max)
            .finish_non_exhaustive()
    }
}

impl Index<'_> {
    /// Passes all codes of the probe's field to `take`, in order, except those of groups for which `is_needed` is false.
    pub(super) fn for_each_block<E: From<EngineError>>(
        &self,
        probe: &Probe,
        is_needed: impl Fn(Range<Id>) -> bool,
        mut take: impl FnMut(&Block) -> Result<(), E>,
    ) -> Result<(), E> {
        let code_bytes = probe.field.code_bytes();
        for (first_slot, totals) in self.groups.iter().filter(|(_, totals)| totals.vector_bytes > 0) {
            let slots = group_of(&self.shard.slots, *first_slot);
            let mut ids = ids_of(&slots);
            if !is_needed(ids.clone()) {
                continue;
            }
            let count_max = totals.vector_bytes as usize / (probe.field.bytes() + code_bytes);
            if count_max * (code_bytes + size_of::<Id>()) <= self.codes.bytes_max / BLOCK_SHARE {
                take(&*self.cached_block(probe, slots, totals)?)?;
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

    fn cached_block(
        &self,
        probe: &Probe,
        slots: Range<u16>,
        totals: &Totals,
    ) -> Result<Arc<Block>, EngineError> {
        let key = (self.id, probe.number, slots.start);
        let old = match self.codes.blocks.lock().get(&key) {
            Some(block) if block.fingerprint == totals.fingerprint => return Ok(Arc::clone(block)),
            stale => stale.cloned().unwrap_or_default(),
        };
        let per_slot = totals::read(self.view, self.rows, SLOT_TOTALS, &slots)?;
        let per_slot = Vec::from_iter(per_slot.iter().map(|(slot, totals)| (*slot, totals.fingerprint)));
        let is_same = |slot: &(u16, u128)| old.slots.binary_search(slot).is_ok();
        let (mut block, code_bytes) = (Block::default(), probe.field.code_bytes());
        for run in per_slot.chunk_by(|one, next| is_same(one) == is_same(next)) {
            if !is_same(&run[0]) {
                self.read_codes(
                    probe,
                    ids_of(&(run[0].0..run[run.len() - 1].0 + 1)),
                    usize::MAX,
                    &mut block,
                )?;
                continue;
            }
            for (slot, _) in run {
                let [start, end] =
                    [*slot, slot + 1].map(|slot| old.ids.partition_point(|id| *id < first_id(slot)));
                block.ids.extend_from_slice(&old.ids[start..end]);
                block
                    .codes
                    .extend_from_slice(&old.codes[start * code_bytes..end * code_bytes]);
            }
        }
        block.ids.shrink_to_fit();
        block.codes.shrink_to_fit();
        (block.fingerprint, block.slots) = (totals.fingerprint, per_slot);
        let block = Arc::new(block);
        self.codes.blocks.lock().insert(key, Arc::clone(&block));
        Ok(block)
    }

    /// Appends codes from their rows, until the block has `bytes`. Returns the first id that it has not read.
    fn read_codes(
        &self,
        probe: &Probe,
        ids: Range<Id>,
        bytes: usize,
        block: &mut Block,
    ) -> Result<Id, EngineError> {
        let (name, mut next) = (name(CODE, probe.number, &[]), ids.end);
        self.view.visit(
            &self.rows.of(&name, ids.start),
            &self.rows.of(&name, ids.end),
            &mut |row, codes| {
                let (_, id) = Rows::split(row).unwrap_or_default();
                if block.codes.len() >= bytes {
                    next = id;
                    return Ok(false);
                }
                for code in codes.chunks_exact(probe.field.code_bytes()) {
                    block.ids.push(id);
                    block.codes.extend_from_slice(code);
                }
                Ok(true)
            },
        )?;
        Ok(next)
    }
}

//! Caches parts of search indexes as arrays in memory, because scanning their rows in the storage engine takes a
//! hundred times as long. It holds the documents that have a word or a tag, the numbers of a field, and the
//! compressed copies (*codes*) of a field's vectors.
//!
//! The unit is a *block*: one such list for a range of hash slots. A document's id begins with its slot, so the
//! documents of a slot are adjacent in a block.
//!
//! Writes never touch the cache. The index stores a *fingerprint* for each slot: the sum of the hashes of all that it
//! knows about each document there. A block is valid for any snapshot in which its slots have the same fingerprints
//! as when it was read (IX4). Otherwise only the *parts* (slots, or groups of slots) whose fingerprints differ are
//! read again.
//!
//! Codes such as IX4 name rules in `docs/internals/rules.md`.

use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::unsync::{Cache, DefaultLifecycle};
use quorate_storage::engine::EngineError;
use rustc_hash::FxBuildHasher;

use crate::rows::{Id, ids_of};

/// A block takes at most this share (1/n) of the cache.
const BLOCK_SHARE: usize = 4;

/// The id of an index, the hash of the name of some of its rows, and the first slot of the block.
pub(crate) type Key = (u64, u128, u16);
/// Some slots, and their fingerprint.
pub(crate) type Part = (Range<u16>, u128);

/// A store's cache for all its indexes and threads.
pub struct IndexCache {
    blocks: Mutex<Cache<Key, Arc<Block>, Bytes, FxBuildHasher>>,
    bytes_max: usize,
}

/// Documents in the order of their ids, each with a value of a fixed size. One with several values has its id repeated.
#[derive(Default)]
pub(crate) struct Block {
    pub(crate) ids: Vec<Id>,
    pub(crate) values: Vec<u8>,
    fingerprint: u128,
    /// The slots or groups of slots that had documents when the block was read, in order, each with its fingerprint.
    parts: Vec<Part>,
}

#[derive(Clone)]
struct Bytes;

impl Weighter<Key, Arc<Block>> for Bytes {
    fn weight(&self, _: &Key, block: &Arc<Block>) -> u64 {
        (size_of::<Block>() + size_of_val(&*block.ids) + block.values.len() + size_of_val(&*block.parts))
            as u64
    }
}

impl IndexCache {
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

    /// The most ids in a block whose values have this size.
    pub(crate) fn ids_max(&self, value_bytes: usize) -> usize {
        self.bytes_max / BLOCK_SHARE / (size_of::<Id>() + value_bytes)
    }

    /// A block, which may be stale.
    pub(crate) fn get(&self, key: Key) -> Option<Arc<Block>> {
        self.blocks.lock().get(&key).cloned()
    }

    /// Stores a block that was read when the slots had the fingerprints in `parts`.
    pub(crate) fn insert(&self, key: Key, mut block: Block, parts: Vec<Part>) -> Arc<Block> {
        block.ids.shrink_to_fit();
        block.values.shrink_to_fit();
        block.fingerprint = parts.iter().fold(0, |sum, (_, own)| own.wrapping_add(sum));
        block.parts = parts;
        let block = Arc::new(block);
        self.blocks.lock().insert(key, Arc::clone(&block));
        block
    }
}

impl std::fmt::Debug for IndexCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("IndexCache")
            .field("bytes_max", &self.bytes_max)
            .finish_non_exhaustive()
    }
}

impl Block {
    pub(crate) fn is_current(&self, fingerprint: u128) -> bool {
        self.fingerprint == fingerprint
    }

    /// Whether the block was read when these slots had this fingerprint.
    pub(crate) fn has(&self, part: &Part) -> bool {
        let at = self.parts.partition_point(|(own, _)| own.start < part.0.start);
        self.parts.get(at) == Some(part)
    }

    /// A copy that is current for `parts`. Unchanged parts are copied; for the others, `read` appends the documents
    /// in a range of ids.
    pub(crate) fn refreshed(
        &self,
        parts: &[Part],
        mut read: impl FnMut(Range<Id>, &mut Self) -> Result<(), EngineError>,
    ) -> Result<Self, EngineError> {
        let (mut block, width) = (Self::default(), self.values.len() / self.ids.len().max(1));
        for run in parts.chunk_by(|one, next| self.has(one) == self.has(next)) {
            if !self.has(&run[0]) {
                read(ids_of(&(run[0].0.start..run[run.len() - 1].0.end)), &mut block)?;
                continue;
            }
            for (slots, _) in run {
                let Range { start, end } = positions_within(&self.ids, ids_of(slots));
                block.ids.extend_from_slice(&self.ids[start..end]);
                block
                    .values
                    .extend_from_slice(&self.values[start * width..end * width]);
            }
        }
        Ok(block)
    }
}

/// The positions in the sorted `list` of the ids within `ids`.
pub(crate) fn positions_within(list: &[Id], ids: Range<Id>) -> Range<usize> {
    list.partition_point(|id| *id < ids.start)..list.partition_point(|id| *id < ids.end)
}

/// Every position in `list` that has one of the `wanted` ids. Both are sorted, and are read from front to back, which
/// the processor's caches favor.
pub(crate) fn positions_of(list: &[Id], wanted: &[Id]) -> impl Iterator<Item = usize> {
    const STRIDE: usize = 8;
    let (mut at, mut wanted) = (0, wanted.iter().peekable());
    std::iter::from_fn(move || {
        loop {
            let id = *wanted.peek()?;
            while list.get(at + STRIDE).is_some_and(|own| own < id) {
                at += STRIDE;
            }
            at += list[at..].iter().position(|own| own >= id)?;
            if list[at] == *id {
                at += 1;
                return Some(at - 1);
            }
            wanted.next();
        }
    })
}

//! A list of the blocks of an on-disk table (SSTable), with a slot of the block cache for each. This is how an index
//! block is held in memory. `Disk` says whether a read may wait for the disk. The cache evicts by CLOCK, for which
//! each slot has `was_read`.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, RwLock, RwLockReadGuard};
use std::time::Instant;

use lsm_tree::table::block::BlockType;
use lsm_tree::table::{Block, BlockHandle, IndexBlock};

use super::cache::{Cache, Class, Holder};
use super::file::{Disk, TableFile};
use crate::engine::EngineError;
use crate::engine::lsm::keys::SortedKeys;
use crate::engine::lsm::locks::read;

/// A decoded block, as it is cached. Clones share their memory.
pub(super) trait Cached: Clone + Send + Sync + 'static {
    const TYPE: BlockType;
    /// `after` is the last key of the previous block.
    fn decode(block: Block, after: &[u8], cache: &Arc<Cache>) -> Self;
    fn bytes(&self) -> usize;
    fn class(&self) -> Class {
        Class::Index
    }
}

pub(super) struct Blocks<T: Cached> {
    pub(super) last_keys: SortedKeys,
    slots: Box<[Slot<T>]>,
    /// The last key before these blocks; empty if there is none.
    after: Box<[u8]>,
    cache: Arc<Cache>,
}

struct Slot<T> {
    /// Only ever write-locked with `try_write`: a reader of an index block may hold it during disk I/O.
    block: RwLock<Option<T>>,
    was_read: AtomicBool,
    handle: BlockHandle,
}

impl<T: Cached> Blocks<T> {
    /// Creates the list from each block's last key and position in the file.
    pub(super) fn new(blocks: &[(&[u8], BlockHandle)], after: &[u8], cache: &Arc<Cache>) -> Arc<Self> {
        let slot = |&(_, handle)| Slot {
            block: RwLock::new(None),
            was_read: false.into(),
            handle,
        };
        Arc::new(Self {
            last_keys: SortedKeys::new(blocks.iter().map(|(key, _)| *key)),
            slots: blocks.iter().map(slot).collect(),
            after: after.into(),
            cache: Arc::clone(cache),
        })
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(super) fn handle(&self, at: usize) -> BlockHandle {
        self.slots[at].handle
    }

    /// The block if it is cached. It stays cached while the guard lives; a thread may hold several for one block.
    #[inline]
    pub(super) fn lock(&self, at: usize) -> RwLockReadGuard<'_, Option<T>> {
        self.slots[at].was_read.store(true, Relaxed);
        read(&self.slots[at].block)
    }

    /// Calls `look` on a block if it is cached.
    #[inline]
    pub(super) fn cached<R>(&self, at: usize, look: impl FnOnce(&T) -> R) -> Option<R> {
        let slot = &self.slots[at];
        let block = read(&slot.block);
        let seen = look(block.as_ref()?);
        slot.was_read.store(true, Relaxed);
        if T::TYPE == BlockType::Data {
            self.cache.hits.0.fetch_add(1, Relaxed);
        }
        Some(seen)
    }

    /// Calls `look` on a block, reading and caching it if necessary.
    #[inline]
    pub(super) fn with<R>(
        self: &Arc<Self>,
        at: usize,
        file: &TableFile,
        disk: Disk,
        look: impl Fn(&T) -> R,
    ) -> Result<R, EngineError> {
        match self.cached(at, &look) {
            Some(seen) => Ok(seen),
            None => Ok(look(&self.load(at, file, disk)?)),
        }
    }

    /// Starts to load a block into the page cache, unless it is in the block cache.
    pub(super) fn begin_load(&self, at: usize, file: &TableFile) {
        if self.lock(at).is_none() {
            file.begin_read(self.handle(at));
        }
    }

    /// Returns a block without adding it to the cache.
    pub(super) fn peek(&self, at: usize, file: &TableFile, disk: Disk) -> Result<T, EngineError> {
        self.cached(at, T::clone)
            .map_or_else(|| self.read(at, file, disk), Ok)
    }

    fn read(&self, at: usize, file: &TableFile, disk: Disk) -> Result<T, EngineError> {
        let Some(block) = file.read(self.handle(at), T::TYPE, disk)? else {
            self.cache.postponed.fetch_add(1, Relaxed);
            return Err(EngineError::would_block());
        };
        self.cache.misses.fetch_add(1, Relaxed);
        Ok(T::decode(block, self.key_before(at), &self.cache))
    }

    /// The last key before a block.
    fn key_before(&self, at: usize) -> &[u8] {
        at.checked_sub(1)
            .map_or(&*self.after, |before| self.last_keys.get(before))
    }

    /// A list of one of these blocks, by which it can be read later without keeping the others in memory.
    pub(super) fn only(&self, at: usize) -> Arc<Self> {
        let block = (self.last_keys.get(at), self.handle(at));
        Self::new(&[block], self.key_before(at), &self.cache)
    }

    #[cold]
    fn load(self: &Arc<Self>, at: usize, file: &TableFile, disk: Disk) -> Result<T, EngineError> {
        let block = self.read(at, file, disk)?;
        if T::TYPE == BlockType::Data && disk == Disk::Wait && self.cache.may_read_around(Instant::now()) {
            file.read_around(self.handle(at));
        }
        let (class, bytes) = (block.class(), block.bytes() as u64);
        if bytes <= self.cache.share(class)
            && let Ok(mut place) = self.slots[at].block.try_write()
            && place.is_none()
        {
            *place = Some(block.clone());
            drop(place);
            self.cache.added(class, bytes, Arc::<Self>::downgrade(self), at);
        }
        Ok(block)
    }

    /// Caches these filter or index blocks, as long as that evicts no others.
    pub(super) fn preload(self: &Arc<Self>, file: &TableFile) -> Result<(), EngineError> {
        let mut fitting = (0..self.len()).take_while(|_| self.cache.can_preload_indexes());
        fitting.try_for_each(|at| self.with(at, file, Disk::Wait, |_| ()))
    }
}

impl<T: Cached> Holder for Blocks<T> {
    fn was_read(&self, at: usize) -> bool {
        self.slots[at].was_read.swap(false, Relaxed)
    }

    fn evict(&self, at: usize) -> bool {
        let Ok(block) = self.slots[at].block.try_write().map(|mut place| place.take()) else {
            return false;
        };
        if let Some(block) = block {
            self.cache.removed(block.class(), block.bytes() as u64);
        }
        true
    }
}

impl<T: Cached> Drop for Blocks<T> {
    fn drop(&mut self) {
        for at in 0..self.len() {
            self.evict(at);
        }
    }
}

/// A decoded index block is itself a list of blocks.
impl<T: Cached> Cached for Arc<Blocks<T>> {
    const TYPE: BlockType = BlockType::Index;

    fn decode(block: Block, after: &[u8], cache: &Arc<Cache>) -> Self {
        let index = IndexBlock::new(block);
        let blocks = index.iter().map(|item| {
            // Indexes are written with whole keys.
            let key = &index.as_slice()[item.end_key.0..item.end_key.1];
            (key, BlockHandle::new(item.offset, item.size))
        });
        Blocks::new(&blocks.collect::<Vec<_>>(), after, cache)
    }

    fn bytes(&self) -> usize {
        size_of::<Blocks<T>>() + self.last_keys.bytes() + size_of_val(&*self.slots) + self.after.len()
    }
}

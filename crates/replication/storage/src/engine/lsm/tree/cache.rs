//! Decides which blocks stay in memory.
//!
//! A cached block lies in its entry of the table's index, so a hit needs no search and no common lock. This module counts
//! the bytes, and evicts by CLOCK: a block that was read since the hand last came by gets another round.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, Weak};

use crate::engine::lsm::EngineFigures;
use crate::engine::lsm::locks::{Padded, locked};

/// Large values are read from the page cache nearly as fast.
const LARGE_BYTES_MAX: u64 = 64 << 20;
/// One insertion spares no more blocks, so that it never walks through the whole cache.
const SPARED_MAX: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Class {
    Rows,
    /// A block with a large value.
    Large,
    /// Filters and indexes. Rows never push them out.
    Index,
}

/// What holds cached blocks.
pub(super) trait Holder: Send + Sync {
    /// Whether a block was read since the last call.
    fn was_read(&self, at: usize) -> bool;
    /// Returns false if the block is being read.
    fn evict(&self, at: usize) -> bool;
}

#[derive(Default)]
struct Clock {
    queue: Mutex<VecDeque<(Weak<dyn Holder>, usize)>>,
    bytes: AtomicU64,
    blocks: AtomicU64,
}

#[derive(Default)]
pub(super) struct Cache {
    capacity: u64,
    clocks: [Clock; 3],
    pub(super) hits: Padded<AtomicU64>,
    pub(super) misses: AtomicU64,
    pub(super) postponed: AtomicU64,
}

impl Cache {
    pub(super) fn new(capacity: u64) -> Self {
        Self {
            capacity,
            ..Self::default()
        }
    }

    pub(super) fn figures(&self) -> EngineFigures {
        EngineFigures {
            cache_capacity_bytes: self.capacity,
            cache_data_bytes: self.bytes(Class::Rows) + self.bytes(Class::Large),
            cache_index_bytes: self.bytes(Class::Index),
            cache_hits: self.hits.0.load(Relaxed),
            cache_misses: self.misses.load(Relaxed),
            cold_reads: self.postponed.load(Relaxed),
            ..EngineFigures::default()
        }
    }

    fn bytes(&self, class: Class) -> u64 {
        self.clocks[class as usize].bytes.load(Relaxed)
    }

    /// What a class may take now.
    pub(super) fn share(&self, class: Class) -> u64 {
        let for_data = self.capacity.saturating_sub(self.bytes(Class::Index));
        match class {
            Class::Index => self.capacity / 4 * 3,
            Class::Large => LARGE_BYTES_MAX.min(for_data / 2),
            Class::Rows => for_data.saturating_sub(self.bytes(Class::Large)),
        }
    }

    /// Whether filters and indexes may be read before anybody needs them.
    pub(super) fn has_room_for_indexes(&self) -> bool {
        self.bytes(Class::Index) < self.share(Class::Index) / 8 * 7
    }

    /// Counts a block that was put into its place, and makes room for it.
    pub(super) fn added(&self, class: Class, bytes: u64, holder: Weak<dyn Holder>, at: usize) {
        let clock = &self.clocks[class as usize];
        clock.bytes.fetch_add(bytes, Relaxed);
        let blocks = clock.blocks.fetch_add(1, Relaxed);
        for class in [Class::Index, Class::Large, Class::Rows] {
            self.shrink(class);
        }
        let mut queue = locked(&clock.queue);
        queue.push_back((holder, at));
        // Tables that are gone leave their entries, and the hand stands still in a cache that has room.
        if queue.len() as u64 > 2 * (blocks + 1) {
            for _ in 0..4 {
                let alive = queue.pop_front().filter(|(holder, _)| holder.strong_count() > 0);
                queue.extend(alive);
            }
        }
    }

    pub(super) fn removed(&self, class: Class, bytes: u64) {
        let clock = &self.clocks[class as usize];
        clock.bytes.fetch_sub(bytes, Relaxed);
        clock.blocks.fetch_sub(1, Relaxed);
    }

    fn shrink(&self, class: Class) {
        let queue = &self.clocks[class as usize].queue;
        let mut spared = 0;
        while self.bytes(class) > self.share(class) && spared < 2 * SPARED_MAX {
            let Some((weak, at)) = locked(queue).pop_front() else {
                return;
            };
            if let Some(holder) = weak.upgrade()
                && (spared < SPARED_MAX && holder.was_read(at) || !holder.evict(at))
            {
                spared += 1;
                locked(queue).push_back((weak, at));
            }
        }
    }
}

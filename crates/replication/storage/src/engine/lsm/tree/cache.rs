//! The block cache's accounting and eviction.
//!
//! A cached block is stored directly in its entry of the table's index, so a hit needs no hash lookup and no shared
//! lock. This module counts the bytes, and evicts with the CLOCK algorithm: a block that was read since the hand last
//! passed gets a second chance.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, Weak};
use std::time::{Duration, Instant};

use crate::engine::lsm::EngineFigures;
use crate::engine::lsm::locks::{Padded, locked};

/// The limit for blocks with large values, which are read from the page cache nearly as fast.
const LARGE_BYTES_MAX: u64 = 64 << 20;
/// One insertion grants at most this many second chances, so that it never walks the whole cache.
const SPARED_MAX: usize = 64;
/// Keeps reading ahead to about 16 MB/s. Without a limit it fills the device's queue while the cache is cold, and the reads
/// and syncs that clients need wait behind it.
const READ_AROUND_EVERY: Duration = Duration::from_millis(8);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Class {
    Rows,
    /// A block with a large value.
    Large,
    /// Filters and indexes. Data blocks never evict them.
    Index,
}

/// The owner of a list of cache slots.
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
    /// The size of all current tables.
    pub(super) table_bytes: AtomicU64,
    next_read_around: Mutex<Option<Instant>>,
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

    /// The bytes that a class of blocks may use at present.
    pub(super) fn share(&self, class: Class) -> u64 {
        let for_data = self.capacity.saturating_sub(self.bytes(Class::Index));
        match class {
            Class::Index => self.capacity / 4 * 3,
            Class::Large => LARGE_BYTES_MAX.min(for_data / 2),
            Class::Rows => for_data.saturating_sub(self.bytes(Class::Large)),
        }
    }

    /// Whether a read from the disk may request the neighbors of its block too. That needs tables that are no larger than
    /// the cache: the page cache then has room for the excess, which is bounded by their size.
    pub(super) fn may_read_around(&self, now: Instant) -> bool {
        if self.table_bytes.load(Relaxed) > self.capacity {
            return false;
        }
        let mut next = locked(&self.next_read_around);
        let is_due = next.is_none_or(|next| next <= now);
        if is_due {
            *next = Some(now + READ_AROUND_EVERY);
        }
        is_due
    }

    /// Whether there is space to preload more filters and indexes.
    pub(super) fn can_preload_indexes(&self) -> bool {
        self.bytes(Class::Index) < self.share(Class::Index) / 8 * 7
    }

    /// Accounts for a newly cached block, and evicts others if necessary.
    pub(super) fn added(&self, class: Class, bytes: u64, holder: Weak<dyn Holder>, at: usize) {
        let clock = &self.clocks[class as usize];
        clock.bytes.fetch_add(bytes, Relaxed);
        let blocks = clock.blocks.fetch_add(1, Relaxed);
        for class in [Class::Index, Class::Large, Class::Rows] {
            self.shrink(class);
        }
        let mut queue = locked(&clock.queue);
        queue.push_back((holder, at));
        // Purge the entries of deleted tables, which would pile up while the cache is not full and the hand does not
        // move.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reading_ahead_is_paced_and_ends_when_the_tables_outgrow_the_cache() {
        let (cache, start) = (Cache::new(100), Instant::now());
        let allowed = |ms: &u64| cache.may_read_around(start + Duration::from_millis(*ms));
        assert_eq!(Vec::from_iter((0..20).filter(allowed)), [0, 8, 16]);
        cache.table_bytes.store(101, Relaxed);
        assert!(!allowed(&1000));
    }
}

//! Finds out how much memory the node may use, and divides it.
//!
//! The engine and the Raft log get fixed parts. Everything else shares the working memory, of which there is one [`Account`].

mod account;
mod applying;

use std::path::Path;
use std::sync::Arc;

use quorate_allocator::HugeBlocks;
use quorate_proto::limits;
use quorate_storage::engine::LsmOptions;

pub(crate) use self::account::{Account, Claim, Claimer};
use self::applying::Applying;
use crate::platform;

/// The memory that is assumed if the system does not report it.
const BYTES_ASSUMED: u64 = 2 << 30;

/// A node with less memory is small. The memory that no account covers is as large there as on any node, so the fixed parts
/// must leave a larger share free.
const SMALL_BELOW: u64 = 1 << 30;

/// The memory that the node may use: the machine's, or what its container or service is allowed if that is less.
pub(crate) fn usable_bytes() -> u64 {
    let machine = platform::total_memory_bytes().unwrap_or(BYTES_ASSUMED);
    platform::memory_limit_bytes().map_or(machine, |limit| limit.min(machine))
}

/// Returns a check of whether the node has used two thirds of its memory.
pub(crate) fn shortage_check() -> impl Fn() -> bool {
    let short_from = usable_bytes() / 3 * 2;
    move || platform::anonymous_bytes() >= short_from
}

/// Which blocks are huge for this node. One of the longest values stays in the memory of the smallest.
pub(crate) fn huge_blocks(free_disk_bytes: u64) -> HugeBlocks {
    let usable = usize::try_from(usable_bytes()).unwrap_or(usize::MAX);
    HugeBlocks {
        from_bytes: usable / 128,
        in_memory_bytes: usable / 6,
        free_disk_bytes,
    }
}

/// What is left for the program, its threads' stacks, and memory that is freed but not yet returned to the system.
fn reserve(usable_bytes: u64) -> u64 {
    match usable_bytes {
        ..SMALL_BELOW => (usable_bytes / 32 * 7).min(112 << 20),
        _ => usable_bytes / 8,
    }
}

/// The part for unflushed memtables. Each long job keeps those alive that there were when it began.
fn for_memtables(usable_bytes: u64) -> u64 {
    usable_bytes / if usable_bytes < SMALL_BELOW { 16 } else { 8 }
}

/// The size of the [`Account`]. A small node needs a larger part, because the longest value is as long there.
fn for_work(usable_bytes: u64) -> u64 {
    (usable_bytes / 8 * 3).max((usable_bytes / 2).min(256 << 20))
}

/// The account of a node with this data directory.
pub(crate) fn account(directory: &Path) -> Arc<Account> {
    let usable = usable_bytes();
    // A third stays free for what cannot wait, such as the entries that other nodes send.
    let other_bytes = usable / 3 * 2 - for_work(usable);
    Account::new(
        for_work(usable),
        for_one_write(),
        other_bytes,
        Applying::new(directory),
    )
}

/// The most that queries cache of search indexes. Only a node with indexes uses any of it.
pub(crate) fn for_index_cache() -> usize {
    (usable_bytes() / 10) as usize
}

/// The most that the cursors of aggregations take.
pub(crate) fn for_cursors() -> usize {
    (usable_bytes() / 32).min(256 << 20) as usize
}

/// The most that the cache may have: what the reserve, the working memory, the memtables and the log leave.
pub(crate) fn for_cache(usable_bytes: u64) -> u64 {
    let others = reserve(usable_bytes)
        + for_work(usable_bytes)
        + for_memtables(usable_bytes)
        + (for_log_mib(usable_bytes) << 20);
    usable_bytes
        .saturating_sub(others)
        .min(usable_bytes / 4)
        .max(8 << 20)
}

/// The memory budget that this node can afford for one write or read.
pub(crate) fn for_one_write() -> u64 {
    (usable_bytes() / 8).max(limits::DEFAULT.budget_min as u64)
}

/// The most bytes that a script may get from one command, and that it may write.
pub(crate) fn for_one_script() -> usize {
    let bytes = usize::try_from(usable_bytes() / 32).unwrap_or(usize::MAX);
    bytes.clamp(limits::DEFAULT.value, limits::DEFAULT.effects)
}

/// MiB of entries that the Raft log keeps by default. They are in memory, too.
pub(crate) fn for_log_mib(usable_bytes: u64) -> u64 {
    ((usable_bytes / 8) >> 20).clamp(16, 1024)
}

/// The default of `cache_bytes` in MiB, if `nodes` nodes share the machine.
#[must_use]
pub fn for_cache_mib(nodes: u64) -> u64 {
    ((for_cache(usable_bytes()) / nodes.max(1)) >> 20).clamp(8, 1 << 22)
}

/// The engine's options. It gets at most [`for_cache`] for its cache, and [`for_memtables`] for unflushed memtables.
/// Those cost twice their size, because the Raft log keeps their entries in memory until they are flushed.
pub(crate) fn for_engine(usable_bytes: u64, cache_bytes: u64) -> LsmOptions {
    /// With fewer, writes would stop before they are slowed.
    const MEMTABLES_MIN: u64 = 10;
    let share = for_memtables(usable_bytes);
    let mut options = LsmOptions::caching(cache_bytes.min(for_cache(usable_bytes)));
    // In a larger memtable more writes overwrite each other, and so are never sorted, flushed or compacted.
    let wanted = (cache_bytes / 64).clamp(options.memtable_bytes as u64, 64 << 20);
    options.memtable_bytes = (share / MEMTABLES_MIN).clamp(1 << 20, wanted) as usize;
    options.memtables_max =
        (share / options.memtable_bytes as u64).clamp(MEMTABLES_MIN, options.memtables_max as u64) as usize;
    // Two memtables, each slightly overfull, stay in memory for reads after their flush.
    let lacking = (options.memtable_bytes / 2 * 5).saturating_sub(LsmOptions::default().recent_bytes);
    options.recent_bytes += lacking;
    options.cache_bytes -= lacking as u64;
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_engine_follows_a_small_limit() {
        let mib = |usable_mib: u64| {
            let options = for_engine(usable_mib << 20, 104 << 20);
            (
                (options.cache_bytes as usize + options.recent_bytes) >> 20,
                options.memtable_bytes >> 20,
                (options.memtable_bytes * options.memtables_max).div_ceil(1 << 20),
            )
        };
        assert_eq!(
            [64, 256, 512, 2048, 65_536].map(mib),
            [
                (8, 1, 10),
                (24, 1, 16),
                (48, 3, 32),
                (104, 16, 256),
                (104, 16, 512)
            ]
        );
    }

    #[test]
    fn the_parts_add_up_to_no_more_than_the_limit() {
        for usable in [256, 300, 512, 600, 768, 1024, 2048, 24_576, 1 << 20].map(|mib| mib << 20) {
            let engine = for_engine(usable, u64::MAX);
            let memtables = (engine.memtable_bytes * engine.memtables_max) as u64;
            let fixed =
                engine.cache_bytes + engine.recent_bytes as u64 + memtables + (for_log_mib(usable) << 20);
            assert!(fixed + for_work(usable) + reserve(usable) <= usable, "{usable}");
        }
    }

    #[test]
    fn memtables_grow_with_a_large_cache() {
        let mib = |cache_gib: u64| for_engine(1 << 40, cache_gib << 30).memtable_bytes >> 20;
        assert_eq!([1, 2, 4, 100].map(mib), [16, 32, 64, 64]);
        let options = for_engine(1 << 40, 4 << 30);
        assert_eq!(
            (options.recent_bytes >> 20, options.cache_bytes >> 20),
            (160, 4096 - 160)
        );
    }

    #[test]
    fn the_log_follows_a_small_limit() {
        assert_eq!(
            [64, 512, 8192, 65_536].map(|mib| for_log_mib(mib << 20)),
            [16, 64, 1024, 1024]
        );
    }
}

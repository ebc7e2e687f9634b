//! The production state engine: an LSM tree. The `lsm-tree` crate writes and compacts the tables (SSTables); the
//! memtables, the read path and the block cache are implemented here. There is no write-ahead log, because the Raft log
//! serves as one.
//!
//! ```text
//! write -> active memtable -> sealed memtables -- flush --> level 0 -- compactions --> last level
//! ```
//!
//! Reads merge all these layers. A snapshot is a reference to the layers plus a batch number in the active memtable. A
//! background thread flushes all memtables as one sorted run when they reach 16 MiB, when a caller waits for
//! durability, or when the store is idle. A run is added atomically, so after a crash the engine holds an exact prefix
//! of its batches.
//!
//! Reads never wait for a batch, a flush, a compaction or a range drop. Writes are throttled as the disk falls behind.
//!
//! | modules | subject |
//! | --- | --- |
//! | `memtable`, `prepared` | changes in memory |
//! | `spilled` | the part of a huge batch that waits for its flush on disk |
//! | `view`, `scan`, `merge`, `keys` | reads across all layers |
//! | `group` | overlapping the CPU cache misses of many keys |
//! | `tombstone_ranges` | skipping long runs of tombstones in scans |
//! | `layers`, `throttle`, `locks` | state shared by the threads; write stalls |
//! | `flush`, `compact`, `drop_range`, `pace` | background work and its rate limit |
//! | `tree`, `space`, `writeback` | the disk: all calls into `lsm-tree`, free space, early writeback |
//! | `large_values` | value separation |
//! | `open`, `fjall_upgrade` | opening the directory; upgrading one that fjall wrote |

mod compact;
mod drop_range;
mod fjall_upgrade;
mod flush;
mod group;
mod keys;
mod large_values;
mod layers;
mod locks;
mod memtable;
mod merge;
mod open;
mod pace;
mod prepared;
mod scan;
mod space;
mod spilled;
#[cfg(test)]
mod tests;
mod throttle;
mod tombstone_ranges;
mod tree;
mod view;
mod writeback;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::JoinHandle;

use bytes::Bytes;

use self::compact::Compactor;
use self::layers::Shared;
use self::memtable::Memtable;
use self::merge::ScanPlan;
use self::prepared::Prepared;
pub use self::prepared::PreparedBatch;
use self::space::DiskSpace;
use self::spilled::TemporaryFolder;
use self::tree::{Disk, Tree};
pub use self::view::LsmSnapshot;
use super::{
    BatchSeq, Durability, Engine, EngineError, Pair, Pairs, Seen, Temporaries, View, Visitor, WriteBatch,
    check_ascending, check_key,
};
use crate::disk::Shrinker;

/// The engine is behind when the unflushed data reaches this many times the memtable size.
const BEHIND_FROM: usize = 3;
/// The nice value of the compaction thread: a ninth of a normal thread's CPU share.
const COMPACT_NICE: i32 = 10;
/// The nice value of the flush thread, which bulk loads wait for: a third of a normal thread's CPU share.
const FLUSH_NICE: i32 = 5;

/// Memory and file limits of an [`LsmEngine`].
#[derive(Clone, Debug)]
pub struct LsmOptions {
    /// The size of the block cache. Filters and indexes may take up to three quarters of it.
    pub cache_bytes: u64,
    /// The amount of unflushed data that triggers a flush.
    pub memtable_bytes: usize,
    /// Writes stop when the unflushed data would fill this many memtables, not counting the largest prepared batch. They
    /// are slowed from seven on.
    pub memtables_max: usize,
    /// Whether a write stall blocks the writer. If false, the writer must poll [`Engine::is_congested`] and pause
    /// itself.
    pub do_writes_wait: bool,
    /// How much of the flushed memtables stays in memory as a cache for point reads.
    pub recent_bytes: usize,
    /// The target size of the tables that a compaction writes. In a large store they grow to a multiple of it.
    pub table_bytes: u64,
    /// The most threads that share a flush, and the most compactions that run at once. More than one are used only while
    /// that work is behind.
    pub threads: usize,
    /// The limit on open table files, which compete with the sockets of clients and peers for descriptors.
    pub open_files: usize,
    /// Called by each background thread about once a second between tasks, so that the allocator can release the memory
    /// that the thread has freed.
    pub tidy: fn(),
}

impl Default for LsmOptions {
    fn default() -> Self {
        let files_max = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        Self {
            cache_bytes: 64 << 20,
            memtable_bytes: 16 << 20,
            memtables_max: 32,
            do_writes_wait: true,
            // Two memtables, each of which is a little more than full.
            recent_bytes: 40 << 20,
            table_bytes: 16 << 20,
            threads: 1,
            open_files: (files_max.unwrap_or(u64::MAX) / 8).min(1 << 16) as usize,
            tidy: || (),
        }
    }
}

impl LsmOptions {
    /// More keys than a memtable of the default size holds.
    const MEMTABLE_KEYS: usize = 1 << 18;

    fn new_memtable(&self) -> Arc<Memtable> {
        Arc::new(Memtable::for_keys(
            Self::MEMTABLE_KEYS.min(self.memtable_bytes / 64),
        ))
    }

    /// Divides a cache of `bytes` between flushed memtables and blocks. Every read must check each memtable, so their
    /// share is capped.
    #[must_use]
    pub fn caching(bytes: u64) -> Self {
        let default = Self::default();
        let recent_bytes = (bytes / 2).min(default.recent_bytes as u64);
        Self {
            cache_bytes: bytes - recent_bytes,
            recent_bytes: recent_bytes as usize,
            ..default
        }
    }
}

/// Sizes and counters of an [`LsmEngine`]. The counters start when it is opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct EngineFigures {
    /// [`LsmOptions::cache_bytes`].
    pub cache_capacity_bytes: u64,
    /// Cached blocks of data.
    pub cache_data_bytes: u64,
    /// Cached filters and indexes.
    pub cache_index_bytes: u64,
    /// Blocks of data that were found in the cache.
    pub cache_hits: u64,
    /// Blocks of any kind that were read from files.
    pub cache_misses: u64,
    /// Reads that were postponed because a block was not known to be in memory.
    pub cold_reads: u64,
    /// Tombstones skipped by scans that met more tombstones than values.
    pub skipped_deletes: u64,
    /// Memtables that are not flushed yet.
    pub unflushed_bytes: u64,
    /// Data in tables, after compression.
    pub table_bytes: u64,
    /// The part of it that was deleted or overwritten at the time of the last sample.
    pub dead_bytes: u64,
    /// [`Engine::is_congested`].
    pub is_congested: bool,
}

/// An [`Engine`] that stores an LSM tree in a directory. Clones are handles to the same engine, for other threads.
pub struct LsmEngine {
    shared: Arc<Shared>,
    threads: Arc<Threads>,
    /// Selects the reader slot that this handle uses.
    handle: usize,
}

impl Clone for LsmEngine {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            threads: Arc::clone(&self.threads),
            handle: self.threads.handles.fetch_add(1, Ordering::Relaxed),
        }
    }
}

/// The engine's threads, which end with its last handle.
struct Threads {
    shared: Arc<Shared>,
    running: Vec<JoinHandle<()>>,
    handles: AtomicUsize,
    /// Dropped last.
    folder: Option<TemporaryFolder>,
}

impl Drop for Threads {
    /// The directory is free once the engine, its snapshots and its handles are gone.
    fn drop(&mut self) {
        self.shared.space.close();
        self.shared.fail("the engine is closed".into());
        for thread in self.running.drain(..) {
            // A panic of the thread has already failed the engine, so writers have seen it.
            let _ = thread.join();
        }
    }
}

impl LsmEngine {
    /// Opens the engine in `path`, or creates it if `path` is missing or empty. A directory written by fjall, the
    /// engine of version 0.1, is upgraded irreversibly. On return, everything that the engine holds is durable.
    ///
    /// # Errors
    ///
    /// If the directory is in use (a leftover snapshot or handle counts), holds other files or is corrupt, or if the
    /// disk fails.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, EngineError> {
        Self::open_with(path, LsmOptions::default())
    }

    /// [`LsmEngine::open`] with other options.
    ///
    /// # Errors
    ///
    /// As [`LsmEngine::open`].
    pub fn open_with(path: impl AsRef<Path>, options: LsmOptions) -> Result<Self, EngineError> {
        Ok(Threads::none(path.as_ref(), options, None)?.started()?.into())
    }

    /// [`Engine::snapshot`] with its concrete type.
    #[must_use]
    pub fn snapshot(&self) -> LsmSnapshot {
        self.shared.current(self.handle).snapshot()
    }
}

impl From<Threads> for LsmEngine {
    fn from(threads: Threads) -> Self {
        Self {
            shared: Arc::clone(&threads.shared),
            threads: Arc::new(threads),
            handle: 0,
        }
    }
}

impl Threads {
    /// Opens the directory, without starting the flush and compaction threads. `main` is given for a temporary engine.
    fn none(path: &Path, options: LsmOptions, main: Option<&Tree>) -> Result<Self, EngineError> {
        let space = Arc::new(DiskSpace::new(path.to_path_buf()));
        let tree = open::open(path, &options, &space, main)?;
        let shrinker = Shrinker::begin().map_err(|error| EngineError::new("open", error))?;
        Ok(Self {
            shared: Arc::new(Shared::new(tree, space, options, shrinker)?),
            handles: 1.into(),
            running: Vec::new(),
            folder: None,
        })
    }

    fn started(mut self) -> Result<Self, EngineError> {
        self.begin("engine-flush", FLUSH_NICE, flush::run)?;
        self.begin("engine-compact", COMPACT_NICE, |shared| {
            Compactor::new(shared).run()
        })?;
        Ok(self)
    }

    /// Starts a background thread. If it ends before the engine is closed, the engine fails.
    fn begin(
        &mut self,
        name: &str,
        nice: i32,
        run: fn(&Shared) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        /// Fails the engine when the thread ends, even by a panic.
        struct FailOnExit(Arc<Shared>);

        impl Drop for FailOnExit {
            fn drop(&mut self) {
                self.0.fail("a thread of the engine has ended".into());
            }
        }

        let guard = FailOnExit(Arc::clone(&self.shared));
        let thread = std::thread::Builder::new().name(name.into()).spawn(move || {
            // Only on Linux does `nice` apply to a single thread. A failure is harmless: other threads just wait
            // longer.
            if cfg!(target_os = "linux") {
                let _ = rustix::process::nice(nice);
            }
            if let Err(error) = run(&guard.0) {
                guard.0.fail(format!("{}: {}", error.action, error.reason));
            }
        });
        self.running
            .push(thread.map_err(|error| EngineError::new("open", error))?);
        Ok(())
    }
}

impl View for LsmEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let current = self.shared.current(self.handle);
        if current.stack.has_spill {
            drop(current);
            return self.snapshot().value(key, Disk::Wait);
        }
        if let Some(value) = current.get(key) {
            return Ok(value);
        }
        let tables = Arc::clone(&current.stack.tables);
        drop(current);
        tables.get(key, Disk::Wait)
    }

    fn scan(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.snapshot().pairs(ScanPlan::up(start, end, Disk::Wait))
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.snapshot().pairs(ScanPlan::down(start, end, Disk::Wait))
    }

    fn try_get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let current = self.shared.current(self.handle);
        if current.stack.has_spill {
            return current.snapshot().value(key, Disk::Avoid);
        }
        match current.get(key) {
            Some(value) => Ok(value),
            None => current.stack.tables.get(key, Disk::Avoid),
        }
    }

    fn visit(&self, start: &[u8], end: &[u8], visitor: &mut Visitor<'_>) -> Result<(), EngineError> {
        self.snapshot().visit(start, end, visitor)
    }

    fn try_visit(&self, start: &[u8], end: &[u8], visitor: &mut Visitor<'_>) -> Result<(), EngineError> {
        self.snapshot().try_visit(start, end, visitor)
    }

    fn peek(&self, keys: &[&[u8]], seen: &mut Seen<'_>) {
        self.shared.current(self.handle).peek(keys, seen);
    }

    fn try_scan(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.snapshot().pairs(ScanPlan::up(start, end, Disk::Avoid))
    }

    fn try_scan_reverse(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.snapshot().pairs(ScanPlan::down(start, end, Disk::Avoid))
    }
}

impl Engine for LsmEngine {
    fn write(&mut self, batch: WriteBatch) -> Result<BatchSeq, EngineError> {
        let mut layers = self.shared.layers_to_change("write", batch.checked_bytes()?)?;
        layers.write(batch.rows());
        Ok(self.shared.end_batch(layers))
    }

    fn write_prepared(&mut self, prepared: PreparedBatch, rest: WriteBatch) -> Result<BatchSeq, EngineError> {
        let Prepared::Large(memtable) = prepared.0 else {
            return self.write(prepared.followed_by(rest)?);
        };
        rest.checked_bytes()?;
        memtable.write(rest.rows());
        let mut layers = self.shared.layers_to_change("write", memtable.bytes())?;
        let before = layers.written.changes;
        layers.prepared.push((before, memtable.bytes()));
        layers.note_memtable(&memtable);
        layers.activate(memtable);
        self.shared.refresh_readers(&mut layers);
        Ok(self.shared.end_batch(layers))
    }

    fn temporaries(&self) -> Option<Temporaries> {
        Some(spilled::temporaries(&self.shared))
    }

    fn last_batch(&self) -> BatchSeq {
        self.shared.last_batch()
    }

    fn durable_batch(&self) -> BatchSeq {
        self.shared.durable_batch()
    }

    fn snapshot(&self) -> super::Snapshot {
        Arc::new(LsmEngine::snapshot(self))
    }

    fn reserve(&self, bytes: u64) {
        self.shared.space.reserve(bytes);
    }

    fn available_bytes(&self) -> Option<u64> {
        self.shared.space.available()
    }

    fn capacity_bytes(&self) -> Option<u64> {
        self.shared.space.size()
    }

    fn compact(&self) {
        let mut layers = self.shared.layers();
        layers.is_full_compaction_requested = true;
        self.shared.request_compaction(&mut layers);
    }

    fn allow_parts(&self) {
        self.shared.tree.may_divide.store(true, Ordering::Relaxed);
    }

    fn allow_compression(&self) {
        self.shared.tree.allow_compression();
    }

    fn figures(&self) -> EngineFigures {
        let stack = &self.shared.current(self.handle).stack;
        EngineFigures {
            unflushed_bytes: stack.unflushed_bytes() as u64,
            table_bytes: stack.tables.bytes(),
            dead_bytes: self
                .shared
                .dead_bytes
                .load(Ordering::Relaxed)
                .min(stack.tables.bytes()),
            is_congested: self.is_congested(),
            ..self.shared.tree.figures()
        }
    }

    fn drop_range(&mut self, start: &[u8], end: &[u8], limit: usize) -> Result<bool, EngineError> {
        self.shared.drop_range(start, end, limit)
    }

    fn bulk_load(&mut self, pairs: Vec<Pair>) -> Result<(), EngineError> {
        const ACTION: &str = "bulk load";
        for (key, _) in &pairs {
            check_key(ACTION, key)?;
        }
        check_ascending(ACTION, &pairs)?;
        let bytes = pairs.iter().map(|(key, value)| key.len() + value.len()).sum();
        let mut layers = self.shared.layers_to_change(ACTION, bytes)?;
        layers.write(pairs.iter().map(|(key, value)| (&key[..], Some(&value[..]))));
        self.shared.changed(layers);
        Ok(())
    }

    fn is_behind(&self) -> bool {
        let behind_from = BEHIND_FROM * self.shared.options.memtable_bytes;
        self.shared.current(self.handle).stack.unflushed_bytes() >= behind_from || self.is_congested()
    }

    #[inline]
    fn is_congested(&self) -> bool {
        self.shared.throttle.is_congested()
    }

    fn flush_progress(&self) -> u64 {
        self.shared.tree.flushes.stretches()
    }

    fn read_progress(&self) -> Option<u64> {
        Some(self.shared.tree.read_progress())
    }

    fn durability(&self) -> Box<dyn Durability> {
        Box::new(LsmDurability(Arc::clone(&self.shared)))
    }

    fn size_bytes(&self) -> u64 {
        let layers = &self.shared.current(self.handle).stack;
        layers.tables.bytes() + layers.unflushed_bytes() as u64
    }

    fn needed_bytes(&self) -> u64 {
        let layers = &self.shared.current(self.handle).stack;
        let below: u64 = layers.tables.levels[1..].iter().map(|level| level.bytes).sum();
        // A compaction writes its output before it deletes its input, which includes all of level 0.
        let below_max = compact::compaction_bytes_max(&layers.tables.levels, self.shared.options.table_bytes);
        let merge = layers.tables.levels[0].bytes + below.min(below_max);
        let spilled: u64 = layers::spills(&layers.memtables)
            .map(|spilled| spilled.bytes())
            .sum();
        layers.unflushed_bytes() as u64 + spilled + merge + self.shared.space.reserved()
    }

    fn is_short_of_space(&self, is_short: bool) {
        self.shared.space.set_short(is_short);
    }
}

/// Makes writes durable by requesting a flush and waiting for it.
struct LsmDurability(Arc<Shared>);

impl Durability for LsmDurability {
    fn make_durable(&mut self) -> Result<(), EngineError> {
        self.0.make_durable()
    }
}

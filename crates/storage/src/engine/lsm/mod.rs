//! The state engine on `lsm-tree`, with a memtable of its own and without a journal, which the Raft log is.
//!
//! ```text
//! write -> active memtable -> sealed ones -- flush --> first level of tables -- merges --> last level
//! ```
//!
//! Reads see all of that as one. A snapshot is a list of references: the memtable that takes changes is left as it is from
//! then on, and another follows. When there are 16 MiB in memory, when somebody waits for it or when the store is idle, a
//! thread writes all memtables as one sorted run. A run is there whole or not at all after a crash, so the engine then
//! holds an exact prefix of its batches.
//!
//! No read waits for a flush, a merge or a range that is dropped. Writes are slowed as the disk falls behind.
//!
//! | modules | subject |
//! | --- | --- |
//! | `memtable`, `arena`, `index`, `merge` | changes in memory; ordered reads over all layers |
//! | `layers` | what the threads share |
//! | `flush`, `compact`, `dropping`, `pace` | what they do, and how fast |
//! | `tree`, `room`, `growing` | the disk: all calls of `lsm-tree`, free space, writing early |
//! | `apart` | where large values lie in the tables |
//! | `open`, `take_over` | the directory, and what can be relied on in it; one of the engine before this |

mod apart;
mod arena;
mod compact;
mod dropping;
mod flush;
mod growing;
mod index;
mod layers;
mod memtable;
mod merge;
mod open;
mod pace;
mod prepared;
mod room;
mod take_over;
#[cfg(test)]
mod tests;
mod tree;

use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;

use bytes::Bytes;

use self::compact::Compactor;
use self::layers::Shared;
use self::memtable::Memtable;
use self::merge::{Changes, Merge};
pub use self::prepared::PreparedBatch;
use self::room::Room;
use self::tree::Tables;
use super::{
    BatchSeq, Durability, Engine, EngineError, Pair, Pairs, View, WriteBatch, bounds, check_ascending,
    check_key,
};
use crate::disk::Shrinker;

/// Memtables in memory, in sizes of one, from which on the engine is behind.
const BEHIND_FROM: usize = 3;
/// The nice value of merges: a ninth of a normal thread's share of the processor.
const COMPACT_NICE: i32 = 10;
/// The nice value of flushes, which loads wait for: a third of a normal thread's share.
const FLUSH_NICE: i32 = 5;

/// Memory and files of an [`LsmEngine`].
#[derive(Clone, Debug)]
pub struct LsmOptions {
    /// Blocks of tables kept in memory. Filled by reads, so an idle node pays nothing for it.
    pub cache_bytes: u64,
    /// Changes that are gathered in memory before they become a table. Writes wait when there are 32 times as many.
    pub memtable_bytes: usize,
    /// Changes that stay in memory for reads of single keys after they have become a table.
    pub recent_bytes: usize,
    /// What a merge puts into one table.
    pub table_bytes: u64,
    /// Table files kept open. The descriptors are shared with the sockets of clients and peers.
    pub open_files: usize,
    /// Each of the engine's threads calls this about once a second between its tasks, so that the allocator can give
    /// back what the thread has freed.
    pub tidy: fn(),
}

impl Default for LsmOptions {
    fn default() -> Self {
        let files_max = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        Self {
            cache_bytes: 64 << 20,
            memtable_bytes: 16 << 20,
            // Two memtables, each of which is a little more than full.
            recent_bytes: 40 << 20,
            table_bytes: 16 << 20,
            open_files: files_max.map_or(256, |max| (max / 8).min(256) as usize),
            tidy: || (),
        }
    }
}

impl LsmOptions {
    /// Divides `bytes` between recent changes and blocks. Each memtable costs every read a look, so their share is bounded.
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

/// An [`Engine`] in a directory. See the module. Clones are handles of the same engine, for other threads.
#[derive(Clone)]
pub struct LsmEngine {
    shared: Arc<Shared>,
    _threads: Arc<Threads>,
}

/// The engine's threads, which end with its last handle.
struct Threads {
    shared: Arc<Shared>,
    running: Vec<JoinHandle<()>>,
}

impl Drop for Threads {
    /// The directory is free once the engine, its snapshots and its handles are gone.
    fn drop(&mut self) {
        self.shared.room.close();
        self.shared.fail("the engine is closed".into());
        for thread in self.running.drain(..) {
            // A panic there was reported to whoever wrote.
            let _ = thread.join();
        }
    }
}

impl LsmEngine {
    /// Opens the engine in `path`, or creates it if `path` does not exist or is an empty directory. A directory of
    /// fjall, the engine of version 0.1, is taken over, for good. All that the engine holds then is durable.
    ///
    /// # Errors
    ///
    /// The directory is in use, also by a snapshot or a handle of an engine that is gone, holds something else, or is
    /// damaged; or the disk fails.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, EngineError> {
        Self::open_with(path, LsmOptions::default())
    }

    /// [`LsmEngine::open`] with other options.
    ///
    /// # Errors
    ///
    /// As [`LsmEngine::open`].
    pub fn open_with(path: impl AsRef<Path>, options: LsmOptions) -> Result<Self, EngineError> {
        let mut threads = Threads::none(path.as_ref(), options)?;
        threads.begin("engine-flush", FLUSH_NICE, flush::run)?;
        threads.begin("engine-compact", COMPACT_NICE, |shared| {
            Compactor::new(shared).run()
        })?;
        Ok(threads.into())
    }

    /// Free bytes of the engine's disk, if they are known.
    #[must_use]
    pub fn available_bytes(&self) -> Option<u64> {
        self.shared.room.available()
    }

    /// Reserves free bytes of the disk for others, so that merges leave them.
    pub fn reserve(&self, bytes: u64) {
        self.shared.room.reserve(bytes);
    }
}

impl From<Threads> for LsmEngine {
    fn from(threads: Threads) -> Self {
        Self {
            shared: Arc::clone(&threads.shared),
            _threads: Arc::new(threads),
        }
    }
}

impl Threads {
    /// Opens the directory.
    fn none(path: &Path, options: LsmOptions) -> Result<Self, EngineError> {
        let room = Arc::new(Room::new(path.to_path_buf()));
        let tree = open::open(path, &options, &room)?;
        let shrinker = Shrinker::begin().map_err(|error| EngineError::new("open", error))?;
        Ok(Self {
            shared: Arc::new(Shared::new(tree, room, options, shrinker)),
            running: Vec::new(),
        })
    }

    /// Starts a thread that runs until the engine is closed, and fails the engine if it ends before.
    fn begin(
        &mut self,
        name: &str,
        nice: i32,
        run: fn(&Shared) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        /// Also after a panic.
        struct Alarm(Arc<Shared>);

        impl Drop for Alarm {
            fn drop(&mut self) {
                self.0.fail("a thread of the engine has ended".into());
            }
        }

        let alarm = Alarm(Arc::clone(&self.shared));
        let thread = std::thread::Builder::new().name(name.into()).spawn(move || {
            // On other systems it would apply to the whole process. If it fails, other threads only wait longer.
            if cfg!(target_os = "linux") {
                let _ = rustix::process::nice(nice);
            }
            if let Err(error) = run(&alarm.0) {
                alarm.0.fail(format!("{}: {}", error.action, error.reason));
            }
        });
        self.running
            .push(thread.map_err(|error| EngineError::new("open", error))?);
        Ok(())
    }
}

/// The state of an [`LsmEngine`] at one moment. Keeps the directory locked, and the files that it refers to.
#[derive(Clone)]
pub struct LsmSnapshot {
    /// Newest first.
    memtables: Vec<Arc<Memtable>>,
    tables: Arc<Tables>,
}

impl LsmSnapshot {
    fn pairs(&self, start: &[u8], end: &[u8], is_reverse: bool) -> Pairs<'static> {
        if bounds(start, end).is_none() {
            return Box::new(std::iter::empty());
        }
        let memtables = self.memtables.iter().cloned();
        Box::new(Merge {
            changes: Changes::new(memtables, start, end, is_reverse),
            tables: self.tables.scan(start, end, is_reverse).peekable(),
        })
    }
}

impl View for LsmSnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        match self.memtables.iter().find_map(|memtable| memtable.get(key)) {
            Some(value) => Ok(value.map(Bytes::copy_from_slice)),
            None => self.tables.get(key),
        }
    }

    fn scan(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.pairs(start, end, false)
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.pairs(start, end, true)
    }
}

impl View for LsmEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let layers = self.shared.layers();
        if let Some(value) = layers.get(key) {
            return Ok(value);
        }
        let tables = Arc::clone(&layers.tables);
        drop(layers);
        tables.get(key)
    }

    fn scan(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.snapshot().pairs(start, end, false)
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.snapshot().pairs(start, end, true)
    }
}

impl Engine for LsmEngine {
    type Snapshot = LsmSnapshot;

    fn write(&mut self, batch: WriteBatch) -> Result<BatchSeq, EngineError> {
        const ACTION: &str = "write";
        let mut bytes = 0;
        for (key, value) in &batch.changes {
            bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
            check_key(ACTION, key)?;
        }
        let mut layers = self.shared.layers_to_change(ACTION, bytes)?;
        for (key, value) in &batch.changes {
            layers.put(key, value.as_deref());
        }
        layers.written.batch.0 += 1;
        let batch = layers.written.batch;
        self.shared.changed(layers);
        Ok(batch)
    }

    fn last_batch(&self) -> BatchSeq {
        self.shared.layers().written.batch
    }

    fn durable_batch(&self) -> BatchSeq {
        self.shared.durable_batch()
    }

    fn snapshot(&self) -> LsmSnapshot {
        let layers = self.shared.layers();
        LsmSnapshot {
            memtables: layers.memtables().cloned().collect(),
            tables: Arc::clone(&layers.tables),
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
        pairs.iter().for_each(|(key, value)| layers.put(key, Some(value)));
        self.shared.changed(layers);
        Ok(())
    }

    fn is_behind(&self) -> bool {
        let behind_from = BEHIND_FROM * self.shared.options.memtable_bytes;
        self.shared.layers().unflushed_bytes() >= behind_from
    }

    fn durability(&self) -> Box<dyn Durability> {
        Box::new(LsmDurability(Arc::clone(&self.shared)))
    }

    fn size_bytes(&self) -> u64 {
        let layers = self.shared.layers();
        layers.tables.bytes() + layers.unflushed_bytes() as u64
    }

    fn needed_bytes(&self) -> u64 {
        let layers = self.shared.layers();
        let below: u64 = layers.tables.levels[1..].iter().map(|level| level.bytes).sum();
        // A merge writes its tables before it gives up the old ones, and takes all of the first level.
        let merge = layers.tables.levels[0].bytes + below.min(compact::MERGED_MAX);
        layers.unflushed_bytes() as u64 + merge + self.shared.room.reserved()
    }

    fn is_short_of_space(&self, is_short: bool) {
        self.shared.room.set_short(is_short);
    }
}

/// Has the memtables flushed, and waits for that.
struct LsmDurability(Arc<Shared>);

impl Durability for LsmDurability {
    fn make_durable(&mut self) -> Result<(), EngineError> {
        self.0.make_durable()
    }
}

//! The on-disk tables (SSTables): the adapter to the `lsm-tree` crate.
//!
//! Much of the API used here is public but undocumented, and may change with any release. So the crate is pinned to an
//! exact version, and only this module calls it. The engine's tests check the behaviour that it relies on.
//!
//! The crate writes and compacts tables, and decodes their blocks. Its read path is not used: it cannot avoid disk I/O,
//! hides the tombstones that it skips, and waits for a lock that is held while a manifest is synced. Instead,
//! [`Tables`] holds one version of the tables as sorted `run`s of `reader`s, whose `blocks` come from the `cache` or
//! the `file`.

mod backoff;
mod blocks;
mod cache;
mod file;
mod filter;
mod format;
mod hook;
mod peek;
mod range_size;
mod reader;
mod rows;
mod run;
mod sample;
mod tables;
mod threads;
mod waits;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::ops::RangeBounds;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, RwLock, RwLockReadGuard};

use lsm_tree::compaction::Leveled;
use lsm_tree::compaction::filter::Factory;
use lsm_tree::config::PinningPolicy;
use lsm_tree::table::Writer;
use lsm_tree::{
    AbstractTree as _, AnyTree, Config, DescriptorTable, Error, InternalValue, SequenceNumberCounter, Table,
    Tree as LsmTree,
};

use self::backoff::Backoff;
use self::cache::Cache;
pub(super) use self::file::Disk;
use self::file::TableFile;
use self::format::{Format, index_bytes_of_long_key};
use self::hook::HookFactory;
use self::reader::Reader;
use self::run::Run;
pub(super) use self::run::RunCursor;
pub(super) use self::sample::Sample;
pub(super) use self::tables::{Level, Tables};
use self::threads::Choices;
use self::waits::Waits;
use super::locks::{locked, read, write};
use super::pace::Pace;
use super::space::DiskSpace;
use super::writeback::TableWatcher;
use super::{EngineFigures, LsmOptions};
use crate::disk;
use crate::engine::{Bounds, EngineError};

/// The folder of the tables; each file's name is the table's number.
const TABLES: &str = "tables";
/// Flushes and compactions check the free disk space after every this many bytes.
const CHECK_EVERY_BYTES: usize = 256 << 10;
/// A flush begins another table after this many bytes of keys and values.
const FLUSHED_TABLE_BYTES: u64 = 64 << 20;
/// A flush changes to [`Format::LongKeys`] once the long keys add about this much to the index of a table.
const FLUSHED_INDEX_BYTES: u64 = 256 << 10;

/// A value or tombstone to be written to a table.
pub(super) struct Item(InternalValue);

impl Item {
    /// `None` deletes.
    pub(super) fn new(key: &[u8], value: Option<&[u8]>) -> Self {
        // The sequence number is set later, and is the same for the whole run.
        Self(match value {
            Some(value) => InternalValue::from_components(key, value, 0, lsm_tree::ValueType::Value),
            None => InternalValue::new_tombstone(key, 0),
        })
    }
}

/// The outcome of a flush or compaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    Done,
    /// Nothing had to be done, or the engine is being closed.
    Nothing,
    /// The disk has too little free space. Nothing has changed.
    NoSpace,
}

pub(super) struct Tree {
    /// Write-locked only to set the format of a compaction.
    tree: RwLock<LsmTree>,
    may_compress: AtomicBool,
    /// See [`Engine::allow_parts`](crate::engine::Engine::allow_parts).
    pub(super) may_divide: AtomicBool,
    cache: Arc<Cache>,
    is_temporary: bool,
    open_files: Arc<DescriptorTable>,
    cached_reads: disk::CachedReads,
    backoff: Arc<Backoff>,
    waits: Arc<Waits>,
    /// See [`Tables::note_skipped`].
    skipped: Arc<AtomicU64>,
    path: PathBuf,
    space: Arc<DiskSpace>,
    watcher: TableWatcher,
    pub(super) compactions: Arc<Pace>,
    pub(super) flushes: Pace,
    choices: Arc<Choices>,
    seqno: SequenceNumberCounter,
    visible: SequenceNumberCounter,
    /// Held while a run is written, so that runs are numbered in the order in which they are added.
    writing: Mutex<()>,
    /// A flush or compaction was aborted for lack of space, and its files have not been removed yet.
    has_leftovers: AtomicBool,
    lock: Arc<File>,
}

impl Tree {
    /// Opens a tree, or creates it. A temporary one uses the block cache of the `main` tree.
    pub(super) fn open(
        path: &Path,
        options: &LsmOptions,
        space: &Arc<DiskSpace>,
        lock: Arc<File>,
        main: Option<&Self>,
    ) -> Result<Self, EngineError> {
        let counters = [(); 2].map(|()| SequenceNumberCounter::default());
        let [seqno, visible] = counters.clone();
        let hooks = Arc::new(HookFactory {
            space: Arc::clone(space),
            pace: Arc::new(Pace::of_compactions()),
            choices: Arc::default(),
            watcher: OnceLock::new(),
        });
        let open_files = Arc::new(DescriptorTable::new(options.open_files.max(10)));
        let config = Config::new(path, seqno.clone(), visible.clone())
            .use_cache(Arc::new(lsm_tree::Cache::with_capacity_bytes(0)))
            .filter_block_pinning_policy(PinningPolicy::disabled())
            .index_block_pinning_policy(PinningPolicy::disabled())
            .use_descriptor_table(Some(Arc::clone(&open_files)))
            .with_compaction_filter_factory(Some(Arc::clone(&hooks) as Arc<dyn Factory>));
        let tree = match config.open() {
            Ok(AnyTree::Standard(tree)) => tree,
            Ok(AnyTree::Blob(_)) => return Err(failed("open", path, "not a tree of this engine")),
            Err(error) => return Err(failed("open", path, error)),
        };
        let watcher = hooks.watcher.get_or_init(|| TableWatcher {
            folder: path.join(TABLES),
            ids: tree.table_id_counter.clone(),
            neighbor: Arc::clone(&lock),
            failure: Arc::default(),
        });
        let next = tree
            .get_highest_persisted_seqno()
            .map_or(0, |highest| highest + 1);
        counters.iter().for_each(|counter| counter.set(next));
        Ok(Self {
            tree: RwLock::new(tree),
            may_compress: AtomicBool::new(false),
            may_divide: AtomicBool::new(main.is_some()),
            cache: main.map_or_else(
                || Arc::new(Cache::new(options.cache_bytes)),
                |main| Arc::clone(&main.cache),
            ),
            is_temporary: main.is_some(),
            open_files,
            cached_reads: disk::CachedReads::probe(path).map_err(|error| failed("open", path, error))?,
            backoff: Arc::default(),
            waits: Arc::default(),
            skipped: Arc::default(),
            path: path.to_path_buf(),
            space: Arc::clone(space),
            watcher: watcher.clone(),
            compactions: Arc::clone(&hooks.pace),
            flushes: Pace::of_flushes(),
            choices: Arc::clone(&hooks.choices),
            seqno,
            visible,
            writing: Mutex::default(),
            has_leftovers: AtomicBool::new(false),
            lock,
        })
    }

    /// The highest sequence number in the tables.
    pub(super) fn highest_seqno(&self) -> Option<u64> {
        self.tree().get_highest_persisted_seqno()
    }

    /// The current version of the tables. Tables that `before` also has keep their cached blocks, and new ones get
    /// their filters and indexes preloaded.
    pub(super) fn tables(&self, before: Option<&Tables>) -> Result<Tables, EngineError> {
        let version = self.tree().current_version();
        let levels = version.iter_levels().map(|level| {
            let mut sum = Level {
                runs: level.run_count(),
                tables: level.table_count(),
                ..Level::default()
            };
            for table in level.iter().flat_map(|run| run.iter()) {
                sum.bytes += table.metadata.file_size;
                sum.items += table.metadata.item_count;
                sum.tombstones += table.metadata.tombstone_count;
            }
            sum
        });
        let known = before.into_iter().flat_map(Tables::readers);
        let known: BTreeMap<_, _> = known.map(|reader| (reader.table().id(), reader)).collect();
        let reader = |table: &Table| {
            if let Some(reader) = known.get(&table.id()) {
                return Ok(Arc::clone(reader));
            }
            let file = TableFile {
                table: table.clone(),
                id: (self.tree().id(), table.id()).into(),
                open: Arc::clone(&self.open_files),
                cached_reads: self.cached_reads,
                backoff: Arc::clone(&self.backoff),
                waits: Arc::clone(&self.waits),
            };
            let reader = Reader::open(file, &self.cache)?;
            if before.is_some() {
                reader.preload();
            }
            Ok(Arc::new(reader))
        };
        let mut runs = Vec::new();
        for run in version.iter_levels().flat_map(|level| level.iter()) {
            let tables: Result<_, EngineError> = run.iter().map(reader).collect();
            runs.push(Arc::new(Run::new(tables?)));
        }
        let tables = Tables {
            runs,
            levels: levels.collect(),
            skipped: Arc::clone(&self.skipped),
            _lock: Arc::clone(&self.lock),
        };
        if !self.is_temporary {
            self.cache.table_bytes.store(tables.bytes(), Ordering::Relaxed);
        }
        Ok(tables)
    }

    /// See [`Engine::read_progress`](crate::engine::Engine::read_progress).
    pub(super) fn read_progress(&self) -> u64 {
        self.waits.progress()
    }

    /// Writes changes, in ascending key order, as a new run in level 0. Atomic, and durable on return.
    pub(super) fn write(&self, changes: impl Iterator<Item = Item>) -> Result<Step, EngineError> {
        let mut changes = changes.peekable();
        if changes.peek().is_none() {
            return Ok(Step::Nothing);
        }
        self.add_run(|seqno| vec![self.write_tables(seqno, changes.map(Ok))])
    }

    /// Like [`Tree::write`], with a thread for each part. The keys must ascend from each part to the next.
    pub(super) fn write_in_parts<'p, Part: Sync, Changes: Iterator<Item = Result<Item, EngineError>>>(
        &self,
        parts: &'p [Part],
        changes: impl Fn(&'p Part) -> Changes + Sync,
    ) -> Result<Step, EngineError> {
        self.add_run(|seqno| threads::map(parts, |part| self.write_tables(seqno, changes(part))))
    }

    /// Adds the tables that `write` makes with the given sequence number to level 0: all of them, or none.
    fn add_run(
        &self,
        write: impl FnOnce(u64) -> Vec<Result<Vec<Table>, Error>>,
    ) -> Result<Step, EngineError> {
        const ACTION: &str = "flush";
        let _writing = locked(&self.writing);
        let seqno = self.seqno.next();
        let writeback = self.watcher.write_back();
        let (mut tables, mut results) = (Vec::new(), Vec::new());
        for part in write(seqno) {
            results.push(part.map(|written| tables.extend(written)));
        }
        drop(writeback);
        if let Some(step) = self.step_after_failure(ACTION, results)? {
            // An open file would keep its space after it is removed.
            let ids = tables.iter().map(|table| (self.tree().id(), table.id()).into());
            ids.for_each(|id| self.open_files.remove_for_table(&id));
            return Ok(step);
        }
        if tables.is_empty() {
            return Ok(Step::Nothing);
        }
        let registered = self
            .tree()
            .register_tables(&tables, None, None, &[], self.visible.get());
        registered.map_err(|error| failed(ACTION, &self.path, error))?;
        Ok(Step::Done)
    }

    /// Writes and syncs tables, which are not part of the tree yet.
    fn write_tables(
        &self,
        seqno: u64,
        changes: impl Iterator<Item = Result<Item, EngineError>>,
    ) -> Result<Vec<Table>, Error> {
        let mut bytes = 0;
        let items = changes.map(|item| -> Result<_, Error> {
            let Item(mut item) = item.map_err(io::Error::other)?;
            let before = bytes;
            bytes += item.key.user_key.len() + item.value.len();
            self.flushes.pause_if_due(before..bytes, &self.space);
            if bytes >= CHECK_EVERY_BYTES {
                bytes = 0;
                if self.space.is_closing() {
                    return Err(closed());
                }
                // Check here too: the size of a dropped range's tombstones is not known in advance.
                if !self.space.has(0) {
                    return Err(io::Error::from(io::ErrorKind::StorageFull).into());
                }
            }
            item.key.seqno = seqno;
            Ok(item)
        });
        let (mut items, mut tables, mut format) = (items.peekable(), Vec::new(), Format::Usual);
        while items.peek().is_some() {
            tables.extend(self.write_table(&mut format, &mut items)?);
        }
        Ok(tables)
    }

    /// Writes the first of `items` to a table, until that is full or the rest needs another `format`.
    fn write_table(
        &self,
        format: &mut Format,
        items: impl Iterator<Item = Result<InternalValue, Error>>,
    ) -> Result<Option<Table>, Error> {
        let id = self.watcher.ids.next();
        let path = self.watcher.folder.join(id.to_string());
        let mut writer = format.for_flush(Writer::new(path.clone(), id, 0)?);
        let (mut bytes, mut index_bytes) = (0, 0);
        for item in items {
            let item = item?;
            let (key_bytes, value_bytes) = (item.key.user_key.len() as u64, item.value.len() as u64);
            writer.write(item)?;
            bytes += key_bytes + value_bytes;
            if *format == Format::Usual {
                index_bytes += index_bytes_of_long_key(key_bytes, value_bytes);
            }
            if index_bytes >= FLUSHED_INDEX_BYTES {
                *format = Format::LongKeys;
                break;
            }
            if bytes >= FLUSHED_TABLE_BYTES {
                break;
            }
        }
        let Some((_, checksum)) = writer.finish()? else {
            return Ok(None);
        };
        let tree_id = self.tree().id();
        let cache = Arc::clone(&self.tree().config.cache);
        let open_files = Some(Arc::clone(&self.open_files));
        Table::recover(path, checksum, 0, tree_id, cache, open_files, false, false).map(Some)
    }

    /// Runs up to `count` leveled compactions at once, if level 0 has `runs` runs or a lower level exceeds its target
    /// size. The targets follow from `runs` and `table_bytes`; with 0 runs, every level but the last must be empty.
    pub(super) fn compact(&self, count: usize, runs: u8, table_bytes: u64) -> Result<Step, EngineError> {
        let strategy = Leveled::default().with_l0_threshold(runs);
        let strategy = Arc::new(strategy.with_table_target_size(table_bytes));
        let compact = || self.tree().compact(strategy.clone(), self.visible.get());
        self.changing(|| self.choices.run(count, compact))
    }

    /// A full compaction: rewrites all live data and drops the rest.
    pub(super) fn compact_all(&self, table_bytes: u64) -> Result<Step, EngineError> {
        self.changing(|| vec![self.tree().major_compact(table_bytes, self.visible.get())])
    }

    /// Deletes the tables that are entirely in a range.
    pub(super) fn drop_tables(&self, range: Bounds<'_>) -> Result<Step, EngineError> {
        // Check first: the tree would sync a new manifest even if nothing changes.
        let has = |key: &[u8]| RangeBounds::<[u8]>::contains(&range, key);
        let version = self.tree().current_version();
        let mut ranges = version.iter_tables().map(|table| &table.metadata.key_range);
        if !ranges.any(|keys| has(keys.min()) && has(keys.max())) {
            return Ok(Step::Nothing);
        }
        self.changing(|| vec![self.tree().drop_range::<&[u8], _>(range)])
    }

    /// Runs an operation that replaces tables, and classifies its outcome. Only the compaction thread calls this.
    fn changing(&self, change: impl FnOnce() -> Vec<Result<(), Error>>) -> Result<Step, EngineError> {
        self.choose_format();
        let before = self.tree().current_version().id();
        Ok(match self.step_after_failure("compaction", change())? {
            Some(step) => step,
            None if self.tree().current_version().id() == before => Step::Nothing,
            None => Step::Done,
        })
    }

    /// Classifies the results of the threads of a flush or compaction. `None` if all have succeeded.
    fn step_after_failure(
        &self,
        action: &'static str,
        results: Vec<Result<(), Error>>,
    ) -> Result<Option<Step>, EngineError> {
        if let Some(error) = self.watcher.failure.get() {
            return Err(failed(action, &self.path, error));
        }
        // A full disk must not hide another error.
        match results.into_iter().filter_map(Result::err).min_by_key(is_full) {
            None => Ok(None),
            Some(_) if self.space.is_closing() => Ok(Some(Step::Nothing)),
            Some(error) if is_full(&error) => {
                self.has_leftovers.store(true, Ordering::Release);
                Ok(Some(Step::NoSpace))
            }
            Some(error) => Err(failed(action, &self.path, error)),
        }
    }

    /// Removes the files of aborted flushes and compactions. Only for the compaction thread. `held` are all versions in
    /// use.
    pub(super) fn remove_leftovers(&self, held: &[Arc<Tables>]) -> Result<(), EngineError> {
        if !self.has_leftovers.load(Ordering::Acquire) {
            return Ok(());
        }
        let _writing = locked(&self.writing);
        self.has_leftovers.store(false, Ordering::Release);
        let version = self.tree().current_version();
        let current = version.iter_tables().map(|table| table.id());
        let used: Vec<_> = held
            .iter()
            .flat_map(|tables| tables.files().map(Table::id))
            .chain(current)
            .collect();
        let removed = fs::read_dir(self.path.join(TABLES)).and_then(|mut files| {
            files.try_for_each(|file| {
                let file = file?;
                let id = file.file_name().to_str().and_then(|name| name.parse().ok());
                match id {
                    Some(id) if !used.contains(&id) => fs::remove_file(file.path()),
                    _ => Ok(()),
                }
            })
        });
        removed.map_err(|error| failed("compaction", &self.path, error))
    }

    /// Releases all versions except the newest and those still referenced.
    pub(super) fn forget_old_versions(&self) -> Result<(), EngineError> {
        let tree = self.tree();
        let mut versions = tree.get_version_history_lock();
        let forgotten = versions.maintenance(&self.path, self.visible.get());
        forgotten.map_err(|error| failed("flush", &self.path, error))
    }

    /// Runs `meanwhile` under the lock that the tree holds while it writes a manifest.
    #[cfg(test)]
    pub(super) fn holding_manifest_lock(&self, meanwhile: impl FnOnce()) {
        let tree = self.tree();
        let _held = tree.get_version_history_lock();
        meanwhile();
    }

    /// Closes all files, so that non-blocking reads find only cached blocks.
    #[cfg(test)]
    pub(super) fn close_files(&self, tables: &Tables) {
        tables
            .readers()
            .for_each(|reader| self.open_files.remove_for_table(&reader.file.id));
    }

    /// The size of the largest index that is read in one piece, and of all top levels of partitioned ones.
    #[cfg(test)]
    pub(super) fn index_bytes(&self) -> (u32, u32) {
        let version = self.tree().current_version();
        let regions = version.iter_tables().map(|table| table.regions);
        regions.fold((0, 0), |(largest, top_levels), regions| match regions.index {
            Some(_) => (largest, top_levels + regions.tli.size()),
            None => (largest.max(regions.tli.size()), top_levels),
        })
    }

    pub(super) fn figures(&self) -> EngineFigures {
        EngineFigures {
            skipped_deletes: self.skipped.load(Ordering::Relaxed),
            ..self.cache.figures()
        }
    }

    pub(super) fn allow_compression(&self) {
        self.may_compress.store(true, Ordering::Relaxed);
    }

    /// Sets how the next compaction writes its tables. None may be running.
    fn choose_format(&self) {
        let cache_bytes = self.cache.figures().cache_capacity_bytes;
        let version = self.tree().current_version();
        let format = Format::after(version.iter_tables(), cache_bytes);
        let mut tree = write(&self.tree);
        let config = Arc::get_mut(&mut tree.0).and_then(|tree| Arc::get_mut(&mut tree.config));
        let config = config.expect("only a compaction shares the tree's configuration");
        format.for_compactions(config, self.may_compress.load(Ordering::Relaxed), cache_bytes);
    }

    fn tree(&self) -> RwLockReadGuard<'_, LsmTree> {
        read(&self.tree)
    }
}

fn is_full(error: &Error) -> bool {
    matches!(error, Error::Io(error) if disk::is_full(error))
}

fn closed() -> Error {
    Error::Io(io::Error::other("the engine is closed"))
}

pub(super) fn failed(action: &'static str, path: &Path, error: impl std::fmt::Display) -> EngineError {
    EngineError::new(action, format!("{}: {error}", path.display()))
}

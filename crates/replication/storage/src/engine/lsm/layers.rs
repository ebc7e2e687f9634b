//! The state shared by the engine's threads: the *layers* (the memtables and the current version of the tables), and
//! the pending background work. Write stalls are decided here too.
//!
//! One mutex guards the list of layers and serializes write batches. Nobody does disk I/O or frees much memory while
//! holding it. Readers do not take it: they get an immutable copy of the list, like RocksDB's SuperVersion. A flush
//! replaces memtables and tables in that copy together, so a reader never misses a change that moves between them.

use std::collections::VecDeque;
use std::fs::File;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;

use super::LsmOptions;
use super::drop_range::RangeDrop;
use super::locks::{Padded, locked, read, write};
use super::memtable::Memtable;
use super::space::DiskSpace;
use super::throttle::Throttle;
use super::tombstone_ranges::TombstoneRanges;
use super::tree::{Tables, Tree};
use super::view::{Current, Stack};
use crate::disk::Shrinker;
use crate::engine::spill::Spilled;
use crate::engine::{BatchSeq, EngineError};

/// Writes are slowed beyond this many unflushed memtables, or this many runs in level 0, each of which reads have to
/// check.
const SLOWED_FROM_MEMTABLES: usize = 6;
const SLOWED_FROM_RUNS: usize = 20;
/// The delay per written byte for each memtable or run beyond those limits: 4 ms per MiB.
const DELAY_NS: usize = 4;
/// A larger batch is delayed like one of this size, so that a small backlog never causes a long pause. The delay itself has
/// no such limit: it must grow with the backlog until flushes and compactions keep up.
const DELAYED_BYTES_MAX: usize = 4 << 20;
/// This many sealed memtables, which prepared batches create, trigger a flush however small they are.
const SEALED_MAX: usize = 8;
/// The number of locks through which readers get the layers. Handles are spread over them, so that workers do not share
/// a cache line.
const READER_SLOTS: usize = 8;
/// The limit on flushed memtables kept as a cache, however small they are: every read checks each of them.
pub(super) const RECENT_MAX: usize = 16;
/// The interval of the background threads' periodic checks.
pub(super) const TICK: Duration = Duration::from_secs(1);
/// After this many ticks without a write the memtables are flushed: a few small tombstones may free much space.
const IDLE_AFTER: u32 = 5;

/// Counts what was written since the engine was opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Written {
    /// Batches, loads and removals.
    pub(super) changes: u64,
    pub(super) batch: BatchSeq,
}

pub(super) struct Layers {
    /// The memtable that receives writes.
    active: Arc<Memtable>,
    /// The immutable memtables that await a flush, oldest first.
    sealed: Vec<Arc<Memtable>>,
    /// The unflushed large prepared batches: the change count before each, and its size.
    pub(super) prepared: Vec<(u64, usize)>,
    /// Memtables that were flushed already, kept as a cache for point reads. Oldest first.
    recent: VecDeque<Arc<Memtable>>,
    pub(super) tables: Arc<Tables>,
    /// The tombstone ranges of the tables.
    tombstone_ranges: Arc<TombstoneRanges>,
    /// Earlier copies of the list, which snapshots may still use. The background threads free them, so that readers
    /// never do.
    outdated: Vec<Arc<Current>>,
    outdated_stacks: Vec<Arc<Stack>>,
    pub(super) written: Written,
    /// What is durable.
    flushed: Written,
    /// A flush was requested up to this change count.
    wanted: u64,
    pub(super) dropping: Vec<RangeDrop>,
    is_flush_requested: bool,
    is_compaction_requested: bool,
    pub(super) is_full_compaction_requested: bool,
    /// Why a background thread ended. Once this is set, all writes fail.
    failure: Option<String>,
}

/// Memtables that are flushed together as one run.
pub(super) struct Flush {
    /// Oldest first.
    pub(super) memtables: Vec<Arc<Memtable>>,
    /// Once they are flushed, everything up to here is durable.
    up_to: Written,
}

impl Flush {
    pub(super) fn bytes(&self) -> u64 {
        let in_memory: usize = self.memtables.iter().map(|memtable| memtable.bytes()).sum();
        in_memory as u64 + spills(&self.memtables).map(Spilled::bytes).sum::<u64>()
    }
}

/// The spills of these memtables.
pub(super) fn spills<'m>(
    memtables: impl IntoIterator<Item = &'m Arc<Memtable>>,
) -> impl Iterator<Item = &'m Spilled> {
    memtables
        .into_iter()
        .filter_map(|memtable| memtable.spilled.as_deref())
}

impl Layers {
    /// The unflushed memtables, newest first.
    pub(super) fn memtables(&self) -> impl Iterator<Item = &Arc<Memtable>> {
        std::iter::once(&self.active).chain(self.sealed.iter().rev())
    }

    pub(super) fn unflushed_bytes(&self) -> usize {
        self.memtables().map(|memtable| memtable.bytes()).sum()
    }

    /// The unflushed bytes that count towards a write stall. The largest prepared batch is left out: a single huge
    /// batch does not show that the disk lags, and must neither stall other shards nor lift the flush's rate limit.
    fn backlog_bytes(&self) -> usize {
        let largest = self.prepared.iter().map(|(_, bytes)| *bytes).max();
        self.unflushed_bytes().saturating_sub(largest.unwrap_or(0))
    }

    /// The delay for a write of this size, which lets flushes and compactions catch up before writes must stop.
    pub(super) fn delay(&self, bytes: usize, memtable_bytes: usize) -> Duration {
        let memtables = (self.backlog_bytes() / memtable_bytes).saturating_sub(SLOWED_FROM_MEMTABLES);
        let runs = self.tables.levels[0].runs.saturating_sub(SLOWED_FROM_RUNS);
        Duration::from_nanos(((memtables + runs) * bytes.min(DELAYED_BYTES_MAX) * DELAY_NS) as u64)
    }

    /// Applies a batch, in which `None` deletes.
    pub(super) fn write<'a>(&mut self, changes: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone) {
        if !self.dropping.is_empty() {
            let puts = changes.clone().filter(|(_, value)| value.is_some());
            puts.for_each(|(key, _)| self.note_put(key));
        }
        self.active.write(changes);
    }

    /// Seals the active memtable and makes `memtable` the active one.
    pub(super) fn activate(&mut self, memtable: Arc<Memtable>) {
        let before = std::mem::replace(&mut self.active, memtable);
        let is_of_use =
            before.len() > 0 || before.spilled.is_some() || !read(&before.tombstone_ranges).is_empty();
        self.sealed.extend(is_of_use.then_some(before));
    }

    fn is_flush_due(&self, memtable_bytes: usize) -> bool {
        self.unflushed_bytes() >= memtable_bytes || self.sealed.len() >= SEALED_MAX || self.has_spill()
    }

    fn has_spill(&self) -> bool {
        spills(self.memtables()).next().is_some()
    }

    fn current(&self) -> Arc<Current> {
        let stack = Stack {
            memtables: self.memtables().cloned().collect(),
            tables: Arc::clone(&self.tables),
            tombstone_ranges: Arc::clone(&self.tombstone_ranges),
            has_spill: self.has_spill(),
        };
        Arc::new(Current {
            stack: Arc::new(stack),
            memtables: self
                .memtables()
                .chain(self.recent.iter().rev())
                .cloned()
                .collect(),
        })
    }

    fn flush(&self) -> Flush {
        Flush {
            memtables: self.sealed.clone(),
            up_to: self.written,
        }
    }

    fn finish_flush(&mut self, flush: &Flush, recent_bytes: usize) {
        self.flushed = flush.up_to;
        self.prepared.retain(|(before, _)| *before >= flush.up_to.changes);
        let flushed = self.sealed.drain(..flush.memtables.len());
        if spills(&flush.memtables).next().is_some() {
            // The cached memtables may have older values of the spilled keys.
            return self.recent.clear();
        }
        if !self.dropping.is_empty() {
            // Do not cache them: they could serve keys that are being dropped from the tables.
            return;
        }
        self.recent.extend(flushed);
        let mut bytes: usize = self.recent.iter().map(|memtable| memtable.bytes()).sum();
        while (bytes > recent_bytes || self.recent.len() > RECENT_MAX)
            && let Some(memtable) = self.recent.pop_front()
        {
            bytes -= memtable.bytes();
        }
    }

    /// Drops the cached, already flushed memtables. Returns how many there were.
    pub(super) fn forget_recent(&mut self) -> usize {
        std::mem::take(&mut self.recent).len()
    }

    pub(super) fn check(&self, action: &'static str) -> Result<(), EngineError> {
        match &self.failure {
            Some(reason) => Err(EngineError::new(action, reason)),
            None => Ok(()),
        }
    }
}

pub(super) struct Shared {
    layers: Mutex<Layers>,
    reader_slots: [Padded<RwLock<Arc<Current>>>; READER_SLOTS],
    /// Copies of values in `layers`, readable without the lock.
    last_batch: AtomicU64,
    durable_batch: AtomicU64,
    /// See [`super::EngineFigures::dead_bytes`].
    pub(super) dead_bytes: AtomicU64,
    pub(super) throttle: Throttle,
    /// Wakes the flush thread.
    to_flush: Condvar,
    /// Wakes the compaction thread.
    to_compact: Condvar,
    /// Signalled when a flush completes or the engine fails.
    flushed: Condvar,
    pub(super) tree: Tree,
    pub(super) space: Arc<DiskSpace>,
    pub(super) options: LsmOptions,
    /// Earlier versions of the tables, which snapshots may still read. This lock also serializes `publish`.
    retired: Mutex<Vec<Arc<Tables>>>,
    shrinker: Shrinker,
}

impl Shared {
    pub(super) fn new(
        tree: Tree,
        space: Arc<DiskSpace>,
        options: LsmOptions,
        shrinker: Shrinker,
    ) -> Result<Self, EngineError> {
        let layers = Layers {
            active: options.new_memtable(),
            sealed: Vec::new(),
            prepared: Vec::new(),
            recent: VecDeque::new(),
            tables: Arc::new(tree.tables(None)?),
            tombstone_ranges: Arc::default(),
            outdated: Vec::new(),
            outdated_stacks: Vec::new(),
            written: Written::default(),
            flushed: Written::default(),
            wanted: 0,
            dropping: Vec::new(),
            is_flush_requested: false,
            is_compaction_requested: true,
            is_full_compaction_requested: false,
            failure: None,
        };
        let current = layers.current();
        Ok(Self {
            reader_slots: std::array::from_fn(|_| Padded(RwLock::new(Arc::clone(&current)))),
            last_batch: 0.into(),
            durable_batch: 0.into(),
            dead_bytes: 0.into(),
            throttle: Throttle::new(),
            layers: Mutex::new(layers),
            to_flush: Condvar::new(),
            to_compact: Condvar::new(),
            flushed: Condvar::new(),
            tree,
            space,
            options,
            retired: Mutex::default(),
            shrinker,
        })
    }

    pub(super) fn layers(&self) -> MutexGuard<'_, Layers> {
        locked(&self.layers)
    }

    /// The current layers, for a reader. The reader must not do disk I/O while it holds the guard.
    #[inline]
    pub(super) fn current(&self, handle: usize) -> RwLockReadGuard<'_, Arc<Current>> {
        read(&self.reader_slots[handle % READER_SLOTS].0)
    }

    /// Publishes the list of layers to all readers atomically. Must follow every change of the list.
    pub(super) fn refresh_readers(&self, layers: &mut Layers) {
        let current = layers.current();
        let mut reader_slots = self.reader_slots.each_ref().map(|slot| write(&slot.0));
        let before = Arc::clone(&reader_slots[0]);
        reader_slots
            .iter_mut()
            .for_each(|slot| **slot = Arc::clone(&current));
        drop(reader_slots);
        layers.outdated_stacks.push(Arc::clone(&before.stack));
        layers.outdated.push(before);
    }

    /// Frees the memtables that nobody reads any more.
    fn free_outdated(&self) {
        let outdated = std::mem::take(&mut self.layers().outdated);
        // A snapshot may be in the middle of a read from one, and must not be the last to hold it.
        let in_use = outdated
            .into_iter()
            .filter_map(|current| Arc::try_unwrap(current).err());
        let in_use = Vec::from_iter(in_use);
        self.layers().outdated.extend(in_use);
        let is_unread = |stack: &mut Arc<Stack>| Arc::strong_count(stack) == 1;
        let unread: Vec<_> = self.layers().outdated_stacks.extract_if(.., is_unread).collect();
        drop(unread);
    }

    /// Whether writes must stop. A failed engine stalls nobody, so that the next write reports the failure.
    fn is_full(&self, layers: &Layers) -> bool {
        let bytes_max = self.options.memtables_max * self.options.memtable_bytes;
        layers.failure.is_none() && layers.backlog_bytes() >= bytes_max
    }

    /// Locks the layers for a write of this size, and applies any write stall: by blocking, or else through the
    /// throttle.
    pub(super) fn layers_to_change(
        &self,
        action: &'static str,
        bytes: usize,
    ) -> Result<MutexGuard<'_, Layers>, EngineError> {
        let mut layers = self.layers();
        let delay = layers.delay(bytes, self.options.memtable_bytes);
        let runs = layers.tables.levels[0].runs;
        let memtables = layers.backlog_bytes() / self.options.memtable_bytes;
        self.tree.compactions.written(runs, !delay.is_zero());
        self.tree.flushes.written(memtables, !delay.is_zero());
        if !delay.is_zero() && !self.options.do_writes_wait {
            self.throttle.owe(delay);
        } else if !delay.is_zero() {
            let waited = self.flushed.wait_timeout(layers, delay);
            (layers, _) = waited.unwrap_or_else(PoisonError::into_inner);
        }
        while self.options.do_writes_wait && self.is_full(&layers) {
            layers = wait(&self.flushed, layers);
        }
        layers.check(action)?;
        Ok(layers)
    }

    /// Counts a change, and wakes the flush thread if a flush is due.
    pub(super) fn changed(&self, mut layers: MutexGuard<'_, Layers>) {
        layers.written.changes += 1;
        self.last_batch.store(layers.written.batch.0, Ordering::Release);
        self.throttle.set_stopped(self.is_full(&layers));
        if !layers.is_flush_requested && layers.is_flush_due(self.options.memtable_bytes) {
            layers.is_flush_requested = true;
            self.to_flush.notify_one();
        }
    }

    /// Like `changed`, for a write batch. Returns the batch's number.
    pub(super) fn end_batch(&self, mut layers: MutexGuard<'_, Layers>) -> BatchSeq {
        layers.written.batch.0 += 1;
        let batch = layers.written.batch;
        self.changed(layers);
        batch
    }

    pub(super) fn request_flush(&self, layers: &mut Layers) {
        layers.wanted = layers.written.changes;
        self.to_flush.notify_one();
    }

    /// Blocks until everything written so far is durable.
    pub(super) fn make_durable(&self) -> Result<(), EngineError> {
        let mut layers = self.layers();
        let written = layers.written.changes;
        self.request_flush(&mut layers);
        while layers.flushed.changes < written {
            layers.check("make durable")?;
            layers = wait(&self.flushed, layers);
        }
        layers.check("make durable")
    }

    pub(super) fn durable_batch(&self) -> BatchSeq {
        BatchSeq(self.durable_batch.load(Ordering::Acquire))
    }

    pub(super) fn last_batch(&self) -> BatchSeq {
        BatchSeq(self.last_batch.load(Ordering::Acquire))
    }

    /// Waits until a flush is due, and seals the active memtable. Returns `None` if the engine is closed.
    pub(super) fn next_flush(&self) -> Option<Flush> {
        let next = self.options.new_memtable();
        let mut layers = self.layers();
        let (mut seen, mut idle_ticks) = (0, 0);
        while !self.space.is_closing() {
            let is_large = layers.is_flush_due(self.options.memtable_bytes);
            let is_left = layers.written != layers.flushed;
            let idle_after = if self.space.is_short() { 1 } else { IDLE_AFTER };
            if is_large || layers.wanted > layers.flushed.changes || is_left && idle_ticks >= idle_after {
                layers.activate(next);
                self.refresh_readers(&mut layers);
                return Some(layers.flush());
            }
            layers.is_flush_requested = false;
            if layers.written.changes != seen {
                (seen, idle_ticks) = (layers.written.changes, 0);
            }
            let waited = self.to_flush.wait_timeout(layers, TICK);
            let (guard, timeout) = waited.unwrap_or_else(PoisonError::into_inner);
            layers = guard;
            if timeout.timed_out() {
                idle_ticks += 1;
                drop(layers);
                self.free_outdated();
                (self.options.tidy)();
                layers = self.layers();
            }
        }
        None
    }

    /// Waits for a compaction request, at most one tick. Returns false if the engine is closed.
    pub(super) fn next_compaction(&self) -> bool {
        let is_idle = |layers: &mut Layers| !layers.is_compaction_requested && !self.space.is_closing();
        let waited = self.to_compact.wait_timeout_while(self.layers(), TICK, is_idle);
        waited
            .unwrap_or_else(PoisonError::into_inner)
            .0
            .is_compaction_requested = false;
        !self.space.is_closing()
    }

    pub(super) fn request_compaction(&self, layers: &mut Layers) {
        layers.is_compaction_requested = true;
        self.to_compact.notify_one();
    }

    /// Publishes the tree's current tables to readers, and retires the memtables of `flush`, which they now contain.
    pub(super) fn publish(&self, flush: Option<Flush>) -> Result<(), EngineError> {
        let mut retired = locked(&self.retired);
        let before = Arc::clone(&self.layers().tables);
        let tables = Arc::new(self.tree.tables(Some(&before))?);
        let mut tombstone_ranges = Arc::clone(&self.layers().tombstone_ranges);
        if let Some(flush) = &flush {
            tombstone_ranges = Arc::new(flush.memtables.iter().fold(
                TombstoneRanges::clone(&tombstone_ranges),
                TombstoneRanges::after_flush,
            ));
        }
        let mut layers = self.layers();
        (layers.tables, layers.tombstone_ranges) = (tables, tombstone_ranges);
        retired.push(before);
        if let Some(flush) = &flush {
            layers.finish_flush(flush, self.options.recent_bytes);
            self.durable_batch.store(flush.up_to.batch.0, Ordering::Release);
            self.throttle.set_stopped(self.is_full(&layers));
            self.flushed.notify_all();
            self.request_compaction(&mut layers);
        }
        if layers.delay(1, self.options.memtable_bytes).is_zero() {
            self.throttle.forgive();
        }
        self.refresh_readers(&mut layers);
        drop((layers, retired, flush));
        self.free_outdated();
        self.tree.forget_old_versions()
    }

    /// Deletes the files of versions that nobody reads any more, and the output of aborted work. The compaction thread
    /// does this, so that a reader never waits for the deletion of a large file.
    pub(super) fn delete_files(&self) -> Result<(), EngineError> {
        self.free_outdated();
        let mut retired = locked(&self.retired);
        let is_read = |tables: &mut Arc<Tables>| Arc::strong_count(tables) > 1;
        let unread: Vec<_> = retired.extract_if(.., |tables| !is_read(tables)).collect();
        let mut held = retired.clone();
        held.push(Arc::clone(&self.layers().tables));
        drop(retired);
        let mut unread = VecDeque::from(unread);
        while let Some(tables) = unread.pop_front() {
            let others: Vec<_> = held.iter().chain(&unread).cloned().collect();
            let gone = tables.files_not_in(&others);
            if !self.space.is_short() {
                let files = gone
                    .iter()
                    .flat_map(|path| File::options().write(true).open(path));
                files.for_each(|file| self.shrinker.take(file));
            }
            drop(tables);
        }
        self.tree.remove_leftovers(&held)
    }

    /// Fails the engine: all later writes fail, and all waiters are woken.
    pub(super) fn fail(&self, reason: String) {
        self.layers().failure.get_or_insert(reason);
        self.throttle.set_stopped(false);
        for waiting in [&self.to_flush, &self.to_compact, &self.flushed] {
            waiting.notify_all();
        }
    }
}

fn wait<'a>(condition: &Condvar, layers: MutexGuard<'a, Layers>) -> MutexGuard<'a, Layers> {
    condition.wait(layers).unwrap_or_else(PoisonError::into_inner)
}

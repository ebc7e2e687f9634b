//! What the engine's threads share: the memtables, the tables below them, and what is due.
//!
//! One mutex guards the list of layers, and puts batches in order: nobody reads a disk, writes to one or frees much memory
//! while holding it. Readers do not take it. They are shown a copy of the list, in which memtables and tables are exchanged
//! together, so that none misses a change between them.

use std::collections::VecDeque;
use std::fs::File;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;

use super::LsmOptions;
use super::dropping::Dropping;
use super::locks::{Padded, locked, read, write};
use super::memtable::Memtable;
use super::room::Room;
use super::throttle::Throttle;
use super::tree::{Tables, Tree};
use super::view::{Current, Stack};
use super::voids::Voids;
use crate::disk::Shrinker;
use crate::engine::{BatchSeq, EngineError};

/// Memtables in memory, in sizes of one, from which on writes wait for the disk.
const HELD_BACK_FROM: usize = 32;
/// Writes are slowed beyond so many memtables, and so many runs in the first level, at each of which reads have to look.
const SLOWED_FROM_MEMTABLES: usize = 6;
const SLOWED_FROM_RUNS: usize = 20;
/// What each of those beyond adds to the time of a byte: 4 ms a MiB.
const DELAY_NS: usize = 4;
/// What a single batch adds at most.
const DELAY_MAX: Duration = Duration::from_millis(40);
/// So many memtables of prepared batches are flushed, however small they are.
const SEALED_MAX: usize = 8;
/// Locks behind which readers find the layers. Handles take them in turn, so that workers do not share a cache line.
const WINDOWS: usize = 8;
/// Memtables that stay after they were flushed, however small they are: each costs every read a look.
pub(super) const RECENT_MAX: usize = 16;
/// How often the threads check for work that nobody asks for.
pub(super) const TICK: Duration = Duration::from_secs(1);
/// After so many ticks without a change, what is in memory goes to the tables: deletes may be small and free much.
const IDLE_AFTER: u32 = 5;

/// Counts what was written since the engine was opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Written {
    /// Batches, loads and removals.
    pub(super) changes: u64,
    pub(super) batch: BatchSeq,
}

pub(super) struct Layers {
    /// Takes changes.
    active: Arc<Memtable>,
    /// Oldest first.
    sealed: Vec<Arc<Memtable>>,
    /// The large prepared batches in those: the changes that were written before each, and its bytes.
    pub(super) prepared: Vec<(u64, usize)>,
    /// The tables have these already. The newest ones stay for reads of single keys. Oldest first.
    recent: VecDeque<Arc<Memtable>>,
    pub(super) tables: Arc<Tables>,
    /// Those of the tables.
    voids: Arc<Voids>,
    /// What readers were shown before, and snapshots may still read. The engine's threads free it.
    outdated: Vec<Arc<Current>>,
    outdated_stacks: Vec<Arc<Stack>>,
    pub(super) written: Written,
    /// What is durable.
    flushed: Written,
    /// Somebody waits until so many changes are.
    wanted: u64,
    pub(super) dropping: Vec<Dropping>,
    is_flush_asked: bool,
    is_merge_asked: bool,
    /// Why a thread of the engine has ended. Nothing is accepted any more.
    failure: Option<String>,
}

/// Memtables that go to the tables as one.
pub(super) struct Flush {
    /// Oldest first.
    pub(super) memtables: Vec<Arc<Memtable>>,
    /// Everything up to here is in them, or durable already.
    up_to: Written,
}

impl Flush {
    pub(super) fn bytes(&self) -> u64 {
        self.memtables
            .iter()
            .map(|memtable| memtable.bytes() as u64)
            .sum()
    }
}

impl Layers {
    /// What the tables do not have, newest first.
    pub(super) fn memtables(&self) -> impl Iterator<Item = &Arc<Memtable>> {
        std::iter::once(&self.active).chain(self.sealed.iter().rev())
    }

    pub(super) fn unflushed_bytes(&self) -> usize {
        self.memtables().map(|memtable| memtable.bytes()).sum()
    }

    /// What shows that the disk does not keep up. A single huge batch does not, and must neither stop other shards nor
    /// make its flush take the disk from them.
    fn backlog_bytes(&self) -> usize {
        let largest = self.prepared.iter().map(|(_, bytes)| *bytes).max();
        self.unflushed_bytes().saturating_sub(largest.unwrap_or(0))
    }

    /// How long a write of so many bytes waits, so that flushes and merges catch up before writes must stop.
    pub(super) fn delay(&self, bytes: usize, memtable_bytes: usize) -> Duration {
        let memtables = (self.backlog_bytes() / memtable_bytes).saturating_sub(SLOWED_FROM_MEMTABLES);
        let runs = self.tables.levels[0].runs.saturating_sub(SLOWED_FROM_RUNS);
        Duration::from_nanos(((memtables + runs) * bytes * DELAY_NS) as u64).min(DELAY_MAX)
    }

    /// Applies a batch, in which `None` deletes.
    pub(super) fn write<'a>(&mut self, changes: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone) {
        if !self.dropping.is_empty() {
            let puts = changes.clone().filter(|(_, value)| value.is_some());
            puts.for_each(|(key, _)| self.note_put(key));
        }
        self.active.write(changes);
    }

    /// Puts a memtable above all others.
    pub(super) fn go_on_with(&mut self, memtable: Arc<Memtable>) {
        let before = std::mem::replace(&mut self.active, memtable);
        let is_of_use = before.len() > 0 || !read(&before.voids).is_empty();
        self.sealed.extend(is_of_use.then_some(before));
    }

    fn is_flush_due(&self, memtable_bytes: usize) -> bool {
        self.unflushed_bytes() >= memtable_bytes || self.sealed.len() >= SEALED_MAX
    }

    fn current(&self) -> Arc<Current> {
        let stack = Stack {
            memtables: self.memtables().cloned().collect(),
            tables: Arc::clone(&self.tables),
            voids: Arc::clone(&self.voids),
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

    fn have_flushed(&mut self, flush: &Flush, recent_bytes: usize) {
        self.flushed = flush.up_to;
        self.prepared.retain(|(before, _)| *before >= flush.up_to.changes);
        let flushed = self.sealed.drain(..flush.memtables.len());
        if !self.dropping.is_empty() {
            // Keys that are dropped in the tables must not show here.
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

    /// Only what the tables do not have stays in memory. Returns how many memtables go.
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
    windows: [Padded<RwLock<Arc<Current>>>; WINDOWS],
    /// Copies of what `layers` says, for workers that only read.
    last_batch: AtomicU64,
    durable_batch: AtomicU64,
    pub(super) throttle: Throttle,
    /// There may be something to flush.
    to_flush: Condvar,
    /// There may be something to merge.
    to_merge: Condvar,
    /// More is durable, or never will be.
    flushed: Condvar,
    pub(super) tree: Tree,
    pub(super) room: Arc<Room>,
    pub(super) options: LsmOptions,
    /// Earlier versions of the tables, which snapshots may still read. Locked by whoever publishes another one.
    retired: Mutex<Vec<Arc<Tables>>>,
    shrinker: Shrinker,
}

impl Shared {
    pub(super) fn new(
        tree: Tree,
        room: Arc<Room>,
        options: LsmOptions,
        shrinker: Shrinker,
    ) -> Result<Self, EngineError> {
        let layers = Layers {
            active: options.new_memtable(),
            sealed: Vec::new(),
            prepared: Vec::new(),
            recent: VecDeque::new(),
            tables: Arc::new(tree.tables(None)?),
            voids: Arc::default(),
            outdated: Vec::new(),
            outdated_stacks: Vec::new(),
            written: Written::default(),
            flushed: Written::default(),
            wanted: 0,
            dropping: Vec::new(),
            is_flush_asked: false,
            is_merge_asked: true,
            failure: None,
        };
        let current = layers.current();
        Ok(Self {
            windows: std::array::from_fn(|_| Padded(RwLock::new(Arc::clone(&current)))),
            last_batch: 0.into(),
            durable_batch: 0.into(),
            throttle: Throttle::new(),
            layers: Mutex::new(layers),
            to_flush: Condvar::new(),
            to_merge: Condvar::new(),
            flushed: Condvar::new(),
            tree,
            room,
            options,
            retired: Mutex::default(),
            shrinker,
        })
    }

    pub(super) fn layers(&self) -> MutexGuard<'_, Layers> {
        locked(&self.layers)
    }

    /// The layers for a reader, which must not wait for the disk while it holds them.
    #[inline]
    pub(super) fn current(&self, handle: usize) -> RwLockReadGuard<'_, Arc<Current>> {
        read(&self.windows[handle % WINDOWS].0)
    }

    /// Shows readers the list of layers, all at the same moment. Follows each change of it.
    pub(super) fn show(&self, layers: &mut Layers) {
        let current = layers.current();
        let mut windows = self.windows.each_ref().map(|window| write(&window.0));
        let before = Arc::clone(&windows[0]);
        windows
            .iter_mut()
            .for_each(|window| **window = Arc::clone(&current));
        drop(windows);
        layers.outdated_stacks.push(Arc::clone(&before.stack));
        layers.outdated.push(before);
    }

    /// Frees the memtables that nobody reads any more.
    fn free_outdated(&self) {
        let outdated = std::mem::take(&mut self.layers().outdated);
        drop(outdated);
        let is_unread = |stack: &mut Arc<Stack>| Arc::strong_count(stack) == 1;
        let unread: Vec<_> = self.layers().outdated_stacks.extract_if(.., is_unread).collect();
        drop(unread);
    }

    /// Whether memory takes no more. A failed engine holds nobody back: the next write reports the failure.
    fn is_full(&self, layers: &Layers) -> bool {
        layers.failure.is_none() && layers.backlog_bytes() >= HELD_BACK_FROM * self.options.memtable_bytes
    }

    /// The layers for a change of so many bytes. If writes wait, then until there is memory for it.
    pub(super) fn layers_to_change(
        &self,
        action: &'static str,
        bytes: usize,
    ) -> Result<MutexGuard<'_, Layers>, EngineError> {
        let mut layers = self.layers();
        let delay = layers.delay(bytes, self.options.memtable_bytes);
        let runs = layers.tables.levels[0].runs;
        let memtables = layers.backlog_bytes() / self.options.memtable_bytes;
        self.tree.merges.written(runs, !delay.is_zero());
        self.tree.flushes.written(memtables, !delay.is_zero());
        if !delay.is_zero() && !self.options.do_writes_wait {
            self.throttle.owe(delay);
        } else if !delay.is_zero() {
            (layers, _) = self
                .flushed
                .wait_timeout(layers, delay)
                .unwrap_or_else(PoisonError::into_inner);
        }
        while self.options.do_writes_wait && self.is_full(&layers) {
            layers = wait(&self.flushed, layers);
        }
        layers.check(action)?;
        Ok(layers)
    }

    /// Notes a change, and has the memtables flushed if they are large.
    pub(super) fn changed(&self, mut layers: MutexGuard<'_, Layers>) {
        layers.written.changes += 1;
        self.last_batch.store(layers.written.batch.0, Ordering::Release);
        self.throttle.set_stopped(self.is_full(&layers));
        if !layers.is_flush_asked && layers.is_flush_due(self.options.memtable_bytes) {
            layers.is_flush_asked = true;
            self.to_flush.notify_one();
        }
    }

    /// The same for a batch, which gets its number.
    pub(super) fn end_batch(&self, mut layers: MutexGuard<'_, Layers>) -> BatchSeq {
        layers.written.batch.0 += 1;
        let batch = layers.written.batch;
        self.changed(layers);
        batch
    }

    pub(super) fn ask_to_flush(&self, layers: &mut Layers) {
        layers.wanted = layers.written.changes;
        self.to_flush.notify_one();
    }

    /// Blocks until everything written so far is durable.
    pub(super) fn make_durable(&self) -> Result<(), EngineError> {
        let mut layers = self.layers();
        let written = layers.written.changes;
        self.ask_to_flush(&mut layers);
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

    /// Waits until memtables are to be flushed. None if the engine is closed.
    pub(super) fn next_flush(&self) -> Option<Flush> {
        let next = self.options.new_memtable();
        let mut layers = self.layers();
        let (mut seen, mut idle_ticks) = (0, 0);
        while !self.room.is_closing() {
            let is_large = layers.is_flush_due(self.options.memtable_bytes);
            let is_left = layers.written != layers.flushed;
            let idle_after = if self.room.is_short() { 1 } else { IDLE_AFTER };
            if is_large || layers.wanted > layers.flushed.changes || is_left && idle_ticks >= idle_after {
                layers.go_on_with(next);
                self.show(&mut layers);
                return Some(layers.flush());
            }
            layers.is_flush_asked = false;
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

    /// Waits until there may be something to merge, for a tick at most. Returns false if the engine is closed.
    pub(super) fn next_merge(&self) -> bool {
        let is_idle = |layers: &mut Layers| !layers.is_merge_asked && !self.room.is_closing();
        let waited = self.to_merge.wait_timeout_while(self.layers(), TICK, is_idle);
        waited.unwrap_or_else(PoisonError::into_inner).0.is_merge_asked = false;
        !self.room.is_closing()
    }

    pub(super) fn ask_to_merge(&self, layers: &mut Layers) {
        layers.is_merge_asked = true;
        self.to_merge.notify_one();
    }

    /// Has readers see the tables as they are now, without the memtables that were flushed to them.
    pub(super) fn publish(&self, flush: Option<Flush>) -> Result<(), EngineError> {
        let mut retired = self.retired();
        let before = Arc::clone(&self.layers().tables);
        let tables = Arc::new(self.tree.tables(Some(&before))?);
        let mut voids = Arc::clone(&self.layers().voids);
        if let Some(flush) = &flush {
            voids = Arc::new(
                flush
                    .memtables
                    .iter()
                    .fold(Voids::clone(&voids), Voids::after_flush),
            );
        }
        let mut layers = self.layers();
        (layers.tables, layers.voids) = (tables, voids);
        retired.push(before);
        if let Some(flush) = &flush {
            layers.have_flushed(flush, self.options.recent_bytes);
            self.durable_batch.store(flush.up_to.batch.0, Ordering::Release);
            self.throttle.set_stopped(self.is_full(&layers));
            self.flushed.notify_all();
            self.ask_to_merge(&mut layers);
        }
        if layers.delay(1, self.options.memtable_bytes).is_zero() {
            self.throttle.forgive();
        }
        self.show(&mut layers);
        drop((layers, retired, flush));
        self.free_outdated();
        self.tree.forget_old_versions()
    }

    fn retired(&self) -> MutexGuard<'_, Vec<Arc<Tables>>> {
        locked(&self.retired)
    }

    /// Deletes the files of versions that nobody reads any more, and of what was given up. For the thread that merges, so
    /// that a reader never does: a large file takes a while.
    pub(super) fn delete_files(&self) -> Result<(), EngineError> {
        self.free_outdated();
        let mut retired = self.retired();
        let is_read = |tables: &mut Arc<Tables>| Arc::strong_count(tables) > 1;
        let unread: Vec<_> = retired.extract_if(.., |tables| !is_read(tables)).collect();
        let mut held = retired.clone();
        held.push(Arc::clone(&self.layers().tables));
        drop(retired);
        let mut unread = VecDeque::from(unread);
        while let Some(tables) = unread.pop_front() {
            let others: Vec<_> = held.iter().chain(&unread).cloned().collect();
            let gone = tables.files_not_in(&others);
            if !self.room.is_short() {
                let files = gone
                    .iter()
                    .flat_map(|path| File::options().write(true).open(path));
                files.for_each(|file| self.shrinker.take(file));
            }
            drop(tables);
        }
        self.tree.remove_leftovers(&held)
    }

    /// Nothing is accepted any more, and nobody waits.
    pub(super) fn fail(&self, reason: String) {
        self.layers().failure.get_or_insert(reason);
        self.throttle.set_stopped(false);
        for waiting in [&self.to_flush, &self.to_merge, &self.flushed] {
            waiting.notify_all();
        }
    }
}

fn wait<'a>(condition: &Condvar, layers: MutexGuard<'a, Layers>) -> MutexGuard<'a, Layers> {
    condition.wait(layers).unwrap_or_else(PoisonError::into_inner)
}

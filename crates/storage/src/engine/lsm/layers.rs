//! What the engine's threads share: the memtables, the tables below them, and what is due.
//!
//! One mutex guards the list of layers and is held for moments only: nobody reads a disk, writes to one or frees much
//! memory meanwhile. Memtables and tables are exchanged together, so no reader misses a change between them.

use std::collections::VecDeque;
use std::fs::File;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;

use super::LsmOptions;
use super::dropping::Dropping;
use super::memtable::Memtable;
use super::merge::Changes;
use super::room::Room;
use super::tree::{Tables, Tree};
use crate::disk::Shrinker;
use crate::engine::{BatchSeq, EngineError};

/// Memtables in memory, in sizes of one, from which on writes wait for the disk.
const HELD_BACK_FROM: usize = 32;
/// Writes are slowed beyond so many memtables, and so many runs in the first level, at each of which reads have to look.
const SLOWED_FROM_MEMTABLES: usize = 6;
const SLOWED_FROM_RUNS: usize = 20;
/// What each of those beyond adds to the time of a byte: 4 ms a MiB.
const DELAY_NS: usize = 4;
/// The writer drives Raft, so this is well below an election timeout.
const DELAY_MAX: Duration = Duration::from_millis(40);
/// Memtables with more changes are not joined: that takes a millisecond.
const JOINED_MAX: usize = 4_000;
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
    /// Takes changes, while nobody else refers to it.
    active: Arc<Memtable>,
    /// Oldest first.
    sealed: Vec<Arc<Memtable>>,
    /// So many of them are on their way to the tables.
    flushing: usize,
    /// The tables have these already. The newest ones stay for reads of single keys. Oldest first.
    recent: VecDeque<Arc<Memtable>>,
    pub(super) tables: Arc<Tables>,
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

    /// How long a write of so many bytes waits, so that flushes and merges catch up before writes must stop.
    pub(super) fn delay(&self, bytes: usize, memtable_bytes: usize) -> Duration {
        let memtables = (self.unflushed_bytes() / memtable_bytes).saturating_sub(SLOWED_FROM_MEMTABLES);
        let runs = self.tables.levels[0].runs.saturating_sub(SLOWED_FROM_RUNS);
        Duration::from_nanos(((memtables + runs) * bytes * DELAY_NS) as u64).min(DELAY_MAX)
    }

    /// A key's newest change in memory.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<Bytes>> {
        let mut memtables = self.memtables().chain(self.recent.iter().rev());
        let found = memtables.find_map(|memtable| memtable.get(key));
        found.map(|value| value.map(Bytes::copy_from_slice))
    }

    /// `None` deletes.
    pub(super) fn put(&mut self, key: &[u8], value: Option<&[u8]>) {
        if value.is_some() {
            self.dropping
                .iter_mut()
                .for_each(|dropping| dropping.written(key));
        }
        self.writable().put(key, value);
    }

    /// The memtable that takes changes. A snapshot keeps the one that it has as it is, and another follows.
    fn writable(&mut self) -> &mut Memtable {
        if Arc::get_mut(&mut self.active).is_none() {
            self.seal_active();
        }
        Arc::get_mut(&mut self.active).expect("nobody else refers to it")
    }

    /// One snapshot after another would leave a long row of small memtables. So a new one is joined with the one before
    /// it, unless that is more than twice as large: each change is copied a few times at most.
    fn seal_active(&mut self) {
        let mut newest = std::mem::take(&mut self.active);
        while self.sealed.len() > self.flushing
            && newest.len() <= JOINED_MAX
            && let Some(before) = self
                .sealed
                .pop_if(|before| before.len() <= JOINED_MAX.min(2 * newest.len()))
        {
            let mut changes = Changes::new([newest, before].into_iter(), b"", b"", false);
            let mut joined = Memtable::default();
            while let Some(change) = changes.next() {
                joined.put(changes.key(change), changes.value(change));
                changes.pass(change);
            }
            newest = Arc::new(joined);
        }
        self.sealed.push(newest);
    }

    fn begin_flush(&mut self) -> Flush {
        if self.active.len() > 0 {
            let active = std::mem::take(&mut self.active);
            self.sealed.push(active);
        }
        self.flushing = self.sealed.len();
        Flush {
            memtables: self.sealed.clone(),
            up_to: self.written,
        }
    }

    /// Returns the memtables that no read needs any more, since freeing them takes a while.
    #[must_use]
    fn have_flushed(&mut self, flush: &Flush, recent_bytes: usize) -> Vec<Arc<Memtable>> {
        self.flushed = flush.up_to;
        self.flushing = 0;
        let flushed = self.sealed.drain(..flush.memtables.len());
        if !self.dropping.is_empty() {
            // Keys that are dropped in the tables must not show here.
            return flushed.collect();
        }
        self.recent.extend(flushed);
        let mut bytes: usize = self.recent.iter().map(|memtable| memtable.bytes()).sum();
        let mut gone = Vec::new();
        while (bytes > recent_bytes || self.recent.len() > RECENT_MAX)
            && let Some(memtable) = self.recent.pop_front()
        {
            bytes -= memtable.bytes();
            gone.push(memtable);
        }
        gone
    }

    /// Only what the tables do not have stays in memory.
    #[must_use]
    pub(super) fn forget_recent(&mut self) -> VecDeque<Arc<Memtable>> {
        std::mem::take(&mut self.recent)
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
    pub(super) fn new(tree: Tree, room: Arc<Room>, options: LsmOptions, shrinker: Shrinker) -> Self {
        let layers = Layers {
            active: Arc::default(),
            sealed: Vec::new(),
            flushing: 0,
            recent: VecDeque::new(),
            tables: Arc::new(tree.tables()),
            written: Written::default(),
            flushed: Written::default(),
            wanted: 0,
            dropping: Vec::new(),
            is_flush_asked: false,
            is_merge_asked: true,
            failure: None,
        };
        Self {
            layers: Mutex::new(layers),
            to_flush: Condvar::new(),
            to_merge: Condvar::new(),
            flushed: Condvar::new(),
            tree,
            room,
            options,
            retired: Mutex::default(),
            shrinker,
        }
    }

    pub(super) fn layers(&self) -> MutexGuard<'_, Layers> {
        // A panic under the lock leaves a batch half applied. It unwinds the thread that drives the store.
        self.layers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The layers for a change of so many bytes, once there is memory for it.
    pub(super) fn layers_to_change(
        &self,
        action: &'static str,
        bytes: usize,
    ) -> Result<MutexGuard<'_, Layers>, EngineError> {
        let mut layers = self.layers();
        let delay = layers.delay(bytes, self.options.memtable_bytes);
        let runs = layers.tables.levels[0].runs;
        let memtables = layers.unflushed_bytes() / self.options.memtable_bytes;
        self.tree.merges.written(runs, !delay.is_zero());
        self.tree.flushes.written(memtables, !delay.is_zero());
        if !delay.is_zero() {
            (layers, _) = self
                .flushed
                .wait_timeout(layers, delay)
                .unwrap_or_else(PoisonError::into_inner);
        }
        let held_back_from = HELD_BACK_FROM * self.options.memtable_bytes;
        while layers.failure.is_none() && layers.unflushed_bytes() >= held_back_from {
            layers = wait(&self.flushed, layers);
        }
        layers.check(action)?;
        Ok(layers)
    }

    /// Notes a change, and has the memtables flushed if they are large.
    pub(super) fn changed(&self, mut layers: MutexGuard<'_, Layers>) {
        layers.written.changes += 1;
        if !layers.is_flush_asked && layers.unflushed_bytes() >= self.options.memtable_bytes {
            layers.is_flush_asked = true;
            self.to_flush.notify_one();
        }
    }

    /// Blocks until everything written so far is durable.
    pub(super) fn make_durable(&self) -> Result<(), EngineError> {
        let mut layers = self.layers();
        let written = layers.written.changes;
        layers.wanted = layers.wanted.max(written);
        self.to_flush.notify_one();
        while layers.flushed.changes < written {
            layers.check("make durable")?;
            layers = wait(&self.flushed, layers);
        }
        layers.check("make durable")
    }

    pub(super) fn durable_batch(&self) -> BatchSeq {
        self.layers().flushed.batch
    }

    /// Waits until memtables are to be flushed. None if the engine is closed.
    pub(super) fn next_flush(&self) -> Option<Flush> {
        let mut layers = self.layers();
        let (mut seen, mut idle_ticks) = (0, 0);
        while !self.room.is_closing() {
            let is_large = layers.unflushed_bytes() >= self.options.memtable_bytes;
            let is_left = layers.written != layers.flushed;
            let idle_after = if self.room.is_short() { 1 } else { IDLE_AFTER };
            if is_large || layers.wanted > layers.flushed.changes || is_left && idle_ticks >= idle_after {
                return Some(layers.begin_flush());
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
        let tables = Arc::new(self.tree.tables());
        let mut layers = self.layers();
        retired.push(std::mem::replace(&mut layers.tables, tables));
        let mut gone = Vec::new();
        if let Some(flush) = &flush {
            gone = layers.have_flushed(flush, self.options.recent_bytes);
            self.flushed.notify_all();
            self.ask_to_merge(&mut layers);
        }
        drop((layers, retired));
        drop((gone, flush));
        self.tree.forget_old_versions()
    }

    fn retired(&self) -> MutexGuard<'_, Vec<Arc<Tables>>> {
        self.retired.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Deletes the files of versions that nobody reads any more, and of what was given up. For the thread that merges, so
    /// that a reader never does: a large file takes a while.
    pub(super) fn delete_files(&self) -> Result<(), EngineError> {
        let mut retired = self.retired();
        let is_read = |tables: &mut Arc<Tables>| Arc::strong_count(tables) > 1;
        let unread: Vec<_> = retired.extract_if(.., |tables| !is_read(tables)).collect();
        let mut held = retired.clone();
        held.push(Arc::clone(&self.layers().tables));
        drop(retired);
        let mut unread = VecDeque::from(unread);
        while let Some(tables) = unread.pop_front() {
            let others: Vec<_> = held.iter().chain(&unread).cloned().collect();
            let gone = self.tree.retire(&tables, &others);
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
        for waiting in [&self.to_flush, &self.to_merge, &self.flushed] {
            waiting.notify_all();
        }
    }
}

fn wait<'a>(condition: &Condvar, layers: MutexGuard<'a, Layers>) -> MutexGuard<'a, Layers> {
    condition.wait(layers).unwrap_or_else(PoisonError::into_inner)
}

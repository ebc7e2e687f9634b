//! An in-memory engine for the simulator: a plain ordered map that loses as much in a crash as the contract allows.
//!
//! A [`ModelDisk`] outlives the engines opened on it. It holds the durable state and, in order, everything written
//! since. Dropping the engine simulates a killed process: nothing is lost. [`ModelDisk::crash`] simulates a power loss.
//! Of the writes since the last completed [`Durability::make_durable`] it keeps:
//!
//! - a prefix of the batches, whose length the seed decides;
//! - every bulk load that precedes a kept batch, and any subset of the pairs of other loads;
//! - any subset of the deletions of [`Engine::drop_range`], whether or not the surrounding batches are kept.
//!
//! No real engine behaves as badly. The model is deterministic: the same calls and seeds give the same bytes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use quorate_random::SplitMix64;

use super::{
    BatchSeq, Bounds, Durability, Engine, EngineError, Pair, Pairs, Seen, View, WriteBatch, bounds,
    check_ascending, check_key,
};

type Map = BTreeMap<Bytes, Bytes>;

/// What happens to a write that fails by an injected fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FailedWrite {
    /// It left no trace.
    Lost,
    /// The write took effect like any other unsynced write, and is visible when the engine is reopened.
    Kept,
}

/// The storage of a [`ModelEngine`], which outlives it. Clones share the same storage.
#[derive(Clone, Debug, Default)]
pub struct ModelDisk {
    state: Arc<Mutex<DiskState>>,
}

#[derive(Debug, Default)]
struct DiskState {
    durable: Map,
    /// The operations that are not durable yet, oldest first.
    pending: Vec<Op>,
    /// Incremented at each open and crash. A handle with an older number belongs to a dead process.
    incarnation: u64,
    is_open: bool,
    /// A write or a sync failed since the last open: nothing more is accepted.
    has_failed: bool,
    is_behind: bool,
    is_congested: bool,
    /// Simulates cache misses: one in this many non-blocking reads is postponed, chosen by this generator.
    cold: Option<(u64, SplitMix64)>,
    waiting_reads: u64,
    rows_scanned: u64,
    /// Whether the flush that has begun makes progress, and how often any was seen to.
    is_flush_moving: bool,
    flush_progress: u64,
    /// The value at which [`Engine::read_progress`] stands still, while a read hangs.
    hanging_read: Option<u64>,
    /// Reads of keys with this suffix panic.
    poison: Option<&'static [u8]>,
    /// Fails the write at which the countdown reaches zero.
    write_fault: Option<(u64, FailedWrite)>,
    /// Fails the "make durable" at which the countdown reaches zero.
    durable_fault: Option<u64>,
    /// The length of `pending` when the "make durable" in progress began.
    begun: Option<usize>,
}

#[derive(Clone, Debug)]
enum Op {
    Batch(Vec<(Bytes, Option<Bytes>)>),
    Load(Vec<Pair>),
    Drop(Vec<Bytes>),
}

impl Op {
    fn apply_to(&self, map: &mut Map) {
        match self {
            Op::Batch(changes) => {
                for (key, value) in changes {
                    match value {
                        Some(value) => map.insert(key.clone(), value.clone()),
                        None => map.remove(key),
                    };
                }
            }
            Op::Load(pairs) => map.extend(pairs.iter().cloned()),
            Op::Drop(keys) => {
                for key in keys {
                    map.remove(key);
                }
            }
        }
    }
}

impl ModelDisk {
    /// The message of a panic that [`ModelDisk::panic_at_reads_of`] has asked for.
    pub const INJECTED_PANIC: &str = "injected panic";

    /// An empty disk.
    pub fn new() -> Self {
        Self::default()
    }

    /// Power loss. Engines open on this disk fail from now on; the next one finds what the seed left, as the
    /// module describes, and all of that is durable.
    pub fn crash(&self, seed: u64) {
        let mut state = self.lock();
        let mut rng = SplitMix64::new(seed);
        let batches = state
            .pending
            .iter()
            .filter(|op| matches!(op, Op::Batch(_)))
            .count() as u64;
        // The two ends are the likeliest to find a mistake, so they get half of the seeds.
        let kept = match rng.below(4) {
            0 => 0,
            1 => batches,
            _ => rng.below(batches + 1),
        };
        let pending = std::mem::take(&mut state.pending);
        let mut seen = 0;
        for mut op in pending {
            match &mut op {
                Op::Batch(_) => {
                    seen += 1;
                    if seen > kept {
                        continue;
                    }
                }
                Op::Load(pairs) => {
                    if seen >= kept {
                        keep_some(pairs, &mut rng);
                    }
                }
                Op::Drop(keys) => keep_some(keys, &mut rng),
            }
            op.apply_to(&mut state.durable);
        }
        state.incarnation += 1;
        state.is_open = false;
        state.has_failed = false;
        state.begun = None;
    }

    /// Starts a "make durable", which the next call of [`Durability::make_durable`] completes. It covers the writes up
    /// to now and none made in between, which is all that the contract promises.
    pub fn begin_make_durable(&self) {
        let mut state = self.lock();
        state.begun = Some(state.pending.len());
    }

    /// Sets whether [`Engine::read_progress`] stands still. The caller holds up the job that is supposed to hang.
    pub fn set_read_hanging(&self, is_hanging: bool) {
        self.lock().hanging_read = is_hanging.then_some(0);
    }

    /// Sets whether [`Engine::flush_progress`] rises from [`Self::begin_make_durable`] until the writes are durable.
    pub fn set_flush_moving(&self, is_moving: bool) {
        self.lock().is_flush_moving = is_moving;
    }

    /// Sets what [`Engine::is_behind`] returns for engines on this disk.
    pub fn set_behind(&self, is_behind: bool) {
        self.lock().is_behind = is_behind;
    }

    /// Sets what [`Engine::is_congested`] returns for engines on this disk.
    pub fn set_congested(&self, is_congested: bool) {
        self.lock().is_congested = is_congested;
    }

    /// Simulates a cold cache: postpones about one in `one_in` non-blocking reads, or none for 0. A scan may be
    /// postponed halfway.
    pub fn set_cold(&self, one_in: u64, seed: u64) {
        self.lock().cold = (one_in > 0).then(|| (one_in, SplitMix64::new(seed)));
    }

    /// Makes every lookup of a key with this suffix panic, to simulate a bug in the reader. `None` turns that off.
    pub fn panic_at_reads_of(&self, ending: Option<&'static [u8]>) {
        self.lock().poison = ending;
    }

    /// How many rows the scans of snapshots have returned. The simulator lets background jobs take time for them.
    pub fn rows_scanned(&self) -> u64 {
        self.lock().rows_scanned
    }

    fn count_rows<'a>(&'a self, pairs: impl Iterator<Item = Result<Pair, EngineError>> + 'a) -> Pairs<'a> {
        Box::new(pairs.inspect(|_| self.lock().rows_scanned += 1))
    }

    fn get(&self, map: &Map, key: &[u8]) -> Option<Bytes> {
        let is_poisoned = self.lock().poison.is_some_and(|ending| key.ends_with(ending));
        assert!(!is_poisoned, "{}", Self::INJECTED_PANIC);
        map.get(key).cloned()
    }

    /// Decides whether the next non-blocking read is postponed, and if so, how many pairs a scan yields first.
    fn next_cold(&self) -> Option<usize> {
        let mut state = self.lock();
        let (one_in, rng) = state.cold.as_mut()?;
        let pairs_max = if *one_in == 1 { 1 } else { 4 };
        (rng.below(*one_in) == 0).then(|| rng.below(pairs_max) as usize)
    }

    fn try_get(&self, map: &Map, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        match self.next_cold() {
            Some(_) => Err(EngineError::would_block()),
            None => Ok(self.get(map, key)),
        }
    }

    /// Skips the keys that are cold, and those whose lookup would panic.
    fn peek(&self, map: &Map, keys: &[&[u8]], seen: &mut Seen<'_>) {
        let poison = self.lock().poison;
        for (at, key) in keys.iter().enumerate().rev() {
            if self.next_cold().is_none() && !poison.is_some_and(|ending| key.ends_with(ending)) {
                seen(at, map.get(*key).map(|value| &value[..]));
            }
        }
    }

    fn try_scan<'a>(&self, pairs: Pairs<'a>) -> Pairs<'a> {
        match self.next_cold() {
            Some(warm) => Box::new(pairs.take(warm).chain([Err(EngineError::would_block())])),
            None => pairs,
        }
    }

    /// Fails the `nth` call from now that writes (`write`, `drop_range`, `bulk_load`), counted from 1, and with
    /// it everything until the engine is reopened.
    pub fn fail_write(&self, nth: u64, fate: FailedWrite) {
        self.lock().write_fault = Some((nth, fate));
    }

    /// Fails the `nth` "make durable" from now, counted from 1, and with it everything until the engine is
    /// reopened.
    pub fn fail_make_durable(&self, nth: u64) {
        self.lock().durable_fault = Some(nth);
    }

    /// Writes not yet durable: batches, loads and removals.
    pub fn pending(&self) -> usize {
        self.lock().pending.len()
    }

    // A panic of one simulated process leaves the disk as it was between two operations: each is complete
    // before the lock is released, or has not begun.
    fn lock(&self) -> MutexGuard<'_, DiskState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl DiskState {
    /// Whether the handle of `incarnation` may still be used.
    fn check(&self, action: &'static str, incarnation: u64) -> Result<(), EngineError> {
        if self.incarnation != incarnation || !self.is_open {
            return Err(EngineError::new(
                action,
                "the process that opened this engine is dead",
            ));
        }
        if self.has_failed {
            return Err(EngineError::new(action, "an earlier write failed"));
        }
        Ok(())
    }

    fn push(&mut self, action: &'static str, incarnation: u64, op: &Op) -> Result<(), EngineError> {
        self.check(action, incarnation)?;
        if let Some((countdown, fate)) = &mut self.write_fault {
            *countdown = countdown.saturating_sub(1);
            if *countdown == 0 {
                let fate = *fate;
                self.write_fault = None;
                self.has_failed = true;
                if fate == FailedWrite::Kept {
                    self.pending.push(op.clone());
                }
                return Err(EngineError::new(action, "injected write error"));
            }
        }
        self.pending.push(op.clone());
        Ok(())
    }
}

/// Keeps none of the items, all of them, or each with probability one half.
fn keep_some<T>(items: &mut Vec<T>, rng: &mut SplitMix64) {
    match rng.below(3) {
        0 => items.clear(),
        1 => {}
        _ => items.retain(|_| rng.below(2) == 0),
    }
}

/// An [`Engine`] on a [`ModelDisk`]. Dropping it kills its process: the disk keeps all that was written, and a
/// power loss may still take what was not made durable.
///
/// Clones are handles of the same engine, which is dropped with the last of them.
#[derive(Clone, Debug)]
pub struct ModelEngine {
    disk: ModelDisk,
    incarnation: u64,
    content: Arc<Mutex<Content>>,
}

#[derive(Debug)]
struct Content {
    /// What readers see. Shared with snapshots; copied by the first write that finds one alive.
    map: Arc<Map>,
    last: BatchSeq,
    /// Key and value bytes in `map`.
    bytes: u64,
}

impl ModelEngine {
    /// Opens the engine; fails while another one is open on the same disk.
    pub fn open(disk: &ModelDisk) -> Result<Self, EngineError> {
        let mut state = disk.lock();
        if state.is_open {
            return Err(EngineError::new("open", "the disk is in use"));
        }
        state.incarnation += 1;
        state.is_open = true;
        state.has_failed = false;
        state.begun = None;
        let mut map = state.durable.clone();
        for op in &state.pending {
            op.apply_to(&mut map);
        }
        let bytes = map
            .iter()
            .map(|(key, value)| (key.len() + value.len()) as u64)
            .sum();
        Ok(ModelEngine {
            disk: disk.clone(),
            incarnation: state.incarnation,
            content: Arc::new(Mutex::new(Content {
                map: Arc::new(map),
                last: BatchSeq(0),
                bytes,
            })),
        })
    }

    fn content(&self) -> MutexGuard<'_, Content> {
        self.content.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Iterates over a range as it is now. Each step seeks again, so that the iterator need not borrow the map.
    fn pairs(&self, start: &[u8], end: &[u8], is_reverse: bool) -> Pairs<'static> {
        let map = Arc::clone(&self.content().map);
        let (mut start, mut end) = (start.to_vec(), end.to_vec());
        Box::new(std::iter::from_fn(move || {
            let mut left = map.range::<[u8], Bounds<'_>>(bounds(&start, &end)?);
            let (key, value) = if is_reverse { left.next_back() } else { left.next() }?;
            let passed = if is_reverse { &mut end } else { &mut start };
            passed.clear();
            passed.extend_from_slice(key);
            passed.extend((!is_reverse).then_some(0));
            Some(Ok((key.clone(), value.clone())))
        }))
    }

    fn apply(&mut self, action: &'static str, op: Op) -> Result<(), EngineError> {
        self.disk.lock().push(action, self.incarnation, &op)?;
        let Content { map, bytes, .. } = &mut *self.content();
        let map = Arc::make_mut(map);
        let mut change = |key: Bytes, value: Option<Bytes>| {
            let len = key.len();
            let old = match value {
                Some(value) => {
                    *bytes += (len + value.len()) as u64;
                    map.insert(key, value)
                }
                None => map.remove(&key),
            };
            *bytes -= old.map_or(0, |old| (len + old.len()) as u64);
        };
        match op {
            Op::Batch(changes) => changes.into_iter().for_each(|(key, value)| change(key, value)),
            Op::Load(pairs) => pairs
                .into_iter()
                .for_each(|(key, value)| change(key, Some(value))),
            Op::Drop(keys) => keys.into_iter().for_each(|key| change(key, None)),
        }
        Ok(())
    }
}

impl Drop for ModelEngine {
    fn drop(&mut self) {
        let mut state = self.disk.lock();
        if state.incarnation == self.incarnation && Arc::strong_count(&self.content) == 1 {
            state.is_open = false;
        }
    }
}

fn scan<'a>(
    map: &'a Map,
    start: &[u8],
    end: &[u8],
) -> impl DoubleEndedIterator<Item = Result<Pair, EngineError>> + 'a {
    let range = bounds(start, end).map(|range| map.range::<[u8], Bounds<'_>>(range));
    range
        .into_iter()
        .flatten()
        .map(|(key, value)| Ok((key.clone(), value.clone())))
}

impl View for ModelEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.disk.lock().waiting_reads += 1;
        Ok(self.disk.get(&self.content().map, key))
    }

    fn scan(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.disk.lock().waiting_reads += 1;
        self.pairs(start, end, false)
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.disk.lock().waiting_reads += 1;
        self.pairs(start, end, true)
    }

    fn try_get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.disk.try_get(&self.content().map, key)
    }

    fn peek(&self, keys: &[&[u8]], seen: &mut Seen<'_>) {
        self.disk.peek(&self.content().map, keys, seen);
    }

    fn try_scan(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.disk.try_scan(self.pairs(start, end, false))
    }

    fn try_scan_reverse(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.disk.try_scan(self.pairs(start, end, true))
    }
}

impl Engine for ModelEngine {
    fn write(&mut self, batch: WriteBatch) -> Result<BatchSeq, EngineError> {
        for (key, _) in &batch.changes {
            check_key("write", key)?;
        }
        self.apply("write", Op::Batch(batch.changes))?;
        let mut content = self.content();
        content.last.0 += 1;
        Ok(content.last)
    }

    fn last_batch(&self) -> BatchSeq {
        self.content().last
    }

    fn snapshot(&self) -> super::Snapshot {
        Arc::new(ModelSnapshot {
            disk: self.disk.clone(),
            map: Arc::clone(&self.content().map),
        })
    }

    fn temporaries(&self) -> Option<super::Temporaries> {
        Some(Arc::new(|| Ok(Box::new(Self::open(&ModelDisk::new())?))))
    }

    fn waiting_reads(&self) -> u64 {
        self.disk.lock().waiting_reads
    }

    fn drop_range(&mut self, start: &[u8], end: &[u8], limit: usize) -> Result<bool, EngineError> {
        if bounds(start, end).is_none() {
            return Ok(false);
        }
        let mut found = self.pairs(start, end, false).flatten().map(|(key, _)| key);
        let keys: Vec<Bytes> = found.by_ref().take(limit).collect();
        let more = found.next().is_some();
        drop(found);
        self.apply("drop range", Op::Drop(keys))?;
        Ok(more)
    }

    fn bulk_load(&mut self, pairs: Vec<Pair>) -> Result<(), EngineError> {
        for (key, _) in &pairs {
            check_key("bulk load", key)?;
        }
        check_ascending("bulk load", &pairs)?;
        self.apply("bulk load", Op::Load(pairs))
    }

    fn is_behind(&self) -> bool {
        self.disk.lock().is_behind
    }

    fn is_congested(&self) -> bool {
        self.disk.lock().is_congested
    }

    fn flush_progress(&self) -> u64 {
        let mut state = self.disk.lock();
        state.flush_progress += u64::from(state.is_flush_moving && state.begun.is_some());
        state.flush_progress
    }

    fn read_progress(&self) -> Option<u64> {
        self.disk.lock().hanging_read
    }

    fn durability(&self) -> Box<dyn Durability> {
        Box::new(ModelDurability {
            disk: self.disk.clone(),
            incarnation: self.incarnation,
        })
    }

    fn size_bytes(&self) -> u64 {
        self.content().bytes
    }
}

/// The state of a [`ModelEngine`] at one moment. Survives the engine and its disk's crashes.
#[derive(Clone, Debug)]
struct ModelSnapshot {
    disk: ModelDisk,
    map: Arc<Map>,
}

impl View for ModelSnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.disk.lock().waiting_reads += 1;
        Ok(self.disk.get(&self.map, key))
    }

    fn scan(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.disk.lock().waiting_reads += 1;
        self.disk.count_rows(scan(&self.map, start, end))
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.disk.lock().waiting_reads += 1;
        self.disk.count_rows(scan(&self.map, start, end).rev())
    }

    fn try_get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.disk.try_get(&self.map, key)
    }

    fn peek(&self, keys: &[&[u8]], seen: &mut Seen<'_>) {
        self.disk.peek(&self.map, keys, seen);
    }

    fn try_scan(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.disk.try_scan(Box::new(scan(&self.map, start, end)))
    }

    fn try_scan_reverse(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.disk.try_scan(Box::new(scan(&self.map, start, end).rev()))
    }
}

/// Makes the writes of a [`ModelEngine`] durable. It fails once the engine is dropped.
#[derive(Debug)]
pub struct ModelDurability {
    disk: ModelDisk,
    incarnation: u64,
}

impl Durability for ModelDurability {
    fn make_durable(&mut self) -> Result<(), EngineError> {
        let mut state = self.disk.lock();
        state.check("make durable", self.incarnation)?;
        if let Some(countdown) = &mut state.durable_fault {
            *countdown = countdown.saturating_sub(1);
            if *countdown == 0 {
                state.durable_fault = None;
                state.has_failed = true;
                return Err(EngineError::new("make durable", "injected sync error"));
            }
        }
        let state = &mut *state;
        let covered = state.begun.take().unwrap_or(state.pending.len());
        for op in state.pending.drain(..covered) {
            op.apply_to(&mut state.durable);
        }
        Ok(())
    }
}

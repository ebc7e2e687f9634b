//! The state engine holds applied data.
//!
//! Batches are atomic and ordered. They are durable once [`Durability::make_durable`] has returned. After a crash the
//! engine holds an exact prefix of its batches, with at least those that were made durable, and the Raft log replays
//! the rest. So an engine needs no journal, and may keep batches in memory.
//!
//! | engine | |
//! | --- | --- |
//! | [`LsmEngine`] | the one of a node: a memtable in front of an LSM tree |
//! | [`ModelEngine`] | for the simulator: in memory, and loses as much after a crash as the contract allows |
//!
//! [`suite`] checks the contract and runs on both.
//!
//! Keys have 1 to [`KEY_BYTES_MAX`] bytes; a key of a single zero byte, and those that begin with `00 FE`, are reserved.
//! After an error the state of the engine is unknown, so every later write fails, and its owner stops and opens it again.

mod lsm;
mod model;
pub mod suite;

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

pub use self::lsm::{EngineFigures, LsmEngine, LsmOptions, LsmSnapshot, PreparedBatch};
pub use self::model::{FailedWrite, ModelDisk, ModelDurability, ModelEngine};

/// The longest key.
pub const KEY_BYTES_MAX: usize = u16::MAX as usize;

/// Directories that were taken over from fjall have deletes of this key.
const MARK: &[u8] = &[0];
/// Large values are kept under keys that begin with this.
const OWN: &[u8] = &[0, 0xfe];

/// The number of a batch, counted from 1 since the engine was opened.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct BatchSeq(pub u64);

/// An ordered list of changes, applied atomically. A later change to a key wins.
#[derive(Clone, Debug, Default)]
pub struct WriteBatch {
    /// `None` deletes.
    pub changes: Vec<(Bytes, Option<Bytes>)>,
}

impl WriteBatch {
    fn rows(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> + Clone {
        self.changes
            .iter()
            .map(|(key, value)| (&key[..], value.as_deref()))
    }

    /// The bytes of its keys and values, if the keys are within the contract.
    fn checked_bytes(&self) -> Result<usize, EngineError> {
        self.rows().try_fold(0, |bytes, (key, value)| {
            check_key("write", key)?;
            Ok(bytes + key.len() + value.map_or(0, <[u8]>::len))
        })
    }
}

/// Why the engine failed. The store stops, unless the read is only [postponed](Self::postponed).
#[derive(Debug, thiserror::Error)]
#[error("state engine: {action}: {reason}")]
pub struct EngineError {
    /// What was being done.
    pub action: &'static str,
    /// The engine's error text.
    pub reason: String,
}

impl EngineError {
    const POSTPONED: &str = "a read that would hold the reactor";

    /// What a view returns instead of waiting for the disk or working long. Nothing has failed: whoever made that view
    /// undoes the work, and repeats it on another thread.
    #[cold]
    #[must_use]
    pub fn postponed() -> Self {
        Self::new(Self::POSTPONED, "")
    }

    /// Whether it was made by [`Self::postponed`].
    #[must_use]
    pub fn is_postponed(&self) -> bool {
        self.action == Self::POSTPONED
    }

    pub(crate) fn new(action: &'static str, reason: impl std::fmt::Display) -> Self {
        EngineError {
            action,
            reason: reason.to_string(),
        }
    }
}

/// Keys and their new values. `None` deletes.
pub type Changes = [(Bytes, Option<Bytes>)];

/// One key and its value.
pub type Pair = (Bytes, Bytes);

/// Iteration over `[start, end)`; an empty `end` is the end of the key space.
pub type Pairs<'a> = Box<dyn Iterator<Item = Result<Pair, EngineError>> + 'a>;

/// A view, and changes that lie on top of it. A later change to a key wins.
pub type Layer<'a> = (&'a dyn View, &'a [(Bytes, Option<Bytes>)]);

/// Which rows [`View::surplus`] counts.
pub struct Counted<'a> {
    /// The first of their range.
    pub start: &'a [u8],
    /// The first behind it.
    pub end: &'a [u8],
    /// Whether a row with this value counts.
    pub counts: &'a dyn Fn(&Bytes) -> Result<bool, EngineError>,
    /// All that `counts` depends on besides the value. While it stays the same, a view may reuse the verdicts.
    pub version: [u64; 2],
}

/// Reads at one moment.
pub trait View {
    /// What it consists of, if it shows changes that are not written yet.
    fn layer(&self) -> Option<Layer<'_>> {
        None
    }
    /// How many more such rows it has than the view beneath all its [layers](View::layer).
    fn surplus(&self, _counted: &Counted<'_>) -> Result<i64, EngineError> {
        Ok(0)
    }
    /// The value of a key.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError>;
    /// Keys of `[start, end)` in ascending order.
    fn scan(&self, start: &[u8], end: &[u8]) -> Pairs<'_>;
    /// Keys of `[start, end)` in descending order.
    fn scan_reverse(&self, start: &[u8], end: &[u8]) -> Pairs<'_>;
    /// As [`View::get`], but [postponed](EngineError::postponed) if it needs the disk.
    fn try_get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.get(key)
    }
    /// As [`View::scan`], but [postponed](EngineError::postponed) where it needs the disk or meets many removed rows.
    fn try_scan(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.scan(start, end)
    }
    /// The same for [`View::scan_reverse`].
    fn try_scan_reverse(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.scan_reverse(start, end)
    }
    /// Shows `seen` the positions of changes, and the values that they would replace. It leaves out whatever is not at hand, and
    /// is quicker than a [`View::get`] for each. `seen` must not use the view.
    fn peek(&self, _changes: &Changes, _seen: &mut dyn FnMut(usize, &[u8])) {}
    /// Announces work that reads nothing, but takes as long as reading so many rows. A view with a budget may
    /// [postpone](EngineError::postponed) it.
    fn charge(&self, _rows: u64) -> Result<(), EngineError> {
        Ok(())
    }
}

/// Makes batches durable, on another thread than the one that writes them.
pub trait Durability: Send {
    /// Blocks until everything written before the call is durable: batches, loads and removals.
    ///
    /// Call it once after opening, before telling anybody what the engine holds: some of that may be in the page cache
    /// only.
    fn make_durable(&mut self) -> Result<(), EngineError>;
}

/// A consistent view of an engine that later writes do not change. Any thread can read it.
pub type Snapshot = Arc<dyn View + Send + Sync>;

/// A state engine. Reads through [`View`] see all batches written so far.
///
/// The store holds it as a trait object, so that the store is compiled once for the server and the simulator.
pub trait Engine: View + Send {
    /// Applies a batch. Not durable on return. An empty batch takes a number too.
    fn write(&mut self, batch: WriteBatch) -> Result<BatchSeq, EngineError>;
    /// Applies `prepared` and then `rest`, as one batch. On a node, the time does not depend on the size of `prepared`.
    fn write_prepared(&mut self, prepared: PreparedBatch, rest: WriteBatch) -> Result<BatchSeq, EngineError> {
        self.write(prepared.followed_by(rest))
    }
    /// The last batch written.
    fn last_batch(&self) -> BatchSeq;
    /// A batch up to which all are durable. It moves on by itself as more is written; an engine that does not tell says 0.
    fn durable_batch(&self) -> BatchSeq {
        BatchSeq(0)
    }
    /// A consistent view of this moment.
    fn snapshot(&self) -> Snapshot;
    /// Removes at most `limit` keys of `[start, end)`, and returns whether any may be left. For ranges that nothing
    /// refers to any more. The removal is neither atomic nor ordered with batches, and may go on on another thread. So
    /// the caller repeats this until nothing is left, and writes nothing to the range before that. Several ranges may
    /// be under way at once.
    ///
    /// Until a later [`Durability::make_durable`] completes, a crash may undo the removal of any of the keys,
    /// or keep it although batches written before it are lost. So: make durable the batch that gives the range
    /// up before dropping it, and make the removal durable before loading into the range again.
    fn drop_range(&mut self, start: &[u8], end: &[u8], limit: usize) -> Result<bool, EngineError>;
    /// Loads pairs in ascending key order into a range that nothing refers to yet (snapshot staging).
    /// Ordered before every later batch: once such a batch is durable, so are the pairs. A crash before that
    /// may leave any of them.
    fn bulk_load(&mut self, pairs: Vec<Pair>) -> Result<(), EngineError>;
    /// Whether much is waiting in memory because the disk does not keep up. The store pauses loads until that has
    /// passed, but not batches.
    fn is_behind(&self) -> bool {
        false
    }
    /// Whether the disk is so far behind that batches should wait too, as far as they can. It passes by itself.
    fn is_congested(&self) -> bool {
        false
    }
    /// A handle that makes durable what was written before its call, usable from another thread.
    fn durability(&self) -> Box<dyn Durability>;
    /// Bytes on disk, or in memory for a model; an estimate.
    fn size_bytes(&self) -> u64;
    /// Free bytes of the disk that the engine will need soon, even if nothing more is written: for data that is only in
    /// memory, and for merges. An estimate.
    fn needed_bytes(&self) -> u64 {
        0
    }
    /// Tells the engine whether writes are refused for lack of space. If so, it frees what it can, even where that
    /// would not be worth its cost at other times.
    fn is_short_of_space(&self, _is_short: bool) {}
    /// Lets merges compress the lower levels with LZ4, until the engine is closed. Releases from before cluster version 11
    /// cannot open the directory afterwards.
    fn allow_compression(&self) {}
    /// Reserves free bytes of the disk for others, so that merges leave them.
    fn reserve(&self, _bytes: u64) {}
    /// Free bytes of the engine's disk, if they are known.
    fn available_bytes(&self) -> Option<u64> {
        None
    }
    /// Sizes and counters for metrics.
    fn figures(&self) -> EngineFigures {
        EngineFigures::default()
    }
    /// How many reads of the engine and of its snapshots could have waited for the disk. Only the simulator's engine counts
    /// them, to check that the reactor makes none.
    fn waiting_reads(&self) -> u64 {
        0
    }
}

/// Refuses keys outside of the contract, so that all engines fail alike.
#[inline]
fn check_key(action: &'static str, key: &[u8]) -> Result<(), EngineError> {
    match key {
        [1..=u8::MAX, ..] if key.len() <= KEY_BYTES_MAX => Ok(()),
        _ => check_unusual_key(action, key),
    }
}

#[cold]
fn check_unusual_key(action: &'static str, key: &[u8]) -> Result<(), EngineError> {
    if key.is_empty() || key.len() > KEY_BYTES_MAX {
        return Err(EngineError::new(
            action,
            format!("a key of {} bytes; 1 to {KEY_BYTES_MAX} are allowed", key.len()),
        ));
    }
    if key == MARK || key.starts_with(OWN) {
        return Err(EngineError::new(
            action,
            "a key of a single zero byte, or one that begins with 00 FE, is the engine's own",
        ));
    }
    Ok(())
}

fn check_ascending(action: &'static str, pairs: &[Pair]) -> Result<(), EngineError> {
    if pairs.windows(2).any(|pair| pair[0].0 >= pair[1].0) {
        return Err(EngineError::new(action, "the keys do not ascend"));
    }
    Ok(())
}

type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// Bounds of `[start, end)` for an ordered map; `None` when the range is empty, which some maps refuse.
fn bounds<'a>(start: &'a [u8], end: &'a [u8]) -> Option<Bounds<'a>> {
    if end.is_empty() {
        return Some((Bound::Included(start), Bound::Unbounded));
    }
    (start < end).then_some((Bound::Included(start), Bound::Excluded(end)))
}

//! The state engine: the ordered key-value store that holds the data applied from the Raft log.
//!
//! Write batches are atomic and ordered, and are durable once [`Durability::make_durable`] has returned. After a crash
//! the engine holds an exact prefix of its batches, including all that were made durable, and the Raft log replays the
//! rest. So an engine needs no write-ahead log of its own, and may keep batches in memory.
//!
//! | engine | |
//! | --- | --- |
//! | [`LsmEngine`] | used in production: memtables in front of an LSM tree |
//! | [`ModelEngine`] | used by the simulator: in memory, and loses as much in a crash as the contract allows |
//!
//! [`suite`] is the conformance test for this contract, and runs on both.
//!
//! Keys have 1 to [`KEY_BYTES_MAX`] bytes. The key that is a single zero byte, and keys that begin with `00 FE`, are
//! reserved. After an error the engine's state is unknown, so every later write fails, and the owner must stop and
//! reopen it.

mod lsm;
mod model;
mod size_sample;
mod spill;
pub mod suite;
mod terminated;

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

pub use self::lsm::{EngineFigures, LsmEngine, LsmOptions, LsmSnapshot, PreparedBatch};
pub use self::model::{FailedWrite, ModelDisk, ModelDurability, ModelEngine};
pub use self::size_sample::SizeSample;
pub use self::spill::{Change, Spill, Spilled, Temporaries};
pub use self::terminated::{put_terminated, split_terminated};

/// The longest key.
pub const KEY_BYTES_MAX: usize = u16::MAX as usize;

/// A reserved key: directories that were upgraded from fjall contain tombstones for it.
const MARK: &[u8] = &[0];
/// The prefix of the engine's internal keys, under which large values are stored.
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

    /// Validates the keys, and returns the total size of keys and values.
    fn checked_bytes(&self) -> Result<usize, EngineError> {
        self.rows().try_fold(0, |bytes, (key, value)| {
            check_key("write", key)?;
            Ok(bytes + key.len() + value.map_or(0, <[u8]>::len))
        })
    }
}

/// An engine failure. The store stops on any such error, unless it only says that a read was
/// [postponed](Self::would_block).
#[derive(Clone, Debug, thiserror::Error)]
#[error("state engine: {action}: {reason}")]
pub struct EngineError {
    /// What was being done.
    pub action: &'static str,
    /// The engine's error text.
    pub reason: String,
}

impl EngineError {
    const WOULD_BLOCK: &str = "a read that would hold the reactor";

    /// The error that a non-blocking view returns instead of waiting for the disk or working for long, like
    /// `EWOULDBLOCK`. Nothing has failed: the creator of the view rolls the work back and retries it on a background
    /// thread.
    #[cold]
    #[must_use]
    pub fn would_block() -> Self {
        Self::new(Self::WOULD_BLOCK, "")
    }

    /// Whether it was made by [`Self::would_block`].
    #[must_use]
    pub fn is_would_block(&self) -> bool {
        self.action == Self::WOULD_BLOCK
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

/// Receives from [`View::peek`] the index of a key, and its value or `None` if it has none.
pub type Seen<'a> = dyn FnMut(usize, Option<&[u8]>) + 'a;

/// Receives from [`View::visit`] a key and its value. Returns whether it wants the next pair.
pub type Visitor<'a> = dyn FnMut(&[u8], &[u8]) -> Result<bool, EngineError> + 'a;

/// One key and its value.
pub type Pair = (Bytes, Bytes);

/// Iteration over `[start, end)`; an empty `end` is the end of the key space.
pub type Pairs<'a> = Box<dyn Iterator<Item = Result<Pair, EngineError>> + 'a>;

/// [`View::visit`] for a view that has only an iterator.
///
/// # Errors
///
/// The first error of `pairs` or `visitor`.
pub fn visit_pairs(pairs: Pairs<'_>, visitor: &mut Visitor<'_>) -> Result<(), EngineError> {
    for pair in pairs {
        let (key, value) = pair?;
        if !visitor(&key, &value)? {
            break;
        }
    }
    Ok(())
}

/// A base view, and uncommitted changes on top of it. A later change to a key wins.
pub type Layer<'a> = (&'a dyn View, &'a [(Bytes, Option<Bytes>)]);

/// Selects the rows that [`View::surplus`] counts.
pub struct Counted<'a> {
    /// The start of the key range, inclusive.
    pub start: &'a [u8],
    /// The end of the key range, exclusive.
    pub end: &'a [u8],
    /// Whether a row with this value counts.
    pub counts: &'a dyn Fn(&Bytes) -> Result<bool, EngineError>,
    /// Everything besides the value that `counts` depends on. A view may cache the results while this is unchanged.
    pub version: [u64; 2],
}

/// What the caller of [`View::scan_hinted`] is going to use.
#[derive(Clone, Copy, Debug, Default)]
pub struct ScanHint<'a> {
    /// How many pairs it reads, if there are so many.
    pub pairs: u32,
    /// Describes the pairs that it needs. A view that understands the filter may leave the others out.
    pub filter: Option<&'a [u8]>,
}

/// Read access to an engine, to a snapshot, or to uncommitted changes on top of either.
pub trait View {
    /// If this view overlays uncommitted changes on another view, returns both.
    fn layer(&self) -> Option<Layer<'_>> {
        None
    }
    /// The net number of matching rows that the uncommitted changes of all [layers](View::layer) add to the base view.
    fn surplus(&self, _counted: &Counted<'_>) -> Result<i64, EngineError> {
        Ok(0)
    }
    /// The value of a key.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError>;
    /// Keys of `[start, end)` in ascending order.
    fn scan(&self, start: &[u8], end: &[u8]) -> Pairs<'_>;
    /// Keys of `[start, end)` in descending order.
    fn scan_reverse(&self, start: &[u8], end: &[u8]) -> Pairs<'_>;
    /// Like [`View::scan`], with a hint for a view that fetches its pairs from other stores.
    fn scan_hinted(&self, start: &[u8], end: &[u8], _hint: ScanHint<'_>) -> Pairs<'_> {
        self.scan(start, end)
    }
    /// Like [`View::get`], but returns [`EngineError::would_block`] instead of reading from disk.
    fn try_get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.get(key)
    }
    /// Like [`View::scan`], but yields [`EngineError::would_block`] when it needs the disk or meets many tombstones.
    fn try_scan(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.scan(start, end)
    }
    /// Like [`View::try_scan`], in descending order.
    fn try_scan_reverse(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.scan_reverse(start, end)
    }
    /// Like [`View::scan`], but lends each pair to `visitor`. That saves two allocations a pair, and moving it through the
    /// iterators of all layers.
    fn visit(&self, start: &[u8], end: &[u8], visitor: &mut Visitor<'_>) -> Result<(), EngineError> {
        visit_pairs(self.scan(start, end), visitor)
    }
    /// Like [`View::visit`], but fails where [`View::try_scan`] does.
    fn try_visit(&self, start: &[u8], end: &[u8], visitor: &mut Visitor<'_>) -> Result<(), EngineError> {
        visit_pairs(self.try_scan(start, end), visitor)
    }
    /// A best-effort multi-get, faster than one [`View::get`] per key: calls `seen` at most once for each key, in any
    /// order. Keys that are not cheaply available are skipped. `seen` must not use the view.
    fn peek(&self, _keys: &[&[u8]], _seen: &mut Seen<'_>) {}
    /// Asks the disk for the rows of all these keys at once, so that the reads that follow need not wait one after the other.
    /// It may itself wait for the disk. Errors are left for those reads to report.
    fn prefetch(&self, _keys: &[&[u8]]) {}
    /// Estimates the bytes of keys and values in `[start, end)`, and where they lie. A snapshot of [`LsmEngine`] samples
    /// its tables, which takes about as long for any size. Other views scan the range.
    fn sample_size(&self, start: &[u8], end: &[u8]) -> Result<SizeSample, EngineError> {
        SizeSample::of_scan(self.scan(start, end))
    }
    /// Charges CPU work that costs as much as reading `rows` rows. A view with a read budget returns
    /// [`EngineError::would_block`] if that exceeds the budget.
    fn charge(&self, _rows: u64) -> Result<(), EngineError> {
        Ok(())
    }
}

/// A handle that makes batches durable, for use on a thread other than the writer's.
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
    /// Applies `prepared` and then `rest` as one atomic batch. In [`LsmEngine`] this takes constant time in the size of
    /// `prepared`.
    fn write_prepared(&mut self, prepared: PreparedBatch, rest: WriteBatch) -> Result<BatchSeq, EngineError> {
        self.write(prepared.followed_by(rest)?)
    }
    /// A source of temporary engines on the same disk, for batches that [spill](Spill). Without one, they stay in memory.
    fn temporaries(&self) -> Option<Temporaries> {
        None
    }
    /// The last batch written.
    fn last_batch(&self) -> BatchSeq;
    /// All batches up to this one are durable. It advances as memtables are flushed. An engine that does not track it
    /// returns 0.
    fn durable_batch(&self) -> BatchSeq {
        BatchSeq(0)
    }
    /// Takes a consistent snapshot.
    fn snapshot(&self) -> Snapshot;
    /// Deletes up to `limit` keys of `[start, end)`, and returns whether any may be left. Meant for ranges that nothing
    /// refers to any more. The deletion is neither atomic nor ordered with batches, and may continue in the background.
    /// So the caller repeats the call until it returns false, and writes nothing to the range until then. Several
    /// ranges may be in progress at once.
    ///
    /// Until a later [`Durability::make_durable`] completes, a crash may undo the deletion of any key, or keep it
    /// although earlier batches are lost. So the batch that abandons the range must be durable before the range is
    /// dropped, and the drop must be durable before the range is loaded again.
    fn drop_range(&mut self, start: &[u8], end: &[u8], limit: usize) -> Result<bool, EngineError>;
    /// Loads pairs in ascending key order into a range that nothing refers to yet, to stage a Raft snapshot. Once any
    /// later batch is durable, so are the pairs. An earlier crash may leave any subset of them.
    fn bulk_load(&mut self, pairs: Vec<Pair>) -> Result<(), EngineError>;
    /// Whether flushes lag, so that much unflushed data is in memory. The store then pauses bulk loads, but not
    /// batches.
    fn is_behind(&self) -> bool {
        false
    }
    /// Whether the engine asks for a write stall: flushes or compactions lag so far that batches should wait too, where
    /// possible. The condition clears by itself.
    fn is_congested(&self) -> bool {
        false
    }
    /// A number that rises while a flush is being written. It tells a congested engine from one that hangs.
    fn flush_progress(&self) -> u64 {
        0
    }
    /// A number that rises from call to call, unless a read has been waiting for the disk since before the last call. It
    /// tells a long job from one that hangs. `None` if no read can be waiting.
    fn read_progress(&self) -> Option<u64> {
        None
    }
    /// Returns a handle with which another thread can make writes durable.
    fn durability(&self) -> Box<dyn Durability>;
    /// Bytes on disk, or in memory for a model; an estimate.
    fn size_bytes(&self) -> u64;
    /// An estimate of the disk space that the engine will soon need for flushes and compactions, even without further
    /// writes.
    fn needed_bytes(&self) -> u64 {
        0
    }
    /// Tells the engine whether the store is refusing writes for lack of space. If so, the engine reclaims space even
    /// where the compaction would otherwise not be worth its cost.
    fn is_short_of_space(&self, _is_short: bool) {}
    /// Begins to reclaim the space of all deleted data in the background, whatever that costs.
    fn compact(&self) {}
    /// Lets compactions compress the lower levels with LZ4, until the engine is closed. Releases from before cluster
    /// version 11 cannot open the directory afterwards.
    fn allow_compression(&self) {}
    /// Lets flushes store very long values in parts, until the engine is closed. Releases from before cluster version 20 cannot
    /// read those.
    fn allow_parts(&self) {}
    /// Reserves free disk space for other users. Compactions do not use it.
    fn reserve(&self, _bytes: u64) {}
    /// Free bytes of the engine's disk, if they are known.
    fn available_bytes(&self) -> Option<u64> {
        None
    }
    /// The size of the engine's disk in bytes, if it is known.
    fn capacity_bytes(&self) -> Option<u64> {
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

/// Rejects keys that the contract forbids, so that all engines fail alike.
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

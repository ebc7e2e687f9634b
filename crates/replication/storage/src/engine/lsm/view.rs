//! The LSM engine's read path: the current layers (memtables and tables), and snapshots of them. Readers take no lock that
//! is held for a whole batch, and never free a memtable or a table.
//!
//! A snapshot is a list of layers and a *batch number*, up to which it sees the writes in the newest memtable. A *spill* is
//! the part of a huge write batch that waits on disk for its flush. *Tombstone ranges* are key ranges that scans have found
//! empty. A *peek* looks many keys up together, in memory only.

use std::sync::{Arc, Weak};

use bytes::Bytes;

use super::group::{GROUP_KEYS, Subset};
use super::large_values::around_own;
use super::memtable::{Hash, Memtable, MemtableCursor, NEWEST};
use super::merge::{Cursor, Merge, ScanPlan, newest_change};
use super::scan::Scan;
use super::tombstone_ranges::TombstoneRanges;
use super::tree::{Disk, Tables};
use crate::engine::size_sample::Histogram;
use crate::engine::{EngineError, Pairs, Seen, SizeSample, View, Visitor};

/// An immutable list of the layers. Every flush and compaction replaces it.
pub(super) struct Stack {
    /// Newest first. Only the first one is written.
    pub(super) memtables: Vec<Arc<Memtable>>,
    pub(super) tables: Arc<Tables>,
    /// The tombstone ranges of the tables.
    pub(super) tombstone_ranges: Arc<TombstoneRanges>,
    /// Whether a memtable has a spill. Point reads then take a slower path.
    pub(super) has_spill: bool,
}

impl Stack {
    pub(super) fn unflushed_bytes(&self) -> usize {
        self.memtables.iter().map(|memtable| memtable.bytes()).sum()
    }
}

/// What reads without a snapshot use.
pub(super) struct Current {
    pub(super) stack: Arc<Stack>,
    /// The stack's memtables, followed by the [recent](Self::recent) ones.
    pub(super) memtables: Vec<Arc<Memtable>>,
}

impl Current {
    /// The key's newest change in the memtables, which must have no spill. `Some(None)` is a tombstone.
    #[inline(always)]
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<Bytes>> {
        let hash = Hash::of(key);
        for memtable in &self.memtables {
            if let Some(value) = memtable.get(hash, key, NEWEST) {
                return Some(value);
            }
        }
        None
    }

    pub(super) fn peek(&self, keys: &[&[u8]], seen: &mut Seen<'_>) {
        let memtables = self.memtables.iter().map(|memtable| (memtable, NEWEST));
        peek(memtables, &self.stack, keys, seen);
    }

    /// The recently flushed memtables, newest first. They are not in the stack, so that snapshots do not keep them in memory.
    fn recent(&self) -> &[Arc<Memtable>] {
        &self.memtables[self.stack.memtables.len()..]
    }

    pub(super) fn snapshot(self: &Arc<Self>) -> LsmSnapshot {
        LsmSnapshot(Arc::new(PinnedLayers {
            origin: Arc::downgrade(self),
            stack: Arc::clone(&self.stack),
            batch: self.stack.memtables[0].pin(),
        }))
    }
}

/// [`View::peek`] over memtables, newest first and each with the batch number at which to read it, and the tables.
fn peek<'a>(
    memtables: impl Iterator<Item = (&'a Arc<Memtable>, u64)> + Clone,
    stack: &Stack,
    keys: &[&[u8]],
    seen: &mut Seen<'_>,
) {
    if stack.has_spill {
        return;
    }
    let mut hashes = [Hash::default(); GROUP_KEYS];
    for (nth, keys) in keys.chunks(GROUP_KEYS).enumerate() {
        let mut seen = |at, value: Option<&[u8]>| seen(nth * GROUP_KEYS + at, value);
        for (hash, key) in hashes.iter_mut().zip(keys) {
            *hash = Hash::of(key);
        }
        let mut wanted = Subset::all(keys.len());
        for (memtable, batch) in memtables.clone() {
            wanted = memtable.peek(keys, &hashes, wanted, batch, &mut seen);
        }
        if !wanted.is_empty() {
            stack.tables.peek(keys, wanted, seen);
        }
    }
}

/// A consistent snapshot of an [`LsmEngine`](super::LsmEngine). It keeps the directory locked, and its tables' files
/// alive.
#[derive(Clone)]
pub struct LsmSnapshot(Arc<PinnedLayers>);

struct PinnedLayers {
    stack: Arc<Stack>,
    /// Point reads use its recently flushed memtables instead of the tables, until the next flush or compaction replaces
    /// it.
    origin: Weak<Current>,
    /// Pinned in the first memtable.
    batch: u64,
}

impl Drop for PinnedLayers {
    fn drop(&mut self) {
        self.stack.memtables[0].unpin(self.batch);
    }
}

impl LsmSnapshot {
    pub(super) fn tables(&self) -> &Tables {
        &self.0.stack.tables
    }

    pub(super) fn tombstone_ranges(&self) -> &TombstoneRanges {
        &self.0.stack.tombstone_ranges
    }

    /// The memtables, newest first, each with the batch number at which to read it.
    pub(super) fn memtables(&self) -> impl Iterator<Item = (&Arc<Memtable>, u64)> + Clone {
        let memtables = self.0.stack.memtables.iter().enumerate();
        memtables.map(|(nth, memtable)| (memtable, if nth == 0 { self.0.batch } else { NEWEST }))
    }

    /// The key's newest change in the memtables. `Some(None)` is a tombstone.
    #[inline(always)]
    fn in_memtables(&self, key: &[u8]) -> Option<Option<Bytes>> {
        let hash = Hash::of(key);
        let unflushed = self
            .memtables()
            .find_map(|(memtable, batch)| memtable.get(hash, key, batch));
        unflushed.or_else(|| {
            let origin = self.0.origin.upgrade()?;
            let mut recent = origin.recent().iter();
            recent.find_map(|memtable| memtable.get(hash, key, NEWEST))
        })
    }

    pub(super) fn value(&self, key: &[u8], disk: Disk) -> Result<Option<Bytes>, EngineError> {
        let change = match self.0.stack.has_spill {
            true => newest_change(self.memtables(), key, disk)?,
            false => self.in_memtables(key),
        };
        change.map_or_else(|| self.tables().get(key, disk), Ok)
    }

    fn lend(
        &self,
        start: &[u8],
        end: &[u8],
        disk: Disk,
        visitor: &mut Visitor<'_>,
    ) -> Result<(), EngineError> {
        for (start, end) in around_own(start, end).into_iter().flatten() {
            if !Scan::new(self.clone(), ScanPlan::up(start, end, disk)).visit(visitor)? {
                break;
            }
        }
        Ok(())
    }

    pub(super) fn pairs(self, plan: ScanPlan) -> Pairs<'static> {
        let (start, end) = plan.range();
        let mut parts = around_own(start, end);
        if parts == [None, Some((start, end))] {
            return Box::new(Scan::new(self, plan));
        }
        if plan.is_reverse {
            parts.reverse();
        }
        let scan = |(start, end)| Scan::new(self.clone(), plan.through(start, end));
        Box::new(parts.map(|part| part.map(scan)).into_iter().flatten().flatten())
    }
}

impl View for LsmSnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.value(key, Disk::Wait)
    }

    fn scan(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.clone().pairs(ScanPlan::up(start, end, Disk::Wait))
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.clone().pairs(ScanPlan::down(start, end, Disk::Wait))
    }

    fn try_get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.value(key, Disk::Avoid)
    }

    fn peek(&self, keys: &[&[u8]], seen: &mut Seen<'_>) {
        let origin = self.0.origin.upgrade();
        let recent = origin.as_deref().map_or(&[][..], Current::recent);
        let memtables = self
            .memtables()
            .chain(recent.iter().map(|memtable| (memtable, NEWEST)));
        peek(memtables, &self.0.stack, keys, seen);
    }

    fn prefetch(&self, keys: &[&[u8]]) {
        let mut left = Vec::from_iter(keys.iter().filter(|key| self.in_memtables(key).is_none()));
        // The first pass asks for the filters and indexes that are missing, and the second waits for them.
        for disk in [Disk::Avoid, Disk::Wait] {
            left.retain(|key| !self.tables().prefetch(key, disk));
        }
    }

    fn visit(&self, start: &[u8], end: &[u8], visitor: &mut Visitor<'_>) -> Result<(), EngineError> {
        self.lend(start, end, Disk::Wait, visitor)
    }

    fn try_visit(&self, start: &[u8], end: &[u8], visitor: &mut Visitor<'_>) -> Result<(), EngineError> {
        self.lend(start, end, Disk::Avoid, visitor)
    }

    fn try_scan(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.clone().pairs(ScanPlan::up(start, end, Disk::Avoid))
    }

    fn try_scan_reverse(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.clone().pairs(ScanPlan::down(start, end, Disk::Avoid))
    }

    /// The memtables are scanned: their size is bounded, and they have no index to sample from.
    fn sample_size(&self, start: &[u8], end: &[u8]) -> Result<SizeSample, EngineError> {
        let cursor = |(memtable, batch)| Cursor::Memtable(MemtableCursor::new(Arc::clone(memtable), batch));
        let mut merge = Merge::new(self.memtables().map(cursor), ScanPlan::up(start, end, Disk::Wait));
        let mut unflushed = Histogram::default();
        while let Some((at, _)) = merge.next_change()? {
            merge.cursor(at).with_row(|key, value| match value {
                Some(value) => unflushed.add(key, value.len()),
                None => unflushed.sample.rows_read += 1,
            });
        }
        let mut sample = self.tables().sample_size((start, end), |key| {
            let hash = Hash::of(key);
            self.memtables()
                .any(|(memtable, batch)| memtable.get(hash, key, batch).is_some())
        })?;
        sample.points.append(&mut unflushed.sample.points);
        sample.rows_read += unflushed.sample.rows_read;
        Ok(sample)
    }
}

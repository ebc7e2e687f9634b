//! The merging iterator: an ordered view over several memtables and sorted runs, in which the newest change of each key
//! wins.

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::memtable::{Hash, Memtable, MemtableCursor, NEWEST};
use super::spilled::SpillCursor;
use super::tree::{Disk, RunCursor};
use crate::engine::EngineError;

/// A non-blocking scan is postponed after this many tombstones and shadowed rows, which take about 0.2 ms.
pub(super) const DEAD_MAX: u64 = 4096;

/// The range and direction of a scan, and whether it may wait for the disk.
pub(super) struct ScanPlan {
    /// The start and end keys, concatenated.
    bounds: Vec<u8>,
    start_len: usize,
    pub(super) is_reverse: bool,
    pub(super) disk: Disk,
}

impl ScanPlan {
    /// An ascending scan of `[start, end)`. An empty `end` is the end of the key space.
    pub(super) fn up(start: &[u8], end: &[u8], disk: Disk) -> Self {
        Self {
            bounds: [start, end].concat(),
            start_len: start.len(),
            is_reverse: false,
            disk,
        }
    }

    pub(super) fn down(start: &[u8], end: &[u8], disk: Disk) -> Self {
        Self {
            is_reverse: true,
            ..Self::up(start, end, disk)
        }
    }

    /// The same kind of scan over another range.
    pub(super) fn through(&self, start: &[u8], end: &[u8]) -> Self {
        Self {
            is_reverse: self.is_reverse,
            ..Self::up(start, end, self.disk)
        }
    }

    pub(super) fn range(&self) -> (&[u8], &[u8]) {
        self.bounds.split_at(self.start_len)
    }

    /// The scan starts at the position just before this key. `None`: after the last key.
    pub(super) fn origin(&self) -> Option<&[u8]> {
        let (start, end) = self.range();
        if self.is_reverse {
            (!end.is_empty()).then_some(end)
        } else {
            Some(start)
        }
    }

    /// Whether the scan reaches `key` before it reaches the position just before `border`.
    pub(super) fn is_short_of(&self, key: &[u8], border: &[u8]) -> bool {
        (key < border) != self.is_reverse
    }

    pub(super) fn ends_before(&self, key: &[u8]) -> bool {
        let (start, end) = self.range();
        if self.is_reverse {
            key < start
        } else {
            !end.is_empty() && key >= end
        }
    }
}

/// What a layer (a memtable, or the tables) holds for a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Change {
    Put,
    Delete,
    /// The key was first written after the batch that is being read.
    Later,
}

pub(super) enum Cursor {
    Memtable(MemtableCursor),
    Spill(SpillCursor),
    Run(RunCursor),
}

impl Cursor {
    /// The cursors of a memtable that is read at this batch: its own, and that of its spill if it has one.
    pub(super) fn of_memtable(memtable: &Arc<Memtable>, batch: u64) -> impl Iterator<Item = Self> + use<> {
        let spill = memtable.spilled.clone().map(SpillCursor::new).map(Self::Spill);
        std::iter::once(Self::Memtable(MemtableCursor::new(Arc::clone(memtable), batch))).chain(spill)
    }

    fn step(&mut self, plan: &ScanPlan) -> Result<Option<Change>, EngineError> {
        let change = match self {
            Cursor::Memtable(cursor) => cursor.step(plan),
            Cursor::Spill(cursor) => cursor.step(plan)?,
            Cursor::Run(cursor) => cursor.step(plan)?,
        };
        Ok(change.filter(|_| !plan.ends_before(self.key())))
    }

    pub(super) fn key(&self) -> &[u8] {
        match self {
            Cursor::Memtable(cursor) => cursor.key(),
            Cursor::Spill(cursor) => &cursor.row().0,
            Cursor::Run(cursor) => cursor.key(),
        }
    }

    /// `None` for a delete.
    pub(super) fn value(&self) -> Option<Bytes> {
        match self {
            Cursor::Memtable(cursor) => cursor.value(),
            Cursor::Spill(cursor) => cursor.row().1.clone(),
            Cursor::Run(cursor) => cursor.value().map(Bytes::copy_from_slice),
        }
    }

    /// Passes the key and value to `take` without copying them.
    pub(super) fn with_row<T>(&self, take: impl FnOnce(&[u8], Option<&[u8]>) -> T) -> T {
        match self {
            Cursor::Memtable(cursor) => cursor.with_value(|value| take(cursor.key(), value)),
            Cursor::Spill(cursor) => take(&cursor.row().0, cursor.row().1.as_deref()),
            Cursor::Run(cursor) => take(cursor.key(), cursor.value()),
        }
    }
}

/// Yields the newest change of each key in a range. It does not read ahead.
pub(super) struct Merge {
    /// The cursors, newest layer first. Each has its current change (`None` if it must step first) and its layer's
    /// index.
    cursors: Vec<(Cursor, Option<Change>, usize)>,
    pub(super) plan: ScanPlan,
    /// The tombstones and shadowed rows passed so far.
    dead: u64,
}

impl Merge {
    /// The layers come newest first. A spill belongs to the layer of the memtable before it.
    pub(super) fn new(cursors: impl Iterator<Item = Cursor>, plan: ScanPlan) -> Self {
        let mut layers = 0;
        let numbered = cursors.map(|cursor| {
            layers += usize::from(!matches!(cursor, Cursor::Spill(_)));
            (cursor, None, layers - 1)
        });
        Self {
            cursors: numbered.collect(),
            plan,
            dead: 0,
        }
    }

    fn map<T>(
        mut self,
        mut take: impl FnMut(&[u8], Option<&[u8]>) -> T,
    ) -> impl Iterator<Item = Result<T, EngineError>> {
        std::iter::from_fn(move || {
            let next = self.next_change().inspect_err(|_| self.end()).transpose()?;
            Some(next.map(|(at, _)| self.cursors[at].0.with_row(&mut take)))
        })
    }

    /// The next key that has a value.
    pub(super) fn next_put(&mut self) -> Result<Option<&Cursor>, EngineError> {
        while let Some((at, change)) = self.next_change().inspect_err(|_| self.end())? {
            if change == Change::Put {
                return Ok(Some(&self.cursors[at].0));
            }
        }
        Ok(None)
    }

    pub(super) fn cursor(&self, at: usize) -> &Cursor {
        &self.cursors[at].0
    }

    /// Ends the iteration. Must be called after an error.
    pub(super) fn end(&mut self) {
        self.cursors.clear();
    }

    /// Moves the cursors of these layers ahead to the position just before `border`, unless they are past it. They must
    /// have stepped at least once.
    pub(super) fn skip_to(&mut self, layers: Range<usize>, border: &[u8]) -> Result<(), EngineError> {
        let rest = match self.plan.range() {
            (start, _) if self.plan.is_reverse => (start < border).then_some((start, border)),
            (_, end) => (!self.plan.ends_before(border)).then_some((border, end)),
        };
        let rest = rest.map(|(start, end)| self.plan.through(start, end));
        for at in (0..self.cursors.len()).rev() {
            let (cursor, change, layer) = &mut self.cursors[at];
            if layers.contains(layer) && self.plan.is_short_of(cursor.key(), border) {
                match cursor {
                    Cursor::Memtable(cursor) => cursor.reset(),
                    Cursor::Spill(cursor) => cursor.reset(),
                    Cursor::Run(cursor) => cursor.reset(),
                }
                *change = rest.as_ref().map_or(Ok(None), |rest| cursor.step(rest))?;
                if change.is_none() {
                    self.cursors.remove(at);
                }
            }
        }
        Ok(())
    }

    /// The next change, with the index of the [cursor](Self::cursor) that is positioned on it.
    pub(super) fn next_change(&mut self) -> Result<Option<(usize, Change)>, EngineError> {
        let (mut first, mut at) = (0, 0);
        while let Some((cursor, change, _)) = self.cursors.get_mut(at) {
            if self.dead > DEAD_MAX && self.plan.disk == Disk::Avoid {
                return Err(EngineError::would_block());
            }
            if change.is_none() {
                *change = cursor.step(&self.plan)?;
            }
            match *change {
                None => drop(self.cursors.remove(at)),
                Some(Change::Later) => (*change, self.dead) = (None, self.dead + 1),
                Some(_) if at == 0 => at += 1,
                Some(_) => {
                    match self.cursors[at].0.key().cmp(self.cursors[first].0.key()) {
                        // The cursor of a newer layer is on the same key, and shadows this row.
                        Ordering::Equal => (self.cursors[at].1, self.dead) = (None, self.dead + 1),
                        order if order.is_gt() == self.plan.is_reverse => first = at,
                        _ => {}
                    }
                    at += 1;
                }
            }
        }
        let change = self
            .cursors
            .get_mut(first)
            .and_then(|(_, change, _)| change.take());
        self.dead += u64::from(change == Some(Change::Delete));
        Ok(change.map(|change| (first, change)))
    }
}

/// Maps `take` over the newest change in memory of each key in `[start, end)`; a value of `None` is a tombstone. The memtables
/// come newest first, and must not be written meanwhile.
pub(super) fn changes<T, F: FnMut(&[u8], Option<&[u8]>) -> T>(
    memtables: &[Arc<Memtable>],
    start: &[u8],
    end: &[u8],
    take: F,
) -> impl Iterator<Item = T> + use<T, F> {
    let cursor = |memtable| Cursor::Memtable(MemtableCursor::new(Arc::clone(memtable), NEWEST));
    let merge = Merge::new(memtables.iter().map(cursor), ScanPlan::up(start, end, Disk::Wait));
    merge.map(take).map(|change| change.expect("only the disk fails"))
}

/// Like [`changes`], with those of the memtables' spills.
pub(super) fn all_changes<T, F: FnMut(&[u8], Option<&[u8]>) -> T>(
    memtables: &[Arc<Memtable>],
    start: &[u8],
    end: &[u8],
    take: F,
) -> impl Iterator<Item = Result<T, EngineError>> + use<T, F> {
    let cursors = memtables
        .iter()
        .flat_map(|memtable| Cursor::of_memtable(memtable, NEWEST));
    Merge::new(cursors, ScanPlan::up(start, end, Disk::Wait)).map(take)
}

/// The key's newest change in these memtables and their spills, each read at its batch. `Some(None)` is a tombstone.
pub(super) fn newest_change<'m>(
    memtables: impl Iterator<Item = (&'m Arc<Memtable>, u64)>,
    key: &[u8],
    disk: Disk,
) -> Result<Option<Option<Bytes>>, EngineError> {
    let hash = Hash::of(key);
    for (memtable, batch) in memtables {
        let change = match (memtable.get(hash, key, batch), &memtable.spilled) {
            (None, Some(spilled)) => spilled.get(key, disk == Disk::Wait)?,
            (change, _) => change,
        };
        if change.is_some() {
            return Ok(change);
        }
    }
    Ok(None)
}

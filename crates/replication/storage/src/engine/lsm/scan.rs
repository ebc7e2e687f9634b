//! A range scan of a snapshot of the LSM engine, merged over its *layers*: the memtables, and the tables on disk. It
//! records long runs of tombstones as [tombstone ranges](super::tombstone_ranges), and skips the ranges that are
//! already known. In a table, the value `MARKER` stands for a large value that is stored apart from its key.

use bytes::Bytes;

use super::large_values::MARKER;
use super::locks::{read, write};
use super::merge::{Change, Cursor, Merge, ScanPlan};
use super::tombstone_ranges::{DELETES_MIN, TombstoneRange, successor};
use super::view::LsmSnapshot;
use crate::engine::{EngineError, Pair, Visitor};

/// Skipping this many tombstones costs no more than the initial seek.
const DELETES_FREE: u64 = 64;
/// A scan looks for a known range after every this many consecutive tombstones. Most scans never do.
const LOOKS_EVERY: u64 = DELETES_MIN / 2;
/// A long range is recorded in parts of this many tombstones, because a flush only passes on the ranges known by then.
const NOTES_EVERY: u64 = 1 << 16;

pub(super) struct Scan {
    merge: Merge,
    /// Dropped after the cursors, so that they never hold the last reference to a layer (a memtable, or the tables).
    snapshot: LsmSnapshot,
    pairs: u64,
    deletes: u64,
}

impl Scan {
    pub(super) fn new(snapshot: LsmSnapshot, plan: ScanPlan) -> Self {
        let cursors = snapshot
            .memtables()
            .flat_map(|(memtable, batch)| Cursor::of_memtable(memtable, batch))
            .chain(snapshot.tables().cursors());
        Self {
            merge: Merge::new(cursors, plan),
            snapshot,
            pairs: 0,
            deletes: 0,
        }
    }

    /// Lends the pairs to `visitor`. Returns whether it has wanted them all.
    pub(super) fn visit(mut self, visitor: &mut Visitor<'_>) -> Result<bool, EngineError> {
        let mut buffer = Vec::new();
        while let Some(at) = self.next_put()? {
            let wants_more = match self.merge.cursor(at) {
                Cursor::Memtable(cursor) => {
                    let shared = cursor.share_or_copy(&mut buffer);
                    visitor(cursor.key(), shared.as_deref().unwrap_or(&buffer))?
                }
                cursor @ Cursor::Spill(_) => visitor(cursor.key(), &self.value_at(cursor)?)?,
                cursor @ Cursor::Run(run) => match run.value() {
                    Some(value) if value != MARKER => visitor(run.key(), value)?,
                    _ => visitor(run.key(), &self.value_at(cursor)?)?,
                },
            };
            if !wants_more {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Advances to the next value. Returns the index of the cursor that is on it.
    #[inline]
    fn next_put(&mut self) -> Result<Option<usize>, EngineError> {
        self.pairs += 1;
        let found = match self.merge.next_change()? {
            Some((_, Change::Delete)) => self.pass_deletes()?,
            found => found,
        };
        Ok(found.map(|(at, _)| at))
    }

    #[inline(always)]
    fn value_at(&self, cursor: &Cursor) -> Result<Bytes, EngineError> {
        let value = cursor.value().expect("a put has a value");
        match cursor {
            Cursor::Run(_) if value == MARKER => {
                self.snapshot
                    .tables()
                    .value(cursor.key(), value, self.merge.plan.disk)
            }
            _ => Ok(value),
        }
    }

    #[inline(always)]
    fn next_pair(&mut self) -> Result<Option<Pair>, EngineError> {
        let Some(at) = self.next_put()? else {
            return Ok(None);
        };
        let cursor = self.merge.cursor(at);
        let key = Bytes::copy_from_slice(cursor.key());
        Ok(Some((key, self.value_at(cursor)?)))
    }

    /// Advances from a tombstone to the next value.
    fn pass_deletes(&mut self) -> Result<Option<(usize, Change)>, EngineError> {
        let (mut passed, mut first, mut last) = (0, Vec::new(), Vec::new());
        let found = loop {
            self.deletes += 1;
            passed += 1;
            let at = match self.merge.next_change()? {
                Some((at, Change::Delete)) => at,
                found => break found,
            };
            if passed % LOOKS_EVERY == 0 {
                self.merge.cursor(at).key().clone_into(&mut last);
                if passed == LOOKS_EVERY {
                    first.clone_from(&last);
                } else if passed % NOTES_EVERY == 0 {
                    self.note_range([&first, &last], NOTES_EVERY);
                }
                self.skip_known_ranges(&last)?;
            }
        };
        if passed > DELETES_MIN {
            let (start, end) = self.merge.plan.range();
            let put = found.map(|(at, _)| self.merge.cursor(at).key());
            let border = match (put, self.merge.plan.is_reverse) {
                (Some(put), true) => successor(put),
                (Some(put), false) => put.to_vec(),
                (None, true) => start.to_vec(),
                (None, false) if end.is_empty() => last,
                (None, false) => end.to_vec(),
            };
            self.note_range([&first, &border], passed % NOTES_EVERY);
        }
        Ok(found)
    }

    /// Caches a range that has only tombstones, about `worth` of them, at the snapshot's newest memtable.
    fn note_range(&self, mut borders: [&[u8]; 2], worth: u64) {
        borders.sort_unstable();
        let [start, end] = borders.map(Bytes::copy_from_slice);
        let (memtable, batch) = self.snapshot.memtables().next().expect("one takes the writes");
        write(&memtable.tombstone_ranges).insert(TombstoneRange {
            start,
            end,
            batch,
            worth,
        });
    }

    /// Skips ahead over the tombstone ranges, of any layer, that cover the key just passed.
    fn skip_known_ranges(&mut self, key: &[u8]) -> Result<(), EngineError> {
        let is_reverse = self.merge.plan.is_reverse;
        let far_end = |range: &TombstoneRange| {
            if is_reverse {
                range.start.clone()
            } else {
                range.end.clone()
            }
        };
        let mut layer = 0;
        for (memtable, batch) in self.snapshot.memtables() {
            let range = read(&memtable.tombstone_ranges)
                .ahead_of(key, is_reverse)
                .cloned();
            if let Some(range) = range.filter(|range| range.batch <= batch) {
                let far = far_end(&range);
                // This memtable may have got new keys in the range since, so its own cursor skips only up to the first
                // of those.
                let gained = memtable.next_gain(key, range.batch, is_reverse);
                let near = gained.filter(|gained| self.merge.plan.is_short_of(gained, &far));
                self.merge
                    .skip_to(layer..layer + 1, near.as_deref().unwrap_or(&far))?;
                self.merge.skip_to(layer + 1..usize::MAX, &far)?;
            }
            layer += 1;
        }
        match self.snapshot.tombstone_ranges().ahead_of(key, is_reverse) {
            Some(range) => self.merge.skip_to(layer..usize::MAX, &far_end(range)),
            None => Ok(()),
        }
    }
}

impl Iterator for Scan {
    type Item = Result<Pair, EngineError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_pair().inspect_err(|_| self.merge.end()).transpose()
    }
}

impl Drop for Scan {
    fn drop(&mut self) {
        if self.deletes > self.pairs + DELETES_FREE {
            self.snapshot.tables().note_skipped(self.deletes);
        }
    }
}

//! The encoding of large lists before cluster version 22: a row for each element, named by consecutive positions.
//!
//! An element is found by its index with one read, and both ends are found without scanning tombstones. Inserting or removing in
//! the middle moves the shorter side. Old log entries must write the same rows as they did, and read as many.

use std::ops::Range;

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use crate::collections::{End, Rows};
use crate::keys::{Keys, Steps};
use crate::layout::malformed;
use crate::txn::Order;

/// The position of the first element pushed, which leaves ample space on both sides.
const MIDDLE: u64 = 1 << 63;

/// Elements that have a row each.
#[derive(Clone, Debug)]
pub(crate) struct Unpacked {
    /// Their positions.
    pub(super) at: Range<u64>,
}

/// The elements that [`Unpacked::remove_equal`] is to remove.
struct Equal {
    count: u64,
    /// They are all that equal the wanted one among these indices.
    among: Range<u64>,
    /// The longest run of indices without one. It stays in place, and the other elements move towards it.
    stays: Range<u64>,
    /// How many of them come before that run.
    before: u64,
}

/// Selects elements by their position and their bytes.
type Selector<'s> = &'s dyn Fn(u64, &[u8]) -> bool;

impl Unpacked {
    pub(super) const EMPTY: Self = Self { at: MIDDLE..MIDDLE };

    pub(super) fn len(&self) -> u64 {
        self.at.end - self.at.start
    }

    pub(super) fn get(&self, rows: &Rows, keys: &Keys<'_, '_>, index: u64) -> Result<Bytes, EngineError> {
        rows.get(keys, &name_of(self.at.start + index))?
            .ok_or_else(has_gap)
    }

    pub(super) fn range<'k>(
        &self,
        rows: &Rows,
        keys: &'k Keys<'_, '_>,
        range: Range<u64>,
        order: Order,
    ) -> impl Iterator<Item = Result<Bytes, EngineError>> + use<'k> {
        let [start, end] = [range.start, range.end].map(|index| name_of(self.at.start + index));
        (rows.range(keys, &start, &end, order)).map(|pair| pair.map(|(_, element)| element))
    }

    /// Lends elements to `visitor`, for as long as it returns true. Returns whether it always has.
    pub(super) fn visit(
        &self,
        rows: &Rows,
        keys: &Keys<'_, '_>,
        (range, order): (Range<u64>, Order),
        mut visitor: impl FnMut(&[u8]) -> bool,
    ) -> Result<bool, EngineError> {
        let (mut left, mut wants_more) = (range.end - range.start, true);
        if left > 0 && order == Order::Ascending {
            let [start, end] = [range.start, range.end].map(|index| name_of(self.at.start + index));
            // Stopping at the last element spares a cross-shard command the search for a further one.
            rows.visit(keys, [&start, &end], |_, element| {
                (left, wants_more) = (left - 1, visitor(element));
                Ok(wants_more && left > 0)
            })?;
        } else if left > 0 {
            for element in self.range(rows, keys, range, order).take(left as usize) {
                if !visitor(&element?) {
                    return Ok(false);
                }
            }
        }
        Ok(wants_more)
    }

    pub(super) fn push(&mut self, rows: &mut Rows, keys: &mut Keys<'_, '_>, end: End, element: Bytes) {
        match end {
            End::Left => self.at.start -= 1,
            End::Right => self.at.end += 1,
        }
        self.set(
            rows,
            keys,
            if end == End::Left { 0 } else { self.len() - 1 },
            element,
        );
    }

    pub(super) fn set(&self, rows: &mut Rows, keys: &mut Keys<'_, '_>, index: u64, element: Bytes) {
        rows.put(keys, &name_of(self.at.start + index), element);
    }

    pub(super) fn insert(
        &mut self,
        rows: &mut Rows,
        keys: &mut Keys<'_, '_>,
        index: u64,
        element: Bytes,
    ) -> Result<(), EngineError> {
        let Range { start, end } = self.at;
        if index < self.len() / 2 {
            move_rows(rows, keys, start..start + index, None, start - 1)?;
            self.at.start -= 1;
        } else {
            move_rows(rows, keys, start + index..end, None, start + index + 1)?;
            self.at.end += 1;
        }
        self.set(rows, keys, index, element);
        Ok(())
    }

    /// See [`List::remove_equal`](super::List::remove_equal). No other element moves more than once.
    pub(super) fn remove_equal(
        &mut self,
        rows: &mut Rows,
        keys: &mut Keys<'_, '_>,
        wanted: &[u8],
        (order, most): (Order, u64),
    ) -> Result<u64, EngineError> {
        let (at, found) = (
            self.at.clone(),
            self.find_equal(rows, keys, wanted, (order, most))?,
        );
        let stays = at.start + found.stays.start..at.start + found.stays.end;
        let (before, after) = (found.before, found.count - found.before);
        let is_skipped =
            |position: u64, element: &[u8]| found.among.contains(&(position - at.start)) && element == wanted;
        if found.stays.start > before {
            move_rows(
                rows,
                keys,
                at.start..stays.start,
                Some(&is_skipped),
                at.start + before,
            )?;
        }
        if at.end - stays.end > after {
            move_rows(rows, keys, stays.end..at.end, Some(&is_skipped), stays.end)?;
        }
        self.keep(rows, keys, before..self.len() - after);
        Ok(found.count)
    }

    fn find_equal(
        &self,
        rows: &Rows,
        keys: &Keys<'_, '_>,
        wanted: &[u8],
        (order, most): (Order, u64),
    ) -> Result<Equal, EngineError> {
        let (length, held) = (self.len(), keys.txn.set_holds_reads(false));
        // Until the end, indices count in the order of the search.
        let (mut count, mut run_start, mut longest) = (0, 0, (0..0, 0));
        let mut end_run = |run: Range<u64>, before: u64| {
            // Of two equally long runs, the one on the right stays.
            let (own, other) = (run.end - run.start, longest.0.end - longest.0.start);
            if before == 0 || own > other || own == other && order == Order::Ascending {
                longest = (run, before);
            }
        };
        for (passed, element) in (0..).zip(self.range(rows, keys, 0..length, order)) {
            if count == most {
                break;
            }
            if element? == wanted {
                end_run(run_start..passed, count);
                (count, run_start) = (count + 1, passed + 1);
            }
        }
        end_run(run_start..length, count);
        keys.txn.set_holds_reads(held);
        let (stays, before) = longest;
        let (among, stays, before) = match order {
            Order::Ascending => (0..run_start, stays, before),
            Order::Descending => (
                length - run_start..length,
                length - stays.end..length - stays.start,
                count - before,
            ),
        };
        Ok(Equal {
            count,
            among,
            stays,
            before,
        })
    }

    /// Removes all elements but those at a range of indices.
    pub(super) fn keep(&mut self, rows: &mut Rows, keys: &mut Keys<'_, '_>, range: Range<u64>) {
        let kept = self.at.start + range.start..self.at.start + range.end;
        let start = keys.txn.mark();
        for position in (self.at.start..kept.start).chain(kept.end..self.at.end) {
            // Such an attempt is discarded, and repeated where the rows can go to disk.
            if keys.txn.is_abandoned() {
                break;
            }
            rows.delete(keys, &name_of(position));
        }
        keys.txn.waive(start);
        self.at = kept;
    }
}

fn name_of(position: u64) -> [u8; 8] {
    position.to_be_bytes()
}

pub(super) fn has_gap() -> EngineError {
    malformed("list with a gap")
}

/// Moves the elements at the positions `from` to consecutive positions starting at `to`, except for those that are skipped.
fn move_rows(
    rows: &mut Rows,
    keys: &mut Keys<'_, '_>,
    from: Range<u64>,
    is_skipped: Option<Selector<'_>>,
    to: u64,
) -> Result<(), EngineError> {
    if from.is_empty() {
        return Ok(());
    }
    let mut positions = to..;
    keys.in_steps(
        Steps::Copy,
        rows,
        |rows, keys, sink| {
            let mut found = rows.range(keys, &name_of(from.start), &name_of(from.end), Order::Ascending);
            for position in from.clone() {
                let (_, element) = found.next().ok_or_else(has_gap)??;
                let bytes = element.len();
                if !is_skipped.is_some_and(|is_skipped| is_skipped(position, &element))
                    && !sink.add(keys, element, bytes)?
                {
                    return Ok(false);
                }
            }
            Ok(true)
        },
        |rows, keys, elements| {
            for (element, position) in elements.into_iter().zip(&mut positions) {
                rows.put(keys, &name_of(position), element);
            }
            Ok(())
        },
    )
}

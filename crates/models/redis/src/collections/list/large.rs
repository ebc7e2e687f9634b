//! A list whose elements are in rows.
//!
//! They are packed into a [`Sequence`]. Lists from before cluster version 22 have a row for each element instead, and are
//! converted from the left. So a list has a packed part followed by an unpacked one, of which one is usually empty, and this
//! file passes each operation to the right part.
//!
//! Each element has a *position*, which pushes and pops leave as it is. `export --follow` compares versions of a list by them.
//! An unpacked element's position names its row, and the packed ones have the positions before those.

use std::ops::Range;

use bytes::{Buf as _, Bytes};
use quorate_storage::engine::EngineError;

use super::unpacked::{Unpacked, has_gap};
use crate::collections::common::next_to_convert;
use crate::collections::sequence::{Cursor, RowReader, Selection, Sequence, visit_differences};
use crate::collections::{End, Rows};
use crate::keys::Keys;
use crate::layout::{EncodingLevel, malformed};
use crate::txn::Order;

/// LREM removes what it has found after so many separate runs of elements.
const RUNS_PER_STEP: usize = 4096;

/// A list whose elements are in rows.
#[derive(Clone, Debug)]
pub(crate) struct Large {
    /// `is_extended` says whether the key's row has a packed part. Without one, the list stays unpacked.
    pub(super) rows: Rows,
    packed: Sequence,
    unpacked: Unpacked,
}

/// The elements of a list have no keys.
fn describe(element: &[u8]) -> Result<(u128, u64), EngineError> {
    Ok((0, element.len() as u64))
}

impl Large {
    /// An empty list, in the newest encoding that the shard creates.
    pub(super) fn new(keys: &mut Keys<'_, '_>, slot: u16) -> Result<Self, EngineError> {
        let mut rows = Rows::new(keys, slot)?;
        rows.is_extended = keys.creates(EncodingLevel::Packed)?;
        Ok(Self {
            rows,
            packed: Sequence::new(describe),
            unpacked: Unpacked::EMPTY,
        })
    }

    pub(super) fn decode(payload: &Bytes, slot: u16) -> Result<Self, EngineError> {
        let (rows, mut rest) = Rows::decode(payload, slot)?;
        let damaged = || malformed("ends of a list");
        let ends = rest.try_get_u128_le().map_err(|_| damaged())?;
        let packed = match rows.is_extended {
            true => Sequence::take(&mut rest, describe)?,
            false => Sequence::new(describe),
        };
        let at = ends as u64..(ends >> 64) as u64;
        let unpacked = Unpacked { at };
        rest.is_empty()
            .then_some(Self {
                rows,
                packed,
                unpacked,
            })
            .ok_or_else(damaged)
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        self.rows.encode(out);
        out.extend_from_slice(&self.unpacked.at.start.to_le_bytes());
        out.extend_from_slice(&self.unpacked.at.end.to_le_bytes());
        if self.rows.is_extended {
            self.packed.encode(out);
        }
    }

    pub(super) fn len(&self) -> u64 {
        self.packed.len() + self.unpacked.len()
    }

    /// About how many rows it has.
    pub(super) fn row_count(&self) -> u64 {
        self.packed.row_count() + self.unpacked.len()
    }

    /// Whether it has no unpacked part, and will get none.
    pub(super) fn is_packed(&self) -> bool {
        self.rows.is_extended && self.unpacked.len() == 0
    }

    /// See [`check_pages`](crate::check_pages).
    pub(crate) fn check(&self, row: RowReader<'_>) -> Result<u64, EngineError> {
        Ok(self.packed.check(row)?.0)
    }

    /// Packs the next few elements.
    pub(super) fn pack_next(&mut self, keys: &mut Keys<'_, '_>) -> Result<(), EngineError> {
        let length = self.unpacked.len();
        let elements = self.unpacked.range(&self.rows, keys, 0..length, Order::Ascending);
        let elements = next_to_convert(elements, Bytes::len)?;
        self.rows.is_extended = true;
        self.unpacked
            .keep(&mut self.rows, keys, elements.len() as u64..length);
        self.packed.push(&mut self.rows, keys, End::Right, elements)
    }

    /// Divides a range of indices among the packed and the unpacked part.
    fn parts_of(&self, range: Range<u64>) -> [Range<u64>; 2] {
        let border = self.packed.len();
        [
            range.start.min(border)..range.end.min(border),
            range.start.saturating_sub(border)..range.end.saturating_sub(border),
        ]
    }

    fn select<'k, 't, 'v>(
        &self,
        keys: &'k Keys<'t, 'v>,
        range: Range<u64>,
        order: Order,
    ) -> Cursor<'k, 't, 'v> {
        self.packed
            .select(&self.rows, keys, Selection::Indexes(range), order)
    }

    pub(super) fn get(&self, keys: &Keys<'_, '_>, index: u64) -> Result<Bytes, EngineError> {
        if let Some(index) = index.checked_sub(self.packed.len()) {
            return self.unpacked.get(&self.rows, keys, index);
        }
        let found = self
            .select(keys, index..index + 1, Order::Ascending)
            .elements()
            .next();
        Ok(found.ok_or_else(has_gap)??.1)
    }

    pub(super) fn range<'k>(
        &self,
        keys: &'k Keys<'_, '_>,
        range: Range<u64>,
        order: Order,
    ) -> Box<dyn Iterator<Item = Result<Bytes, EngineError>> + 'k> {
        let [packed, unpacked] = self.parts_of(range);
        let packed = self.select(keys, packed, order).elements();
        let packed = packed.map(|found| found.map(|(_, element)| element));
        if unpacked.is_empty() {
            return Box::new(packed);
        }
        let unpacked = self.unpacked.range(&self.rows, keys, unpacked, order);
        match order {
            Order::Ascending => Box::new(packed.chain(unpacked)),
            Order::Descending => Box::new(unpacked.chain(packed)),
        }
    }

    pub(super) fn visit(
        &self,
        keys: &Keys<'_, '_>,
        (range, order): (Range<u64>, Order),
        mut visitor: impl FnMut(&[u8]) -> bool,
    ) -> Result<bool, EngineError> {
        let [packed, unpacked] = self.parts_of(range);
        let (packed, unpacked) = (self.select(keys, packed, order), (unpacked, order));
        Ok(match order {
            Order::Ascending => {
                packed.visit(&mut visitor)? && self.unpacked.visit(&self.rows, keys, unpacked, visitor)?
            }
            Order::Descending => {
                self.unpacked.visit(&self.rows, keys, unpacked, &mut visitor)? && packed.visit(visitor)?
            }
        })
    }

    pub(super) fn push(
        &mut self,
        keys: &mut Keys<'_, '_>,
        end: End,
        elements: impl Iterator<Item = Bytes>,
    ) -> Result<(), EngineError> {
        if self.is_packed() || self.rows.is_extended && end == End::Left {
            return self.change_packed(end, |packed, rows| packed.push(rows, keys, end, elements));
        }
        elements.for_each(|element| self.unpacked.push(&mut self.rows, keys, end, element));
        Ok(())
    }

    pub(super) fn set(
        &mut self,
        keys: &mut Keys<'_, '_>,
        index: u64,
        element: Bytes,
    ) -> Result<(), EngineError> {
        match index.checked_sub(self.packed.len()) {
            Some(index) => self.unpacked.set(&mut self.rows, keys, index, element),
            None => self.packed.put(&mut self.rows, keys, (index, true), element)?,
        }
        Ok(())
    }

    pub(super) fn insert(
        &mut self,
        keys: &mut Keys<'_, '_>,
        index: u64,
        element: Bytes,
    ) -> Result<(), EngineError> {
        match index.checked_sub(self.packed.len()) {
            Some(_) if self.is_packed() => self.push(keys, End::Right, std::iter::once(element)),
            Some(index) => self.unpacked.insert(&mut self.rows, keys, index, element),
            None => self.change_packed(self.end_near(index), |packed, rows| {
                packed.put(rows, keys, (index, false), element)
            }),
        }
    }

    pub(super) fn remove_equal(
        &mut self,
        keys: &mut Keys<'_, '_>,
        wanted: &[u8],
        (order, most): (Order, u64),
    ) -> Result<u64, EngineError> {
        let mut count = 0;
        for is_packed in [order == Order::Ascending, order == Order::Descending] {
            let search = (order, most - count);
            if is_packed {
                count += self.remove_packed_equal(keys, wanted, search)?;
            } else if self.unpacked.len() > 0 {
                count += self.unpacked.remove_equal(&mut self.rows, keys, wanted, search)?;
            }
        }
        Ok(count)
    }

    fn remove_packed_equal(
        &mut self,
        keys: &mut Keys<'_, '_>,
        wanted: &[u8],
        (order, most): (Order, u64),
    ) -> Result<u64, EngineError> {
        let held = keys.txn.set_holds_reads(false);
        // `passed` counts the elements that the search has left behind.
        let (mut count, mut passed) = (0, 0);
        while count < most && passed < self.packed.len() {
            // Until the end of the step, indices count in the order of the search.
            let (length, mut runs, mut found) = (self.packed.len(), Vec::<Range<u64>>::new(), 0);
            let rest = if order == Order::Ascending {
                passed..length
            } else {
                0..length - passed
            };
            self.select(keys, rest, order).visit(|element| {
                if element == wanted {
                    match runs.last_mut().filter(|run| run.end == passed) {
                        Some(run) => run.end += 1,
                        None => runs.push(passed..passed + 1),
                    }
                    found += 1;
                }
                passed += 1;
                count + found < most && runs.len() < RUNS_PER_STEP
            })?;
            if order == Order::Descending {
                runs = Vec::from_iter(runs.iter().rev().map(|run| length - run.end..length - run.start));
            }
            let Some(first) = runs.first() else { break };
            self.change_packed(self.end_near(first.start), |packed, rows| {
                packed.remove(rows, keys, &runs)
            })?;
            (count, passed) = (count + found, passed - found);
        }
        keys.txn.set_holds_reads(held);
        Ok(count)
    }

    /// Removes all elements but those at a range of indices.
    pub(super) fn keep(&mut self, keys: &mut Keys<'_, '_>, range: Range<u64>) -> Result<(), EngineError> {
        let [packed, unpacked] = self.parts_of(range);
        self.unpacked.keep(&mut self.rows, keys, unpacked);
        for (end, removed) in [
            (End::Right, packed.end..self.packed.len()),
            (End::Left, 0..packed.start),
        ] {
            if !removed.is_empty() {
                self.change_packed(end, |packed, rows| packed.remove(rows, keys, &[removed]))?;
            }
        }
        Ok(())
    }

    fn end_near(&self, index: u64) -> End {
        if index < self.len() / 2 {
            End::Left
        } else {
            End::Right
        }
    }

    /// Changes the length of the packed part. The elements between the change and the end `moved` get other positions.
    fn change_packed(
        &mut self,
        moved: End,
        change: impl FnOnce(&mut Sequence, &mut Rows) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        let first = self.positions().start;
        change(&mut self.packed, &mut self.rows)?;
        if moved == End::Right && self.is_packed() {
            let end = first + self.packed.len();
            self.unpacked.at = end..end;
        }
        Ok(())
    }

    /// The positions of all elements.
    pub(crate) fn positions(&self) -> Range<u64> {
        self.unpacked.at.start - self.packed.len()..self.unpacked.at.end
    }

    /// Compares two versions of a list at the positions that both have, and passes `visitor` the new elements that differ.
    /// Leaves out the positions that are unpacked in both, and returns those.
    pub(crate) fn visit_changes<E: From<EngineError>>(
        (old, old_keys): (&Self, &Keys<'_, '_>),
        (new, new_keys): (&Self, &Keys<'_, '_>),
        mut visitor: impl FnMut(u64, Bytes) -> Result<(), E>,
    ) -> Result<Range<u64>, E> {
        let (before, after) = (old.positions(), new.positions());
        let (start, end) = (before.start.max(after.start), before.end.min(after.end));
        if start >= end {
            return Ok(0..0);
        }
        let mut borders = [old, new].map(|list| list.unpacked.at.start.clamp(start, end));
        borders.sort_unstable();
        let indices = |first: u64, positions: Range<u64>| positions.start - first..positions.end - first;
        let [olds, news] = [before.start, after.start].map(|first| indices(first, start..borders[0]));
        visit_differences(
            (old.select(old_keys, olds, Order::Ascending), before.start),
            (new.select(new_keys, news, Order::Ascending), after.start),
            |position, element| visitor(position as u64, element.ok_or_else(has_gap)?),
        )?;
        // These were converted in between.
        let [olds, news] = [before.start, after.start].map(|first| indices(first, borders[0]..borders[1]));
        let pairs =
            (old.range(old_keys, olds, Order::Ascending)).zip(new.range(new_keys, news, Order::Ascending));
        for (position, (before, after)) in (borders[0]..).zip(pairs) {
            let (before, after) = (before?, after?);
            if before != after {
                visitor(position, after)?;
            }
        }
        Ok(borders[1]..end)
    }
}

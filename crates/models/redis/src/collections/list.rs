//! Lists.
//!
//! The elements of a large list are rows with consecutive positions. So an element is found by its index with
//! one read, and both ends are found without scanning tombstones. Inserting or removing in the middle moves
//! the shorter side.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use quorate_proto::{decode_elements, encode_element};
use quorate_storage::engine::EngineError;

use super::common::{COPIED_BYTES_MAX, SMALL_BYTES_MAX, SMALL_ELEMENTS_MAX, begin_small};
use super::{Collection, ROWS_SWEPT, Rows, split_encoding};
use crate::keys::{Keys, Steps};
use crate::layout::{Kind, malformed};
use crate::txn::Order;

/// The position of the first element pushed, which leaves ample space on both sides.
const MIDDLE: u64 = 1 << 63;

/// An end of a list.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum End {
    /// Where index 0 is.
    Left,
    /// Where index -1 is.
    Right,
}

/// A list.
#[derive(Debug)]
pub(crate) enum List {
    /// Stored inline in the key's value.
    Small(VecDeque<Bytes>),
    /// Stored as one row per element, at the positions `at`.
    Large { rows: Rows, at: Range<u64> },
}

impl Default for List {
    fn default() -> Self {
        Self::Small(VecDeque::new())
    }
}

impl Collection for List {
    const KIND: Kind = Kind::List;

    fn decode(payload: &Bytes, slot: u16) -> Result<Self, EngineError> {
        let (is_large, rest) = split_encoding(payload)?;
        if is_large {
            let (rows, ends) = Rows::decode(&rest, slot)?;
            let ends = <[u8; 16]>::try_from(&ends[..]).map_err(|_| malformed("ends of a list"))?;
            let ends = u128::from_le_bytes(ends);
            let at = ends as u64..(ends >> 64) as u64;
            return Ok(Self::Large { rows, at });
        }
        let elements: Result<_, _> = decode_elements(rest).collect();
        elements.map(Self::Small).map_err(|_| malformed("elements"))
    }

    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Small(elements) => {
                begin_small(out);
                for element in elements {
                    encode_element(out, element);
                }
            }
            Self::Large { rows, at } => {
                rows.encode(out);
                out.extend_from_slice(&at.start.to_le_bytes());
                out.extend_from_slice(&at.end.to_le_bytes());
            }
        }
    }

    fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl List {
    pub(crate) fn len(&self) -> u64 {
        match self {
            Self::Small(elements) => elements.len() as u64,
            Self::Large { at, .. } => at.end - at.start,
        }
    }

    /// The element at an index below the length.
    pub(crate) fn get(&self, keys: &Keys<'_, '_>, index: u64) -> Result<Bytes, EngineError> {
        match self {
            Self::Small(elements) => elements.get(index as usize).cloned(),
            Self::Large { rows, at } => rows.get(keys, &name_of(at.start + index))?,
        }
        .ok_or_else(|| malformed("list with a gap"))
    }

    /// The elements of a range of indices, in order or in the reverse one.
    pub(crate) fn range<'k>(
        &'k self,
        keys: &'k Keys<'_, '_>,
        range: Range<u64>,
        order: Order,
    ) -> Box<dyn Iterator<Item = Result<Bytes, EngineError>> + 'k> {
        match (self, order) {
            (Self::Small(elements), Order::Ascending) => {
                let elements = elements.range(range.start as usize..range.end as usize);
                Box::new(elements.cloned().map(Ok))
            }
            (Self::Small(elements), Order::Descending) => {
                let elements = elements.range(range.start as usize..range.end as usize);
                Box::new(elements.rev().cloned().map(Ok))
            }
            (Self::Large { rows, at }, order) => {
                let [start, end] = [range.start, range.end].map(|index| name_of(at.start + index));
                let pairs = rows.range(keys, &start, &end, order);
                Box::new(pairs.map(|pair| pair.map(|(_, element)| element)))
            }
        }
    }

    /// Lends the elements with these indexes to `visitor`, for as long as it returns true. This is faster than
    /// [`Self::range`].
    pub(crate) fn visit(
        &self,
        keys: &Keys<'_, '_>,
        range: Range<u64>,
        mut visitor: impl FnMut(&[u8]) -> bool,
    ) -> Result<(), EngineError> {
        match self {
            Self::Small(elements) => {
                let mut elements = elements.range(range.start as usize..range.end as usize);
                elements.all(|element| visitor(element));
            }
            Self::Large { .. } if range.is_empty() => {}
            Self::Large { rows, at } => {
                let [start, end] = [range.start, range.end].map(|index| name_of(at.start + index));
                // Stopping at the last element spares a cross-shard command the search for a further one.
                let mut left = range.end - range.start;
                rows.visit(keys, [&start, &end], |_, element| {
                    left -= 1;
                    Ok(visitor(element) && left > 0)
                })?;
            }
        }
        Ok(())
    }

    pub(crate) fn push(
        &mut self,
        keys: &mut Keys<'_, '_>,
        slot: u16,
        end: End,
        element: Bytes,
    ) -> Result<(), EngineError> {
        match (&mut *self, end) {
            (Self::Small(elements), End::Left) => elements.push_front(element),
            (Self::Small(elements), End::Right) => elements.push_back(element),
            (Self::Large { rows, at }, End::Left) => {
                at.start -= 1;
                rows.put(keys, &name_of(at.start), element);
            }
            (Self::Large { rows, at }, End::Right) => {
                rows.put(keys, &name_of(at.end), element);
                at.end += 1;
            }
        }
        self.promote_if_large(keys, slot)
    }

    /// Removes the element at an end. There must be one.
    pub(crate) fn pop(&mut self, keys: &mut Keys<'_, '_>, end: End) -> Result<Bytes, EngineError> {
        let (index, inwards) = match end {
            End::Left => (0, Order::Ascending),
            End::Right => (self.len().saturating_sub(1), Order::Descending),
        };
        // The coordinator reads ahead in a range, so one fetch serves all pops of a batch.
        let start = keys.txn.mark();
        let ahead = keys
            .spans_shards
            .then(|| self.range(keys, 0..self.len(), inwards).next());
        let element = ahead.flatten().unwrap_or_else(|| self.get(keys, index))?;
        keys.txn.waive(start);
        let kept = if index == 0 { 1..self.len() } else { 0..index };
        self.remove_around(keys, kept);
        Ok(element)
    }

    /// Replaces the element at an index below the length.
    pub(crate) fn set(
        &mut self,
        keys: &mut Keys<'_, '_>,
        slot: u16,
        index: u64,
        element: Bytes,
    ) -> Result<(), EngineError> {
        match self {
            Self::Small(elements) => elements[index as usize] = element,
            Self::Large { rows, at } => rows.put(keys, &name_of(at.start + index), element),
        }
        self.promote_if_large(keys, slot)
    }

    /// Puts an element before the one at an index, or at the end.
    pub(crate) fn insert(
        &mut self,
        keys: &mut Keys<'_, '_>,
        slot: u16,
        index: u64,
        element: Bytes,
    ) -> Result<(), EngineError> {
        let length = self.len();
        match self {
            Self::Small(elements) => elements.insert(index as usize, element),
            Self::Large { rows, at } => {
                if index < length / 2 {
                    move_rows(rows, keys, at.start..at.start + index, None, at.start - 1)?;
                    at.start -= 1;
                } else {
                    move_rows(rows, keys, at.start + index..at.end, None, at.start + index + 1)?;
                    at.end += 1;
                }
                rows.put(keys, &name_of(at.start + index), element);
            }
        }
        self.promote_if_large(keys, slot)
    }

    /// Removes the first `most` elements in this order that equal `wanted`, and returns how many there were. No other element moves
    /// more than once.
    pub(crate) fn remove_equal(
        &mut self,
        keys: &mut Keys<'_, '_>,
        wanted: &[u8],
        (order, most): (Order, u64),
    ) -> Result<u64, EngineError> {
        let (length, found) = (self.len(), self.find_equal(keys, wanted, order, most)?);
        let is_removed = |index: u64, element: &[u8]| found.among.contains(&index) && element == wanted;
        let (rows, at) = match self {
            Self::Small(elements) => {
                let mut indices = 0..;
                elements.retain(|element| indices.next().is_some_and(|index| !is_removed(index, element)));
                return Ok(found.count);
            }
            Self::Large { rows, at } => (rows, at.clone()),
        };
        let (stays, before) = (
            at.start + found.stays.start..at.start + found.stays.end,
            found.before,
        );
        let after = found.count - before;
        let is_skipped = |position: u64, element: &[u8]| is_removed(position - at.start, element);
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
        self.remove_around(keys, before..length - after);
        Ok(found.count)
    }

    fn find_equal(
        &self,
        keys: &Keys<'_, '_>,
        wanted: &[u8],
        order: Order,
        most: u64,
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
        for (passed, element) in (0..).zip(self.range(keys, 0..length, order)) {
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

    /// Keeps only a range of indices (LTRIM). If that is the smaller part of a long list, and not large, it is copied to a
    /// new generation (the number in the keys of its rows) and the old one becomes garbage.
    pub(crate) fn keep(&mut self, keys: &mut Keys<'_, '_>, range: Range<u64>) -> Result<(), EngineError> {
        let count = range.end - range.start;
        if let Self::Large { rows, .. } = &*self
            && self.len() - count > count.max(ROWS_SWEPT as u64)
        {
            let (start, held, mut bytes) = (keys.txn.mark(), keys.txn.set_holds_reads(false), 0);
            self.visit(keys, range.clone(), |element| {
                bytes += element.len();
                bytes <= COPIED_BYTES_MAX
            })?;
            keys.txn.set_holds_reads(held);
            if bytes <= COPIED_BYTES_MAX {
                keys.mark_garbage(rows.slot(), rows.generation());
                *self = self.copy(keys, range, rows.slot())?;
                keys.txn.waive(start);
                return Ok(());
            }
        }
        self.remove_around(keys, range);
        Ok(())
    }

    /// A new list in `slot` with the elements at these indices.
    pub(crate) fn copy(
        &self,
        keys: &mut Keys<'_, '_>,
        range: Range<u64>,
        slot: u16,
    ) -> Result<Self, EngineError> {
        let mut copy = Self::default();
        keys.in_steps(
            Steps::Copy,
            &mut (),
            |(), keys, sink| {
                sink.extend(
                    keys,
                    self.range(keys, range.clone(), Order::Ascending),
                    Bytes::len,
                )
            },
            |(), keys, elements| {
                (elements.into_iter()).try_for_each(|element| copy.push(keys, slot, End::Right, element))
            },
        )?;
        Ok(copy)
    }

    fn remove_around(&mut self, keys: &mut Keys<'_, '_>, range: Range<u64>) {
        match self {
            Self::Small(elements) => {
                elements.truncate(range.end as usize);
                elements.drain(..range.start as usize);
            }
            Self::Large { rows, at } => {
                let kept = at.start + range.start..at.start + range.end;
                let start = keys.txn.mark();
                for position in (at.start..kept.start).chain(kept.end..at.end) {
                    // Such an attempt is discarded, and repeated where the rows can go to disk.
                    if keys.txn.is_abandoned() {
                        break;
                    }
                    rows.delete(keys, &name_of(position));
                }
                keys.txn.waive(start);
                *at = kept;
            }
        }
    }

    fn promote_if_large(&mut self, keys: &mut Keys<'_, '_>, slot: u16) -> Result<(), EngineError> {
        let Self::Small(elements) = self else {
            return Ok(());
        };
        if elements.len() <= SMALL_ELEMENTS_MAX
            && elements.iter().map(Bytes::len).sum::<usize>() <= SMALL_BYTES_MAX
        {
            return Ok(());
        }
        let mut rows = Rows::new(keys, slot)?;
        let mut at = MIDDLE..MIDDLE;
        for element in std::mem::take(elements) {
            rows.put(keys, &name_of(at.end), element);
            at.end += 1;
        }
        *self = Self::Large { rows, at };
        Ok(())
    }
}

fn name_of(position: u64) -> [u8; 8] {
    position.to_be_bytes()
}

/// The elements that [`List::remove_equal`] is to remove.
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
                let (_, element) = found.next().ok_or_else(|| malformed("list with a gap"))??;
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

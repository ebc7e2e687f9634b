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

use super::common::{SMALL_BYTES_MAX, SMALL_ELEMENTS_MAX, begin_small, to_copy};
use super::{Collection, ROWS_SWEPT, Rows, split_encoding};
use crate::keys::Keys;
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
        let ahead = keys
            .spans_shards
            .then(|| self.range(keys, 0..self.len(), inwards).next());
        let element = ahead.flatten().unwrap_or_else(|| self.get(keys, index))?;
        self.remove(keys, &[index])?;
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
                    move_rows(rows, keys, at.start..at.start + index, &[], at.start - 1)?;
                    at.start -= 1;
                } else {
                    move_rows(rows, keys, at.start + index..at.end, &[], at.start + index + 1)?;
                    at.end += 1;
                }
                rows.put(keys, &name_of(at.start + index), element);
            }
        }
        self.promote_if_large(keys, slot)
    }

    /// Removes the elements at these indices, which must ascend and be in range. No other element moves more
    /// than once.
    pub(crate) fn remove(&mut self, keys: &mut Keys<'_, '_>, indices: &[u64]) -> Result<(), EngineError> {
        let length = self.len();
        let (rows, at) = match self {
            Self::Small(elements) => {
                for index in indices.iter().rev() {
                    elements.remove(*index as usize);
                }
                return Ok(());
            }
            Self::Large { rows, at } => (rows, at),
        };
        // A run is the positions between two removed elements. The longest run stays in place, and the others
        // move towards it.
        let run = |number: usize| {
            let start = number.checked_sub(1).map_or(0, |before| indices[before] + 1);
            at.start + start..at.start + indices.get(number).unwrap_or(&length)
        };
        let longest = (0..=indices.len())
            .max_by_key(|number| run(*number).end - run(*number).start)
            .unwrap_or(0);
        let stays = run(longest);
        let removed: Vec<u64> = indices.iter().map(|index| at.start + index).collect();
        let (before, after) = removed.split_at(longest);
        move_rows(
            rows,
            keys,
            at.start..stays.start,
            before,
            at.start + before.len() as u64,
        )?;
        move_rows(rows, keys, stays.end..at.end, after, stays.end)?;
        let kept = before.len() as u64..length - after.len() as u64;
        self.remove_around(keys, kept);
        Ok(())
    }

    /// Keeps only a range of indices (LTRIM). If that is the smaller part of a long list, it is copied to a
    /// new generation (the number in the keys of its rows) and the old one becomes garbage.
    pub(crate) fn keep(&mut self, keys: &mut Keys<'_, '_>, range: Range<u64>) -> Result<(), EngineError> {
        let count = range.end - range.start;
        if let Self::Large { rows, .. } = &*self
            && self.len() - count > count.max(ROWS_SWEPT as u64)
            && let Some(kept) = to_copy(self.range(keys, range.clone(), Order::Ascending), Bytes::len)?
        {
            let slot = rows.slot();
            keys.mark_garbage(slot, rows.generation());
            *self = Self::Small(kept.into());
            return self.promote_if_large(keys, slot);
        }
        self.remove_around(keys, range);
        Ok(())
    }

    fn remove_around(&mut self, keys: &mut Keys<'_, '_>, range: Range<u64>) {
        match self {
            Self::Small(elements) => {
                elements.truncate(range.end as usize);
                elements.drain(..range.start as usize);
            }
            Self::Large { rows, at } => {
                let kept = at.start + range.start..at.start + range.end;
                for position in (at.start..kept.start).chain(kept.end..at.end) {
                    rows.delete(keys, &name_of(position));
                }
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

/// Moves the elements at the positions `from` to consecutive positions starting at `to`, skipping the
/// positions in `except`, which ascend.
fn move_rows(
    rows: &mut Rows,
    keys: &mut Keys<'_, '_>,
    from: Range<u64>,
    except: &[u64],
    to: u64,
) -> Result<(), EngineError> {
    let count = (from.end - from.start) as usize;
    if count == except.len() {
        return Ok(());
    }
    let found = rows.range(keys, &name_of(from.start), &name_of(from.end), Order::Ascending);
    let elements: Vec<Bytes> = found
        .map(|pair| pair.map(|(_, element)| element))
        .collect::<Result<_, _>>()?;
    if elements.len() != count {
        return Err(malformed("list with a gap"));
    }
    let moved = from
        .zip(elements)
        .filter(|(position, _)| except.binary_search(position).is_err());
    for (position, (_, element)) in (to..).zip(moved) {
        rows.put(keys, &name_of(position), element);
    }
    Ok(())
}

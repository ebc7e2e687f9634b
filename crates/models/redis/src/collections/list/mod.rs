//! Lists. A small one is stored in its key's value, and a [`Large`] one in rows.

mod large;
mod unpacked;

use std::collections::VecDeque;
use std::iter;
use std::ops::Range;

use bytes::Bytes;
use quorate_proto::{decode_elements, encode_element};
use quorate_storage::engine::EngineError;

use super::common::{COPIED_BYTES_MAX, SMALL_BYTES_MAX, SMALL_ELEMENTS_MAX, begin_small};
use super::{Collection, End, ROWS_SWEPT, split_encoding};
use crate::keys::{Keys, Steps};
use crate::layout::{Kind, malformed};
use crate::txn::Order;

pub(crate) use large::Large;

/// To copy packed elements costs about this many times as much as to remove them.
const COPY_COST: u64 = 16;

/// A list.
#[derive(Debug)]
pub(crate) enum List {
    Small(VecDeque<Bytes>),
    Large(Large),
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
            return Large::decode(&rest, slot).map(Self::Large);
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
            Self::Large(list) => list.encode(out),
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
            Self::Large(list) => list.len(),
        }
    }

    /// Whether some of its elements have a row each, as before cluster version 22.
    pub(crate) fn is_unpacked(&self) -> bool {
        matches!(self, Self::Large(list) if !list.is_packed())
    }

    /// Whether it is large and packed, and has lost fewer rows than it has.
    pub(crate) fn has_few_tombstones(&self) -> bool {
        matches!(self, Self::Large(list) if list.is_packed() && list.rows.removed() <= list.row_count())
    }

    /// Does one bounded step of converting an [unpacked](Self::is_unpacked) list.
    pub(crate) fn pack_next(&mut self, keys: &mut Keys<'_, '_>) -> Result<(), EngineError> {
        match self {
            Self::Small(_) => Ok(()),
            Self::Large(list) => list.pack_next(keys),
        }
    }

    /// The element at an index below the length.
    pub(crate) fn get(&self, keys: &Keys<'_, '_>, index: u64) -> Result<Bytes, EngineError> {
        match self {
            Self::Small(elements) => elements
                .get(index as usize)
                .cloned()
                .ok_or_else(unpacked::has_gap),
            Self::Large(list) => list.get(keys, index),
        }
    }

    /// The elements of a range of indices, in order or in the reverse one.
    pub(crate) fn range<'k>(
        &'k self,
        keys: &'k Keys<'_, '_>,
        range: Range<u64>,
        order: Order,
    ) -> Box<dyn Iterator<Item = Result<Bytes, EngineError>> + 'k> {
        let elements = match self {
            Self::Small(elements) => elements.range(range.start as usize..range.end as usize),
            Self::Large(list) => return list.range(keys, range, order),
        };
        match order {
            Order::Ascending => Box::new(elements.cloned().map(Ok)),
            Order::Descending => Box::new(elements.rev().cloned().map(Ok)),
        }
    }

    /// Lends the elements with these indices to `visitor`, for as long as it returns true. Returns whether it always has. This is
    /// faster than [`Self::range`].
    pub(crate) fn visit(
        &self,
        keys: &Keys<'_, '_>,
        (range, order): (Range<u64>, Order),
        mut visitor: impl FnMut(&[u8]) -> bool,
    ) -> Result<bool, EngineError> {
        let mut elements = match self {
            Self::Small(elements) => elements.range(range.start as usize..range.end as usize),
            Self::Large(list) => return list.visit(keys, (range, order), visitor),
        };
        Ok(match order {
            Order::Ascending => elements.all(|element| visitor(element)),
            Order::Descending => elements.rev().all(|element| visitor(element)),
        })
    }

    /// Adds elements at an end, one after the other.
    pub(crate) fn push(
        &mut self,
        keys: &mut Keys<'_, '_>,
        slot: u16,
        end: End,
        new: impl IntoIterator<Item = Bytes>,
    ) -> Result<(), EngineError> {
        let mut new = new.into_iter();
        if let Self::Small(elements) = self {
            let mut bytes = bytes_of(elements);
            while is_small(elements.len(), bytes)
                && let Some(element) = new.next()
            {
                bytes += element.len();
                match end {
                    End::Left => elements.push_front(element),
                    End::Right => elements.push_back(element),
                }
            }
            self.promote_if_large(keys, slot)?;
        }
        match self {
            Self::Small(_) => Ok(()),
            Self::Large(list) => list.push(keys, end, new),
        }
    }

    /// Removes the element at an end. There must be one.
    pub(crate) fn pop(&mut self, keys: &mut Keys<'_, '_>, end: End) -> Result<Bytes, EngineError> {
        let (popped, kept, inwards) = self.split(end, 1);
        // The coordinator reads ahead in a range, so one fetch serves all pops of a batch.
        let start = keys.txn.mark();
        let ahead = keys
            .spans_shards
            .then(|| self.range(keys, 0..self.len(), inwards).next());
        let element = ahead.flatten().unwrap_or_else(|| self.get(keys, popped.start))?;
        keys.txn.waive(start);
        // An unpacked list that is emptied has always moved its positions to the right.
        self.remove_around(keys, if kept.is_empty() { 1..1 } else { kept })?;
        Ok(element)
    }

    /// Removes `count` elements at an end, and passes each to `take`. There must be so many. The list is unusable if that fails.
    pub(crate) fn pop_many<E: From<EngineError>>(
        &mut self,
        keys: &mut Keys<'_, '_>,
        (end, count): (End, u64),
        mut take: impl FnMut(&Keys<'_, '_>, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        if self.is_unpacked() {
            return (0..count).try_for_each(|_| {
                let element = self.pop(keys, end)?;
                take(keys, &element)
            });
        }
        let (popped, kept, inwards) = self.split(end, count);
        let (start, held, mut taken) = (keys.txn.mark(), keys.txn.set_holds_reads(false), Ok(()));
        self.visit(keys, (popped, inwards), |element| {
            taken = take(keys, element);
            taken.is_ok()
        })?;
        keys.txn.set_holds_reads(held);
        keys.txn.waive(start);
        taken?;
        Ok(self.remove_around(keys, kept)?)
    }

    /// The indices of `count` elements at an end, those of the others, and the direction away from that end.
    fn split(&self, end: End, count: u64) -> (Range<u64>, Range<u64>, Order) {
        let length = self.len();
        match end {
            End::Left => (0..count, count..length, Order::Ascending),
            End::Right => (length - count..length, 0..length - count, Order::Descending),
        }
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
            Self::Large(list) => list.set(keys, index, element)?,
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
        match self {
            Self::Small(elements) => elements.insert(index as usize, element),
            Self::Large(list) => list.insert(keys, index, element)?,
        }
        self.promote_if_large(keys, slot)
    }

    /// Removes the first `most` elements in this order that equal `wanted`, and returns how many there were.
    pub(crate) fn remove_equal(
        &mut self,
        keys: &mut Keys<'_, '_>,
        wanted: &[u8],
        (order, most): (Order, u64),
    ) -> Result<u64, EngineError> {
        let elements = match self {
            Self::Small(elements) => elements,
            Self::Large(list) => return list.remove_equal(keys, wanted, (order, most)),
        };
        let equal = elements.iter().filter(|element| *element == wanted).count() as u64;
        let count = equal.min(most);
        let removed = if order == Order::Ascending {
            0..count
        } else {
            equal - count..equal
        };
        let mut nths = 0..;
        elements
            .retain(|element| element != wanted || nths.next().is_some_and(|nth| !removed.contains(&nth)));
        Ok(count)
    }

    /// Keeps only a range of indices (LTRIM). If that is a small part of a long list, and not large, it is copied to a new
    /// generation (the number in the keys of its rows) and the old one becomes garbage.
    pub(crate) fn keep(&mut self, keys: &mut Keys<'_, '_>, range: Range<u64>) -> Result<(), EngineError> {
        let (length, count) = (self.len(), range.end - range.start);
        if let Self::Large(list) = &*self
            && length - count > (ROWS_SWEPT as u64).max(count * if list.is_packed() { COPY_COST } else { 1 })
        {
            let (start, held, mut bytes) = (keys.txn.mark(), keys.txn.set_holds_reads(false), 0);
            let is_little = self.visit(keys, (range.clone(), Order::Ascending), |element| {
                bytes += element.len();
                bytes <= COPIED_BYTES_MAX
            })?;
            keys.txn.set_holds_reads(held);
            if is_little {
                keys.mark_garbage(list.rows.slot(), list.rows.generation());
                *self = self.copy(keys, range, list.rows.slot())?;
                keys.txn.waive(start);
                return Ok(());
            }
        }
        self.remove_around(keys, range)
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
            |(), keys, elements| copy.push(keys, slot, End::Right, elements),
        )?;
        Ok(copy)
    }

    fn remove_around(&mut self, keys: &mut Keys<'_, '_>, range: Range<u64>) -> Result<(), EngineError> {
        match self {
            Self::Small(elements) => {
                elements.truncate(range.end as usize);
                elements.drain(..range.start as usize);
                Ok(())
            }
            Self::Large(list) => list.keep(keys, range),
        }
    }

    fn promote_if_large(&mut self, keys: &mut Keys<'_, '_>, slot: u16) -> Result<(), EngineError> {
        if let Self::Small(elements) = self
            && !is_small(elements.len(), bytes_of(elements))
        {
            let mut list = Large::new(keys, slot)?;
            list.push(keys, End::Right, iter::from_fn(|| elements.pop_front()))?;
            *self = Self::Large(list);
        }
        Ok(())
    }
}

fn bytes_of(elements: &VecDeque<Bytes>) -> usize {
    elements.iter().map(Bytes::len).sum()
}

fn is_small(count: usize, bytes: usize) -> bool {
    count <= SMALL_ELEMENTS_MAX && bytes <= SMALL_BYTES_MAX
}

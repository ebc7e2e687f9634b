//! The pages of a [`Sequence`](super::Sequence), and the links between them. A page is a run of *items*. At height 0 those are
//! elements; above, they are links to pages of the height below.
//!
//! ```text
//! page:     each item: its length as a varint, and its bytes
//! link:     summary, number of the page, stamp less that number        all varints
//! summary:  elements, their bytes, key of the first in two halves
//! ```
//!
//! A page is stored in the row whose name is its number. If it has only one element, the row is that element, without a length.
//! So a long element is never copied to be stored or read.

use std::ops::Range;

use bytes::Bytes;
use quorate_proto::{element_at, encode_element, encode_number, number_at};
use quorate_storage::engine::EngineError;

use crate::collections::Rows;
use crate::keys::Keys;
use crate::layout::malformed;

/// Tells the key of the element at this place of a buffer, and how many of its bytes are the client's.
pub(crate) type Describe = fn(&Bytes, Range<usize>) -> Result<(u128, u64), EngineError>;

/// Reading a page is charged as one more row for so many of its items.
const ITEMS_PER_ROW: usize = 16;

/// What is known about some consecutive elements without reading them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Summary {
    pub(super) count: u64,
    pub(super) bytes: u64,
    pub(super) first_key: u128,
}

/// Refers to a page that has a row.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Link {
    pub(super) summary: Summary,
    pub(super) number: u64,
    /// Changes whenever the page or one below it is written. So equal links of a collection lead to equal elements.
    pub(super) stamp: u64,
}

/// A page in memory.
#[derive(Clone, Debug, Default)]
pub(super) struct Page {
    pub(super) summary: Summary,
    pub(super) bytes: Bytes,
    /// Whether `bytes` is the only element, without a length.
    is_bare: bool,
}

impl Summary {
    /// The summary of one item of a page of this height.
    pub(super) fn of_item(
        (buffer, place): (&Bytes, Range<usize>),
        height: usize,
        describe: Describe,
    ) -> Result<Self, EngineError> {
        if height > 0 {
            return Ok(Link::decode(buffer, place.start)?.summary);
        }
        let (first_key, bytes) = describe(buffer, place)?;
        Ok(Self {
            count: 1,
            bytes,
            first_key,
        })
    }

    pub(super) fn of_items(items: &[Bytes], height: usize, describe: Describe) -> Result<Self, EngineError> {
        items.iter().try_fold(Self::default(), |sum, item| {
            Ok(sum.followed_by(Self::of_item((item, 0..item.len()), height, describe)?))
        })
    }

    pub(super) fn followed_by(self, next: Self) -> Self {
        Self {
            count: self.count + next.count,
            bytes: self.bytes + next.bytes,
            first_key: if self.count > 0 { self } else { next }.first_key,
        }
    }

    fn decode(from: &Bytes, at: &mut usize) -> Result<Self, EngineError> {
        Ok(Self {
            count: take_number(from, at)?,
            bytes: take_number(from, at)?,
            first_key: take_key(from, at)?,
        })
    }

    fn encode(&self, out: &mut Vec<u8>) {
        encode_number(out, self.count);
        encode_number(out, self.bytes);
        encode_key(out, self.first_key);
    }
}

impl Link {
    pub(super) fn decode(from: &Bytes, mut at: usize) -> Result<Self, EngineError> {
        let (summary, number) = (Summary::decode(from, &mut at)?, take_number(from, &mut at)?);
        Ok(Self {
            summary,
            number,
            stamp: number.wrapping_add(take_number(from, &mut at)?),
        })
    }

    pub(super) fn encoded(&self) -> Bytes {
        let mut out = Vec::with_capacity(32);
        self.summary.encode(&mut out);
        encode_number(&mut out, self.number);
        encode_number(&mut out, self.stamp - self.number);
        out.into()
    }

    /// Reads the page, which has this height.
    pub(super) fn follow(
        &self,
        rows: &Rows,
        keys: &Keys<'_, '_>,
        height: usize,
    ) -> Result<Page, EngineError> {
        let bytes = rows.get(keys, &name_of(self.number))?.ok_or_else(damaged)?;
        if height == 0 {
            keys.txn.charge(self.summary.count / ITEMS_PER_ROW as u64)?;
        }
        Ok(self.page_in(bytes, height))
    }

    /// The page, given its row.
    pub(super) fn page_in(&self, row: Bytes, height: usize) -> Page {
        Page {
            summary: self.summary,
            bytes: row,
            is_bare: is_bare(height, self.summary),
        }
    }
}

impl Page {
    /// A page for the key's own row.
    pub(super) fn inline(summary: Summary, bytes: Bytes) -> Self {
        Self {
            summary,
            bytes,
            is_bare: false,
        }
    }

    /// Reads what [`Page::encode_inline`] writes.
    pub(super) fn decode_inline(from: &Bytes, at: &mut usize) -> Result<Self, EngineError> {
        let place = element_at(from, *at).ok_or_else(damaged)?;
        *at = place.end;
        if place.is_empty() {
            return Ok(Self::default());
        }
        Ok(Self::inline(Summary::decode(from, at)?, from.slice(place)))
    }

    pub(super) fn encode_inline(&self, out: &mut Vec<u8>) {
        encode_element(out, &self.bytes);
        if !self.is_empty() {
            self.summary.encode(out);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.summary.count == 0
    }

    /// Where its items lie in its bytes.
    pub(super) fn places(&self, height: usize) -> Result<Vec<Range<usize>>, EngineError> {
        if self.is_bare {
            return Ok(Vec::from_iter(Some(0..self.bytes.len())));
        }
        let mut places = Vec::with_capacity((self.summary.count as usize).min(self.bytes.len() / 8 + 1));
        let mut at = 0;
        while at < self.bytes.len() {
            let place = element_at(&self.bytes, at).ok_or_else(damaged)?;
            at = place.end;
            places.push(place);
        }
        let is_whole = height > 0 || places.len() as u64 == self.summary.count;
        is_whole.then_some(places).ok_or_else(damaged)
    }

    pub(super) fn items(&self, height: usize) -> Result<Vec<Bytes>, EngineError> {
        let places = self.places(height)?.into_iter();
        Ok(places.map(|place| self.bytes.slice(place)).collect())
    }
}

fn is_bare(height: usize, summary: Summary) -> bool {
    height == 0 && summary.count == 1
}

/// The row of a page with these items.
pub(super) fn row_of(items: &[Bytes], height: usize, summary: Summary) -> Bytes {
    match items {
        [element] if is_bare(height, summary) => element.clone(),
        _ => joined(&[], items, &[]),
    }
}

/// Encodes items between others that are encoded already.
pub(super) fn joined(before: &[u8], items: &[Bytes], after: &[u8]) -> Bytes {
    /// The length of an item that shares its page takes one or two bytes.
    const ONE_BYTE_LENGTHS: usize = 128;
    let encoded = |item: &Bytes| 1 + usize::from(item.len() >= ONE_BYTE_LENGTHS) + item.len();
    let mut out = Vec::with_capacity(before.len() + items.iter().map(encoded).sum::<usize>() + after.len());
    out.extend_from_slice(before);
    for item in items {
        encode_element(&mut out, item);
    }
    out.extend_from_slice(after);
    out.into()
}

/// The name of a page's row. Its first byte is zero, which no other row of a list or a stream has.
pub(super) fn name_of(number: u64) -> [u8; 8] {
    number.to_be_bytes()
}

pub(crate) fn encode_key(out: &mut Vec<u8>, key: u128) {
    encode_number(out, (key >> 64) as u64);
    encode_number(out, key as u64);
}

/// Reads what [`encode_key`] writes, and moves `at` behind it.
#[inline]
pub(crate) fn take_key(from: &Bytes, at: &mut usize) -> Result<u128, EngineError> {
    Ok(u128::from(take_number(from, at)?) << 64 | u128::from(take_number(from, at)?))
}

/// Reads a varint, and moves `at` behind it.
#[inline]
pub(crate) fn take_number(from: &Bytes, at: &mut usize) -> Result<u64, EngineError> {
    let (number, end) = number_at(from, *at).ok_or_else(damaged)?;
    *at = end;
    Ok(number)
}

#[cold]
pub(super) fn damaged() -> EngineError {
    malformed("page of a list or a stream")
}

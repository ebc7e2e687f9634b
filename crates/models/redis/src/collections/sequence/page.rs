//! The pages of a [`Sequence`](super::Sequence), and the links between them. A page is a run of *items*. At height 0 those are
//! elements; above, they are links to pages of the height below.
//!
//! ```text
//! page:     each item: its length as a varint, and its bytes
//! link:     summary, number of the page, stamp less that number        all varints
//! summary:  elements, their bytes, key of the first in two halves
//! ```
//!
//! A page is stored in the row whose name is its number. If it has only one element, the row is *bare*: that element, without a
//! length. So a long element is never copied to be stored or read.

use std::ops::Range;

use bytes::Bytes;
use quorate_proto::{element_at, encode_element, encode_number, number_at};
use quorate_storage::engine::EngineError;

use crate::collections::Rows;
use crate::keys::Keys;
use crate::layout::malformed;

/// Tells an element's key, and how many of its bytes are the client's.
pub(crate) type Describe = fn(&[u8]) -> Result<(u128, u64), EngineError>;

/// A page of elements is split beyond this size.
pub(super) const LEAF_BYTES: usize = 2048;
/// Reading a page is charged as one more row for so many of its elements.
const ELEMENTS_PER_ROW: u64 = 16;
/// Towards the size of a page, its elements count as at least this long on average. That bounds their number.
const ELEMENT_BYTES_MIN: usize = 8;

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

/// A page in memory. While it is being changed, it may have any size.
#[derive(Clone, Debug, Default)]
pub(super) struct Page {
    pub(super) summary: Summary,
    pub(super) bytes: Bytes,
    is_bare: bool,
}

/// An end of a sequence.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum End {
    /// Where index 0 is.
    Left,
    /// Where index -1 is.
    Right,
}

/// The selected elements of one page.
#[derive(Clone, Debug)]
pub(super) struct Leaf {
    /// The index of the first one. If there is none, the index at which it would be.
    pub(super) index: u64,
    pub(super) bytes: Bytes,
    pub(super) places: Vec<Range<usize>>,
}

/// How to read the items of a page.
#[derive(Clone, Copy)]
pub(super) struct Level {
    pub(super) height: usize,
    pub(super) describe: Describe,
}

impl Level {
    pub(super) fn summary_of(self, mut item: &[u8]) -> Result<Summary, EngineError> {
        if self.height > 0 {
            return Summary::take(&mut item);
        }
        let (first_key, bytes) = (self.describe)(item)?;
        Ok(Summary {
            count: 1,
            bytes,
            first_key,
        })
    }

    /// The number of elements in an item. This is faster than its summary.
    #[inline]
    pub(super) fn count_of(self, mut item: &[u8]) -> Result<u64, EngineError> {
        if self.height == 0 {
            Ok(1)
        } else {
            take_number(&mut item)
        }
    }

    pub(super) fn sum<'i>(self, mut items: impl Iterator<Item = &'i [u8]>) -> Result<Summary, EngineError> {
        items.try_fold(Summary::default(), |sum, item| {
            Ok(sum.followed_by(self.summary_of(item)?))
        })
    }

    /// The size by which a page is split.
    pub(super) fn size_of(self, page: &Page) -> usize {
        let elements = if self.height == 0 {
            page.summary.count as usize
        } else {
            0
        };
        page.bytes.len().max(elements * ELEMENT_BYTES_MIN)
    }

    pub(super) fn size_of_item(self, item: &[u8]) -> usize {
        ELEMENT_BYTES_MIN.max(item.len() + 1)
    }

    pub(super) fn below(self) -> Self {
        Self {
            height: self.height - 1,
            ..self
        }
    }

    /// A page with these items.
    pub(super) fn page_of(self, items: &[Bytes]) -> Result<Page, EngineError> {
        let mut bytes = Vec::with_capacity(items.iter().map(|item| item.len() + 2).sum());
        items.iter().for_each(|item| encode_element(&mut bytes, item));
        Ok(Page::new(
            self.sum(items.iter().map(|item| &item[..]))?,
            bytes.into(),
        ))
    }

    /// The page with these bytes, which has what `whole` had, less `removed` and with `added`.
    pub(super) fn changed_page(
        self,
        bytes: Bytes,
        [whole, removed, added]: [Summary; 3],
    ) -> Result<Page, EngineError> {
        let left = |field: fn(Summary) -> u64| {
            (field(whole) + field(added))
                .checked_sub(field(removed))
                .ok_or_else(damaged)
        };
        let first = element_at(&bytes, 0)
            .map(|place| self.summary_of(&bytes[place]))
            .transpose()?;
        let summary = Summary {
            count: left(|of| of.count)?,
            bytes: left(|of| of.bytes)?,
            first_key: first.unwrap_or_default().first_key,
        };
        (first.is_some() == (summary.count > 0))
            .then(|| Page::new(summary, bytes))
            .ok_or_else(damaged)
    }

    /// Divides a page into the items at an end that fit into `size`, but at least one, and the others.
    pub(super) fn split(self, page: &Page, end: End, mut size: usize) -> Result<(Page, Page), EngineError> {
        let places = page.places(self.height)?;
        let fits = |place: &&Range<usize>| {
            let left = size.checked_sub(self.size_of_item(&page.bytes[(*place).clone()]));
            left.inspect(|left| size = *left).is_some()
        };
        let (before, after) = match end {
            End::Left => places.split_at(places.iter().take_while(fits).count().max(1).min(places.len())),
            End::Right => places.split_at(
                places
                    .len()
                    .saturating_sub(places.iter().rev().take_while(fits).count().max(1)),
            ),
        };
        let border = before.last().map_or(0, |place| place.end);
        let (left, right) = (page.bytes.slice(..border), page.bytes.slice(border..));
        let (places, outer, inner) = if end == End::Left {
            (before, left, right)
        } else {
            (after, right, left)
        };
        let summary = self.sum(places.iter().map(|place| &page.bytes[place.clone()]))?;
        let inner = self.changed_page(inner, [page.summary, summary, Summary::default()])?;
        Ok((Page::new(summary, outer), inner))
    }
}

impl Summary {
    pub(super) fn followed_by(self, next: Self) -> Self {
        Self {
            count: self.count + next.count,
            bytes: self.bytes + next.bytes,
            first_key: if self.count > 0 { self } else { next }.first_key,
        }
    }

    #[inline]
    fn take(from: &mut &[u8]) -> Result<Self, EngineError> {
        Ok(Self {
            count: take_number(from)?,
            bytes: take_number(from)?,
            first_key: take_key(from)?,
        })
    }

    fn encode(&self, out: &mut Vec<u8>) {
        encode_number(out, self.count);
        encode_number(out, self.bytes);
        encode_key(out, self.first_key);
    }
}

impl Link {
    pub(super) fn decode(mut item: &[u8]) -> Result<Self, EngineError> {
        let (summary, number) = (Summary::take(&mut item)?, take_number(&mut item)?);
        Ok(Self {
            summary,
            number,
            stamp: number.wrapping_add(take_number(&mut item)?),
        })
    }

    /// A page with only this link.
    pub(super) fn into_page(self) -> Page {
        // The first byte is for the length, which is at most 60.
        let mut out = Vec::with_capacity(32);
        out.push(0);
        self.summary.encode(&mut out);
        encode_number(&mut out, self.number);
        encode_number(&mut out, self.stamp.wrapping_sub(self.number));
        out[0] = out.len() as u8 - 1;
        Page::new(self.summary, out.into())
    }

    /// Reads the page, which has this height.
    pub(super) fn follow(
        &self,
        rows: &Rows,
        keys: &Keys<'_, '_>,
        height: usize,
    ) -> Result<Page, EngineError> {
        let row = rows.get(keys, &name_of(self.number))?.ok_or_else(damaged)?;
        if height == 0 {
            keys.txn.charge(self.summary.count / ELEMENTS_PER_ROW)?;
        }
        Ok(self.page_in(row, height))
    }

    /// The page, given its row.
    pub(super) fn page_in(&self, row: Bytes, height: usize) -> Page {
        Page {
            summary: self.summary,
            bytes: row,
            is_bare: height == 0 && self.summary.count == 1,
        }
    }
}

impl Page {
    fn new(summary: Summary, bytes: Bytes) -> Self {
        Self {
            summary,
            bytes,
            is_bare: false,
        }
    }

    /// Reads what [`Page::encode_inline`] writes. `from` is a part of `payload`.
    #[inline]
    pub(super) fn take_inline(payload: &Bytes, from: &mut &[u8]) -> Result<Self, EngineError> {
        let place = element_at(from, 0).ok_or_else(damaged)?;
        let bytes = &from[place.clone()];
        *from = &from[place.end..];
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        Ok(Self::new(Summary::take(from)?, payload.slice_ref(bytes)))
    }

    /// Appends the page for the key's own row.
    pub(super) fn encode_inline(&self, out: &mut Vec<u8>) {
        encode_element(out, &self.bytes);
        if !self.is_empty() {
            self.summary.encode(out);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.summary.count == 0
    }

    /// Joins another page to this one, on the side of `end`. Neither may be bare.
    pub(super) fn with(self, end: End, outer: Self) -> Self {
        let (first, second) = if end == End::Left {
            (outer, self)
        } else {
            (self, outer)
        };
        match (first.is_empty(), second.is_empty()) {
            (true, _) => second,
            (_, true) => first,
            _ => Self::new(
                first.summary.followed_by(second.summary),
                [first.bytes, second.bytes].concat().into(),
            ),
        }
    }

    /// Where its items lie in its bytes, as they are parsed. It must not be bare.
    #[inline]
    pub(super) fn parse(&self) -> impl Iterator<Item = Result<Range<usize>, EngineError>> {
        let mut at = 0;
        std::iter::from_fn(move || {
            let place = (at < self.bytes.len()).then(|| element_at(&self.bytes, at))?;
            at = place.as_ref().map_or(usize::MAX, |place| place.end);
            Some(place.ok_or_else(damaged))
        })
    }

    /// Where all its items lie in its bytes.
    pub(super) fn places(&self, height: usize) -> Result<Vec<Range<usize>>, EngineError> {
        if self.is_bare {
            return Ok(Vec::from_iter(Some(0..self.bytes.len())));
        }
        let mut places = Vec::with_capacity((self.summary.count as usize).min(self.bytes.len() / 8 + 1));
        for place in self.parse() {
            places.push(place?);
        }
        let is_whole = height > 0 || places.len() as u64 == self.summary.count;
        is_whole.then_some(places).ok_or_else(damaged)
    }

    /// Where some of its elements lie. It is parsed no further than the last of them.
    pub(super) fn places_of(&self, nths: Range<usize>) -> Result<Vec<Range<usize>>, EngineError> {
        if self.is_bare {
            return Ok(Vec::from_iter(nths.map(|_| 0..self.bytes.len())));
        }
        let (mut places, mut at) = (Vec::with_capacity(nths.len().min(self.bytes.len())), 0);
        for nth in 0..nths.end {
            let place = element_at(&self.bytes, at).ok_or_else(damaged)?;
            at = place.end;
            if nth >= nths.start {
                places.push(place);
            }
        }
        Ok(places)
    }

    pub(super) fn items(&self, height: usize) -> Result<Vec<Bytes>, EngineError> {
        let places = self.places(height)?.into_iter();
        Ok(places.map(|place| self.bytes.slice(place)).collect())
    }

    /// The first item of a page of links.
    pub(super) fn first_link(&self) -> Result<Link, EngineError> {
        Link::decode(&self.bytes[element_at(&self.bytes, 0).ok_or_else(damaged)?])
    }
}

/// The name of a page's row. Its first byte is zero, which no other row of a list or a stream has.
pub(super) fn name_of(number: u64) -> [u8; 8] {
    number.to_be_bytes()
}

pub(crate) fn encode_key(out: &mut Vec<u8>, key: u128) {
    encode_number(out, (key >> 64) as u64);
    encode_number(out, key as u64);
}

/// Takes what [`encode_key`] writes off the front.
#[inline]
pub(crate) fn take_key(from: &mut &[u8]) -> Result<u128, EngineError> {
    Ok(u128::from(take_number(from)?) << 64 | u128::from(take_number(from)?))
}

/// Takes a varint off the front.
#[inline(always)]
pub(crate) fn take_number(from: &mut &[u8]) -> Result<u64, EngineError> {
    let (number, end) = number_at(from, 0).ok_or_else(damaged)?;
    *from = &from[end..];
    Ok(number)
}

#[cold]
pub(super) fn damaged() -> EngineError {
    malformed("page of a list or a stream")
}

//! Reads a part of a [`Sequence`] in either direction, a page at a time.
//!
//! A sequence is the B+tree that stores a large list or stream. Its pages are *inline* in the key's own
//! value, or *rows* of the storage engine. Elements are selected by index, or by key, such as a stream's ids.

use std::ops::{Range, RangeInclusive};

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use super::Sequence;
use super::editor::is_long;
use super::page::{Describe, Leaf, Level, Link, Page, Summary, damaged};
use crate::collections::Rows;
use crate::collections::common::flattened;
use crate::keys::Keys;
use crate::keys::misses::is_missed_element;
use crate::txn::Order;

/// When a cross-shard transaction meets a page that its coordinator has not fetched, it asks for this many further ones, and
/// `AHEAD_FACTOR` more for each row that it has read with that cursor, or changed. So the number of round trips is logarithmic.
const AHEAD_PAGES: usize = 32;
const AHEAD_FACTOR: usize = 4;

/// Which elements a [`Cursor`] reads.
#[derive(Clone, Debug)]
pub(crate) enum Selection {
    Indexes(Range<u64>),
    Keys(RangeInclusive<u128>),
}

/// A page that a cursor has yet to read.
pub(super) struct Unread {
    /// The index of its first element.
    index: u64,
    pub(super) height: usize,
    pub(super) source: Source,
}

pub(super) enum Source {
    Inline(Page),
    Row(Link),
}

/// A depth-first walk over the pages that have selected elements.
pub(crate) struct Cursor<'k, 't, 'v> {
    rows: Rows,
    keys: &'k Keys<'t, 'v>,
    describe: Describe,
    /// The first and the last selected key, or index.
    bounds: RangeInclusive<u128>,
    is_by_key: bool,
    order: Order,
    /// The next page is the last one.
    pub(super) unread: Vec<Unread>,
    pages_read: usize,
    /// Whether it yields all elements of the pages that have selected ones.
    keeps_whole_pages: bool,
}

impl Sequence {
    pub(crate) fn select<'k, 't, 'v>(
        &self,
        rows: &Rows,
        keys: &'k Keys<'t, 'v>,
        selection: Selection,
        order: Order,
    ) -> Cursor<'k, 't, 'v> {
        let (is_by_key, is_empty, bounds) = match selection {
            Selection::Indexes(range) => {
                let last = range.end.saturating_sub(1);
                (false, range.is_empty(), range.start.into()..=last.into())
            }
            Selection::Keys(range) => (true, range.is_empty(), range),
        };
        let mut cursor = Cursor {
            rows: rows.clone(),
            keys,
            describe: self.describe,
            bounds,
            is_by_key,
            order,
            unread: Vec::new(),
            pages_read: 0,
            keeps_whole_pages: false,
        };
        let pages = self.inline_pages().filter_map(|(height, end)| {
            let page = &self.ends[height][end as usize];
            (!page.is_empty() && !is_empty).then(|| (height, Source::Inline(page.clone())))
        });
        cursor.add_selected(0, pages);
        cursor
    }

    /// The index and the bytes of the element with a key. Only that element counts as held by the command, not its page.
    pub(crate) fn find(
        &self,
        rows: &Rows,
        keys: &Keys<'_, '_>,
        key: u128,
    ) -> Result<Option<(u64, Bytes)>, EngineError> {
        let (start, mut recent) = (keys.txn.mark(), self.recent.borrow_mut());
        let key_at = |leaf: &Leaf, place: &Range<usize>| {
            (self.describe)(&leaf.bytes[place.clone()]).map_or(0, |(key, _)| key)
        };
        let spans = |leaf: &Leaf| {
            let ends = leaf.places.first().zip(leaf.places.last());
            ends.is_some_and(|(first, last)| (key_at(leaf, first)..=key_at(leaf, last)).contains(&key))
        };
        if !recent.as_ref().is_some_and(spans) {
            let mut cursor = self.select(rows, keys, Selection::Keys(key..=key), Order::Ascending);
            cursor.keeps_whole_pages = true;
            *recent = cursor.next_leaf()?;
            keys.txn.release_reads(start);
        }
        let Some((leaf, Ok(nth))) = (recent.as_ref()).map(|leaf| {
            (
                leaf,
                leaf.places
                    .binary_search_by_key(&key, |place| key_at(leaf, place)),
            )
        }) else {
            return Ok(None);
        };
        let element = leaf.bytes.slice(leaf.places[nth].clone());
        keys.txn.keep_part(start, element.len())?;
        let element = if is_long(&element) {
            element
        } else {
            Bytes::copy_from_slice(&element)
        };
        Ok(Some((leaf.index + nth as u64, element)))
    }

    /// How many elements have a key less than this one.
    pub(crate) fn rank(&self, rows: &Rows, keys: &Keys<'_, '_>, key: u128) -> Result<u64, EngineError> {
        let mut cursor = self.select(rows, keys, Selection::Keys(key..=key), Order::Ascending);
        Ok(cursor.next_leaf()?.map_or(0, |leaf| leaf.index))
    }
}

impl Source {
    fn summary(&self) -> Summary {
        match self {
            Self::Inline(page) => page.summary,
            Self::Row(link) => link.summary,
        }
    }
}

impl<'k, 't, 'v> Cursor<'k, 't, 'v> {
    /// The elements with their indexes.
    pub(crate) fn elements(
        mut self,
    ) -> impl Iterator<Item = Result<(u64, Bytes), EngineError>> + use<'k, 't, 'v> {
        let order = self.order;
        std::iter::from_fn(move || self.next_leaf().transpose()).flat_map(move |leaf| {
            flattened(leaf.map(|leaf| {
                let nths = leaf.in_order(order);
                nths.map(move |nth| {
                    Ok((
                        leaf.index + nth as u64,
                        leaf.bytes.slice(leaf.places[nth].clone()),
                    ))
                })
            }))
        })
    }

    /// Lends the elements to `visitor`, for as long as it returns true. Returns whether it always has. This is faster than
    /// [`Self::elements`].
    pub(crate) fn visit(mut self, mut visitor: impl FnMut(&[u8]) -> bool) -> Result<bool, EngineError> {
        while let Some(leaf) = self.next_leaf()? {
            if !(leaf.in_order(self.order)).all(|nth| visitor(&leaf.bytes[leaf.places[nth].clone()])) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn next_leaf(&mut self) -> Result<Option<Leaf>, EngineError> {
        while let Some(next) = self.unread.pop() {
            match self.open(next) {
                Ok(None) => {}
                Ok(leaf) => return Ok(leaf),
                Err(error) => {
                    if is_missed_element(&error) {
                        self.read_ahead();
                    }
                    self.unread.clear();
                    return Err(error);
                }
            }
        }
        Ok(None)
    }

    /// Reads further pages only so that the coordinator notes those that it lacks.
    pub(super) fn read_ahead(&mut self) {
        for _ in 0..AHEAD_PAGES + AHEAD_FACTOR * (self.pages_read + self.keys.txn.len()) {
            let Some(next) = self.unread.pop() else { return };
            if self.open(next).is_err_and(|error| !is_missed_element(&error)) {
                return;
            }
        }
    }

    /// Reads a page. Returns its elements, or adds the pages below it to the unread ones.
    pub(super) fn open(
        &mut self,
        Unread {
            index,
            height,
            source,
        }: Unread,
    ) -> Result<Option<Leaf>, EngineError> {
        let page = match source {
            Source::Inline(page) => page,
            Source::Row(link) => {
                let page = link.follow(&self.rows, self.keys, height)?;
                self.pages_read += 1;
                page
            }
        };
        if height > 0 {
            return self
                .add_links(
                    index,
                    Level {
                        height,
                        describe: self.describe,
                    },
                    &page,
                )
                .map(|()| None);
        }
        let (first, last) = match self.keeps_whole_pages {
            true => (0, u128::MAX),
            false => self.bounds.clone().into_inner(),
        };
        let (start, places) = if self.is_by_key {
            let mut places = page.places(height)?;
            let start = self.count_while(&page, &places, |key| key < first)?;
            places.truncate(self.count_while(&page, &places, |key| key <= last)?);
            places.drain(..start);
            (start, places)
        } else {
            let nth = |at: u128| at.saturating_sub(index.into()).min(page.summary.count.into()) as usize;
            (
                nth(first),
                page.places_of(nth(first)..nth(last.saturating_add(1)))?,
            )
        };
        Ok(Some(Leaf {
            index: index + start as u64,
            bytes: page.bytes,
            places,
        }))
    }

    /// Adds the pages of those links that may lead to selected elements. The first link's elements begin at `index`.
    fn add_links(&mut self, mut index: u64, level: Level, page: &Page) -> Result<(), EngineError> {
        // The links before the first of those are decoded no further than is needed to pass them.
        let (mut first, mut first_index, end) = (0, index, index + page.summary.count);
        for (nth, place) in page.parse().enumerate() {
            let link = &page.bytes[place?];
            let start = if self.is_by_key {
                level.summary_of(link)?.first_key
            } else {
                index.into()
            };
            if start > *self.bounds.start() {
                break;
            }
            (first, first_index) = (nth, index);
            index += level.count_of(link)?;
        }
        let mut failure = Ok(());
        let links = page.parse().skip(first).map_while(|place| {
            let link = place.and_then(|place| Link::decode(&page.bytes[place]));
            Some((
                level.height - 1,
                Source::Row(link.map_err(|error| failure = Err(error)).ok()?),
            ))
        });
        let reached = self.add_selected(first_index, links);
        failure.and(
            reached
                .is_none_or(|reached| reached == end)
                .then_some(())
                .ok_or_else(damaged),
        )
    }

    /// A binary search: how many of a page's elements, from the first on, have a key that `holds`.
    fn count_while(
        &self,
        page: &Page,
        places: &[Range<usize>],
        holds: impl Fn(u128) -> bool,
    ) -> Result<usize, EngineError> {
        let (mut low, mut high) = (0, places.len());
        while low < high {
            let middle = low.midpoint(high);
            match holds((self.describe)(&page.bytes[places[middle].clone()])?.0) {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        Ok(low)
    }

    /// The key or the index of an element, whichever the selection uses.
    pub(super) fn position_of(&self, element: &[u8], index: u64) -> Result<u128, EngineError> {
        Ok(match self.is_by_key {
            true => (self.describe)(element)?.0,
            false => index.into(),
        })
    }

    /// The same for the first element of a page.
    pub(super) fn start_of(&self, page: &Unread) -> u128 {
        match self.is_by_key {
            true => page.source.summary().first_key,
            false => page.index.into(),
        }
    }

    /// Of consecutive pages whose elements begin at `index`, adds those that may have selected ones. Returns the index after the
    /// last page, unless the selection ends before that page.
    fn add_selected(&mut self, mut index: u64, pages: impl Iterator<Item = (usize, Source)>) -> Option<u64> {
        let (others, mut has_all) = (self.unread.len(), true);
        for (height, source) in pages {
            let page = Unread {
                index,
                height,
                source,
            };
            index += page.source.summary().count;
            let start = self.start_of(&page);
            if start > *self.bounds.end() {
                has_all = false;
                break;
            }
            if start <= *self.bounds.start() {
                self.unread.truncate(others);
            }
            self.unread.push(page);
        }
        if self.order == Order::Ascending {
            self.unread[others..].reverse();
        }
        has_all.then_some(index)
    }
}

impl Leaf {
    /// The numbers of its places.
    fn in_order(&self, order: Order) -> impl Iterator<Item = usize> + use<> {
        let count = self.places.len();
        (0..count).map(move |nth| match order {
            Order::Ascending => nth,
            Order::Descending => count - 1 - nth,
        })
    }
}

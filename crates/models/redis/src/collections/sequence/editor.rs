//! Writes and removes the rows of a [`Sequence`](super::Sequence), and changes the pages on the path to an element.
//!
//! A sequence is the B+tree that stores a large list or stream. A *page* has *items*: elements at height 0,
//! and links to lower pages above that. Each page here is one *row* of the storage engine; `edit` has the
//! *inline* pages in the key's own value. A link has the page's number, a *summary* (such as its count of
//! elements), and a *stamp* that is new with each write of the page.

use std::ops::Range;

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use super::page::{End, LEAF_BYTES, Level, Link, Page, Summary, damaged, name_of};
use crate::collections::Rows;
use crate::keys::Keys;
use crate::keys::misses::try_each;

/// A page of links is split beyond this size.
const BRANCH_BYTES: usize = 1024;
/// A longer element gets a row of its own. To rewrite it with its neighbors would cost more than the row.
pub(super) const SHARED_BYTES_MAX: usize = 200;

/// The rows of one sequence. Its methods that store pages return a page with the links to them.
pub(super) struct Editor<'e, 't, 'v> {
    pub(super) rows: &'e mut Rows,
    pub(super) keys: &'e mut Keys<'t, 'v>,
}

/// A change in the middle of a sequence.
pub(super) struct Splice<'s> {
    /// The ascending ranges of indexes that are removed. An empty range only marks a place.
    pub(super) removed: &'s [Range<u64>],
    /// An element for the place of the first range, until it is inserted. If it is long, that place must not be inline.
    pub(super) inserted: Option<Bytes>,
}

impl<'s> Splice<'s> {
    /// The ranges that concern the elements at these indexes.
    pub(super) fn within(&self, own: &Range<u64>) -> &'s [Range<u64>] {
        let start = (self.removed).partition_point(|range| range.end.max(range.start + 1) <= own.start);
        let end = self.removed.partition_point(|range| range.start < own.end);
        &self.removed[start..if own.is_empty() { start } else { end }]
    }
}

impl Editor<'_, '_, '_> {
    pub(super) fn read(&self, link: Link, level: Level) -> Result<Page, EngineError> {
        link.follow(self.rows, self.keys, level.height)
    }

    fn put(&mut self, summary: Summary, row: Bytes, reused: Option<u64>) -> Page {
        let stamp = self.rows.new_number();
        let number = reused.unwrap_or(stamp);
        self.rows.put(self.keys, &name_of(number), row);
        Link {
            summary,
            number,
            stamp,
        }
        .into_page()
    }

    /// Stores a page, split if it is too large, in place of the one with the number `reused`.
    pub(super) fn write(
        &mut self,
        level: Level,
        page: Page,
        reused: Option<u64>,
    ) -> Result<Page, EngineError> {
        if page.summary.count > 1 && level.size_of(&page) <= page_bytes(level.height) {
            return Ok(self.put(page.summary, page.bytes, reused));
        }
        self.write_items(level, &page.items(level.height)?, reused)
    }

    /// Like [`Self::write`], for items that may be long.
    pub(super) fn write_items(
        &mut self,
        level: Level,
        items: &[Bytes],
        mut reused: Option<u64>,
    ) -> Result<Page, EngineError> {
        let mut links = Page::default();
        for mut run in items.chunk_by(|one, next| !is_long(one) && !is_long(next)) {
            // The pages get the same size. If the first were full, each insertion into it would split off another.
            let size: usize = run.iter().map(|item| level.size_of_item(item)).sum();
            let share = size.div_ceil(size.div_ceil(page_bytes(level.height)));
            while !run.is_empty() {
                let mut size = 0;
                let is_full = |item: &Bytes| {
                    size += level.size_of_item(item);
                    size >= share
                };
                let count = run.iter().position(is_full).map_or(run.len(), |last| last + 1);
                let (summary, row) = match run.split_off(..count).unwrap_or_default() {
                    [element] if level.height == 0 => (level.summary_of(element)?, element.clone()),
                    items => level.page_of(items).map(|page| (page.summary, page.bytes))?,
                };
                links = links.with(End::Right, self.put(summary, row, reused.take()));
            }
        }
        if let Some(number) = reused {
            self.rows.delete(self.keys, &name_of(number));
        }
        Ok(links)
    }

    /// Removes a page with all below it. Pages of elements are not read.
    fn discard(&mut self, link: Link, level: Level) -> Result<(), EngineError> {
        if level.height > 0 {
            let page = self.read(link, level)?;
            try_each(page.parse(), |place| {
                self.discard(Link::decode(&page.bytes[place?])?, level.below())
            })?;
        }
        self.rows.delete(self.keys, &name_of(link.number));
        Ok(())
    }

    /// Applies a splice to a page whose elements begin at `index`, and to those below it. Returns the new page, not yet stored.
    pub(super) fn splice(
        &mut self,
        level: Level,
        page: &Page,
        mut index: u64,
        splice: &mut Splice<'_>,
    ) -> Result<Page, EngineError> {
        let end = index + page.summary.count;
        // The items that change, each with its start in the page, its place, its indexes and the first range that concerns it.
        let (mut touched, mut start, mut places) = (Vec::new(), 0, page.parse());
        let mut ranges = splice.within(&(index..end));
        while let [range, ..] = ranges {
            let place = places.next().ok_or_else(damaged)??;
            let own = index..index + level.count_of(&page.bytes[place.clone()])?;
            let start = std::mem::replace(&mut start, place.end);
            index = own.end;
            if own.end > range.start {
                touched.push((start, place, own, range));
                ranges = splice.within(&(index..end));
            }
        }
        let mut bytes = Vec::with_capacity(page.bytes.len() + 32);
        let (mut copied, mut removed, mut added) = (0, Summary::default(), Summary::default());
        try_each(touched, |(start, place, own, range)| {
            let (item, is_removed) = (
                &page.bytes[place.clone()],
                range.start <= own.start && own.end <= range.end,
            );
            let (new, stays) = match level.height {
                0 => (level.page_of(splice.inserted.take().as_slice())?, !is_removed),
                _ => self.splice_below(
                    level.below(),
                    (Link::decode(item)?, own.start),
                    (range, is_removed),
                    splice,
                )?,
            };
            bytes.extend_from_slice(&page.bytes[copied..start]);
            bytes.extend_from_slice(&new.bytes);
            (copied, added) = (start, added.followed_by(new.summary));
            if !stays {
                (copied, removed) = (place.end, removed.followed_by(level.summary_of(item)?));
            }
            Ok::<_, EngineError>(())
        })?;
        bytes.extend_from_slice(&page.bytes[copied..]);
        level.changed_page(bytes.into(), [page.summary, removed, added])
    }

    /// Applies a splice to the page of a link, whose elements begin at `index`. `range` is the first that concerns it. Returns the
    /// new links, and whether the old one stays behind them.
    fn splice_below(
        &mut self,
        level: Level,
        (link, index): (Link, u64),
        (range, is_removed): (&Range<u64>, bool),
        splice: &mut Splice<'_>,
    ) -> Result<(Page, bool), EngineError> {
        let reused = Some(link.number);
        if is_removed && splice.inserted.is_none() {
            return self.discard(link, level).map(|()| (Page::default(), false));
        }
        // An element that has a row of its own is not read.
        if level.height == 0 && link.summary.count == 1 {
            let links = self.write_items(
                level,
                splice.inserted.take().as_slice(),
                reused.filter(|_| is_removed),
            )?;
            return Ok((links, !is_removed));
        }
        let page = self.read(link, level)?;
        let links = match splice
            .inserted
            .take_if(|element| level.height == 0 && is_long(element))
        {
            Some(long) => {
                let mut items = page.items(0)?;
                items.splice(
                    (range.start - index) as usize..(range.end - index) as usize,
                    [long],
                );
                self.write_items(level, &items, reused)?
            }
            None => {
                let page = self.splice(level, &page, index, splice)?;
                self.write(level, page, reused)?
            }
        };
        Ok((links, false))
    }
}

pub(super) fn page_bytes(height: usize) -> usize {
    if height == 0 { LEAF_BYTES } else { BRANCH_BYTES }
}

pub(super) fn is_long(item: &Bytes) -> bool {
    item.len() > SHARED_BYTES_MAX
}

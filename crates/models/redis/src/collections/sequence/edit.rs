//! The writes of a [`Sequence`], and how items pass between its inline pages and its rows.
//!
//! A sequence is the B+tree that stores a large list or stream; `mod.rs` has a diagram. A *page* has *items*:
//! elements at height 0, and links to lower pages above that. For each height, a small *inline* page at
//! either end is kept in the key's own value, so that most pushes and pops touch nothing else. Every other
//! page is a *row* of the storage engine. Items *spill* to rows when an inline page overflows, and *refill*
//! it when it runs empty.

use std::ops::Range;

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use super::editor::{Editor, Splice, is_long, page_bytes};
use super::page::{LEAF_BYTES, Level, Page};
use super::{End, Selection, Sequence};
use crate::collections::Rows;
use crate::keys::Keys;
use crate::keys::misses::{is_missed_element, try_each};
use crate::txn::Order;

/// The size of an inline page of elements, and of one of links. Each write rewrites the key's row, so they are small.
const INLINE_LEAF_BYTES: usize = 512;
const INLINE_BRANCH_BYTES: usize = 128;
/// A long run of pushed elements is written in steps of this size.
const STEP_BYTES: usize = 32 * LEAF_BYTES;

/// The height and the end of an inline page.
type Inline = (usize, End);

impl Sequence {
    /// Adds elements at an end, one after the other.
    pub(crate) fn push(
        &mut self,
        rows: &mut Rows,
        keys: &mut Keys<'_, '_>,
        end: End,
        elements: impl IntoIterator<Item = Bytes>,
    ) -> Result<(), EngineError> {
        let (level, mut elements) = (self.level(0), elements.into_iter().peekable());
        self.edit(rows, keys, |sequence, editor| {
            while let Some(first) = elements.next() {
                if is_long(&first) {
                    sequence.spill_leaf(editor, end)?;
                    let link = editor.write_items(level, &[first], None)?;
                    sequence.add(editor, (1, end), link)?;
                    continue;
                }
                let (mut step, mut size) = (vec![first], 0);
                while let Some(next) = elements.next_if(|next| size < STEP_BYTES && !is_long(next)) {
                    size += level.size_of_item(step.push_mut(next));
                }
                if end == End::Left {
                    step.reverse();
                }
                sequence.add(editor, (0, end), level.page_of(&step)?)?;
            }
            Ok(())
        })
    }

    /// Puts an element before the one at an index below the length, or with `replaces` in its place.
    pub(crate) fn put(
        &mut self,
        rows: &mut Rows,
        keys: &mut Keys<'_, '_>,
        (index, replaces): (u64, bool),
        element: Bytes,
    ) -> Result<(), EngineError> {
        self.edit(rows, keys, |sequence, editor| {
            if is_long(&element) {
                sequence.spill_leaf(editor, End::Left)?;
                sequence.spill_leaf(editor, End::Right)?;
            }
            let removed = index..index + u64::from(replaces);
            sequence.splice(
                editor,
                Splice {
                    removed: &[removed],
                    inserted: Some(element),
                },
            )
        })
    }

    /// Removes the elements at ascending ranges of indexes, none of which is empty. This takes nothing of the command's budget.
    pub(crate) fn remove(
        &mut self,
        rows: &mut Rows,
        keys: &mut Keys<'_, '_>,
        removed: &[Range<u64>],
    ) -> Result<(), EngineError> {
        let (Some(first), Some(last)) = (removed.first(), removed.last()) else {
            return Ok(());
        };
        let (start, ends) = (
            keys.txn.mark(),
            [
                (End::Left, Order::Ascending, first.start == 0),
                (End::Right, Order::Descending, last.end == self.len()),
            ],
        );
        self.edit(rows, keys, |sequence, editor| {
            sequence.splice(
                editor,
                Splice {
                    removed,
                    inserted: None,
                },
            )?;
            // More is likely to be removed at the same end.
            for (end, inwards, _) in ends.into_iter().filter(|(.., is_cut)| *is_cut) {
                sequence.refill(editor, (0, end)).inspect_err(|error| {
                    if is_missed_element(error) {
                        sequence
                            .select(
                                editor.rows,
                                editor.keys,
                                Selection::Indexes(0..sequence.len()),
                                inwards,
                            )
                            .read_ahead();
                    }
                })?;
            }
            Ok(())
        })?;
        while self
            .ends
            .pop_if(|pages| pages.iter().all(Page::is_empty))
            .is_some()
        {}
        keys.txn.waive(start);
        Ok(())
    }

    /// Runs a change, which keeps none of the pages that it reads.
    fn edit(
        &mut self,
        rows: &mut Rows,
        keys: &mut Keys<'_, '_>,
        change: impl FnOnce(&mut Self, &mut Editor<'_, '_, '_>) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        let held = keys.txn.set_holds_reads(false);
        *self.recent.get_mut() = None;
        rows.count_change();
        change(self, &mut Editor { rows, keys })?;
        keys.txn.set_holds_reads(held);
        Ok(())
    }

    fn level(&self, height: usize) -> Level {
        Level {
            height,
            describe: self.describe,
        }
    }

    fn inline(&mut self, (height, end): Inline) -> &mut Page {
        if height >= self.ends.len() {
            self.ends.resize_with(height + 1, Default::default);
        }
        &mut self.ends[height][end as usize]
    }

    /// Adds items on the outer side of an inline page. If that gets too large, all its items except the outermost move to rows.
    fn add(
        &mut self,
        editor: &mut Editor<'_, '_, '_>,
        at @ (height, end): Inline,
        new: Page,
    ) -> Result<(), EngineError> {
        let (level, page) = (self.level(height), std::mem::take(self.inline(at)).with(end, new));
        if level.size_of(&page) <= inline_bytes(height) {
            *self.inline(at) = page;
            return Ok(());
        }
        let (outermost, others) = level.split(&page, end, 0)?;
        *self.inline(at) = outermost;
        self.spill(editor, at, others)
    }

    /// Moves all inline elements of an end to rows.
    fn spill_leaf(&mut self, editor: &mut Editor<'_, '_, '_>, end: End) -> Result<(), EngineError> {
        match std::mem::take(self.inline((0, end))) {
            page if page.is_empty() => Ok(()),
            page => self.spill(editor, (0, end), page),
        }
    }

    /// Stores items that have left an inline page. They join the nearest page if it has room, so that single pushes fill pages too.
    fn spill(
        &mut self,
        editor: &mut Editor<'_, '_, '_>,
        (height, end): Inline,
        mut page: Page,
    ) -> Result<(), EngineError> {
        let (level, above, mut reused) = (self.level(height), (height + 1, end), None);
        let room = page_bytes(height).saturating_sub(level.size_of(&page));
        let (outermost, others) = self.level(height + 1).split(self.inline(above), end, 0)?;
        if let Some(link) = (!outermost.is_empty())
            .then(|| outermost.first_link())
            .transpose()?
            && (height > 0 || link.summary.count > 1 && link.summary.bytes < room as u64)
            && let nearest = editor.read(link, level)?
            && level.size_of(&nearest) <= room
        {
            (page, reused) = (nearest.with(end, page), Some(link.number));
            *self.inline(above) = others;
        }
        let links = editor.write(level, page, reused)?;
        self.add(editor, above, links)
    }

    /// If an inline page is empty, moves the nearest items of its height into it. It stays empty if there are none, or if it
    /// is for elements and they are inline already or have rows of their own.
    fn refill(
        &mut self,
        editor: &mut Editor<'_, '_, '_>,
        at @ (height, end): Inline,
    ) -> Result<(), EngineError> {
        if height >= self.ends.len() || !self.inline(at).is_empty() {
            return Ok(());
        }
        let (level, above) = (self.level(height), (height + 1, end));
        self.refill(editor, above)?;
        if self
            .ends
            .get(height + 1)
            .is_none_or(|pages| pages[end as usize].is_empty())
        {
            // Nothing lies between the two inline pages of this height.
            let other = (height, if end == End::Left { End::Right } else { End::Left });
            if height > 0 {
                (*self.inline(at), *self.inline(other)) = level.split(self.inline(other), end, 0)?;
            }
            return Ok(());
        }
        let (outermost, others) = self.level(height + 1).split(self.inline(above), end, 0)?;
        let link = outermost.first_link()?;
        if height > 0 || link.summary.count > 1 {
            // Some room is left, or pushes and pops in turn would move the same items back and forth.
            let (moved, rest) = level.split(&editor.read(link, level)?, end, inline_bytes(height) * 3 / 4)?;
            *self.inline(above) = others.with(end, editor.write(level, rest, Some(link.number))?);
            *self.inline(at) = moved;
        }
        Ok(())
    }

    fn splice(&mut self, editor: &mut Editor<'_, '_, '_>, mut splice: Splice<'_>) -> Result<(), EngineError> {
        let (mut changed, mut index) = (Vec::new(), 0);
        try_each(self.inline_pages(), |at| {
            let own = index..index + self.inline(at).summary.count;
            index = own.end;
            if !splice.within(&own).is_empty() {
                let page = std::mem::take(self.inline(at));
                changed.push((
                    at,
                    editor.splice(self.level(at.0), &page, own.start, &mut splice)?,
                ));
            }
            Ok::<_, EngineError>(())
        })?;
        // A page that has grown passes items to the one above, which must be back in place by then.
        changed.sort_by_key(|((height, _), _)| std::cmp::Reverse(*height));
        (changed.into_iter()).try_for_each(|(at, page)| self.add(editor, at, page))
    }
}

pub(super) fn inline_bytes(height: usize) -> usize {
    if height == 0 {
        INLINE_LEAF_BYTES
    } else {
        INLINE_BRANCH_BYTES
    }
}

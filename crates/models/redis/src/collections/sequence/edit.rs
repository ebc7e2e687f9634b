//! Changes a [`Sequence`]: at its ends, where items pass between the key's row and the pages, and in its middle.

use std::ops::Range;

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use super::page::{Describe, Link, Page, Summary, damaged, joined, name_of, row_of};
use super::{End, Sequence};
use crate::collections::Rows;
use crate::keys::Keys;
use crate::keys::misses::try_each;

/// A page of elements is split beyond this size, and a page of links beyond the next.
pub(super) const LEAF_BYTES: usize = 2048;
const BRANCH_BYTES: usize = 1024;
/// An inline page has at most this part (1/n) of that size, because each command rewrites the key's row.
const INLINE_LEAF_PART: usize = 4;
const INLINE_BRANCH_PART: usize = 8;
/// A longer element gets a row of its own. To rewrite it with its neighbors would cost more than the row.
pub(crate) const SHARED_BYTES_MAX: usize = 200;
/// An item counts as at least this long, which bounds the items of a page.
const ITEM_BYTES_MIN: usize = 8;
/// A long run of pushed elements is written in steps of this size.
const STEP_BYTES: usize = 32 * LEAF_BYTES;

/// Writes and removes the pages of one sequence.
struct Editor<'e, 't, 'v> {
    rows: &'e mut Rows,
    keys: &'e mut Keys<'t, 'v>,
    describe: Describe,
}

/// A change in the middle of a sequence.
struct Splice<'s> {
    /// The ascending ranges of indexes that are removed. An empty range only marks a place.
    removed: &'s [Range<u64>],
    /// An element for the place of the first range, until it is inserted.
    inserted: Option<Bytes>,
}

impl Sequence {
    /// Adds elements at an end, one after the other.
    pub(crate) fn push(
        &mut self,
        rows: &mut Rows,
        keys: &mut Keys<'_, '_>,
        end: End,
        elements: impl IntoIterator<Item = Bytes>,
    ) -> Result<(), EngineError> {
        let (held, mut elements) = (keys.txn.set_holds_reads(false), elements.into_iter().peekable());
        let mut editor = self.editor(rows, keys);
        while elements.peek().is_some() {
            let (mut step, mut bytes) = (Vec::new(), 0);
            while let Some(element) = elements.next_if(|_| bytes < STEP_BYTES) {
                bytes += weight_of(&element);
                step.push(element);
            }
            if end == End::Left {
                step.reverse();
            }
            self.add(&mut editor, (0, end), step)?;
        }
        keys.txn.set_holds_reads(held);
        Ok(())
    }

    /// Puts an element in place of those at a range of indexes, which may be empty. It must begin below the length.
    pub(crate) fn replace(
        &mut self,
        rows: &mut Rows,
        keys: &mut Keys<'_, '_>,
        range: Range<u64>,
        element: Bytes,
    ) -> Result<(), EngineError> {
        let held = keys.txn.set_holds_reads(false);
        let splice = Splice {
            removed: &[range],
            inserted: Some(element),
        };
        self.splice(&mut self.editor(rows, keys), splice)?;
        keys.txn.set_holds_reads(held);
        Ok(())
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
        let (start, held) = (keys.txn.mark(), keys.txn.set_holds_reads(false));
        let ends = [
            (End::Left, first.start == 0),
            (End::Right, last.end == self.len()),
        ];
        let mut editor = self.editor(rows, keys);
        self.splice(
            &mut editor,
            Splice {
                removed,
                inserted: None,
            },
        )?;
        // More is likely to be removed at the same end.
        for (end, _) in ends.into_iter().filter(|(_, is_cut)| *is_cut) {
            self.refill(&mut editor, (0, end))?;
        }
        while self
            .ends
            .pop_if(|pages| pages.iter().all(Page::is_empty))
            .is_some()
        {}
        keys.txn.set_holds_reads(held);
        keys.txn.waive(start);
        Ok(())
    }

    fn editor<'e, 't, 'v>(&self, rows: &'e mut Rows, keys: &'e mut Keys<'t, 'v>) -> Editor<'e, 't, 'v> {
        rows.count_change();
        let describe = self.describe;
        Editor { rows, keys, describe }
    }

    fn inline(&mut self, (height, end): (usize, End)) -> &mut Page {
        if height >= self.ends.len() {
            self.ends.resize_with(height + 1, Default::default);
        }
        &mut self.ends[height][end as usize]
    }

    /// Empties an inline page, and returns its items.
    fn take_items(&mut self, at: (usize, End)) -> Result<Vec<Bytes>, EngineError> {
        std::mem::take(self.inline(at)).items(at.0)
    }

    /// Adds items on the outer side of an inline page, whatever size that gets.
    fn attach(&mut self, at @ (height, end): (usize, End), items: &[Bytes]) -> Result<(), EngineError> {
        let summary = Summary::of_items(items, height, self.describe)?;
        let page = self.inline(at);
        *page = match end {
            End::Left => Page::inline(summary.followed_by(page.summary), joined(&[], items, &page.bytes)),
            End::Right => Page::inline(page.summary.followed_by(summary), joined(&page.bytes, items, &[])),
        };
        Ok(())
    }

    /// Like [`Self::attach`]. But if the inline page would be too large, all its items except the outermost move to rows.
    fn add(
        &mut self,
        editor: &mut Editor<'_, '_, '_>,
        at @ (height, end): (usize, End),
        new: Vec<Bytes>,
    ) -> Result<(), EngineError> {
        let bytes = self.inline(at).bytes.len() + new.iter().map(weight_of).sum::<usize>();
        if bytes <= inline_bytes(height) && !new.iter().any(is_long) {
            return self.attach(at, &new);
        }
        let mut items = outwards(end, self.take_items(at)?, new);
        if !outermost(end, &items).is_some_and(is_long) {
            let kept = split_outer(end, &mut items, 1);
            self.attach(at, &kept)?;
        }
        // They join the nearest page if it has room, so that single pushes fill pages too.
        let (above, mut reused) = ((height + 1, end), None);
        let room = page_bytes(height).saturating_sub(items.iter().map(weight_of).sum());
        let mut links = self.inline(above).items(height + 1)?;
        if let Some(link) = outermost(end, &links)
            .map(|link| Link::decode(link, 0))
            .transpose()?
            && (height > 0 || link.summary.count > 1 && link.summary.bytes < room as u64)
            && !items.iter().any(is_long)
        {
            let nearest = editor.read(link, height)?;
            if nearest.iter().map(weight_of).sum::<usize>() <= room {
                split_outer(end, &mut links, 1);
                *self.inline(above) = Page::default();
                self.attach(above, &links)?;
                (items, reused) = (outwards(end, nearest, items), Some(link.number));
            }
        }
        let links = editor.write(height, &items, reused)?;
        self.add(editor, above, links)
    }

    /// If an inline page is empty, moves the nearest items of its height into it. It stays empty if there are none, or if it
    /// is for elements and they are inline already or have rows of their own.
    fn refill(
        &mut self,
        editor: &mut Editor<'_, '_, '_>,
        at @ (height, end): (usize, End),
    ) -> Result<(), EngineError> {
        if height >= self.ends.len() || !self.inline(at).is_empty() {
            return Ok(());
        }
        let above = (height + 1, end);
        self.refill(editor, above)?;
        let (source, link) = match self.ends.get(height + 1).map(|pages| &pages[end as usize]) {
            Some(links) if !links.is_empty() => {
                let nearest = outermost(end, &links.items(height + 1)?).cloned();
                (above, Some(Link::decode(&nearest.ok_or_else(damaged)?, 0)?))
            }
            // Nothing lies between the two inline pages of this height.
            _ => ((height, opposite(end)), None),
        };
        if height == 0 && link.is_none_or(|link| link.summary.count == 1) {
            return Ok(());
        }
        let mut rest = self.take_items(source)?;
        let mut moved = split_outer(end, &mut rest, 1);
        if let Some(link) = link {
            let mut items = editor.read(link, height)?;
            // Some room is left, or pushes and pops in turn would move the same items back and forth.
            let count = count_within(end, &items, inline_bytes(height) * 3 / 4);
            moved = split_outer(end, &mut items, count);
            rest = outwards(end, rest, editor.write(height, &items, Some(link.number))?);
        }
        self.attach(source, &rest)?;
        self.attach(at, &moved)
    }

    fn splice(&mut self, editor: &mut Editor<'_, '_, '_>, mut splice: Splice<'_>) -> Result<(), EngineError> {
        let (mut changed, mut index) = (Vec::new(), 0);
        try_each(self.inline_pages(), |at| {
            let own = index..index + self.inline(at).summary.count;
            index = own.end;
            if !splice.within(&own).is_empty() {
                let items = self.take_items(at)?;
                changed.push((at, editor.splice(at.0, items, own.start, &mut splice)?));
            }
            Ok::<_, EngineError>(())
        })?;
        // A page that has grown passes items to the one above, which must be back in place by then.
        changed.sort_by_key(|((height, _), _)| std::cmp::Reverse(*height));
        (changed.into_iter()).try_for_each(|(at, items)| self.add(editor, at, items))
    }
}

impl<'s> Splice<'s> {
    /// The ranges that concern the elements at these indexes.
    fn within(&self, own: &Range<u64>) -> &'s [Range<u64>] {
        let start = (self.removed).partition_point(|range| range.end.max(range.start + 1) <= own.start);
        let end = self.removed.partition_point(|range| range.start < own.end);
        &self.removed[start..if own.is_empty() { start } else { end }]
    }
}

impl Editor<'_, '_, '_> {
    fn read(&self, link: Link, height: usize) -> Result<Vec<Bytes>, EngineError> {
        link.follow(self.rows, self.keys, height)?.items(height)
    }

    /// Stores items in as few pages as hold them, and returns the links. They replace the page with the number `reused`.
    fn write(
        &mut self,
        height: usize,
        items: &[Bytes],
        mut reused: Option<u64>,
    ) -> Result<Vec<Bytes>, EngineError> {
        let mut links = Vec::new();
        for mut run in items.chunk_by(|one, next| !is_long(one) && !is_long(next)) {
            // The pages get the same size. If the first were full, each insertion into it would split off another.
            let bytes: usize = run.iter().map(weight_of).sum();
            let share = bytes.div_ceil(bytes.div_ceil(page_bytes(height)));
            while !run.is_empty() {
                let page;
                (page, run) = run.split_at(run.len().min(count_within(End::Left, run, share - 1) + 1));
                let (summary, stamp) = (
                    Summary::of_items(page, height, self.describe)?,
                    self.rows.new_number(),
                );
                let number = reused.take().unwrap_or(stamp);
                (self.rows).put(self.keys, &name_of(number), row_of(page, height, summary));
                links.push(
                    Link {
                        summary,
                        number,
                        stamp,
                    }
                    .encoded(),
                );
            }
        }
        if let Some(number) = reused {
            self.rows.delete(self.keys, &name_of(number));
        }
        Ok(links)
    }

    /// Removes a page with all below it. Pages of elements are not read.
    fn discard(&mut self, link: Link, height: usize) -> Result<(), EngineError> {
        if height > 0 {
            try_each(self.read(link, height)?, |below| {
                self.discard(Link::decode(&below, 0)?, height - 1)
            })?;
        }
        self.rows.delete(self.keys, &name_of(link.number));
        Ok(())
    }

    /// Applies a splice to the items of a page, whose elements begin at `index`. Returns the new items.
    fn splice(
        &mut self,
        height: usize,
        items: Vec<Bytes>,
        mut index: u64,
        splice: &mut Splice<'_>,
    ) -> Result<Vec<Bytes>, EngineError> {
        let mut result = Vec::with_capacity(items.len() + 1);
        try_each(items, |item| {
            let link = (height > 0).then(|| Link::decode(&item, 0)).transpose()?;
            let own = index..index + link.map_or(1, |link| link.summary.count);
            index = own.end;
            let Some(range) = splice.within(&own).first() else {
                result.push(item);
                return Ok(());
            };
            let is_removed = range.start <= own.start && own.end <= range.end;
            match link {
                None => result.extend(
                    splice
                        .inserted
                        .take()
                        .into_iter()
                        .chain((!is_removed).then_some(item)),
                ),
                Some(link) if is_removed && splice.inserted.is_none() => self.discard(link, height - 1)?,
                Some(link) => {
                    // The only element of a page need not be read to be replaced.
                    let below = match is_removed && height == 1 {
                        true => Vec::from_iter(splice.inserted.take()),
                        false => self.splice(height - 1, self.read(link, height - 1)?, own.start, splice)?,
                    };
                    result.extend(self.write(height - 1, &below, Some(link.number))?);
                }
            }
            Ok::<_, EngineError>(())
        })?;
        Ok(result)
    }
}

pub(super) fn page_bytes(height: usize) -> usize {
    if height == 0 { LEAF_BYTES } else { BRANCH_BYTES }
}

pub(super) fn inline_bytes(height: usize) -> usize {
    page_bytes(height)
        / if height == 0 {
            INLINE_LEAF_PART
        } else {
            INLINE_BRANCH_PART
        }
}

fn weight_of(item: &Bytes) -> usize {
    ITEM_BYTES_MIN.max(item.len() + 1)
}

fn is_long(item: &Bytes) -> bool {
    item.len() > SHARED_BYTES_MAX
}

fn opposite(end: End) -> End {
    match end {
        End::Left => End::Right,
        End::Right => End::Left,
    }
}

fn outermost(end: End, items: &[Bytes]) -> Option<&Bytes> {
    match end {
        End::Left => items.first(),
        End::Right => items.last(),
    }
}

/// How many of the items at an end fit into `bytes`.
fn count_within(end: End, items: &[Bytes], mut bytes: usize) -> usize {
    let fits = |item: &&Bytes| {
        bytes
            .checked_sub(weight_of(item))
            .inspect(|left| bytes = *left)
            .is_some()
    };
    match end {
        End::Left => items.iter().take_while(fits).count(),
        End::Right => items.iter().rev().take_while(fits).count(),
    }
}

/// Splits off up to `count` items at an end.
fn split_outer(end: End, items: &mut Vec<Bytes>, count: usize) -> Vec<Bytes> {
    match end {
        End::Left => items.drain(..count.min(items.len())).collect(),
        End::Right => items.split_off(items.len().saturating_sub(count)),
    }
}

/// Joins two runs of items, of which `outer` is nearer to the end.
fn outwards(end: End, inner: Vec<Bytes>, outer: Vec<Bytes>) -> Vec<Bytes> {
    let (mut first, second) = match end {
        End::Left => (outer, inner),
        End::Right => (inner, outer),
    };
    first.extend(second);
    first
}

//! A sequence of elements with many in each row: the storage of large lists, and of the entries of large streams.
//!
//! It is a B+tree whose links count the elements below them, so an index is found with one read for each height. Like a finger
//! tree, it has its two ends at hand: the key's own row holds a few items of each height for the left end, and a few for the
//! right one. With three heights, the elements are in this order:
//!
//! ```text
//! left 0    left 1    left 2    right 2    right 1    right 0       inline, in the key's row
//! elements  links     links     links      links      elements
//!            |         |         |          |
//!            |        links     links       |                       pages, each a row
//!            |         |         |          |
//!           elements  elements  elements   elements
//! ```
//!
//! So most pushes and pops change only the key's row. A change in the middle rewrites one page of each height. Pages are read by
//! their numbers and never scanned, so tombstones cost nothing. A page is split when it is full and removed when it is empty.
//! Like Redis's quicklist after an `LREM`, pages are not merged: at worst each element has a row.
//!
//! Elements may have ascending *keys*, as a stream's have ids. They can then be found by key too.
//!
//! Where pages are split is part of the stored format, since all replicas must write the same bytes.

mod check;
mod cursor;
mod differences;
mod edit;
mod editor;
mod page;

use std::cell::RefCell;

use bytes::{Buf as _, Bytes};
use quorate_proto::encode_number;
use quorate_storage::engine::EngineError;

use self::page::{Describe, LEAF_BYTES, Leaf, Page, Summary, damaged};

pub(crate) use check::RowReader;
pub(crate) use cursor::{Cursor, Selection};
pub(crate) use differences::visit_differences;
pub(crate) use page::{End, encode_key, take_key, take_number};

/// More heights than this mean damage. A new one is needed only when that below has had several full pages.
const HEIGHTS_MAX: u64 = 32;

/// The part of a sequence that is stored in the key's row. Its pages are among the rows of the key's collection.
#[derive(Clone, Debug)]
pub(crate) struct Sequence {
    /// For each height, the inline page of each [`End`].
    ends: Vec<[Page; 2]>,
    describe: Describe,
    /// The page in which [`Self::find`] has looked last, until the next write. Commands look for ascending keys.
    recent: RefCell<Option<Leaf>>,
}

impl Sequence {
    pub(crate) fn new(describe: Describe) -> Self {
        Self {
            ends: Vec::new(),
            describe,
            recent: RefCell::default(),
        }
    }

    /// Takes what [`Sequence::encode`] writes off the front of `from`.
    pub(crate) fn take(from: &mut Bytes, describe: Describe) -> Result<Self, EngineError> {
        let rest = &mut &from[..];
        let heights = take_number(rest)?;
        if heights > HEIGHTS_MAX {
            return Err(damaged());
        }
        let mut ends = Vec::with_capacity(heights as usize);
        for _ in 0..heights {
            ends.push([Page::take_inline(from, rest)?, Page::take_inline(from, rest)?]);
        }
        let read = from.len() - rest.len();
        from.advance(read);
        Ok(Self {
            ends,
            ..Self::new(describe)
        })
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        /// Room for a summary, and for what the caller appends.
        const SPARE_BYTES: usize = 48;
        let pages = self.ends.as_flattened();
        out.reserve(pages.iter().map(|page| page.bytes.len() + SPARE_BYTES).sum());
        encode_number(out, self.ends.len() as u64);
        for page in pages {
            page.encode_inline(out);
        }
    }

    pub(crate) fn len(&self) -> u64 {
        self.ends
            .as_flattened()
            .iter()
            .map(|page| page.summary.count)
            .sum()
    }

    /// The bytes of all elements that are the client's.
    pub(crate) fn bytes(&self) -> u64 {
        self.summary().bytes
    }

    pub(crate) fn first_key(&self) -> Option<u128> {
        let summary = self.summary();
        (summary.count > 0).then_some(summary.first_key)
    }

    /// About how many rows it has.
    pub(crate) fn row_count(&self) -> u64 {
        let Summary { count, bytes, .. } = self.summary();
        count.min((bytes + count) / LEAF_BYTES as u64)
    }

    fn summary(&self) -> Summary {
        let summaries = self
            .inline_pages()
            .map(|(height, end)| self.ends[height][end as usize].summary);
        summaries.fold(Summary::default(), Summary::followed_by)
    }

    /// The height and the end of each inline page, in the order of their elements.
    fn inline_pages(&self) -> impl Iterator<Item = (usize, End)> + use<> {
        let heights = 0..self.ends.len();
        let left = heights.clone().map(|height| (height, End::Left));
        left.chain(heights.rev().map(|height| (height, End::Right)))
    }
}

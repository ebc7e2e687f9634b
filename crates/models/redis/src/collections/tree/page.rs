//! The pages of the counted B+tree that indexes a large collection. Each is one row of the storage engine.
//!
//! ```text
//! page:  height:1  cell...                          a leaf has height 0
//! cell:  length of key:1  length of value:1  key  value
//! key:   at most 128 bytes, or the first 128 and the number:7 of the row that has the rest, its tail
//! ```
//!
//! In an inner page, a cell's value is a [`Tree`], and its key is the lower bound of that subtree. The first
//! key is empty.

use std::cell::RefCell;
use std::ops::Range;

use bytes::Bytes;
use quorate_storage::engine::EngineError;
use rustc_hash::FxHashMap;

use super::root::{NUMBER_BYTES, Tree, damaged, number_of};

/// Each change rewrites one page per level, so pages are small.
pub(super) const PAGE_BYTES_MAX: usize = 1024;
/// Only the root may be smaller.
pub(super) const PAGE_BYTES_MIN: usize = 256;
pub(super) const START_BYTES_MAX: usize = 128;
pub(super) const KEY_BYTES_MAX: usize = START_BYTES_MAX + NUMBER_BYTES;
const VALUE_BYTES_MAX: usize = 64;
pub(super) const CELL_BYTES_MAX: usize = 2 + KEY_BYTES_MAX + VALUE_BYTES_MAX;
/// A full page that grows by less than this plus one cell can still be split in two.
pub(super) const GROWTH_BYTES: usize = 400;

const _: () = assert!(PAGE_BYTES_MIN + CELL_BYTES_MAX < PAGE_BYTES_MAX / 2);
const _: () = assert!(GROWTH_BYTES + 3 * CELL_BYTES_MAX < PAGE_BYTES_MAX);

/// A parsed page. While it is being changed, it may be outside the size limits.
#[derive(Debug)]
pub(super) struct Page {
    pub(super) bytes: Bytes,
    /// Where each cell begins, and where the last one ends.
    starts: Vec<u16>,
    /// The number of entries in this page's subtree.
    pub(super) entries: u64,
    /// Whether it is unchanged since it was read.
    pub(super) is_stored: bool,
}

impl Page {
    pub(super) fn new(height: u8, cells: &[u8]) -> Result<Self, EngineError> {
        Self::parse([&[height], cells].concat().into())
    }

    /// Parses and checks the root page of a tree. Its subtrees must be smaller than the tree, so even corrupt
    /// pages cannot form a cycle.
    pub(super) fn root_of(tree: Tree, row: Option<Bytes>) -> Result<Self, EngineError> {
        let row = row.filter(|row| row.len() <= PAGE_BYTES_MAX);
        let page = Self::parse(row.ok_or_else(damaged)?)?;
        Self {
            is_stored: true,
            ..page
        }
        .checked(tree)
    }

    /// The page, if it can be the root of this tree.
    pub(super) fn checked(self, tree: Tree) -> Result<Self, EngineError> {
        let is_whole = self.entries == tree.len && (self.is_leaf() || self.len() > 1);
        is_whole.then_some(self).ok_or_else(damaged)
    }

    fn parse(bytes: Bytes) -> Result<Self, EngineError> {
        let mut starts = Vec::with_capacity(96);
        starts.push(1);
        let entries = read_cells(&bytes, 1, &mut starts)?;
        Ok(Self {
            bytes,
            starts,
            entries,
            is_stored: false,
        })
    }

    pub(super) fn height(&self) -> u8 {
        self.bytes[0]
    }

    pub(super) fn is_leaf(&self) -> bool {
        self.height() == 0
    }

    /// The number of cells.
    pub(super) fn len(&self) -> usize {
        self.starts.len() - 1
    }

    fn start(&self, at: usize) -> usize {
        usize::from(self.starts[at])
    }

    pub(super) fn cells(&self, places: Range<usize>) -> &[u8] {
        &self.bytes[self.start(places.start)..self.start(places.end)]
    }

    fn cell(&self, at: usize) -> (&[u8], &[u8]) {
        let cell = self.cells(at..at + 1);
        cell[2..].split_at(usize::from(cell[0]))
    }

    /// A key as it is stored; see [`split_key`].
    pub(super) fn key(&self, at: usize) -> &[u8] {
        self.cell(at).0
    }

    /// The first cell from `from` on whose key is not less than `key` by its first eight bytes. The search has no branch
    /// to mispredict, and in a sorted set those bytes are the score.
    pub(super) fn skip_less(&self, from: usize, key: &[u8]) -> usize {
        let wanted = first_word(key, key.len());
        let is_less = |start: &u16| {
            let cell = &self.bytes[usize::from(*start)..];
            first_word(&cell[2..], cell[0].into()) < wanted
        };
        from + self.starts[from..self.len()].partition_point(is_less)
    }

    pub(super) fn value(&self, at: usize) -> Bytes {
        self.bytes.slice_ref(self.cell(at).1)
    }

    pub(super) fn child(&self, at: usize) -> Result<Tree, EngineError> {
        Tree::decode(self.cell(at).1)
    }

    /// The number of cells that end within the first `bytes` bytes.
    pub(super) fn cells_within(&self, bytes: usize) -> usize {
        self.starts[1..].partition_point(|end| usize::from(*end) <= bytes)
    }

    /// A copy of this page with a range of cells replaced. Only the new cells are parsed.
    pub(super) fn splice(&self, places: Range<usize>, cells: &[u8]) -> Result<Self, EngineError> {
        let (start, end) = (self.start(places.start), self.start(places.end));
        let bytes = [&self.bytes[..start], cells, &self.bytes[end..]].concat();
        let new_end = start + cells.len();
        let mut starts = Vec::with_capacity(self.starts.len() + 1);
        starts.extend_from_slice(&self.starts[..=places.start]);
        let mut entries = self.entries + read_cells(&bytes[..new_end], start, &mut starts)?;
        let after = self.starts[places.end + 1..].iter();
        starts.extend(after.map(|at| at - end as u16 + new_end as u16));
        for at in places {
            entries -= if self.is_leaf() { 1 } else { self.child(at)?.len };
        }
        Ok(Self {
            bytes: bytes.into(),
            starts,
            entries,
            is_stored: false,
        })
    }

    /// Replaces the subtree of a cell. No other cell moves, so the page is copied only if its memory is shared.
    pub(super) fn with_child(mut self, at: usize, child: Tree) -> Result<Self, EngineError> {
        self.entries = self.entries - self.child(at)?.len + child.len;
        let start = self.start(at + 1) - self.cell(at).1.len();
        let mut bytes = Vec::from(self.bytes);
        bytes[start..][..Tree::ENCODED_BYTES].copy_from_slice(&child.encoded());
        Ok(Self {
            bytes: bytes.into(),
            is_stored: false,
            ..self
        })
    }

    pub(super) fn with_first_key(&self, key: &[u8]) -> Result<Self, EngineError> {
        self.splice(0..1, &cell(key, self.cell(0).1))
    }
}

/// Pages that are newer than their rows, by their numbers. A search takes those on its path out, so that the change can
/// reuse their memory.
#[derive(Default)]
pub(super) struct ChangedPages(RefCell<FxHashMap<u64, Page>>);

impl ChangedPages {
    pub(super) fn put(&mut self, number: u64, page: Page) {
        self.0.get_mut().insert(number, page);
    }

    /// Takes a page out. It must be put back, or freed.
    pub(super) fn take(&self, number: u64) -> Option<Page> {
        self.0.borrow_mut().remove(&number)
    }

    /// The numbers in ascending order, each with the bytes of its page.
    pub(super) fn into_all(self) -> Vec<(u64, Bytes)> {
        let pages = self.0.into_inner().into_iter();
        let mut all = Vec::from_iter(pages.map(|(number, page)| (number, page.bytes)));
        all.sort_unstable_by_key(|(number, _)| *number);
        all
    }
}

/// Parses the cells of a page from an offset on, and appends their end offsets. Returns the number of entries
/// under them.
fn read_cells(page: &[u8], from: usize, ends: &mut Vec<u16>) -> Result<u64, EngineError> {
    let height = *page.first().ok_or_else(damaged)?;
    let (mut rest, mut entries) = (&page[from..], 0);
    while let [key_bytes, value_bytes, cell @ ..] = rest {
        let after_key = cell.get(usize::from(*key_bytes)..).ok_or_else(damaged)?;
        let parts = after_key.split_at_checked(usize::from(*value_bytes));
        let (value, after) = parts.ok_or_else(damaged)?;
        let below = if height == 0 { 1 } else { Tree::decode(value)?.len };
        if below == 0 {
            return Err(damaged());
        }
        (entries, rest) = (entries + below, after);
        ends.push((page.len() - rest.len()) as u16);
    }
    rest.is_empty().then_some(entries).ok_or_else(damaged)
}

/// The first eight bytes of the key with which `bytes` begin, as a big-endian number padded with zeros.
#[inline]
fn first_word(bytes: &[u8], key_bytes: usize) -> u64 {
    let padded = || std::array::from_fn(|at| bytes.get(at).copied().unwrap_or(0));
    let word = u64::from_be_bytes(bytes.first_chunk().copied().unwrap_or_else(padded));
    word & !u64::MAX.unbounded_shr(8 * key_bytes.min(8) as u32)
}

pub(super) fn cell(key: &[u8], value: &[u8]) -> Vec<u8> {
    assert!(
        key.len() <= KEY_BYTES_MAX && value.len() <= VALUE_BYTES_MAX,
        "a key of {} bytes and a value of {} fit into a cell",
        key.len(),
        value.len()
    );
    [&[key.len() as u8, value.len() as u8], key, value].concat()
}

/// Takes whole cells from the front of `cells`, until they have at least `bytes` bytes.
pub(super) fn take_cells<'c>(cells: &mut &'c [u8], bytes: usize) -> &'c [u8] {
    let mut end = if cells.len() <= bytes { cells.len() } else { 0 };
    while end < bytes.min(cells.len()) {
        end += 2 + usize::from(cells[end]) + usize::from(cells[end + 1]);
    }
    let (taken, rest) = cells.split_at(end);
    *cells = rest;
    taken
}

/// The first bytes of a stored key, and the number of its tail if it has more.
pub(super) fn split_key(stored: &[u8]) -> (&[u8], Option<u64>) {
    let (start, tail) = stored.split_at(stored.len().min(START_BYTES_MAX));
    (start, tail.first_chunk::<NUMBER_BYTES>().map(number_of))
}

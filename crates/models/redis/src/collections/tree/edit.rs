//! Changes a leaf of a collection's B+tree, and updates the pages above it: their counts, and the splits and merges that
//! keep them within their size limits.
//!
//! Each page is a row of the storage engine, and has *cells*: entries in a leaf, and otherwise links to
//! subtrees with their counts. Only the start of a long key is in its cell; the rest, its *tail*, has a row
//! of its own. A *border* is the separator key between two pages.

use std::borrow::Cow;

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use super::Rows;
use super::page::{
    ChangedPages, KEY_BYTES_MAX, PAGE_BYTES_MAX, PAGE_BYTES_MIN, Page, START_BYTES_MAX, cell, split_key,
};
use super::root::{NUMBER_BYTES, Tree, damaged, name_of};
use super::search::{Path, Reader, Step};
use crate::keys::Keys;

/// Changes the pages of trees in memory, and writes the tails of their keys.
pub(super) struct Editor<'r, 't, 'v> {
    pub(super) rows: &'r mut Rows,
    pub(super) keys: &'r mut Keys<'t, 'v>,
    pub(super) changed: &'r mut ChangedPages,
}

/// Where a page is split.
#[derive(Clone, Copy)]
pub(super) enum Split {
    InHalves,
    /// Leaves the left page as full as possible. For ascending inserts, which will not return to that page.
    Late,
}

impl<'t, 'v> Editor<'_, 't, 'v> {
    pub(super) fn reader(&self) -> Reader<'_, 't, 'v> {
        Reader {
            rows: self.rows,
            keys: self.keys,
            changed: Some(self.changed),
        }
    }

    /// Builds the cell of a new entry. The transaction's write limit is charged for the cell and not for
    /// whole pages, so that it does not depend on where the keys fall.
    pub(super) fn new_cell(&mut self, key: &[u8], value: &[u8]) -> Vec<u8> {
        let cell = cell(&self.store_key(key), value);
        self.keys.txn.spare(&Bytes::new(), cell.len());
        cell
    }

    /// Removes `count` entries from a leaf, starting where the path ends.
    pub(super) fn remove(&mut self, path: Path, count: usize) -> Result<Tree, EngineError> {
        for at in path.last.at..path.last.at + count {
            self.free_key(path.last.page.key(at));
        }
        self.splice(path, count, &[])
    }

    /// Replaces `count` cells of a leaf, starting where the path ends. Returns the updated tree.
    pub(super) fn splice(&mut self, path: Path, count: usize, cells: &[u8]) -> Result<Tree, EngineError> {
        let split = if path.is_at_end() {
            Split::Late
        } else {
            Split::InHalves
        };
        let Step { mut number, page, at } = path.last;
        if page.entries == 0 {
            number = self.rows.new_number();
        }
        let mut page = page.splice(at..at + count, cells)?;
        for parent in path.above.into_iter().rev() {
            let mut places = parent.at..parent.at + 1;
            if page.bytes.len() < PAGE_BYTES_MIN {
                let right = parent.at.max(1);
                page = self.merge(&parent, right, page)?;
                (number, places) = (parent.page.child(right - 1)?.root, right - 1..right + 1);
            } else if page.bytes.len() <= PAGE_BYTES_MAX {
                let child = self.write(number, page);
                (number, page) = (parent.number, parent.page.with_child(parent.at, child)?);
                continue;
            }
            let cells = self.put(number, parent.page.key(places.start), page, split)?;
            (number, page) = (parent.number, parent.page.splice(places, &cells)?);
        }
        self.put_root(number, page, split)
    }

    fn put_root(&mut self, number: u64, page: Page, split: Split) -> Result<Tree, EngineError> {
        if page.bytes.len() > PAGE_BYTES_MAX {
            let root = Page::new(
                page.height().saturating_add(1),
                &self.put(number, &[], page, split)?,
            )?;
            let number = self.rows.new_number();
            return Ok(self.write(number, root));
        }
        let rest = match page.len() {
            0 => Tree::default(),
            1 if !page.is_leaf() => page.child(0)?,
            _ => return Ok(self.write(number, page)),
        };
        self.free(number);
        Ok(rest)
    }

    /// Writes a page, splitting it if it is too large. Returns the cells for its parent, which has it under
    /// `key`.
    pub(super) fn put(
        &mut self,
        number: u64,
        key: &[u8],
        page: Page,
        split: Split,
    ) -> Result<Vec<u8>, EngineError> {
        if page.bytes.len() <= PAGE_BYTES_MAX {
            return Ok(link(key, self.write(number, page)));
        }
        let (left, border, right) = self.split(&page, split)?;
        let new = self.rows.new_number();
        Ok([
            link(key, self.write(number, left)),
            link(&border, self.write(new, right)),
        ]
        .concat())
    }

    /// Splits an oversized page. Returns the left part, the separator key and the right part.
    pub(super) fn split(&mut self, page: &Page, split: Split) -> Result<(Page, Vec<u8>, Page), EngineError> {
        let bytes = page.bytes.len();
        let moving_up = if page.is_leaf() { 0 } else { KEY_BYTES_MAX };
        let at = page.cells_within(match split {
            Split::InHalves => bytes / 2,
            Split::Late => PAGE_BYTES_MAX.min(bytes - PAGE_BYTES_MIN - moving_up),
        });
        let (left, right) = (page.splice(at..page.len(), &[])?, page.splice(0..at, &[])?);
        let (border, right) = if page.is_leaf() {
            (self.border_before(page, at)?, right)
        } else {
            (page.key(at).to_vec(), right.with_first_key(&[])?)
        };
        Ok((left, border, right))
    }

    /// Stores and returns the shortest separator between an entry and the one before it.
    fn border_before(&mut self, leaf: &Page, at: usize) -> Result<Vec<u8>, EngineError> {
        let mut pair = [at - 1, at].map(|at| leaf.bytes.slice_ref(split_key(leaf.key(at)).0));
        if pair[0] == pair[1] {
            pair = [self.reader().key(leaf, at - 1)?, self.reader().key(leaf, at)?];
        }
        let [below, above] = pair;
        let shared = below.iter().zip(&above).take_while(|(a, b)| a == b).count();
        Ok(self
            .store_key(above.get(..=shared).ok_or_else(damaged)?)
            .into_owned())
    }

    /// Merges the child at `right` with its left sibling. `changed` is the new content of whichever of the
    /// two `parent` points to.
    fn merge(&mut self, parent: &Step, right: usize, changed: Page) -> Result<Page, EngineError> {
        let read = |at| self.reader().root_of(parent.page.child(at)?);
        let (first, mut second) = if parent.at == right {
            (read(right - 1)?, changed)
        } else {
            (changed, read(right)?)
        };
        let border = parent.page.key(right);
        if second.is_leaf() {
            self.free_key(border);
        } else {
            second = second.with_first_key(border)?;
        }
        self.free(parent.page.child(right)?.root);
        second.splice(0..0, first.cells(0..first.len()))
    }

    fn store_key<'k>(&mut self, key: &'k [u8]) -> Cow<'k, [u8]> {
        if key.len() <= START_BYTES_MAX {
            return key.into();
        }
        let (number, (start, tail)) = (self.rows.new_number(), key.split_at(START_BYTES_MAX));
        self.rows
            .change_unmetered(self.keys, &name_of(number), Some(Bytes::copy_from_slice(tail)));
        [start, &number.to_le_bytes()[..NUMBER_BYTES]].concat().into()
    }

    fn free_key(&mut self, stored: &[u8]) {
        if let (_, Some(tail)) = split_key(stored) {
            self.free(tail);
        }
    }

    pub(super) fn write(&mut self, root: u64, page: Page) -> Tree {
        assert!(
            page.bytes.len() <= PAGE_BYTES_MAX,
            "a page has {} bytes",
            page.bytes.len()
        );
        let len = page.entries;
        self.rows.count_change();
        self.changed.put(root, page);
        Tree { root, len }
    }

    fn free(&mut self, number: u64) {
        self.rows.change_unmetered(self.keys, &name_of(number), None);
    }
}

/// The cell that points to a subtree.
pub(super) fn link(key: &[u8], tree: Tree) -> Vec<u8> {
    cell(key, &tree.encoded())
}

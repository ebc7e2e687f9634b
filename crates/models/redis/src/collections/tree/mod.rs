//! A counted B+tree (an order-statistic tree) stored in the rows of a collection. Keys have any length, and
//! each has a short value and a rank.
//!
//! The engine sorts rows too, but it cannot count them, and its scans must skip tombstones. Pages are looked
//! up by number, never scanned. So each operation is logarithmic in the current size of the tree, however
//! much it held before.
//!
//! ```text
//! 254 number:7  ->  a page, or the tail of a long key
//! ```
//!
//! Page numbers come from the collection's [`Rows`], so several trees can share a collection. Where pages
//! split and merge is part of the stored format, since all replicas must write the same bytes.

mod bulk;
mod check;
mod edit;
mod page;
pub(crate) mod patch;
mod root;
mod search;

use std::ops::Range;

use bytes::Bytes;
use quorate_storage::engine::{EngineError, Pairs};

use self::edit::Editor;
use self::page::{CELL_BYTES_MAX, PAGE_BYTES_MIN, cell};
use self::search::Reader;
use super::Rows;
use crate::keys::Keys;
use crate::txn::Order;

pub use check::check_tree;
pub(crate) use root::Tree;

impl Tree {
    /// How many keys are less than this one.
    pub(crate) fn rank(&self, rows: &Rows, keys: &Keys<'_, '_>, key: &[u8]) -> Result<u64, EngineError> {
        Reader { rows, keys }.find(*self, key)?.0.rank()
    }

    /// The existing entries with these ranks, read lazily.
    pub(crate) fn range<'k>(
        &self,
        rows: &Rows,
        keys: &'k Keys<'_, '_>,
        ranks: Range<u64>,
        order: Order,
    ) -> Pairs<'k> {
        search::walk(
            *self,
            rows.clone(),
            keys,
            ranks.start..ranks.end.min(self.len),
            order,
        )
    }

    /// Adds a key or replaces its value, which has at most 64 bytes. Returns the old value.
    pub(crate) fn insert(
        &mut self,
        rows: &mut Rows,
        keys: &mut Keys<'_, '_>,
        key: &[u8],
        value: &[u8],
    ) -> Result<Option<Bytes>, EngineError> {
        let mut editor = Editor { rows, keys };
        let (path, before) = editor.reader().find(*self, key)?;
        let cell = match before {
            Some(_) => cell(path.last.page.key(path.last.at), value),
            None => editor.new_cell(key, value),
        };
        *self = editor.splice(path, usize::from(before.is_some()), &cell)?;
        Ok(before)
    }

    /// Adds new keys, which must ascend, with empty values.
    pub(crate) fn add_all(
        &mut self,
        rows: &mut Rows,
        keys: &mut Keys<'_, '_>,
        new: &[Vec<u8>],
    ) -> Result<(), EngineError> {
        assert!(new.is_sorted_by(|a, b| a < b), "added keys ascend");
        if !new.is_empty() {
            *self = Editor { rows, keys }.add_all(*self, new)?;
        }
        Ok(())
    }

    /// Reads the pages that removing a key will need: the path to its leaf, and the sibling that the leaf may
    /// be merged with.
    pub(crate) fn read_for_removal(
        &self,
        rows: &Rows,
        keys: &Keys<'_, '_>,
        key: &[u8],
    ) -> Result<(), EngineError> {
        let reader = Reader { rows, keys };
        let (path, _) = reader.find(*self, key)?;
        let may_merge = path.last.page.bytes.len() < PAGE_BYTES_MIN + CELL_BYTES_MAX;
        if let Some(parent) = path.above.last().filter(|_| may_merge) {
            reader.root_of(parent.page.child(parent.at.checked_sub(1).unwrap_or(1))?)?;
        }
        Ok(())
    }

    /// Removes a key. Returns its value.
    pub(crate) fn remove(
        &mut self,
        rows: &mut Rows,
        keys: &mut Keys<'_, '_>,
        key: &[u8],
    ) -> Result<Option<Bytes>, EngineError> {
        let mut editor = Editor { rows, keys };
        let (path, value) = editor.reader().find(*self, key)?;
        if value.is_some() {
            *self = editor.remove(path, 1)?;
        }
        Ok(value)
    }

    /// Removes the entries with these ranks, a leaf at a time.
    pub(crate) fn remove_range(
        &mut self,
        rows: &mut Rows,
        keys: &mut Keys<'_, '_>,
        ranks: Range<u64>,
    ) -> Result<(), EngineError> {
        let mut editor = Editor { rows, keys };
        let mut left = ranks.end.min(self.len).saturating_sub(ranks.start);
        while left > 0 {
            let path = editor.reader().select(*self, ranks.start)?;
            let count = left.min((path.last.page.len() - path.last.at) as u64);
            *self = editor.remove(path, count as usize)?;
            left -= count;
        }
        Ok(())
    }
}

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
mod draft;
mod edit;
mod page;
pub(crate) mod patch;
mod root;
mod search;

use std::ops::Range;

use bytes::Bytes;
use quorate_storage::engine::{EngineError, Pairs};

use self::page::{CELL_BYTES_MAX, PAGE_BYTES_MIN};
use self::search::Reader;
use super::Rows;
use crate::keys::Keys;
use crate::txn::Order;

pub use check::check_tree;
pub(crate) use draft::Draft;
pub(crate) use root::Tree;

impl Tree {
    /// How many keys are less than this one.
    pub(crate) fn rank(&self, rows: &Rows, keys: &Keys<'_, '_>, key: &[u8]) -> Result<u64, EngineError> {
        Reader::new(rows, keys).find(*self, key)?.0.rank()
    }

    /// The existing entries with these ranks, read lazily.
    pub(crate) fn range<'k>(
        &self,
        rows: &Rows,
        keys: &'k Keys<'_, '_>,
        ranks: Range<u64>,
        order: Order,
    ) -> Pairs<'k> {
        search::walk(*self, rows.clone(), keys, ranks, order, |key, cell| {
            Ok((key, cell.page.value(cell.at)))
        })
    }

    /// Like [`Tree::range`], for what `decode` makes of the keys.
    pub(crate) fn decoded_keys<'k, T>(
        &self,
        rows: &Rows,
        keys: &'k Keys<'_, '_>,
        ranks: Range<u64>,
        order: Order,
        decode: impl Fn(Bytes) -> Result<T, EngineError> + 'k,
    ) -> Box<dyn Iterator<Item = Result<T, EngineError>> + 'k> {
        search::walk(*self, rows.clone(), keys, ranks, order, move |key, _| decode(key))
    }

    /// [`Draft::insert`], written at once.
    pub(crate) fn insert(
        &mut self,
        rows: &mut Rows,
        keys: &mut Keys<'_, '_>,
        key: &[u8],
        value: &[u8],
    ) -> Result<Option<Bytes>, EngineError> {
        at_once(rows, keys, |draft, rows, keys| {
            draft.insert((self, rows), keys, key, value)
        })
    }

    /// [`Draft::add_all`], written at once.
    pub(crate) fn add_all(
        &mut self,
        rows: &mut Rows,
        keys: &mut Keys<'_, '_>,
        new: &[Vec<u8>],
    ) -> Result<(), EngineError> {
        at_once(rows, keys, |draft, rows, keys| {
            draft.add_all((self, rows), keys, new)
        })
    }

    /// Reads the pages that removing a key will need: the path to its leaf, and the sibling that the leaf may
    /// be merged with.
    pub(crate) fn read_for_removal(
        &self,
        rows: &Rows,
        keys: &Keys<'_, '_>,
        key: &[u8],
    ) -> Result<(), EngineError> {
        let reader = Reader::new(rows, keys);
        let (path, _) = reader.find(*self, key)?;
        let may_merge = path.last.page.bytes.len() < PAGE_BYTES_MIN + CELL_BYTES_MAX;
        if let Some(parent) = path.above.last().filter(|_| may_merge) {
            reader.root_of(parent.page.child(parent.at.checked_sub(1).unwrap_or(1))?)?;
        }
        Ok(())
    }

    /// [`Draft::remove`], written at once.
    pub(crate) fn remove(
        &mut self,
        rows: &mut Rows,
        keys: &mut Keys<'_, '_>,
        key: &[u8],
    ) -> Result<Option<Bytes>, EngineError> {
        at_once(rows, keys, |draft, rows, keys| {
            draft.remove((self, rows), keys, key)
        })
    }

    /// Removes the entries with these ranks.
    pub(crate) fn remove_range(
        &mut self,
        rows: &mut Rows,
        keys: &mut Keys<'_, '_>,
        ranks: Range<u64>,
    ) -> Result<(), EngineError> {
        at_once(rows, keys, |draft, rows, keys| {
            draft.remove_range((self, rows), keys, ranks)
        })
    }
}

fn at_once<T>(
    rows: &mut Rows,
    keys: &mut Keys<'_, '_>,
    change: impl FnOnce(&mut Draft, &mut Rows, &mut Keys<'_, '_>) -> Result<T, EngineError>,
) -> Result<T, EngineError> {
    let mut draft = Draft::default();
    let result = change(&mut draft, rows, keys)?;
    draft.write(rows, keys);
    Ok(result)
}

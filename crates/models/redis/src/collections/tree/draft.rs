//! A write buffer for the B+trees that index large collections: it keeps the pages that a command changes parsed until they
//! are written. Every change rewrites the root, and many share the pages below it, so a command with many changes would
//! otherwise store and parse those again and again.

use std::ops::Range;

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use super::Rows;
use super::edit::Editor;
use super::page::{ChangedPages, cell};
use super::root::{Tree, name_of};
use crate::keys::Keys;

/// The changed pages of one collection's trees. Until [`Draft::write`], those trees can be used only through it. After an
/// error they cannot be used at all.
#[derive(Default)]
#[must_use]
pub(crate) struct Draft {
    pages: ChangedPages,
}

impl Draft {
    fn editor<'r, 't, 'v>(
        &'r mut self,
        rows: &'r mut Rows,
        keys: &'r mut Keys<'t, 'v>,
    ) -> Editor<'r, 't, 'v> {
        let changed = &mut self.pages;
        Editor { rows, keys, changed }
    }

    /// Adds a key or replaces its value, which has at most 64 bytes. Returns the old value.
    pub(crate) fn insert(
        &mut self,
        (tree, rows): (&mut Tree, &mut Rows),
        keys: &mut Keys<'_, '_>,
        key: &[u8],
        value: &[u8],
    ) -> Result<Option<Bytes>, EngineError> {
        let mut editor = self.editor(rows, keys);
        let (path, before) = editor.reader().find(*tree, key)?;
        let cell = match before {
            Some(_) => cell(path.last.page.key(path.last.at), value),
            None => editor.new_cell(key, value),
        };
        *tree = editor.splice(path, usize::from(before.is_some()), &cell)?;
        Ok(before)
    }

    /// Adds new keys, which must ascend, with empty values.
    pub(crate) fn add_all(
        &mut self,
        (tree, rows): (&mut Tree, &mut Rows),
        keys: &mut Keys<'_, '_>,
        new: &[Vec<u8>],
    ) -> Result<(), EngineError> {
        assert!(new.is_sorted_by(|a, b| a < b), "added keys ascend");
        if !new.is_empty() {
            *tree = self.editor(rows, keys).add_all(*tree, new)?;
        }
        Ok(())
    }

    /// Removes a key. Returns its value.
    pub(crate) fn remove(
        &mut self,
        (tree, rows): (&mut Tree, &mut Rows),
        keys: &mut Keys<'_, '_>,
        key: &[u8],
    ) -> Result<Option<Bytes>, EngineError> {
        let mut editor = self.editor(rows, keys);
        let (path, value) = editor.reader().find(*tree, key)?;
        if value.is_some() {
            *tree = editor.remove(path, 1)?;
        } else {
            let steps = path.above.into_iter().chain([path.last]);
            for step in steps.filter(|step| !step.page.is_stored) {
                self.pages.put(step.number, step.page);
            }
        }
        Ok(value)
    }

    /// Removes the entries with these ranks, a leaf at a time.
    pub(super) fn remove_range(
        &mut self,
        (tree, rows): (&mut Tree, &mut Rows),
        keys: &mut Keys<'_, '_>,
        ranks: Range<u64>,
    ) -> Result<(), EngineError> {
        let mut editor = self.editor(rows, keys);
        let mut left = ranks.end.min(tree.len).saturating_sub(ranks.start);
        while left > 0 {
            let path = editor.reader().select(*tree, ranks.start)?;
            let count = left.min((path.last.page.len() - path.last.at) as u64);
            *tree = editor.remove(path, count as usize)?;
            left -= count;
        }
        Ok(())
    }

    /// Writes the changed pages.
    pub(crate) fn write(self, rows: &Rows, keys: &mut Keys<'_, '_>) {
        for (number, page) in self.pages.into_all() {
            rows.finish_change(keys, &name_of(number), Some(page));
        }
    }
}

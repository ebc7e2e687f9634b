//! Checks the invariants of a collection's B+tree, for tests and the simulator.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_storage::engine::{EngineError, Pair};

use super::page::{PAGE_BYTES_MIN, Page, split_key};
use super::root::{Tree, damaged, name_of};
use crate::layout::malformed;

/// Reads a whole tree, and returns its entries and the number of its rows. `row` looks up a row of its
/// collection by name.
///
/// # Errors
///
/// Fails unless each row exists and is used once, all counts are right, keys ascend and are within their
/// separators, pages are within their size limits, and all leaves are equally deep.
pub fn check_tree(
    encoded: &[u8],
    row: &dyn Fn(&[u8]) -> Option<Bytes>,
) -> Result<(Vec<Pair>, u64), EngineError> {
    let mut check = Check {
        row,
        used: BTreeSet::new(),
        entries: Vec::new(),
        least: Bytes::new(),
    };
    let tree = Tree::decode(encoded)?;
    if tree != Tree::default() {
        check.subtree(tree, None)?;
    }
    Ok((check.entries, check.used.len() as u64))
}

struct Check<'r> {
    row: &'r dyn Fn(&[u8]) -> Option<Bytes>,
    used: BTreeSet<u64>,
    entries: Vec<Pair>,
    /// The lower bound for the next key or separator.
    least: Bytes,
}

impl Check<'_> {
    fn subtree(&mut self, tree: Tree, height: Option<u8>) -> Result<(), EngineError> {
        let page = Page::root_of(tree, Some(self.take(tree.root)?))?;
        if height.is_some_and(|height| page.height() != height || page.bytes.len() < PAGE_BYTES_MIN) {
            return Err(malformed("tree is out of balance"));
        }
        for at in 0..page.len() {
            let (start, tail) = split_key(page.key(at));
            let tail = tail.map(|tail| self.take(tail)).transpose()?.unwrap_or_default();
            let key = Bytes::from([start, &tail[..]].concat());
            let is_in_order = if page.is_leaf() || at > 0 {
                key >= self.least
            } else {
                key.is_empty()
            };
            if !is_in_order {
                return Err(malformed("tree is out of order"));
            }
            if page.is_leaf() {
                self.least = [&key[..], &[0]].concat().into();
                self.entries.push((key, page.value(at)));
            } else {
                self.least = key.max(self.least.clone());
                self.subtree(page.child(at)?, Some(page.height() - 1))?;
            }
        }
        Ok(())
    }

    fn take(&mut self, number: u64) -> Result<Bytes, EngineError> {
        (self.row)(&name_of(number))
            .filter(|_| self.used.insert(number))
            .ok_or_else(damaged)
    }
}

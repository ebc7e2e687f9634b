//! Bulk insertion into a collection's B+tree: adds many keys in one traversal, which reads and writes each page once.

use quorate_storage::engine::EngineError;

use super::edit::{Editor, Split, link};
use super::page::{GROWTH_BYTES, PAGE_BYTES_MAX, Page, take_cells};
use super::root::Tree;

/// A page that would grow beyond this is filled and split step by step.
const SPLIT_FROM: usize = PAGE_BYTES_MAX + GROWTH_BYTES;

impl Editor<'_, '_, '_> {
    /// Adds ascending keys, and returns the updated tree.
    pub(super) fn add_all(&mut self, mut tree: Tree, new: &[Vec<u8>]) -> Result<Tree, EngineError> {
        if tree.len == 0 {
            tree.root = self.rows.new_number();
        }
        let (mut height, mut links) = self.add_below(tree, &[], new, Split::Late)?;
        loop {
            height = height.saturating_add(1);
            if take_cells(&mut &links[..], 1) == links {
                return Page::new(height, &links)?.child(0);
            }
            let number = self.rows.new_number();
            links = self.put_many(number, &[], (height, &links), Split::Late)?;
        }
    }

    /// Adds keys to a subtree that its parent has under `key`. Returns the subtree's height, and the cells
    /// that replace it in the parent.
    fn add_below(
        &mut self,
        tree: Tree,
        key: &[u8],
        mut new: &[Vec<u8>],
        mut split: Split,
    ) -> Result<(u8, Vec<u8>), EngineError> {
        let page = self.reader().root_of(tree)?;
        let (mut cells, mut copied) = (Vec::new(), 0);
        while let Some(first) = new.first() {
            // Positions can decrease only in a corrupt page.
            let at = self.reader().place_in(&page, first)?.0.max(copied);
            let (next, mut count) = (at + usize::from(!page.is_leaf()), new.len());
            if next < page.len() {
                (count, split) = (1, Split::InHalves);
                while count < new.len() && self.reader().compare(page.key(next), &new[count])?.is_gt() {
                    count += 1;
                }
            }
            let added = if page.is_leaf() {
                let mut added = self.new_cell(first, b"");
                (new[1..count].iter()).for_each(|key| added.append(&mut self.new_cell(key, b"")));
                added
            } else {
                self.add_below(page.child(at)?, page.key(at), &new[..count], split)?
                    .1
            };
            new = &new[count..];
            // Scattered keys change most pages in only one place. The other cells then need not be parsed again.
            if cells.is_empty() && new.is_empty() && page.bytes.len() + added.len() <= SPLIT_FROM {
                let changed = page.splice(at..next, &added)?;
                return Ok((page.height(), self.put(tree.root, key, changed, split)?));
            }
            cells.reserve(SPLIT_FROM.saturating_sub(cells.len()));
            cells.extend_from_slice(page.cells(copied..at));
            cells.extend_from_slice(&added);
            copied = next;
        }
        cells.extend_from_slice(page.cells(copied..page.len()));
        Ok((
            page.height(),
            self.put_many(tree.root, key, (page.height(), &cells), split)?,
        ))
    }

    /// As [`Editor::put`], for any number of cells.
    fn put_many(
        &mut self,
        mut number: u64,
        key: &[u8],
        (height, mut cells): (u8, &[u8]),
        split: Split,
    ) -> Result<Vec<u8>, EngineError> {
        let mut page = Page::new(height, take_cells(&mut cells, SPLIT_FROM - 1))?;
        let (mut links, mut key) = (Vec::new(), key.to_vec());
        while !cells.is_empty() {
            let (left, border, right) = self.split(&page, Split::Late)?;
            links.append(&mut link(&key, self.write(number, left)));
            let more = take_cells(&mut cells, SPLIT_FROM.saturating_sub(right.bytes.len()));
            page = right.splice(right.len()..right.len(), more)?;
            (number, key) = (self.rows.new_number(), border);
        }
        links.append(&mut self.put(number, &key, page, split)?);
        Ok(links)
    }
}

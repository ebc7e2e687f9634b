//! Reads the postings of a shard's search index. A *posting* is an empty row that says that a document has an *item*,
//! such as a word or a tag. Its key ends with the item's name and the document's id, so a range scan yields an item's
//! documents in the order of their ids.
//!
//! The list of a single item is cached as one *block*, once a query has read it to its end. The block records a
//! *fingerprint* (a hash of the indexed data) for each group of 128 slots. After writes, only the groups whose
//! fingerprints differ are read again.

use std::ops::Range;
use std::sync::Arc;

use quorate_storage::engine::EngineError;

use crate::cache::{Block, Key, Part};
use crate::index::Index;
use crate::query::Pattern;
use crate::rows::{Id, end_of, hash, ids_of, kept_part, split, whole_name};
use crate::totals::group_of;

/// After so many postings of a word that does not fit a pattern, it is quicker to seek the next word.
const SKIP_AFTER: usize = 32;
/// A cached list is brought up to date if at most this share (1/n) of the groups of slots has changed. Its reader may need only
/// its beginning.
const CHANGED_SHARE: usize = 4;
/// Going through so many cached postings takes about as long as reading a row.
const CACHED_PER_ROW: usize = 64;

impl Index<'_> {
    /// Passes the documents that have an item to `take`, in order, while that returns true.
    pub(crate) fn postings(&self, name: &[u8], mut take: impl FnMut(Id) -> bool) -> Result<(), EngineError> {
        let key = (self.id, hash(name), self.shard.slots.start);
        if let Some(block) = self.cached_postings(key, name)? {
            let visible = block.ids.iter().filter(|id| self.is_visible(**id));
            let taken = visible.take_while(|id| take(**id)).count();
            return self.view.charge((1 + taken / CACHED_PER_ROW) as u64);
        }
        let (mut block, mut is_whole, ids_max) = (Block::default(), true, self.cache.ids_max(0));
        self.stored_postings(name, ids_of(&self.shard.slots), |id| {
            block.ids.extend(is_whole.then_some(id));
            let wants_more = !self.is_visible(id) || take(id);
            is_whole &= wants_more && block.ids.len() <= ids_max;
            wants_more
        })?;
        if is_whole && !block.ids.is_empty() {
            self.cache.insert(key, block, self.parts());
        }
        Ok(())
    }

    /// An item's cached list, refreshed if it is stale. `None` if it is not cached, or refreshing it does not pay.
    fn cached_postings(&self, key: Key, name: &[u8]) -> Result<Option<Arc<Block>>, EngineError> {
        let old = match self.cache.get(key) {
            Some(block) if !block.is_current(self.fingerprint) => block,
            current => return Ok(current),
        };
        let (parts, mut changed, mut documents) = (self.parts(), 0, 0);
        for (_, (_, totals)) in parts.iter().zip(&self.groups).filter(|(part, _)| !old.has(part)) {
            changed += 1;
            documents += (totals.documents + totals.failures) as usize;
        }
        if changed * CHANGED_SHARE > parts.len() || old.ids.len() + documents > self.cache.ids_max(0) {
            return Ok(None);
        }
        let block = old.refreshed(&parts, |ids, block| {
            self.stored_postings(name, ids, |id| {
                block.ids.push(id);
                true
            })
        })?;
        Ok(Some(self.cache.insert(key, block, parts)))
    }

    /// The slots and the present fingerprint of each of the shard's groups.
    fn parts(&self) -> Vec<Part> {
        let groups = self.groups.iter();
        groups
            .map(|(slot, totals)| (group_of(&self.shard.slots, *slot), totals.fingerprint))
            .collect()
    }

    /// Passes the documents in `ids` that have an item to `take`, from the engine. Includes those that have expired.
    fn stored_postings(
        &self,
        name: &[u8],
        ids: Range<Id>,
        mut take: impl FnMut(Id) -> bool,
    ) -> Result<(), EngineError> {
        let [start, end] = [ids.start, ids.end].map(|id| self.rows.key_of(name, id));
        self.view
            .visit(&start, &end, &mut |row, _| Ok(take(split(row)?.1)))
    }

    /// Like [`Self::postings`], for a range of rows. `take` also gets the [body](split) of each.
    pub(crate) fn postings_between(
        &self,
        start: &[u8],
        end: &[u8],
        mut take: impl FnMut(&[u8], Id) -> bool,
    ) -> Result<(), EngineError> {
        self.view.visit(start, end, &mut |row, _| {
            let (body, id) = split(row)?;
            Ok(!self.is_visible(id) || take(body, id))
        })
    }

    /// Like [`Self::postings`], for all items that may fit a pattern, in the order of their names. `take` gets no name for an
    /// item that is too long to tell by its posting.
    pub(crate) fn expansions(
        &self,
        pattern: &Pattern,
        mut take: impl FnMut(Option<&[u8]>, Id) -> bool,
    ) -> Result<(), EngineError> {
        let start = self.rows.at(kept_part(&pattern.prefix));
        let (end, mut next) = (end_of(&start), Some(start));
        let (mut current, mut fits, mut passed) = (Vec::new(), false, 0);
        while let Some(start) = next.take() {
            self.postings_between(&start, &end, |body, id| {
                if body != current {
                    body.clone_into(&mut current);
                    (fits, passed) = (whole_name(body).is_none_or(|name| pattern.matches(name)), 0);
                }
                if fits {
                    return take(whole_name(body), id);
                }
                passed += 1;
                next = (passed == SKIP_AFTER).then(|| {
                    self.rows
                        .at(&[body, &ids_of(&self.shard.slots).end.to_be_bytes()].concat())
                });
                next.is_none()
            })?;
        }
        Ok(())
    }
}

//! A shortcut for SORTBY with LIMIT on a numeric field. The field's *postings* (one index row for each number and
//! document) are sorted by number, so a scan from one end finds the first matches. The other matches then need not be
//! read and sorted.

use quorate_storage::engine::EngineError;

use crate::candidates::{CANDIDATES_MAX, POSTINGS_PER_ENTRY};
use crate::entry::Entry;
use crate::index::Index;
use crate::rows::{Id, NUMBER, SORT_KEY, end_of, item_name, split};

/// The first rows in the order of a numeric field.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Top {
    pub(crate) field: u16,
    pub(crate) is_descending: bool,
    pub(crate) count: usize,
}

impl Index<'_> {
    /// The first `top.count` of `matches` in the field's order, plus any that tie with the last, sorted by id.
    /// `matches` is `None` if all documents match. Returns `None` if it is quicker to read all matches, or if too few
    /// have the field.
    pub(crate) fn top(&self, top: Top, matches: Option<&[Id]>) -> Result<Option<Vec<Id>>, EngineError> {
        let documents = self.totals.documents as usize;
        let match_count = matches.map_or(documents, <[Id]>::len).max(1);
        let expected = top
            .count
            .saturating_mul(documents / match_count + POSTINGS_PER_ENTRY);
        let (mut cost, cost_max) = (0, match_count * POSTINGS_PER_ENTRY / 2);
        if expected > cost_max {
            return Ok(None);
        }
        let (start, sort_key) = (
            self.rows.at(&item_name(NUMBER, top.field, &[])),
            item_name(SORT_KEY, top.field, &[]),
        );
        let postings = match top.is_descending {
            true => self.view.scan_reverse(&start, &end_of(&start)),
            false => self.view.scan(&start, &end_of(&start)),
        };
        let (mut ids, mut last) = (Vec::new(), Vec::new());
        for pair in postings {
            let row = pair?.0;
            let (body, id) = split(&row)?;
            if ids.len() >= top.count && body != last {
                break;
            }
            cost += 1;
            if cost > cost_max || ids.len() > CANDIDATES_MAX {
                return Ok(None);
            }
            if self.is_visible(id) && matches.is_none_or(|ids| ids.binary_search(&id).is_ok()) {
                cost += POSTINGS_PER_ENTRY;
                // Of several numbers, a document sorts by its first.
                let entry = self.entry(id)?;
                if Entry::decode(&entry)?
                    .get(&sort_key)
                    .is_some_and(|first| body.ends_with(first))
                {
                    ids.push(id);
                    body.clone_into(&mut last);
                }
            }
        }
        ids.sort_unstable();
        Ok((ids.len() >= top.count).then_some(ids))
    }
}

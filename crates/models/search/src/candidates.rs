//! Narrows a query down to its *candidates*, the documents that may match, by unions and intersections of posting
//! lists. A *posting* is a row of the inverted index: it says that a document has a word, a tag, a number or a place.
//!
//! This only saves time. Any condition that is not decided here is tested on each candidate's *entry*, the row that
//! lists all its indexed values; without a list of candidates, all entries are tested. So a posting list is abandoned
//! as soon as reading it costs more than those tests would, which also bounds the memory of a query.

use quorate_storage::engine::EngineError;

use crate::index::Index;
use crate::number::sortable;
use crate::query::Node;
use crate::rows::{Id, NUMBER, PLACE, end_of, item_name};

/// The most ids that a query holds.
pub(crate) const CANDIDATES_MAX: usize = 1 << 20;
/// Reading an entry takes about as long as reading so many postings.
pub(crate) const POSTINGS_PER_ENTRY: usize = 8;
/// The same for bytes of vectors, if only their codes are scanned.
const VECTOR_BYTES_PER_POSTING: u64 = 16 << 10;
/// An intersection looks for a part with so few postings, and then for one with 16 times as many.
const FIRST_LIMIT: usize = 2048;

pub(crate) struct Candidates {
    /// In order.
    pub(crate) ids: Vec<Id>,
    /// Whether all of them match.
    pub(crate) is_exact: bool,
}

type Found = Result<Option<Candidates>, EngineError>;

impl Index<'_> {
    /// The documents that may match a node. `None` stands for all, or for more than `limit`.
    pub(crate) fn candidates(&self, node: &Node, limit: usize) -> Found {
        // Nested parts may be tried several times. This keeps their cost in proportion to that of testing all entries.
        let rows_left =
            (self.totals.postings + self.totals.documents) as usize * POSTINGS_PER_ENTRY + CANDIDATES_MAX;
        Planner {
            index: self,
            rows_left,
        }
        .find(node, limit.min(CANDIDATES_MAX))
    }
}

struct Planner<'a> {
    index: &'a Index<'a>,
    /// The remaining budget of the query, in postings. Once it is used up, no further list is read.
    rows_left: usize,
}

impl Planner<'_> {
    fn find(&mut self, node: &Node, limit: usize) -> Found {
        let Some(rows_left) = self.rows_left.checked_sub(POSTINGS_PER_ENTRY) else {
            return Ok(None);
        };
        self.rows_left = rows_left;
        let (index, mut ids, mut is_exact) = (self.index, Vec::new(), true);
        let mut take = |id| {
            ids.push(id);
            ids.len() <= limit
        };
        match node {
            Node::Everything | Node::Not(_) | Node::Optional(_) => return Ok(None),
            Node::Weighted(_, inner) => return self.find(inner, limit),
            Node::Any(parts) => return self.union(parts, limit),
            Node::All(parts, proximity) => return self.intersection(parts, proximity.is_none(), limit),
            Node::Nothing => {}
            Node::Item(name, scope) => {
                is_exact = scope.is_none();
                match index.counted.borrow().get(name) {
                    Some(counted) => ids.extend_from_slice(&counted[..counted.len().min(limit + 1)]),
                    None => index.postings(name, take)?,
                }
            }
            Node::Pattern(pattern, scope) => {
                is_exact = scope.is_none();
                // A scan of the dictionary may be long and find little.
                self.rows_left = self.rows_left.saturating_sub(index.totals.documents as usize);
                index.expansions(pattern, |name, id| {
                    is_exact &= name.is_some();
                    take(id)
                })?;
            }
            Node::Numbers(field, range) => {
                let [first, last] = [range.start(), range.end()]
                    .map(|end| index.rows.at(&item_name(NUMBER, *field, &sortable(*end))));
                index.postings_between(&first, &end_of(&last), |_, id| take(id))?;
            }
            Node::Near(field, circle) => {
                let mut has_room = true;
                for range in circle.ranges() {
                    let [first, last] =
                        [range.start(), range.end()].map(|end| index.rows.at(&item_name(PLACE, *field, end)));
                    index.postings_between(&first, &end_of(&last), |body, id| {
                        // `body` is `PLACE field:u16 place`.
                        has_room = !circle.contains(&body[3..]) || take(id);
                        has_room
                    })?;
                    if !has_room {
                        break;
                    }
                }
            }
            Node::Within(within) => {
                let cost = (index.totals.vector_bytes / VECTOR_BYTES_PER_POSTING) as usize;
                if cost > limit && limit < CANDIDATES_MAX {
                    return Ok(None);
                }
                self.rows_left = self.rows_left.saturating_sub(cost);
                (ids, is_exact) = (index.within(&within.probe, within.radius, limit)?, false);
            }
        }
        self.rows_left = self.rows_left.saturating_sub(ids.len());
        Ok((ids.len() <= limit).then(|| match node {
            Node::Item(..) => Candidates { ids, is_exact },
            _ => sorted(ids, is_exact),
        }))
    }

    fn union(&mut self, parts: &[Node], limit: usize) -> Found {
        let (mut ids, mut is_exact, mut lists) = (Vec::new(), true, 0);
        for part in parts {
            let Some(found) = self.find(part, limit - ids.len())? else {
                return Ok(None);
            };
            is_exact &= found.is_exact;
            lists += usize::from(!found.ids.is_empty());
            ids.extend(found.ids);
        }
        Ok(Some(match lists {
            0 | 1 => Candidates { ids, is_exact },
            _ => sorted(ids, is_exact),
        }))
    }

    /// Begins with a part that has few postings, and narrows that by the others where it pays.
    fn intersection(&mut self, parts: &[Node], is_exact: bool, limit: usize) -> Found {
        let mut parts = Vec::from_iter(
            parts
                .iter()
                .filter(|part| !matches!(part, Node::Everything | Node::Optional(_))),
        );
        parts.sort_by_key(|part| self.rank(part));
        let Some((first, mut found)) = self.shortest(&parts, limit)? else {
            return Ok(None);
        };
        parts.remove(first);
        found.is_exact &= is_exact;
        for part in parts {
            if let Node::Numbers(field, range) = part
                && let Some(ids) = self.index.in_range(&found.ids, *field, range)?
            {
                found.ids = ids;
                continue;
            }
            let worth = (found.ids.len() * POSTINGS_PER_ENTRY).min(CANDIDATES_MAX - found.ids.len());
            let (other, is_negated) = match part {
                _ if found.ids.is_empty() => break,
                Node::Not(inner) => (self.find(inner, worth)?.filter(|other| other.is_exact), true),
                part => (self.find(part, worth.max(self.counted(part)))?, false),
            };
            found.is_exact &= other.as_ref().is_some_and(|other| other.is_exact);
            if let Some(other) = other {
                found
                    .ids
                    .retain(|id| other.ids.binary_search(id).is_ok() != is_negated);
            }
        }
        Ok(Some(found))
    }

    /// Finds a part with few candidates, by trying all with a growing limit. Returns its position and its candidates.
    fn shortest(
        &mut self,
        parts: &[&Node],
        limit: usize,
    ) -> Result<Option<(usize, Candidates)>, EngineError> {
        let mut step = FIRST_LIMIT.min(limit);
        loop {
            for (at, part) in parts.iter().enumerate() {
                if let Some(found) = self.find(part, step)? {
                    return Ok(Some((at, found)));
                }
            }
            if step == limit {
                return Ok(None);
            }
            step = (step * 16).min(limit);
        }
    }

    /// Orders the parts of an intersection by how cheap and how selective they are likely to be.
    fn rank(&self, node: &Node) -> (u8, usize) {
        match node {
            Node::Within(_) | Node::Not(_) => (2, 0),
            Node::Numbers(..) | Node::Near(..) | Node::Pattern(..) => (1, 0),
            _ => (0, self.counted(node)),
        }
    }

    /// How many postings of a word, with its stems, are in memory already.
    fn counted(&self, node: &Node) -> usize {
        let counted = self.index.counted.borrow();
        let length = |node: &Node| match node {
            Node::Item(name, _) => counted.get(name).map_or(0, Vec::len),
            _ => 0,
        };
        (length(node) + node.parts().iter().map(length).sum::<usize>()).min(CANDIDATES_MAX)
    }
}

fn sorted(mut ids: Vec<Id>, is_exact: bool) -> Candidates {
    // Unlike the unstable sort, this one merges lists that are sorted already.
    ids.sort();
    ids.dedup();
    Candidates { ids, is_exact }
}

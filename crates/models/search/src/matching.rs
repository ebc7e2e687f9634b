//! Decides whether one document matches a query, and scores it, by its entry alone. This defines what a query means.
//!
//! A document's *entry* is the index row that lists its *items*, sorted by name: its words with their positions, its
//! tags, numbers and places. The name of a tag, a number or a place is `kind:u8 field:u16 value`. The matcher walks
//! the query's tree, and looks each leaf up in the entry.

use quorate_storage::engine::EngineError;

use crate::entry::{Entry, Item, occurrences};
use crate::index::Index;
use crate::number::sortable;
use crate::query::{Node, Proximity, Query, Scope};
use crate::rows::{Id, NUMBER, PLACE, item_name};
use crate::scoring::Scorer;

/// Testing so many conditions takes about as long as reading a row.
const CONDITIONS_PER_ROW: usize = 16;

pub(crate) struct Matcher<'a> {
    index: &'a Index<'a>,
    query: &'a Query,
    scorer: Option<Scorer<'a>>,
    /// The vector distances of the document that was tested last, one for each name in [`Query::distances`].
    pub(crate) distances: Vec<Option<f64>>,
    /// How far apart the words of the last document are.
    spread: f64,
}

/// `None` if the document does not match. Otherwise its score, which is 0 without a scorer.
type Tested = Result<Option<f64>, EngineError>;

/// If given, receives the positions of the words by which a node matches.
type Positions<'p> = Option<&'p mut Vec<u32>>;

impl<'a> Matcher<'a> {
    pub(crate) fn new(index: &'a Index<'a>, query: &'a Query, scorer: Option<Scorer<'a>>) -> Self {
        Self {
            index,
            query,
            scorer,
            distances: vec![None; query.distances.len()],
            spread: 1.0,
        }
    }

    /// Whether a test tells no more than whether a document matches.
    pub(crate) fn only_filters(&self) -> bool {
        self.scorer.is_none() && self.distances.len() == usize::from(self.query.nearest.is_some())
    }

    pub(crate) fn test(&mut self, id: Id, entry: &Entry<'_>) -> Tested {
        if self.query.width >= CONDITIONS_PER_ROW {
            self.index
                .view
                .charge((self.query.width / CONDITIONS_PER_ROW) as u64)?;
        }
        self.distances.fill(None);
        self.spread = 1.0;
        let sum = match self.query.root {
            Node::Everything if self.query.nearest.is_some() => Some(0.0),
            ref root => self.node(root, (id, entry), None)?,
        };
        Ok(sum.map(|sum| self.score(|scorer| scorer.finish(&entry.head, sum, self.spread))))
    }

    fn score(&self, score: impl FnOnce(&Scorer<'_>) -> f64) -> f64 {
        self.scorer.as_ref().map_or(0.0, score)
    }

    fn node(&mut self, node: &Node, document: (Id, &Entry<'_>), mut positions: Positions<'_>) -> Tested {
        let (id, entry) = document;
        let passes = match node {
            Node::Everything => return Ok(Some(self.score(|scorer| scorer.of_everything(&entry.head)))),
            Node::Item(name, scope) => {
                return Ok(entry
                    .get(name)
                    .and_then(|data| self.item(entry, Item { name, data }, scope, positions)));
            }
            Node::Pattern(pattern, scope) => {
                let (mut sum, mut tried) = (None, 0);
                for item in entry.with_prefix(&pattern.prefix).inspect(|_| tried += 1) {
                    if pattern.matches(item.name)
                        && let Some(score) = self.item(entry, item, scope, positions.as_deref_mut())
                    {
                        sum = Some(self.score(|scorer| scorer.of_union(sum.unwrap_or(0.0), score)));
                    }
                }
                return self
                    .index
                    .view
                    .charge((tried / CONDITIONS_PER_ROW) as u64)
                    .map(|()| sum);
            }
            Node::All(..) | Node::Any(_) => return self.combination(node, document, positions),
            Node::Not(inner) => return Ok(self.node(inner, document, None)?.xor(Some(0.0))),
            Node::Optional(inner) => return Ok(self.node(inner, document, positions)?.or(Some(0.0))),
            Node::Weighted(weight, inner) => {
                return Ok(self.node(inner, document, positions)?.map(|sum| weight * sum));
            }
            Node::Within(within) => {
                let distance = self
                    .index
                    .distance(&within.probe, id)?
                    .filter(|distance| *distance <= within.radius);
                if let Some(at) = within.distance {
                    self.distances[at] = distance;
                }
                return Ok(distance.and(Some(0.0)));
            }
            Node::Nothing => false,
            Node::Numbers(field, range) => {
                let [first, last] =
                    [range.start(), range.end()].map(|end| item_name(NUMBER, *field, &sortable(*end)));
                entry
                    .items_from(&first)
                    .next()
                    .is_some_and(|item| item.name <= &last[..])
            }
            Node::Near(field, circle) => entry
                .with_prefix(&item_name(PLACE, *field, &[]))
                .any(|item| circle.contains(&item.name[3..])),
        };
        Ok(passes.then(|| self.score(|scorer| scorer.of_filter(&entry.head))))
    }

    fn item(
        &self,
        entry: &Entry<'_>,
        item: Item<'_>,
        scope: &Scope,
        positions: Positions<'_>,
    ) -> Option<f64> {
        let in_scope = || {
            occurrences(item.data)
                .filter(|(field, _)| scope.as_ref().is_none_or(|scope| scope.contains(field)))
        };
        if scope.is_some() {
            in_scope().next()?;
        }
        if let Some(positions) = positions {
            positions.extend(in_scope().map(|(_, position)| position));
        }
        Some(self.score(|scorer| scorer.of_item(self.index.schema, &entry.head, item)))
    }

    /// An intersection or a union.
    fn combination(&mut self, node: &Node, document: (Id, &Entry<'_>), positions: Positions<'_>) -> Tested {
        let (needs_all, proximity) = match node {
            Node::All(_, proximity) => (true, *proximity),
            _ => (false, None),
        };
        let sets_spread =
            std::ptr::eq(node, &self.query.root) && self.scorer.as_ref().is_some_and(Scorer::minds_distance);
        let collects = positions.is_some() || proximity.is_some() || sets_spread;
        let (mut sum, mut matched, mut lists) = (0.0, 0, Vec::new());
        for part in node.parts() {
            let mut own = Vec::new();
            match self.node(part, document, collects.then_some(&mut own))? {
                None if needs_all => return Ok(None),
                None => continue,
                Some(score) if needs_all => sum += score,
                Some(_) if self.only_filters() && !collects => return Ok(Some(0.0)),
                Some(score) => sum = self.score(|scorer| scorer.of_union(sum, score)),
            }
            matched += 1;
            if !own.is_empty() {
                self.index.view.charge((own.len() / CONDITIONS_PER_ROW) as u64)?;
                own.sort_unstable();
                lists.push(own);
            }
        }
        if matched == 0 || proximity.is_some_and(|proximity| !are_close(&lists, proximity)) {
            return Ok(None);
        }
        if sets_spread {
            self.spread = spread(&lists, matched);
        }
        if let Some(positions) = positions {
            positions.extend(lists.into_iter().flatten());
        }
        Ok(Some(sum))
    }
}

/// Whether one position can be taken from each list, such that few enough others lie between them.
fn are_close(lists: &[Vec<u32>], Proximity { slop, is_ordered }: Proximity) -> bool {
    let Some((first, others)) = lists.split_first() else {
        return true;
    };
    let from = |list: &[u32], least: u32| {
        list.get(list.partition_point(|position| *position < least))
            .copied()
    };
    let fits = |start: u32, end: Option<u32>| {
        end.is_some_and(|end| (end - start).saturating_sub(others.len() as u32) <= slop)
    };
    if is_ordered {
        let end = |start| {
            others.iter().try_fold(start, |last: u32, list| {
                from(list, last + 1).filter(|end| fits(start, Some(*end)))
            })
        };
        return first.iter().any(|start| end(*start).is_some());
    }
    let end = |start| {
        lists
            .iter()
            .try_fold(start, |end: u32, list| Some(end.max(from(list, start)?)))
    };
    lists.iter().flatten().any(|start| fits(*start, end(*start)))
}

/// What a score is divided by: the root of the sum of the squares of the least distances between neighboring parts.
fn spread(lists: &[Vec<u32>], parts: usize) -> f64 {
    let least = |[one, other]: &[Vec<u32>; 2]| {
        let nearest = |position: &u32| {
            let after = other.partition_point(|own| own < position);
            other[after.saturating_sub(1)..]
                .iter()
                .take(2)
                .map(|own| own.abs_diff(*position))
                .min()
        };
        f64::from(one.iter().filter_map(nearest).min().unwrap_or(0))
    };
    match lists.array_windows().map(least).map(|least| least * least).sum() {
        0.0 => (parts as f64 - 1.0).max(1.0),
        squares => f64::sqrt(squares).floor(),
    }
}

//! The bounds of a range of a sorted set, and the members between them.

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use super::Failure;
use crate::collections::{Ordered, Ranks, SortedSet};
use crate::commands::args::span;
use crate::keys::Keys;
use crate::txn::Order;

/// A range of ranks.
type Span = std::ops::Range<u64>;

/// How the bounds of a range are given.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum By {
    Rank,
    Score,
    Member,
}

/// A range of a sorted set.
pub(super) enum Range {
    /// From one rank to another, inclusive; negative ones count from the end.
    Ranks(i64, i64),
    /// From one score to another, each with whether it is exclusive.
    Scores((f64, bool), (f64, bool)),
    /// A lexicographical range of members.
    Members(Edge, Edge),
}

/// A bound of a range of members.
pub(super) enum Edge {
    Lowest,
    Highest,
    Inclusive(Bytes),
    Exclusive(Bytes),
}

impl Range {
    pub(super) fn parse(by: By, min: &Bytes, max: &Bytes) -> Result<Self, Failure> {
        match by {
            By::Rank => {
                let rank = |text: &Bytes| crate::text::integer::parse(text).ok_or(Failure::NOT_AN_INTEGER);
                Ok(Self::Ranks(rank(min)?, rank(max)?))
            }
            By::Score => {
                let bound = |text| score_bound(text).ok_or(Failure::new("ERR min or max is not a float"));
                Ok(Self::Scores(bound(min)?, bound(max)?))
            }
            By::Member => {
                let edge =
                    |text| edge(text).ok_or(Failure::new("ERR min or max not valid string range item"));
                Ok(Self::Members(edge(min)?, edge(max)?))
            }
        }
    }

    /// Whether the range covers any set of `count` members.
    pub(super) fn has_all(&self, count: u64) -> bool {
        match self {
            Self::Ranks(start, end) => span(*start, *end, count) == (0..count),
            Self::Scores(min, max) => (*min, *max) == ((f64::NEG_INFINITY, false), (f64::INFINITY, false)),
            Self::Members(min, max) => matches!((min, max), (Edge::Lowest, Edge::Highest)),
        }
    }

    /// Up to `count` members of the range, after skipping `offset`, read lazily in this order.
    pub(super) fn members<'k>(
        &'k self,
        keys: &'k Keys<'_, '_>,
        set: &'k SortedSet,
        order: Order,
        offset: u64,
        count: u64,
    ) -> Result<Ordered<'k>, EngineError> {
        let Some((ranks, Span { start, end })) = self.ranks(keys, set, order)? else {
            return Ok(page(self.walk(keys, set, order)?, offset, count));
        };
        let [near, far] = [offset, offset.saturating_add(count)].map(|passed| passed.min(end - start));
        let wanted = match order {
            Order::Ascending => start + near..start + far,
            Order::Descending => end - far..end - near,
        };
        Ok(ranks.members(wanted, order))
    }

    /// The number of members in the range.
    pub(super) fn count(&self, keys: &Keys<'_, '_>, set: &SortedSet) -> Result<u64, EngineError> {
        if self.has_all(set.len()) {
            return Ok(set.len());
        }
        if let Some((_, span)) = self.ranks(keys, set, Order::Ascending)? {
            return Ok(span.end - span.start);
        }
        let mut members = self.walk(keys, set, Order::Ascending)?;
        members.try_fold(0, |count, member| member.map(|_| count + 1))
    }

    /// The ranks of the range's members, if the set's tree can find them. Bounds that are ranks themselves
    /// count in `order`.
    pub(super) fn ranks<'k, 't, 'v>(
        &self,
        keys: &'k Keys<'t, 'v>,
        set: &'k SortedSet,
        order: Order,
    ) -> Result<Option<(Ranks<'k, 't, 'v>, Span)>, EngineError> {
        let Some(ranks) = set.ranks(keys)? else {
            return Ok(None);
        };
        let Span { start, end } = match self {
            Self::Ranks(start, end) => match (span(*start, *end, set.len()), order) {
                (span, Order::Ascending) => span,
                (span, Order::Descending) => set.len() - span.end..set.len() - span.start,
            },
            Self::Scores(min, max) => {
                let start = if min.1 {
                    ranks.up_to(min.0)
                } else {
                    ranks.below(min.0)
                };
                let end = if max.1 {
                    ranks.below(max.0)
                } else {
                    ranks.up_to(max.0)
                };
                start?..end?
            }
            Self::Members(min, max) => {
                let score = match ranks.members(0..1, order).next().transpose()? {
                    Some((_, score)) if ranks.up_to(score)? == set.len() => score,
                    // With different scores, the members are not in lexicographical order.
                    _ => return Ok(None),
                };
                let rank = |edge: &Edge, is_end: bool| match (edge, is_end) {
                    (Edge::Lowest, _) => Ok(0),
                    (Edge::Highest, _) => Ok(set.len()),
                    (Edge::Inclusive(member), false) | (Edge::Exclusive(member), true) => {
                        ranks.before(score, member)
                    }
                    (Edge::Inclusive(member), true) | (Edge::Exclusive(member), false) => {
                        ranks.through(score, member)
                    }
                };
                rank(min, false)?..rank(max, true)?
            }
        };
        Ok(Some((ranks, start..end.max(start))))
    }

    /// The members of the range, found without the tree.
    fn walk<'k>(
        &'k self,
        keys: &'k Keys<'_, '_>,
        set: &'k SortedSet,
        order: Order,
    ) -> Result<Ordered<'k>, EngineError> {
        match self {
            Self::Ranks(start, end) => {
                let range = span(*start, *end, set.len());
                let (count, after) = (range.end - range.start, set.len() - range.end);
                // Reading from the other end needs a reversal in memory, so do it only if it saves enough.
                if range.start <= after + count {
                    return Ok(page(set.ordered(keys, order)?, range.start, count));
                }
                let found: Vec<_> = page(set.ordered(keys, order.reversed())?, after, count).collect();
                Ok(Box::new(found.into_iter().rev()))
            }
            Self::Scores((f64::INFINITY, true), _) | Self::Scores(_, (f64::NEG_INFINITY, true)) => {
                Ok(Box::new(std::iter::empty()))
            }
            Self::Scores(min, max) => {
                let min = if min.1 { min.0.next_up() } else { min.0 };
                let max = if max.1 { max.0.next_down() } else { max.0 };
                Ok(set.by_score(keys, order, min, max)?)
            }
            Self::Members(min, max) => between(keys, set, order, min, max),
        }
    }
}

/// The members between two lexicographical bounds. The result is meaningful only if all scores are equal.
fn between<'k>(
    keys: &'k Keys<'_, '_>,
    set: &'k SortedSet,
    order: Order,
    min: &'k Edge,
    max: &'k Edge,
) -> Result<Ordered<'k>, EngineError> {
    let first = set.ordered(keys, Order::Ascending)?.next().transpose()?;
    let last = set.ordered(keys, Order::Descending)?.next().transpose()?;
    let ends = first
        .zip(last)
        .filter(|(first, last)| max.is_above(&first.0) && min.is_below(&last.0));
    let Some(((_, lowest), (_, highest))) = ends else {
        return Ok(Box::new(std::iter::empty()));
    };
    let from = if order == Order::Ascending { min } else { max };
    let members = match from {
        Edge::Inclusive(from) | Edge::Exclusive(from) if lowest == highest => {
            set.near_member(keys, order, lowest, from)?
        }
        _ => set.ordered(keys, order)?,
    };
    let is_before = move |member: &Bytes, order| match order {
        Order::Ascending => !min.is_below(member),
        Order::Descending => !max.is_above(member),
    };
    let members = members
        .skip_while(move |found| matches!(found, Ok((member, _)) if is_before(member, order)))
        .take_while(move |found| !matches!(found, Ok((member, _)) if is_before(member, order.reversed())));
    Ok(Box::new(members))
}

/// Up to `count` members after skipping `offset`. Unlike `skip`, this drops no engine error.
fn page(members: Ordered<'_>, offset: u64, count: u64) -> Ordered<'_> {
    let rest = (0..)
        .zip(members)
        .filter(move |(at, member)| *at >= offset || member.is_err());
    Box::new(
        rest.map(|(_, member)| member)
            .take(usize::try_from(count).unwrap_or(usize::MAX)),
    )
}

impl Edge {
    fn is_below(&self, member: &Bytes) -> bool {
        match self {
            Edge::Lowest => true,
            Edge::Highest => false,
            Edge::Inclusive(edge) => edge <= member,
            Edge::Exclusive(edge) => edge < member,
        }
    }

    fn is_above(&self, member: &Bytes) -> bool {
        match self {
            Edge::Lowest => false,
            Edge::Highest => true,
            Edge::Inclusive(edge) => edge >= member,
            Edge::Exclusive(edge) => edge > member,
        }
    }
}

/// Parses a score, with `(` in front if it is exclusive. As in C, leading blanks are ignored and an empty
/// text is 0.
fn score_bound(text: &[u8]) -> Option<(f64, bool)> {
    let (text, is_outside) = match text {
        [b'(', rest @ ..] => (rest, true),
        _ => (text, false),
    };
    let text = std::str::from_utf8(text).ok()?.trim_start();
    let score: f64 = if text.is_empty() { 0.0 } else { text.parse().ok()? };
    (!score.is_nan()).then_some((score, is_outside))
}

fn edge(text: &Bytes) -> Option<Edge> {
    match text.first()? {
        b'-' if text.len() == 1 => Some(Edge::Lowest),
        b'+' if text.len() == 1 => Some(Edge::Highest),
        b'[' => Some(Edge::Inclusive(text.slice(1..))),
        b'(' => Some(Edge::Exclusive(text.slice(1..))),
        _ => None,
    }
}

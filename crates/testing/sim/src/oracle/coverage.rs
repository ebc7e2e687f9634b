//! Oracle: in each store's routing table, every slot belongs to exactly one shard. Overlaps are checked by sampling
//! during the run, and gaps in the liveness phase.

use crate::violation::Violation;
use quorate_request::{OnDemand, Span};
use quorate_store::ShardRoute;

/// Checks that a store's routes, sorted by slot, do not overlap. Gaps are allowed, because a store learns late of
/// shards that it has no replica of.
pub(crate) fn overlaps(node: usize, routes: &[ShardRoute]) -> Result<(), Violation> {
    for pair in routes.windows(2) {
        if pair[1].span.start() < pair[0].span.end() {
            let detail = format!(
                "node {}: shards {} and {} overlap at {}",
                node + 1,
                pair[0].shard,
                pair[1].shard,
                pair[1].span.start()
            );
            return Violation::err("every slot is in exactly one shard", detail);
        }
    }
    Ok(())
}

/// Checks that a store's routes cover every slot.
pub(crate) fn check(node: usize, routes: &[ShardRoute]) -> Result<(), Violation> {
    let whole = Span::ALL_SLOTS;
    let mut end = whole.start();
    for route in routes {
        if route.span.start() != end || route.span.is_empty() {
            let detail = format!(
                "node {}: shard {} serves {}, the one before it ends at {end}",
                node + 1,
                route.shard,
                route.span
            );
            return Violation::err("every slot is in exactly one shard", detail);
        }
        end = route.span.end();
    }
    if end != whole.end() {
        let detail = format!("node {}: the last shard ends at {end}", node + 1);
        return Violation::err("every slot is in exactly one shard", detail);
    }
    Ok(())
}

/// Whether the spans cover every slot exactly once, and likewise every other key space that they touch.
pub(crate) fn are_whole<'a>(spans: impl IntoIterator<Item = &'a Span>) -> bool {
    let mut spans = Vec::from_iter(spans);
    spans.sort_unstable();
    let is_whole = |spans: &[&Span]| {
        let whole = OnDemand::of(spans[0]).map_or(Span::ALL_SLOTS, OnDemand::span);
        let end = spans.iter().try_fold(whole.start(), |end, span| {
            (span.start() == end && !span.is_empty()).then_some(span.end())
        });
        end == Some(whole.end())
    };
    spans.first().is_some_and(|first| first.has_hash_slots())
        && spans
            .chunk_by(|one, next| OnDemand::of(one) == OnDemand::of(next))
            .all(is_whole)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_request::SLOTS;
    use quorate_storage::ShardId;

    #[test]
    fn a_gap_an_overlap_and_a_missing_end_are_seen() {
        let routes = |bounds: &[(u16, u16)]| -> Vec<ShardRoute> {
            let route = |(start, end): &(u16, u16)| ShardRoute {
                shard: ShardId(u64::from(*start)),
                span: Span::from_slots(*start..*end),
                leader: None,
                stores: Vec::new(),
            };
            bounds.iter().map(route).collect()
        };
        assert_eq!(check(0, &routes(&[(0, 5), (5, SLOTS)])), Ok(()));
        assert!(check(0, &routes(&[(0, 5), (6, SLOTS)])).is_err());
        assert!(check(0, &routes(&[(0, 5), (4, SLOTS)])).is_err());
        assert!(check(0, &routes(&[(0, 5)])).is_err());
        assert!(check(0, &[]).is_err());
        assert_eq!(overlaps(0, &routes(&[(0, 5), (6, 9)])), Ok(()));
        assert!(overlaps(0, &routes(&[(0, 5), (4, 9)])).is_err());
    }
}

//! The controller's replica balancers: they move replicas so that the stores of a *group* (the stores that a shard is
//! assigned to) hold about equally many bytes, and then equally many replicas. Each returns an `Operator`, the order for one
//! move.

use std::cmp::Reverse;

use quorate_proto::Reason;
use quorate_storage::{ShardId, StoreId};

use super::Operator;
use super::load::Load;
use super::movable::Movable;
use super::view::{ClusterView, ShardView};

/// A replica moves only to a store with at least this many fewer replicas. With a difference of one it could go back
/// and forth.
pub(super) const DEAD_BAND: usize = 2;

/// Whether one of the shard's stores holds clearly more bytes than the others of its group.
pub(super) fn is_on_large_store(
    view: &ClusterView,
    load: &Load,
    shard: ShardId,
    shard_view: &ShardView,
) -> bool {
    let group = load
        .group_of(view, shard)
        .filter(|_| shard_view.figures.bytes > 0);
    group.is_some_and(|group| {
        shard_view
            .stores()
            .any(|store| group.usage.bytes.is_high(load.usage.bytes(store)))
    })
}

/// Moves a replica from a store with clearly too many bytes to the one with the fewest, if that makes them more equal.
pub(super) fn by_bytes(
    view: &ClusterView,
    load: &Load,
    shard: ShardId,
    shard_view: &ShardView,
) -> Option<Operator> {
    let levels = load.group_of(view, shard)?.usage.bytes;
    let bytes = |store: StoreId| load.usage.bytes(store);
    let movable = Movable::of(view, load, shard, shard_view)?;
    let mut sources = movable.sources.clone();
    sources.retain(|store| levels.is_high(bytes(*store)));
    sources.sort_by_key(|store| Reverse((bytes(*store), *store)));
    sources.into_iter().find_map(|from| {
        let helps = |to| levels.improves(bytes(from), bytes(to) + shard_view.figures.bytes);
        let targets = movable.targets(from, |to| helps(to) && movable.keeps_work_even(from, to));
        let to = targets.min_by_key(|store| (bytes(*store), *store))?;
        Some(movable.operator(from, to, Reason::Bytes))
    })
}

/// Moves a replica from the shard's store with the most replicas to the store of its group with the fewest, if that
/// makes the two more equal.
pub(super) fn by_number(
    view: &ClusterView,
    load: &Load,
    shard: ShardId,
    shard_view: &ShardView,
) -> Option<Operator> {
    let most = shard_view.stores().map(|store| load.replicas(store)).max()?;
    if most < load.group_of(view, shard)?.fewest.saturating_add(DEAD_BAND) {
        return None;
    }
    let movable = Movable::of(view, load, shard, shard_view)?;
    let mut sources = movable.sources.clone();
    sources.sort_by_key(|store| Reverse((load.replicas(*store), *store)));
    sources.into_iter().find_map(|from| {
        let targets = movable.targets(from, |to| {
            load.replicas(to) + DEAD_BAND <= load.replicas(from)
                && movable.keeps_work_even(from, to)
                && movable.keeps_bytes_even(from, to)
        });
        let to = targets.min_by_key(|store| (load.replicas(*store), *store))?;
        Some(movable.operator(from, to, Reason::Balance))
    })
}

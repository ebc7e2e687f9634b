//! The controller's scheduler that moves replicas off a disk before it is full (H5). It returns an `Operator`, the
//! order for one move. The target is in the shard's *group*, the stores that it is assigned to.
//!
//! A full store refuses writes as a leader (H1), but as a follower it must go on storing what the others accept, until
//! it cannot write its log. So its replicas leave while there is still time to copy them.
//!
//! Codes such as H5 name rules in `docs/internals/rules.md`.

use quorate_proto::{Reason, Task};
use quorate_storage::{ShardId, StoreId};

use super::Operator;
use super::load::Load;
use super::movable::is_only_copy;
use super::usage::disk;
use super::view::{ClusterView, Condition, ShardView};

/// Replaces a replica on a disk that is filling by one on a store with room.
pub(super) fn check(
    view: &ClusterView,
    load: &Load,
    shard: ShardId,
    shard_view: &ShardView,
) -> Option<Operator> {
    let room = |store: StoreId| disk(view, store).map_or(i64::MAX, |disk| disk.room_bytes);
    let filling = shard_view
        .stores()
        .filter(|store| load.usage.is_filling(view, *store));
    let from = filling.min_by_key(|store| (!shard_view.lags(*store), room(*store), *store))?;
    let others: Vec<StoreId> = shard_view.stores().filter(|store| *store != from).collect();
    // The others keep the shard available during the change.
    let are_current = others
        .iter()
        .all(|store| view.is_alive(*store) && !shard_view.lags(*store));
    if !are_current || is_only_copy(view, shard, shard_view) {
        return None;
    }
    // Once the disk is full, a tight target or a worse spread over zones is better than losing the store.
    let is_full = room(from) < 0;
    let can_take = |store: &StoreId| {
        let is_good = || {
            load.usage.has_ample_room(view, *store, shard_view)
                && view.same_zone(*store, &others) <= view.same_zone(from, &others)
        };
        view.condition(*store) == Condition::Up
            && shard_view.stores().all(|member| member != *store)
            && (is_full && load.usage.has_room(view, *store, shard_view, 1) || is_good())
    };
    let targets = load
        .group_of(view, shard)?
        .stores
        .iter()
        .copied()
        .filter(can_take);
    let to = targets.min_by_key(|store| {
        (
            shard_view.avoid.contains(store),
            view.same_zone(*store, &others),
            !load.usage.has_room_for(view, *store, shard_view),
            load.usage.bytes(*store),
            load.replicas(*store),
            *store,
        )
    })?;
    let task = Task::Members {
        add: vec![to],
        remove: vec![from],
    };
    Some(Operator::new(shard, shard_view, task, Reason::Space))
}

/// The removal that a filling store needs, if none of its replicas has anywhere to go. `shards` are those that could be
/// changed, the largest first.
pub(super) fn blocked(
    view: &ClusterView,
    load: &Load,
    store: StoreId,
    shards: &[(ShardId, &ShardView)],
) -> Option<Operator> {
    if !load.usage.is_filling(view, store) || load.usage.is_emptying(store) {
        return None;
    }
    let held = || {
        shards
            .iter()
            .filter(|(_, of)| of.stores().any(|member| member == store))
    };
    let (shard, of) = held().next()?;
    let task = Task::Members {
        add: Vec::new(),
        remove: vec![store],
    };
    let is_stuck = held().all(|(shard, of)| check(view, load, *shard, of).is_none());
    is_stuck.then(|| Operator::new(*shard, of, task, Reason::Space))
}

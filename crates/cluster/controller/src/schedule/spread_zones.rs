//! The controller's zone scheduler: spreads a shard's replicas over *zones* (sets of stores that are likely to fail
//! together), as evenly as its *group* of stores allows. It returns an `Operator`, the order for one move.
//!
//! A replica moves only to a zone that has at least two fewer of the shard's replicas than its own. Each such move
//! reduces the number of replica pairs that share a zone, and balancing never increases it, so the process terminates.
//! At that point, no other choice of stores has fewer replicas in its fullest zone.

use std::cmp::Reverse;

use quorate_proto::{Reason, Task};
use quorate_storage::{ShardId, StoreId};
use quorate_store::rsm::CONTROLLER;

use super::Operator;
use super::load::{Group, Load};
use super::view::{ClusterView, Condition, ShardView};

/// Moves a replica from the shard's fullest zone to its emptiest, however many replicas the store there has already.
pub(super) fn check(
    view: &ClusterView,
    load: &Load,
    shard: ShardId,
    shard_view: &ShardView,
) -> Option<Operator> {
    let group = load.group_of(view, shard).filter(|_| load.has_zones)?;
    let members: Vec<StoreId> = shard_view.members.iter().map(|member| member.store).collect();
    // Repairs come first, even if they are still waiting for a free slot under the limits.
    if members.len() != group.wanted(view, shard, members.len()) {
        return None;
    }
    let is_unsound = |store: StoreId| shard_view.lags(store) || view.condition(store) != Condition::Up;
    let from = members.iter().copied().max_by_key(|store| {
        let follows = *store != shard_view.leader;
        (
            is_unsound(*store),
            view.same_zone(*store, &members),
            // A new leader of the controller has to learn the whole cluster again.
            follows && shard == CONTROLLER,
            load.replicas(*store),
            follows,
            *store,
        )
    })?;
    let neighbors = view.same_zone(from, &members);
    // The remaining members must be healthy, since they keep the shard available during the change.
    if neighbors == 0 || members.iter().any(|store| *store != from && is_unsound(*store)) {
        return None;
    }
    let is_free =
        |store: &StoreId| !members.contains(store) && load.usage.has_ample_room(view, *store, shard_view);
    let emptier = group.up_by_zone.iter().filter_map(|stores| {
        let mut free = stores.iter().copied().filter(is_free).peekable();
        let there = view.same_zone(*free.peek()?, &members);
        (there < neighbors).then(|| free.map(move |store| (store, there)))
    });
    let (to, _) = emptier.flatten().min_by_key(|(store, there)| {
        (
            shard_view.avoid.contains(store),
            *there,
            load.replicas(*store),
            *store,
        )
    })?;
    Some(Operator {
        shard,
        epoch: shard_view.epoch,
        task: Task::Members {
            add: vec![to],
            remove: vec![from],
        },
        reason: Reason::Crowded,
    })
}

/// Whether to postpone a change to the stores `then`: it would worsen the zone spread, and a store of the group that is
/// temporarily unavailable or lagging would be a better choice.
pub(super) fn is_worth_waiting(
    view: &ClusterView,
    group: &Group,
    shard: &ShardView,
    then: &[StoreId],
) -> bool {
    let members: Vec<StoreId> = shard.members.iter().map(|member| member.store).collect();
    let after = crowding(view, then, then.len());
    let would_help = |store: &StoreId| {
        let is_expected = match view.condition(*store) {
            Condition::Slow | Condition::Away => true,
            Condition::Up => shard.lags(*store),
            Condition::Draining | Condition::Down => false,
        };
        is_expected && !then.contains(store) && Some(&view.same_zone(*store, then)) < after.first()
    };
    after > crowding(view, &members, then.len()) && group.stores.iter().any(would_help)
}

/// A measure of how badly the best `count` of these stores are spread. For each store, it counts the earlier ones in
/// the same zone, sorted in descending order. The lexicographically greater list is the worse spread.
fn crowding(view: &ClusterView, stores: &[StoreId], count: usize) -> Vec<usize> {
    let before = |at: usize| view.same_zone(stores[at], &stores[..at]);
    let mut ranks: Vec<usize> = (0..stores.len()).map(before).collect();
    ranks.sort_unstable_by_key(|rank| Reverse(*rank));
    ranks.split_off(stores.len().saturating_sub(count))
}

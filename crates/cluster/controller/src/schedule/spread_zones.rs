//! A shard's replicas are spread over the zones of its group as evenly as the stores allow.
//!
//! A replica moves only to a zone that has at least two fewer than its own. Each such move leaves fewer pairs of
//! replicas that share a zone, and no move for balance makes more, so the moves end. When none is left, no other choice
//! of stores has fewer replicas in its fullest zone.

use std::cmp::Reverse;

use quorate_storage::{ShardId, StoreId};
use quorate_store::rsm::CONTROLLER;

use super::view::{ClusterView, Condition, Group, Load, ShardView};
use super::{Operator, Reason, Task};

/// Moves a replica from the shard's fullest zone to its emptiest, however many replicas the store there has already.
pub(super) fn check(view: &ClusterView, load: &Load, shard: ShardId, of: &ShardView) -> Option<Operator> {
    let group = load.group_of(view, shard).filter(|_| load.has_zones)?;
    let members: Vec<StoreId> = of.members.iter().map(|member| member.store).collect();
    // Repairs come first, also those that wait for their turn.
    if members.len() != group.wanted(view, shard, members.len()) {
        return None;
    }
    let is_unsound = |store: StoreId| of.lags(store) || view.condition(store) != Condition::Up;
    let from = members.iter().copied().max_by_key(|store| {
        let follows = *store != of.leader;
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
    // Those that stay carry the shard through the change.
    if neighbors == 0 || members.iter().any(|store| *store != from && is_unsound(*store)) {
        return None;
    }
    let is_free = |store: &StoreId| !members.contains(store);
    let emptier = group.up_by_zone.iter().filter_map(|stores| {
        let mut free = stores.iter().copied().filter(is_free).peekable();
        let there = view.same_zone(*free.peek()?, &members);
        (there < neighbors).then(|| free.map(move |store| (store, there)))
    });
    let (to, _) = emptier
        .flatten()
        .min_by_key(|(store, there)| (of.avoid.contains(store), *there, load.replicas(*store), *store))?;
    Some(Operator {
        shard,
        epoch: of.epoch,
        task: Task::Members {
            add: vec![to],
            remove: vec![from],
        },
        reason: Reason::Crowded,
    })
}

/// Whether the shard would be spread worse on the stores `then` than it is now, and better with a store of its group
/// that is away or lags at the moment.
pub(super) fn is_worth_waiting(view: &ClusterView, group: &Group, of: &ShardView, then: &[StoreId]) -> bool {
    let members: Vec<StoreId> = of.members.iter().map(|member| member.store).collect();
    let after = crowding(view, then, then.len());
    let would_help = |store: &StoreId| {
        let is_expected = match view.condition(*store) {
            Condition::Away => true,
            Condition::Up => of.lags(*store),
            Condition::Draining | Condition::Down => false,
        };
        is_expected && !then.contains(store) && Some(&view.same_zone(*store, then)) < after.first()
    };
    after > crowding(view, &members, then.len()) && group.stores.iter().any(would_help)
}

/// How the best `count` of these stores are spread: for each, how many came into its zone before it. The highest number
/// is first, so the greater of two such lists is the worse spread.
fn crowding(view: &ClusterView, stores: &[StoreId], count: usize) -> Vec<usize> {
    let before = |at: usize| view.same_zone(stores[at], &stores[..at]);
    let mut ranks: Vec<usize> = (0..stores.len()).map(before).collect();
    ranks.sort_unstable_by_key(|rank| Reverse(*rank));
    ranks.split_off(stores.len().saturating_sub(count))
}

//! The controller's scheduler for repairs: it sees that every shard has the right number of replicas, on stores that
//! are up and in its *group* (the stores that it is assigned to). It returns an `Operator`, the order for one
//! membership change. A *zone* is a set of stores that are likely to fail together.

use quorate_proto::{Reason, Task};
use quorate_storage::{ShardId, StoreId};

use super::Operator;
use super::load::Load;
use super::spread_zones::is_worth_waiting;
use super::view::{ClusterView, Condition, ShardView};

/// Returns an operator that repairs the shard, if it needs one. One operator fixes as many faults as there are stores
/// for. A replica is removed only if it is surplus or gets a replacement.
pub(super) fn check(
    view: &ClusterView,
    load: &Load,
    shard: ShardId,
    shard_view: &ShardView,
) -> Option<Operator> {
    repair(view, load, shard, shard_view, |store| {
        // For a repair it is enough that the replica just fits, with 0 margins to spare.
        load.usage.has_room(view, store, shard_view, 0)
    })
}

/// The repair that the shard would get if disks had room for it, and does not get now.
pub(super) fn blocked(
    view: &ClusterView,
    load: &Load,
    shard: ShardId,
    shard_view: &ShardView,
) -> Option<Operator> {
    let wanted = repair(view, load, shard, shard_view, |_| true)?;
    check(view, load, shard, shard_view).is_none().then_some(wanted)
}

fn repair(
    view: &ClusterView,
    load: &Load,
    shard: ShardId,
    shard_view: &ShardView,
    has_room: impl Fn(StoreId) -> bool,
) -> Option<Operator> {
    let group = load.group_of(view, shard)?;
    let members: Vec<StoreId> = shard_view.members.iter().map(|member| member.store).collect();
    let wanted = group.wanted(view, shard, members.len());
    let is_in_group = |store: StoreId| group.has(store);
    // The reason why a member must be removed, if any.
    let fault = |store: StoreId| match view.condition(store) {
        Condition::Down => Some(Reason::Down),
        Condition::Draining => Some(Reason::Draining),
        Condition::Up | Condition::Slow | Condition::Away => {
            (!is_in_group(store)).then_some(Reason::Misplaced)
        }
    };
    let (mut remove, mut stays): (Vec<StoreId>, Vec<StoreId>) =
        members.iter().partition(|store| fault(**store).is_some());
    // A shard that still has enough live replicas can wait for a store in the right zone. Any other takes the best
    // store available now.
    let can_wait = members.iter().filter(|store| view.is_alive(**store)).count() >= wanted;
    let rank = |store: StoreId, stays: &[StoreId]| {
        let (has_failed, neighbors) = (shard_view.avoid.contains(&store), view.same_zone(store, stays));
        (
            has_failed && !can_wait,
            view.condition(store) == Condition::Slow,
            neighbors,
            has_failed,
            !load.usage.has_room_for(view, store, shard_view),
            load.replicas(store),
            store,
        )
    };
    // A replica on a slow disk is better than none.
    let is_last_resort =
        |store: StoreId| !can_wait && view.condition(store) == Condition::Slow && !members.contains(&store);
    let mut add = Vec::new();
    while stays.len() < wanted {
        let targets = group.stores.iter().copied().filter(|store| {
            (can_join(view, shard_view, *store) || is_last_resort(*store))
                && !stays.contains(store)
                && has_room(*store)
        });
        let Some(best) = targets.min_by_key(|store| rank(*store, &stays)) else {
            break;
        };
        stays.push(best);
        add.push(best);
    }
    let mut reason = remove.first().and_then(|store| fault(*store));
    // If there are too few stores, keep some members that should go. Prefer those that are not down, then those in a
    // zone that the shard lacks, then those in the group.
    let mut keep: Vec<StoreId> = Vec::new();
    for _ in stays.len()..wanted {
        let others = [&stays[..], &keep].concat();
        let left = remove.iter().copied().filter(|store| !others.contains(store));
        keep.extend(left.min_by_key(|store| {
            (
                view.condition(*store) == Condition::Down,
                view.same_zone(*store, &others),
                !is_in_group(*store),
                *store,
            )
        }));
    }
    // Avoid growing to an even number below the target, since two replicas tolerate no more failures than one. A single
    // replica waits until it can get two more at once. If a member has to go anyway, it goes now.
    let reached = stays.len() + keep.len();
    if reached < wanted && reached > members.len() && reached.is_multiple_of(2) {
        let is_there = |store: &StoreId| view.condition(*store) != Condition::Down;
        if let Some(at) = keep.iter().rposition(is_there) {
            keep.remove(at);
        } else if let Some(last) = add.pop() {
            stays.retain(|store| *store != last);
        }
    }
    remove.retain(|store| !keep.contains(store));
    stays.extend(keep);
    while stays.len() > wanted {
        let worst = worst_member(view, load, &stays, shard_view)?;
        stays.retain(|store| *store != worst);
        remove.push(worst);
        reason = reason.or(Some(Reason::Extra));
    }
    if add.is_empty() && remove.is_empty() {
        return None;
    }
    // A removal without replacement requires all remaining members to be up and current.
    let is_sound = |store: &StoreId| {
        !shard_view.lags(*store) && matches!(view.condition(*store), Condition::Up | Condition::Draining)
    };
    if add.is_empty() && !stays.iter().all(is_sound) {
        return None;
    }
    if can_wait && is_worth_waiting(view, group, shard_view, &stays) {
        return None;
    }
    let reason = reason.unwrap_or(Reason::Missing);
    Some(Operator::new(
        shard,
        shard_view,
        Task::Members { add, remove },
        reason,
    ))
}

/// Whether a store can get a new replica of the shard.
fn can_join(view: &ClusterView, shard: &ShardView, store: StoreId) -> bool {
    let is_member = shard.members.iter().any(|member| member.store == store);
    view.condition(store) == Condition::Up && !is_member
}

/// The best member to remove: one whose store is not up, then one that lags, then one that shares its zone, then one
/// on a disk that is filling, then the one on the store with the most replicas. The leader comes last.
fn worst_member(view: &ClusterView, load: &Load, stays: &[StoreId], shard: &ShardView) -> Option<StoreId> {
    stays.iter().copied().max_by_key(|store| {
        (
            *store != shard.leader,
            view.condition(*store) != Condition::Up,
            shard.lags(*store),
            view.same_zone(*store, stays),
            load.usage.is_filling(view, *store),
            load.replicas(*store),
            *store,
        )
    })
}

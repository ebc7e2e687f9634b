//! The controller's load balancer: relieves stores that have clearly more *work* (processor time for requests) than the
//! others of their *group*, the stores that a shard is assigned to.
//!
//! Leaderships move first, because that copies nothing. Replicas move only once the store has been overloaded for about
//! as long as the copy will take. A shard that outweighs all others stays where it is; only a split helps there.

use std::cmp::Reverse;

use quorate_proto::{Reason, Task};
use quorate_storage::{ShardId, StoreId};
use quorate_store::rsm::CONTROLLER;

use super::load::Load;
use super::movable::Movable;
use super::usage::work_of;
use super::view::{ClusterView, ShardView};
use super::{Operator, balance_leaders, far_leaders};

/// The speed that is assumed for copying a replica, in bytes per microsecond.
const COPIED_BYTES_PER_US: u64 = 32;

/// Transfers the leadership from an overloaded store to the member with the least work, if that is an improvement.
pub(super) fn leader(
    view: &ClusterView,
    load: &Load,
    shard: ShardId,
    shard_view: &ShardView,
) -> Option<Operator> {
    // A new leader of the controller has to learn the whole cluster again.
    let group = &load.group_of(view, shard).filter(|_| shard != CONTROLLER)?.usage;
    let (leader_us, follower_us) = work_of(view, shard_view);
    let may_move = shard_view.figures.is_measured
        && !shard_view.figures.keeps_leader
        && !shard_view.is_led_at_clients()
        && leader_us > follower_us;
    if !may_move || !load.usage.is_overloaded(view, group, shard_view.leader) {
        return None;
    }
    let work = |store, more_us| load.usage.work(view, group, store, more_us);
    let members: Vec<StoreId> = shard_view.stores().collect();
    let targets = balance_leaders::targets(view, shard_view).filter(|to| {
        group
            .work
            .improves(work(shard_view.leader, 0), work(*to, leader_us - follower_us))
            && far_leaders::is_near(view, &members, *to)
    });
    let to = targets.min_by_key(|store| (work(*store, 0), *store))?;
    Some(Operator::new(shard, shard_view, Task::Leader { to }, Reason::Hot))
}

/// Moves a replica to the store with the least work, if that relieves the store which it leaves, or if the new member
/// can then take the leadership from an overloaded store.
pub(super) fn replica(
    view: &ClusterView,
    load: &Load,
    shard: ShardId,
    shard_view: &ShardView,
) -> Option<Operator> {
    let group = &load.group_of(view, shard).filter(|_| shard != CONTROLLER)?.usage;
    let wait_us = view.policy.load_window_us / 2 + shard_view.figures.bytes / COPIED_BYTES_PER_US;
    let needs_relief = |store: StoreId| {
        let has_lasted = view
            .stores
            .get(&store)
            .is_some_and(|shard_view| shard_view.figures.overloaded_us >= wait_us);
        has_lasted && load.usage.is_overloaded(view, group, store)
    };
    let may_move = shard_view.figures.is_measured && !shard_view.figures.keeps_replicas;
    if !may_move || !shard_view.stores().any(needs_relief) || leader(view, load, shard, shard_view).is_some()
    {
        return None;
    }
    let (leader_us, follower_us) = work_of(view, shard_view);
    let work = |store, more_us| load.usage.work(view, group, store, more_us);
    let movable = Movable::of(view, load, shard, shard_view)?;
    let mut sources = movable.sources.clone();
    sources.sort_by_key(|store| Reverse((work(*store, 0), *store)));
    let least_busy = |from, is_wanted: &dyn Fn(StoreId) -> bool| {
        let targets = movable.targets(from, is_wanted);
        targets.min_by_key(|store| (work(*store, 0), *store))
    };
    let for_leader = |from: StoreId| {
        let can_lead = |to: StoreId| {
            let then: Vec<StoreId> = shard_view
                .stores()
                .filter(|store| *store != from)
                .chain([to])
                .collect();
            group
                .work
                .improves(work(shard_view.leader, 0), work(to, leader_us))
                && far_leaders::is_near(view, &then, to)
        };
        Some(movable.operator(from, least_busy(from, &can_lead)?, Reason::HotLeader))
    };
    let for_follower = |from: StoreId| {
        let helps = |to: StoreId| group.work.improves(work(from, 0), work(to, follower_us));
        Some(movable.operator(from, least_busy(from, &helps)?, Reason::Hot))
    };
    let relieves_leader = needs_relief(shard_view.leader)
        && !shard_view.figures.keeps_leader
        && !shard_view.is_led_at_clients()
        && leader_us > follower_us;
    let relieves = |store: &StoreId| *store != shard_view.leader && follower_us > 0 && needs_relief(*store);
    let operator = sources
        .iter()
        .copied()
        .filter(|_| relieves_leader)
        .find_map(for_leader);
    operator.or_else(|| sources.iter().copied().filter(relieves).find_map(for_follower))
}

//! The leader balancer: evens out the number of shards that each store leads. Load takes priority, so `hot_shards` may
//! leave the numbers unequal.

use quorate_storage::{ShardId, StoreId};
use quorate_store::rsm::CONTROLLER;

use super::balance_shards::DEAD_BAND;
use super::hot_shards::improves_load;
use super::view::{ClusterView, Condition, Load, ShardView};
use super::{Operator, Reason, Task};

/// Members that could lead the shard instead of its leader.
pub(super) fn targets(view: &ClusterView, of: &ShardView) -> impl Iterator<Item = StoreId> {
    let can = move |store: &StoreId| {
        view.condition(*store) == Condition::Up && *store != of.leader && !of.avoid.contains(store)
    };
    let members = of.members.iter().filter(|member| !member.is_pending);
    members.map(|member| member.store).filter(can)
}

/// Transfers the leadership if the leader's store is draining, or leads at least `DEAD_BAND` more shards than another
/// member's store.
pub(super) fn check(view: &ClusterView, load: &Load, shard: ShardId, of: &ShardView) -> Option<Operator> {
    let to: StoreId = targets(view, of).min_by_key(|store| (load.leaders(*store), *store))?;
    let is_leaving = view.condition(of.leader) == Condition::Draining;
    // A new leader of the controller has to learn the whole cluster again, so that shard is not moved for balance.
    let is_uneven = load.leaders(to) + DEAD_BAND <= load.leaders(of.leader)
        && shard != CONTROLLER
        && improves_load(load, of, to);
    (is_leaving || is_uneven).then_some(Operator {
        shard,
        epoch: of.epoch,
        task: Task::Leader { to },
        reason: if is_leaving {
            Reason::Draining
        } else {
            Reason::Balance
        },
    })
}

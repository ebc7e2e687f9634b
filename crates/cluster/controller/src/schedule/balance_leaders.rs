//! The controller's leader balancer: evens out the number of shards that each store leads. `check` is called for each
//! shard, and returns an `Operator`, the order for one transfer. Balancing the load takes priority, and so does keeping
//! leaders near their followers and clients, so the numbers may stay unequal.

use quorate_proto::{Reason, Task};
use quorate_request::SLOTS;
use quorate_storage::{ShardId, StoreId};
use quorate_store::rsm::CONTROLLER;

use super::Operator;
use super::balance_shards::DEAD_BAND;
use super::far_leaders::is_near;
use super::load::Load;
use super::usage::work_of;
use super::view::{ClusterView, Condition, ShardView};

/// Members that could lead the shard instead of its leader.
pub(super) fn targets(view: &ClusterView, shard: &ShardView) -> impl Iterator<Item = StoreId> {
    let can = move |store: &StoreId| {
        view.condition(*store) == Condition::Up && *store != shard.leader && !shard.avoid.contains(store)
    };
    let members = shard.members.iter().filter(|member| !member.is_pending);
    members.map(|member| member.store).filter(can)
}

/// Whether a transfer to `to` would last: it undoes no recent transfer, and gives the schedulers for load, distance and
/// clients no reason to move the leader again.
fn is_harmless(view: &ClusterView, load: &Load, shard: ShardId, shard_view: &ShardView, to: StoreId) -> bool {
    let (leader_us, follower_us) = work_of(view, shard_view);
    let keeps_work_even = load.group_of(view, shard).is_none_or(|group| {
        let usage = &load.usage;
        usage.tolerates_work(
            view,
            &group.usage,
            (shard_view.leader, to),
            leader_us - follower_us,
        )
    });
    let may_move = !shard_view.figures.keeps_leader
        && !shard_view.figures.has_followed_clients
        && !shard_view.is_led_at_clients();
    may_move && keeps_work_even && is_near(view, &Vec::from_iter(shard_view.stores()), to)
}

/// Transfers the leadership if the leader's store is draining, or leads at least `DEAD_BAND` more shards than another
/// member's store.
pub(super) fn check(
    view: &ClusterView,
    load: &Load,
    shard: ShardId,
    shard_view: &ShardView,
) -> Option<Operator> {
    let is_leaving = view.condition(shard_view.leader) == Condition::Draining;
    let has_fewer = |store: StoreId| load.leaders(store) + DEAD_BAND <= load.leaders(shard_view.leader);
    let is_wanted =
        |to: &StoreId| is_leaving || has_fewer(*to) && is_harmless(view, load, shard, shard_view, *to);
    let to = targets(view, shard_view)
        .filter(is_wanted)
        .min_by_key(|store| (load.leaders(*store), *store))?;
    // A new leader of the controller has to learn the whole cluster again, so that shard is not moved for balance.
    // Neither is a shard into which the schedulers have merged all slots: that would even out nothing, and may take it
    // away from its clients.
    let is_merged = !view.borders.removed.is_empty() && shard_view.span.slot_count() == SLOTS;
    let is_uneven = shard != CONTROLLER && !is_merged;
    (is_leaving || is_uneven).then_some(Operator {
        shard,
        epoch: shard_view.epoch,
        task: Task::Leader { to },
        reason: if is_leaving {
            Reason::Draining
        } else {
            Reason::Balance
        },
    })
}

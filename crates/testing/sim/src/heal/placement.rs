//! Liveness check, after the simulator's faults have ended: the schedulers reach the configured placement. Every shard has
//! the right number of replicas, all on stores of its group and spread over zones. Draining and removed stores hold nothing,
//! and removed stores know that they were removed. Regions that were split automatically and have been emptied are merged
//! again (M5).
//!
//! Codes such as M5 name rules in `docs/internals/rules.md`.

use std::collections::BTreeSet;

use quorate_proto::{Config, Service, ShardHeartbeat};
use quorate_storage::{ShardId, StoreId};
use quorate_store::rsm::CONTROLLER;

use crate::cluster::{Cluster, node_of};
use crate::oracle::Oracles;

/// Replicas of the controller's shard.
const CONTROLLER_REPLICAS: usize = 3;

/// Describes the first deviation from the configured placement, if any.
pub(super) fn lacks(cluster: &Cluster, oracles: &Oracles) -> Option<String> {
    let mut nodes = cluster.nodes.iter();
    if let Some(untold) = nodes.find(|node| node.is_up() && node.service == Some(Service::Removed)) {
        let store = untold.identity.store;
        return Some(format!("store {store} is removed, runs and was not told"));
    }
    let config = oracles.configs.newest();
    let full = usize::from(cluster.sim.plan.replicas);
    for (shard, _) in oracles.ranges.all() {
        let Some(place) = config.shards.get(&shard) else {
            return Some(format!("the config does not know shard {shard}"));
        };
        let Some(stores) = place.group.and_then(|group| config.groups.get(&group)) else {
            return Some(format!("shard {shard} has no group"));
        };
        let lacks = shard_lacks(cluster, shard, full, |store| stores.contains(store));
        if lacks.is_some() {
            return lacks;
        }
    }
    shard_lacks(cluster, CONTROLLER, CONTROLLER_REPLICAS, |_| true).or_else(|| unmerged(cluster, config))
}

/// Describes two empty regions that the scheduler should have merged, if there are any.
fn unmerged(cluster: &Cluster, config: &Config) -> Option<String> {
    let options = &cluster.sim.plan.store;
    if options.split_bytes == 0 || options.schedule?.merge_after_us == 0 {
        return None;
    }
    let active = cluster.stores(Service::Active);
    // A shard that waits for more stores is not moved, not even for a merge.
    let is_placed = |region: &ShardHeartbeat| {
        region.members.len() == usize::from(cluster.sim.plan.replicas)
            && region.members.iter().all(|member| active.contains(&member.store))
    };
    let group = |region: &ShardHeartbeat| config.shards.get(&region.shard).map(|place| place.group);
    let rows = cluster.shard_map(cluster.controller_leader()?)?;
    rows.windows(2).find_map(|pair| {
        let (left, right) = (&pair[0].last, &pair[1].last);
        let is_due = [left, right]
            .iter()
            .all(|region| region.bytes == Some(0) && is_placed(region))
            && left.span.key_space().is_some()
            && left.span.end() == right.span.start()
            && right.usage.as_ref()?.is_start_automatic
            && group(left) == group(right);
        is_due.then(|| {
            format!(
                "the empty regions {} and {} are not merged",
                left.shard, right.shard
            )
        })
    })
}

/// Describes how a shard deviates from having `full` replicas on the stores that `belongs_on` accepts, if it does.
fn shard_lacks(
    cluster: &Cluster,
    shard: ShardId,
    full: usize,
    belongs_on: impl Fn(&StoreId) -> bool,
) -> Option<String> {
    let stays = cluster.stores(Service::Active).into_iter().filter(belongs_on);
    let stays: BTreeSet<StoreId> = stays.collect();
    let held: BTreeSet<StoreId> = cluster.holders(shard.0).into_iter().collect();
    let most = full.min(stays.len()).max(1);
    // Two voters tolerate no more failures than one, so the second may wait for a third.
    let is_even = most < full && most.is_multiple_of(2);
    let least = if is_even { most - 1 } else { most };
    let nodes: Vec<usize> = held.iter().copied().map(node_of).collect();
    // If all stores are draining, one of them keeps the shard.
    let is_placed = (stays.is_empty() || held.is_subset(&stays))
        && (least..=most).contains(&held.len())
        && cluster.is_held_by(shard.0, &nodes);
    if is_placed && is_crowded(&cluster.sim.plan.zones, &held, &stays) {
        return Some(format!(
            "shard {shard} is held by {held:?} and could be spread better over {stays:?}"
        ));
    }
    (!is_placed)
        .then(|| format!("shard {shard} is held by {held:?} and belongs on {least} to {most} of {stays:?}"))
}

/// Whether a store is free in a zone that has at least two replicas fewer than another.
fn is_crowded(zones: &[&str], held: &BTreeSet<StoreId>, stores: &BTreeSet<StoreId>) -> bool {
    let zone = |store: &StoreId| zones.get(node_of(*store));
    let beside = |store: &StoreId| held.iter().filter(|other| zone(other) == zone(store)).count();
    let most = held.iter().map(beside).max().unwrap_or(0);
    stores.difference(held).any(|free| beside(free) + 2 <= most)
}

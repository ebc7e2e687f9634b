//! Tests that the schedulers spread replicas over zones, keep them spread, and converge.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_controller::{ClusterView, Condition, Reason, Task, operators};
use quorate_proto::GroupId;
use quorate_storage::{ShardId, StoreId};
use quorate_store::rsm::{CONTROLLER, Limits, Policy};

use crate::support::Rng;
use crate::support::view::{add_shard, carry_out, cluster, held, set_condition};

const SHARD: ShardId = ShardId(1);

/// Stores from 1 on have these zones; `-` is none.
fn zoned(zones: &str, replicas: usize) -> ClusterView {
    let mut view = cluster(zones.len() as u64, replicas);
    for (store, zone) in view.stores.values_mut().zip(zones.bytes()) {
        store.zone = Bytes::from_iter((zone != b'-').then_some(zone));
    }
    view
}

fn one_shard(zones: &str, on: &[u64]) -> ClusterView {
    let mut view = zoned(zones, 3);
    add_shard(&mut view, on);
    view
}

/// After all other shards.
fn add_controller(view: &mut ClusterView, on: &[u64]) {
    let shard = add_shard(view, on);
    view.config.shards.remove(&shard);
    let of = view.shards.remove(&shard).unwrap();
    view.shards.insert(CONTROLLER, of);
}

fn members(view: &ClusterView, shard: ShardId) -> Vec<u64> {
    let mut stores = Vec::from_iter(view.shards[&shard].members.iter().map(|member| member.store.0));
    stores.sort_unstable();
    stores
}

/// Where shard 1 is after one run of the schedulers.
fn next(view: &ClusterView) -> Vec<u64> {
    let mut then = view.clone();
    carry_out(&mut then, operators(view, &Policy::default().limits));
    members(&then, SHARD)
}

/// How many of these stores each zone has, the fullest first. Less is better.
fn spread(view: &ClusterView, stores: &[u64]) -> Vec<usize> {
    let mut counts = BTreeMap::new();
    for store in stores {
        let zone = &view.stores[&StoreId(*store)].zone;
        *counts
            .entry((zone, zone.is_empty().then_some(store)))
            .or_insert(0) += 1;
    }
    let mut counts: Vec<usize> = counts.into_values().collect();
    counts.sort_unstable_by(|a, b| b.cmp(a));
    counts
}

/// Tries every choice of `count` stores.
fn best_spread(view: &ClusterView, stores: &[u64], count: usize) -> Option<Vec<usize>> {
    let choices = (0u32..1 << stores.len()).filter(|bits| bits.count_ones() as usize == count);
    let chosen = |bits: u32| {
        Vec::from_iter(
            (0..stores.len())
                .filter(|at| (bits >> at) & 1 == 1)
                .map(|at| stores[at]),
        )
    };
    choices.map(|bits| spread(view, &chosen(bits))).min()
}

/// The stores that may hold a shard, now or when they are back.
fn eligible(view: &ClusterView, shard: ShardId) -> Vec<u64> {
    let stores = view.stores.iter().filter(|(id, store)| {
        let belongs = match shard {
            CONTROLLER => store.controls,
            _ => view.config.groups[&GroupId(1)].contains(*id),
        };
        belongs && matches!(store.condition, Condition::Up | Condition::Away)
    });
    stores.map(|(id, _)| id.0).collect()
}

/// Runs the schedulers until they rest, while a third of their orders is lost. No shard may be spread worse than before,
/// unless it has lost a replica or its stores allow nothing as good. Returns the number of moves for the sake of zones.
fn settle(view: &mut ClusterView, limits: &Limits, seed: u64) -> usize {
    let (mut rng, mut moves) = (Rng::new(seed), 0);
    for _ in 0..1000 {
        let operators = operators(view, limits);
        if operators.is_empty() {
            return moves;
        }
        for operator in operators.into_iter().filter(|_| rng.below(3) > 0) {
            let before = members(view, operator.shard);
            carry_out(view, vec![operator.clone()]);
            let after = members(view, operator.shard);
            let (had, has) = (spread(view, &before), spread(view, &after));
            let is_right = match operator.reason {
                Reason::Crowded => has < had,
                Reason::Balance | Reason::Hot => has <= had,
                _ if has <= had || after.len() != before.len() => true,
                _ if before.iter().any(|store| view.stores[&StoreId(*store)].is_silent) => true,
                _ => {
                    // A repair leaves the other replicas where they are, so only their places count.
                    let eligible = eligible(view, operator.shard);
                    let free = Vec::from_iter(eligible.iter().filter(|store| !after.contains(store)));
                    let mut new = (0..after.len()).filter(|at| !before.contains(&after[*at]));
                    new.all(|at| {
                        free.iter().all(|other| {
                            let mut instead = after.clone();
                            instead[at] = **other;
                            spread(view, &instead) >= has
                        })
                    })
                }
            };
            assert!(
                is_right,
                "seed {seed}: {operator:?} on {before:?} of {:?}",
                view.stores
            );
            moves += usize::from(operator.reason == Reason::Crowded);
        }
    }
    panic!("seed {seed}: no rest: {:?}", operators(view, limits));
}

#[test]
fn a_third_zone_gets_a_replica_of_every_shard_and_of_the_controller() {
    let mut view = zoned("aabc", 3);
    for _ in 0..7 {
        add_shard(&mut view, &[1, 2, 3]);
    }
    add_controller(&mut view, &[2, 1, 3]);
    assert_eq!(settle(&mut view, &Policy::default().limits, 0), 8);
    assert_eq!(held(&view), BTreeMap::from([(1, 4), (2, 4), (3, 8), (4, 8)]));
    assert_eq!(members(&view, CONTROLLER), [2, 3, 4], "its leader stays");
}

#[test]
fn with_fewer_zones_than_replicas_each_gets_its_share() {
    assert_eq!(next(&one_shard("aaabb", &[1, 2, 3])), [1, 2, 4]);
    assert_eq!(next(&one_shard("aaabb", &[1, 2, 4])), [1, 2, 4]);
    assert_eq!(next(&one_shard("aaaa", &[1, 2, 3])), [1, 2, 3]);
}

#[test]
fn no_sound_replica_moves_apart_while_another_is_away() {
    for (away, then) in [(1, [2, 3, 4]), (2, [1, 3, 4]), (3, [1, 2, 3]), (4, [1, 2, 3])] {
        let mut view = one_shard("aabc", &[1, 2, 3]);
        set_condition(&mut view, away, Condition::Away);
        assert_eq!(next(&view), then, "without store {away}");
    }
}

#[test]
fn a_repair_goes_before_a_move_apart() {
    let mut view = one_shard("aabc", &[1, 2, 3]);
    let lacks = add_shard(&mut view, &[1, 3]);
    let limits = Limits {
        changes: 1,
        incoming: 1,
        leaders: 0,
    };
    let found = Vec::from_iter(
        operators(&view, &limits)
            .into_iter()
            .map(|of| (of.shard, of.task)),
    );
    assert_eq!(
        found,
        [(
            lacks,
            Task::Members {
                add: vec![StoreId(4)],
                remove: vec![]
            }
        )]
    );
}

#[test]
fn a_drain_waits_for_the_right_zone_and_a_repair_does_not() {
    let mut view = one_shard("abcca", &[1, 2, 3]);
    set_condition(&mut view, 3, Condition::Draining);
    view.shards.get_mut(&SHARD).unwrap().avoid.insert(StoreId(4));
    assert_eq!(next(&view), [1, 2, 4], "although that has failed once");
    set_condition(&mut view, 4, Condition::Away);
    assert_eq!(next(&view), [1, 2, 3]);
    set_condition(&mut view, 4, Condition::Down);
    assert_eq!(next(&view), [1, 2, 5], "there is nothing to wait for");
    view.stores.get_mut(&StoreId(3)).unwrap().is_silent = true;
    for condition in [Condition::Away, Condition::Up] {
        set_condition(&mut view, 4, condition);
        assert_eq!(next(&view), [1, 2, 5], "any third replica is better than none");
    }
}

#[test]
fn the_only_replica_of_a_zone_is_not_the_one_too_many_because_it_lags() {
    let mut view = one_shard("aabc", &[1, 2, 3, 4]);
    assert_eq!(next(&view), [1, 3, 4]);
    view.shards.get_mut(&SHARD).unwrap().members[3].is_pending = true;
    assert_eq!(next(&view), [1, 2, 3, 4]);
}

#[test]
fn a_shard_between_two_groups_keeps_the_replica_whose_zone_it_lacks() {
    let mut view = one_shard("abcabc", &[1, 2, 3]);
    view.config
        .groups
        .insert(GroupId(1), (4..=6).map(StoreId).collect());
    set_condition(&mut view, 6, Condition::Away);
    assert_eq!(next(&view), [3, 4, 5]);
}

fn any_cluster(rng: &mut Rng) -> ClusterView {
    let (stores, kinds) = (4 + rng.below(6), 2 + rng.below(4));
    let zones: String = (0..stores)
        .map(|_| char::from(b"abc-d"[rng.below(kinds)]))
        .collect();
    let mut view = zoned(&zones, [1, 2, 3, 3, 3, 4, 5, 7][rng.below(8)]);
    let somewhere = |rng: &mut Rng, usual: usize| {
        let count = if rng.below(4) == 0 {
            1 + rng.below(stores)
        } else {
            usual.min(stores)
        };
        let mut free = Vec::from_iter(1..=stores as u64);
        Vec::from_iter((0..count).map(|_| free.swap_remove(rng.below(free.len()))))
    };
    for _ in 0..1 + rng.below(12) {
        let on = somewhere(rng, view.replicas);
        add_shard(&mut view, &on);
    }
    add_controller(&mut view, &somewhere(rng, 3));
    // Store 1 may hold everything, so that each shard has a place.
    for (id, store) in view.stores.iter_mut().skip(1) {
        store.controls = rng.below(5) > 0;
        if rng.below(8) == 0 {
            view.config.groups.get_mut(&GroupId(1)).unwrap().remove(id);
        }
    }
    view
}

#[test]
fn any_cluster_comes_to_rest_with_the_best_spread_and_never_gets_worse() {
    let mut moves = 0;
    for seed in 0..500 {
        let mut rng = Rng::new(seed);
        let mut view = any_cluster(&mut rng);
        let limits = Limits {
            changes: 1 + rng.below(8),
            incoming: 1 + rng.below(4),
            leaders: 2,
        };
        let troubles = [Condition::Away, Condition::Draining, Condition::Down];
        for _ in 0..3 {
            for store in view.stores.values_mut().skip(1) {
                store.condition = troubles.get(rng.below(8)).copied().unwrap_or(Condition::Up);
                store.is_silent = store.condition == Condition::Down;
            }
            for of in view.shards.values_mut() {
                of.avoid = [StoreId(rng.below(20) as u64)].into();
            }
            moves += settle(&mut view, &limits, seed);
        }
        for store in view
            .stores
            .values_mut()
            .filter(|store| store.condition != Condition::Draining)
        {
            (store.condition, store.is_silent) = (Condition::Up, false);
        }
        moves += settle(&mut view, &limits, seed);
        for shard in view.shards.keys() {
            let (on, eligible) = (members(&view, *shard), eligible(&view, *shard));
            let what = format!("seed {seed}: shard {shard} on {on:?} of {eligible:?}");
            assert!(on.iter().all(|store| eligible.contains(store)), "{what}");
            assert_eq!(
                Some(spread(&view, &on)),
                best_spread(&view, &eligible, on.len()),
                "{what}"
            );
        }
    }
    assert!(moves > 500, "only {moves} moves apart");
}

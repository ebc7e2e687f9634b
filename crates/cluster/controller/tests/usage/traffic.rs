//! The controller moves leaders to their clients, and merges or splits shards by the traffic (M10 in
//! `docs/internals/rules.md`). The tests run on the modelled cluster of `model.rs`.
//!
//! A *border* lies between two shards, and a command *crosses* it if it has keys on both sides.

use std::collections::BTreeSet;

use quorate_proto::{Manage, Reason};

use super::assert_rests;
use super::model::Space::Slots;
use super::model::{KEYS, MIB, Model, Spread, Store};

/// Reads per second that one worker cannot serve.
const HEAVY: u64 = 150_000;

/// A cluster that was founded without `--shards`, whose clients are at these stores and read from all slots.
fn with_clients(seed: u64, stores: u64, at: &[u64], crossing_percent: u64) -> Model {
    let mut model = Model::new(seed, stores);
    model
        .shards
        .range_mut(1..=8)
        .for_each(|(_, shard)| shard.is_start_automatic = true);
    model.run(20);
    model.orders.clear();
    (model.clients.at, model.clients.crossing_percent) = (at.to_vec(), crossing_percent);
    model.reads = vec![Spread(Slots, 0..KEYS, 5_000)];
    model
}

fn merged(seed: u64, at: &[u64]) -> Model {
    let mut model = with_clients(seed, 3, at, 10);
    model.data = vec![Spread(Slots, 0..KEYS, 200 * MIB)];
    model.run(60);
    assert!(model.count(Slots) == 1, "crossed borders go: {:?}", model.orders);
    assert!(model.has_done(Reason::Crossing));
    model
}

/// A new cluster with default settings, and no load yet. Store 1 leads the controller and the one shard of slots.
fn founded(seed: u64, at: &[u64]) -> Model {
    let mut model = Model::new(seed, 3);
    model.shards.retain(|id, _| *id <= 1);
    let only = model.shards.get_mut(&1).expect("it is kept");
    (only.keys, only.leader) = (0..KEYS, 1);
    model.removed_borders = (1..8).map(|nth| nth * 2048).collect();
    model.clients.at = at.to_vec();
    model.run(20);
    model
}

/// The stores that lead slots.
fn leaders(model: &Model) -> BTreeSet<u64> {
    let shards = model.shards.range(1..).map(|(_, shard)| shard);
    shards
        .filter(|shard| shard.space == Slots)
        .map(|shard| shard.leader)
        .collect()
}

pub(super) fn leaders_follow_their_clients_from_store_to_store(seed: u64) {
    let mut model = with_clients(seed, 3, &[], 0);
    for store in 1..=3 {
        model.clients.at = vec![store];
        model.run(30);
        assert!(
            leaders(&model) == [store].into(),
            "leaders are at their clients: {:?}",
            model.orders
        );
        assert_rests(&mut model, 90);
    }
    assert_eq!(model.count(Slots), 8);
}

pub(super) fn scattered_clients_and_cluster_clients_attract_no_leader(seed: u64) {
    for (at, follow_leaders) in [(&[1, 2][..], false), (&[1], true)] {
        let mut model = with_clients(seed, 3, at, 0);
        model.clients.follow_leaders = follow_leaders;
        model.run(200);
        assert!(
            !model.has_done(Reason::Clients),
            "only clients that stay at one store attract leaders"
        );
    }
}

pub(super) fn leaders_leave_a_store_that_its_clients_saturate(seed: u64) {
    let mut model = with_clients(seed, 3, &[1], 0);
    model.clients.send_scripts = true;
    model.run(30);
    assert_eq!(leaders(&model), [1].into());
    model.reads[0].2 = HEAVY;
    model.run(60);
    assert!(leaders(&model).len() == 3, "a saturated store gets help");
    assert_rests(&mut model, 120);
}

pub(super) fn removed_borders_return_when_other_cores_can_help(seed: u64) {
    let mut model = merged(seed, &[1, 2, 3]);
    assert_rests(&mut model, 60);
    (model.reads[0].2, model.clients.shared_cores) = (HEAVY, Some(1));
    assert_rests(&mut model, 60);
    model.change_controller();
    model.clients.shared_cores = None;
    model.run(60);
    assert!(
        model.count(Slots) == 8 && leaders(&model).len() == 3,
        "a saturated store gets help"
    );
    assert!(model.removed_borders.is_empty());
    model.reads[0].2 = 5_000;
    model.run(120);
    assert!(model.count(Slots) == 8, "a swinging load is not followed");
}

pub(super) fn one_shard_is_split_only_when_other_cores_can_help(seed: u64) {
    let mut model = with_clients(seed, 3, &[1, 2, 3], 0);
    model.shards.retain(|id, _| !(2..=8).contains(id));
    model.shards.get_mut(&1).expect("it is kept").keys = 0..KEYS;
    model.change_controller();
    // One core is enough; there is no other core; and a border would cost more than other cores give.
    let loads = [
        (5_000, None, 0),
        (HEAVY, Some(1), 0),
        (HEAVY, Some(1), 100),
        (HEAVY, None, 100),
    ];
    for (reads, cores, crossing_percent) in loads {
        (model.clients.shared_cores, model.clients.crossing_percent) = (cores, crossing_percent);
        model.reads[0].2 = reads;
        model.run(60);
        assert!(
            model.count(Slots) == 1,
            "a split that gains nothing is not made: {:?}",
            model.orders
        );
    }
    model.clients.crossing_percent = 0;
    model.run(60);
    assert!(leaders(&model).len() == 3, "a saturated store gets help");
    model.run(60);
    assert_rests(&mut model, 120);
}

pub(super) fn merges_that_have_begun_end_although_the_load_changes(seed: u64) {
    let changes: [fn(&mut Model); 2] = [
        |model| model.clients.crossing_percent = 0,
        |model| model.reads.clear(),
    ];
    for change in changes {
        let mut model = with_clients(seed, 3, &[1, 2, 3], 10);
        while model.count(Slots) == 8 && model.now_s < 90 {
            model.run(1);
        }
        change(&mut model);
        model.run(40);
        assert!(
            model.count(Slots) == 1,
            "merges come to an end: {:?}",
            model.orders
        );
    }
}

pub(super) fn a_merged_cluster_spreads_out_when_it_grows(seed: u64) {
    let mut model = merged(seed, &[1]);
    assert_eq!(leaders(&model), [1].into());
    model.reads.clear();
    model.run(60);
    let like = model.store(1).clone();
    model.stores.extend((4..=9).map(|store| (store, like.clone())));
    model.run(90);
    assert!(
        model.count(Slots) == 8,
        "a cluster that grows gets its shards back"
    );
    assert!((1..=9).all(|store| model.held_by(store).count() >= 2));
    assert_rests(&mut model, 400);
}

pub(super) fn borders_stay_unless_removing_them_is_allowed_and_pays(seed: u64) {
    let changes: [fn(&mut Model); 9] = [
        |model| {
            model
                .shards
                .values_mut()
                .for_each(|shard| shard.is_start_automatic = false)
        },
        |model| model.policy().split_by_load = false,
        |model| model.policy().merge_after_us = 0,
        |model| model.options.split_bytes = 0,
        |model| model.clients.crossing_percent = 0,
        |model| model.reads.clear(),
        |model| model.reads[0].2 = HEAVY,
        // One shard would soon be split for its size.
        |model| model.data = vec![Spread(Slots, 0..KEYS, 3_500 * MIB)],
        // A burst of crossing commands within a lasting load.
        |model| {
            for (percent, seconds) in [(0, 20), (100, 2), (0, 0)] {
                model.clients.crossing_percent = percent;
                model.run(seconds);
            }
        },
    ];
    for (nth, change) in changes.iter().enumerate() {
        let mut model = with_clients(seed, 3, &[1, 2, 3], 10);
        change(&mut model);
        model.run(90);
        let mut orders = model.orders.iter();
        let has_merged = orders.any(|(_, order)| matches!(order.wish, Manage::Merge { .. }));
        assert!(
            !has_merged && model.removed_borders.is_empty(),
            "borders stay in case {nth}"
        );
    }
}

pub(super) fn a_new_cluster_keeps_its_one_shard_where_it_began(seed: u64) {
    let mut model = founded(seed, &[1]);
    model.stores.values_mut().for_each(|store| store.workers = 4);
    // No load, a burst that saturates the worker, and a lasting load that does not.
    for (reads, seconds) in [(0, 30), (HEAVY, 3), (0, 30), (5_000, 60)] {
        model.reads = vec![Spread(Slots, 0..KEYS, reads)];
        model.run(seconds);
    }
    assert!(
        model.orders.is_empty(),
        "a new cluster has its settled layout: {:?}",
        model.orders
    );
}

pub(super) fn a_new_cluster_is_split_within_seconds_when_a_worker_saturates(seed: u64) {
    // Clients at every store, cluster clients, and clients with one address on stores with several workers.
    for (at, follow_leaders, workers) in [(&[1, 2, 3][..], false, 1), (&[1], true, 1), (&[1], false, 4)] {
        let mut model = founded(seed, at);
        model.clients.follow_leaders = follow_leaders;
        model
            .stores
            .values_mut()
            .for_each(|store| store.workers = workers);
        model.reads = vec![Spread(Slots, 0..KEYS, HEAVY)];
        model.run(8);
        assert!(model.count(Slots) > 1, "a saturated worker is relieved soon");
        model.run(4);
        assert!(model.count(Slots) >= 8, "{:?}", model.orders);
        model.run(108);
        assert!(
            model.count(Slots) >= 2 * 3 * workers as usize,
            "each worker can lead two shards"
        );
        if workers == 1 {
            assert_eq!(leaders(&model).len(), 3);
        }
        assert_rests(&mut model, 120);
        let mut orders = model.orders.iter();
        assert!(!orders.any(|(_, order)| matches!(order.wish, Manage::Merge { .. })));
    }
}

pub(super) fn a_new_cluster_gets_its_shards_for_a_further_store_or_group(seed: u64) {
    for (last, group) in [(4, 1), (6, 2)] {
        let mut model = founded(seed, &[1]);
        let like = Store {
            group,
            ..model.store(1).clone()
        };
        model.stores.extend((4..=last).map(|store| (store, like.clone())));
        model.run(10);
        assert!(
            model.count(Slots) == 8 && model.removed_borders.is_empty(),
            "a cluster that grows gets its shards back"
        );
        model.run(30);
        assert_rests(&mut model, 400);
    }
}

/// Crosses one and four workers, clients at one store and at all, and a light and a heavy load.
fn every_layout_comes_to_rest(stores: u64, begin: impl Fn(u64, &[u64]) -> Model) {
    for case in 0..8 {
        let at = Vec::from_iter(1..=if case & 1 == 0 { 1 } else { stores });
        let mut model = begin(case, &at);
        model.clients.crossing_percent = 10;
        let workers = if case & 2 == 0 { 1 } else { 4 };
        model
            .stores
            .values_mut()
            .for_each(|store| store.workers = workers);
        let reads = if case & 4 == 0 { 5_000 } else { HEAVY };
        model.reads = vec![Spread(Slots, 0..KEYS, reads)];
        model.writes = vec![Spread(Slots, 0..KEYS, reads / 4)];
        model.run(500);
        let late = model.latest_orders(200);
        assert!(late.is_empty(), "{stores} stores, case {case}: {late:?}");
    }
}

#[test]
fn three_and_nine_stores_come_to_rest_wherever_their_clients_are() {
    for stores in [3, 9] {
        every_layout_comes_to_rest(stores, |seed, at| with_clients(seed, stores, at, 10));
    }
}

#[test]
fn a_new_cluster_comes_to_rest_wherever_its_clients_are() {
    every_layout_comes_to_rest(3, founded);
}

#[test]
#[ignore = "long"]
fn twenty_seven_stores_come_to_rest_wherever_their_clients_are() {
    every_layout_comes_to_rest(27, |seed, at| with_clients(seed, 27, at, 10));
}

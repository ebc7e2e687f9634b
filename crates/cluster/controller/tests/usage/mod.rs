//! Placement by load, bytes, free space and distance, and automatic splits and merges, on a model of a cluster. The
//! settings are the defaults unless a scene names others.
//!
//! Codes such as H5 name rules in `docs/internals/rules.md`.

mod clients;
mod model;
mod traffic;

use std::collections::BTreeSet;

use model::Space::{Raw, Slots};
use model::{KEYS, MIB, Model, Spread};
use quorate_proto::{Manage, OperationState, Reason, Task};
use traffic::*;

macro_rules! scenes {
    ($($scene:ident),+ $(,)?) => {
        /// Runs the scenes in turn as the seed grows.
        #[allow(dead_code, reason = "the search for mutants calls it")]
        pub(crate) fn run(seed: u64) {
            let scenes = [$($scene),+];
            scenes[seed as usize % scenes.len()](seed);
        }

        mod scenes {
            $(#[test]
            fn $scene() {
                super::$scene(1);
            })+
        }
    };
}

scenes!(
    a_quiet_cluster_stays_as_it_is,
    merges_respect_borders_groups_sizes_and_workers,
    a_light_load_on_one_region_is_spread_within_a_minute,
    stores_get_work_by_their_workers,
    a_load_that_changes_after_a_rest_is_spread_again,
    busy_shards_move_replicas_to_idle_stores,
    one_hot_key_splits_nothing,
    a_swinging_load_is_not_followed_for_ever,
    a_load_that_comes_and_goes_is_not_split_and_merged_for_ever,
    settings_keep_the_borders,
    a_busy_database_moves_only_with_the_setting,
    bytes_are_evened_out,
    replicas_leave_a_small_disk_under_fast_writes,
    no_replica_goes_to_a_disk_that_it_would_fill,
    leaders_leave_a_far_store,
    a_delay_that_follows_the_leader_is_not_fled_for_ever,
    emptied_regions_become_one,
    rising_keys_leave_a_bounded_number_of_regions,
    a_light_load_on_slots_is_spread_within_a_minute,
    a_requested_merge_needs_no_scheduler,
    any_steady_load_comes_to_rest,
    leaders_follow_their_clients_from_store_to_store,
    scattered_clients_and_cluster_clients_attract_no_leader,
    leaders_leave_a_store_that_its_clients_saturate,
    removed_borders_return_when_other_cores_can_help,
    one_shard_is_split_only_when_other_cores_can_help,
    merges_that_have_begun_end_although_the_load_changes,
    a_merged_cluster_spreads_out_when_it_grows,
    borders_stay_unless_removing_them_is_allowed_and_pays,
    a_new_cluster_keeps_its_one_shard_where_it_began,
    a_new_cluster_is_split_within_seconds_when_a_worker_saturates,
    a_new_cluster_gets_its_shards_for_a_further_store_or_group,
);

#[test]
#[ignore = "long"]
fn very_many_steady_loads_come_to_rest() {
    (8..70).for_each(any_steady_load_comes_to_rest);
}

#[test]
fn many_steady_loads_come_to_rest() {
    (2..8).for_each(any_steady_load_comes_to_rest);
}

/// A cluster whose counts of replicas and leaders are balanced.
fn settled(seed: u64, stores: u64) -> Model {
    let mut model = Model::new(seed, stores);
    model.run(20);
    model.orders.clear();
    model
}

#[track_caller]
fn assert_rests(model: &mut Model, seconds: u64) {
    model.run(seconds);
    let orders = model.latest_orders(seconds);
    assert!(orders.is_empty(), "the schedulers come to rest: {orders:?}");
}

#[track_caller]
fn assert_slot_shards(model: &Model, wanted: usize) {
    let count = model.count(Slots);
    assert!(
        count == wanted,
        "each worker can lead two shards: {count} of {wanted}"
    );
}

fn a_quiet_cluster_stays_as_it_is(seed: u64) {
    let mut model = settled(seed, 9);
    model.writes = vec![Spread(Slots, 0..KEYS, 20), Spread(Raw, 0..KEYS, 10)];
    assert_rests(&mut model, 30);
    // A burst is over before anything is done about it.
    model.writes[0].2 = 100_000;
    model.run(5);
    model.writes.clear();
    model.run(40);
    assert!(
        model.orders.is_empty(),
        "a quiet cluster stays as it is: {:?}",
        model.orders
    );
}

fn a_light_load_on_slots_is_spread_within_a_minute(seed: u64) {
    let mut model = settled(seed, 9);
    model.writes = vec![Spread(Slots, 0..KEYS, 400)];
    model.run(45);
    assert_slot_shards(&model, 18);
    assert!(
        model.busiest_percent() <= 14,
        "the load is spread: {} %",
        model.busiest_percent()
    );
    assert!(model.has_done(Reason::Workers));
    model.run(60);
    assert_rests(&mut model, 120);
    model.writes.clear();
    model.run(400);
    assert_slot_shards(&model, 18);
}

fn a_light_load_on_one_region_is_spread_within_a_minute(seed: u64) {
    let mut model = settled(seed, 9);
    (model.reads, model.writes) = (vec![Spread(Raw, 0..KEYS, 100)], vec![Spread(Raw, 0..KEYS, 150)]);
    model.run(55);
    assert!(
        model.busiest_percent() <= 15,
        "the load is spread: {} %",
        model.busiest_percent()
    );
    assert!(model.has_done(Reason::Busy));
    // Sixteen regions leave seven of nine stores so near a threshold that noise would take them across.
    model.run(60);
    assert_rests(&mut model, 600);
    assert_eq!(model.count(Slots), 8, "slots without load are left alone");
}

fn stores_get_work_by_their_workers(seed: u64) {
    let mut model = settled(seed, 3);
    model.store(1).workers = 4;
    model.reads = vec![Spread(Slots, 0..KEYS, 50_000)];
    model.run(90);
    let led = model
        .shards
        .values()
        .filter(|shard| shard.space == Slots && shard.leader == 1);
    let slots: usize = led.map(|shard| shard.keys.len()).sum();
    assert!(
        (9_000..12_500).contains(&slots),
        "four of six workers lead {slots} slots"
    );
    assert_rests(&mut model, 60);
}

/// The total load stays the same, but the shards that one store leads get most of it.
fn a_load_that_changes_after_a_rest_is_spread_again(seed: u64) {
    let mut model = settled(seed, 3);
    model.policy().split_by_load = false;
    model.reads = vec![Spread(Slots, 0..KEYS, 8_000)];
    model.run(90);
    assert_rests(&mut model, 30);
    let led_by = |model: &Model, store| {
        let shards = model.shards.values();
        let led =
            shards.filter(|shard| shard.leader == store && shard.space == Slots && !shard.keys.is_empty());
        Vec::from_iter(led.map(|shard| shard.keys.clone()))
    };
    let led = (1..=3).map(|store| led_by(&model, store)).max_by_key(Vec::len);
    let hot = led.into_iter().flatten().map(|keys| Spread(Slots, keys, 1_500));
    model.reads = hot.chain([Spread(Slots, 0..KEYS, 3_500)]).collect();
    model.run(30);
    assert!(
        model.busiest_percent() <= 42,
        "the load is spread: {} %",
        model.busiest_percent()
    );
}

/// Six hot keys in shards that are all on the same three of nine stores, while the numbers of replicas are even.
fn busy_shards_move_replicas_to_idle_stores(seed: u64) {
    let mut model = Model::new(seed, 9);
    model.policy().split_by_load = false;
    for (id, shard) in model.shards.range_mut(0..9) {
        let first = 1 + 3 * (id % 3);
        shard.members = (first..first + 3).map(|store| (store, store)).collect();
        shard.leader = first + id / 3;
    }
    for shard in [1, 4, 7] {
        let start = (shard - 1) * 2048;
        model.split(Slots, start + 1024, false);
        model
            .reads
            .extend([start, start + 1024].map(|slot| Spread(Slots, slot..slot + 1, 5_000)));
    }
    model.run(90);
    assert!(
        model.busiest_percent() <= 17,
        "the load is spread: {} %",
        model.busiest_percent()
    );
    assert_rests(&mut model, 60);
}

fn one_hot_key_splits_nothing(seed: u64) {
    let mut model = settled(seed, 9);
    model.writes = vec![Spread(Slots, 77..78, 20_000), Spread(Raw, 5..6, 20_000)];
    model.run(60);
    assert_eq!(
        [model.count(Slots), model.count(Raw)],
        [8, 1],
        "one hot key splits nothing"
    );
    let blocked = model.operations(OperationState::NoBorder);
    assert_eq!(
        BTreeSet::from_iter(blocked.iter().map(|row| row.shard.0)),
        [1, 9].into()
    );
    assert_rests(&mut model, 120);
}

/// The load jumps between two of four shards, which are chosen so that no placement suits all of its positions.
fn a_swinging_load_is_not_followed_for_ever(seed: u64) {
    let mut model = settled(seed, 3);
    model.policy().split_by_load = false;
    let pairs = [(0, 1), (0, 2), (0, 3), (1, 2), (1, 3), (2, 3)];
    for (one, other) in pairs.into_iter().cycle().take(90) {
        model.reads = [one, other]
            .map(|nth| Spread(Slots, nth * 2048..nth * 2048 + 1, 5_000))
            .to_vec();
        model.run(20);
    }
    let late = model.latest_orders(900).len();
    assert!(
        model.counters.moves_for_load > 0 && late <= 4,
        "a swinging load is not followed: {late} late orders"
    );
}

fn a_load_that_comes_and_goes_is_not_split_and_merged_for_ever(seed: u64) {
    let mut model = settled(seed, 3);
    model.policy().merge_after_us = 20_000_000;
    model.data = vec![Spread(Raw, 0..KEYS, 8 * MIB)];
    for _ in 0..6 {
        model.reads = vec![Spread(Raw, 0..KEYS, 5_000)];
        model.run(40);
        model.reads.clear();
        model.run(120);
    }
    assert!(model.has_done(Reason::Quiet));
    let mut orders = model.latest_orders(320);
    orders.retain(|(_, order)| matches!(order.wish, Manage::Merge { .. }));
    assert!(orders.is_empty(), "a swinging load is not followed: {orders:?}");
}

fn settings_keep_the_borders(seed: u64) {
    let changes: [fn(&mut Model); 3] = [
        |model| model.options.split_bytes = 0,
        |model| model.options.schedule = None,
        |model| (model.policy().split_by_load, model.policy().merge_after_us) = (false, 0),
    ];
    for (nth, change) in changes.iter().enumerate() {
        let mut model = Model::new(seed, 9);
        change(&mut model);
        model.split(Raw, 9_000, true);
        model.split(Raw, 10_000, true);
        model.writes = vec![Spread(Slots, 0..KEYS, 5_000), Spread(Raw, 0..1_000, 5_000)];
        model.run(50);
        let is_move = |wish: &Manage| matches!(wish, Manage::Change { .. } | Manage::Transfer { .. });
        let orders = &model.orders;
        assert!(
            orders.iter().all(|(_, order)| is_move(&order.wish)),
            "borders stay in case {nth}: {orders:?}"
        );
        assert!(
            model.options.schedule.is_some() || orders.is_empty(),
            "{orders:?}"
        );
    }
}

fn a_busy_database_moves_only_with_the_setting(seed: u64) {
    let mut model = settled(seed, 5);
    model.databases = [(1, 2_000), (2, 3_000), (3, 1)].into();
    model.run(30);
    assert_eq!(model.databases.len(), 3, "a database moves only with the setting");
    model.policy().dedicate_shards = true;
    model.run(30);
    assert_eq!(Vec::from_iter(model.databases.keys().copied()), [3]);
}

/// Half of the data is in one shard, as with a large database 1.
fn bytes_are_evened_out(seed: u64) {
    let mut model = settled(seed, 5);
    model.data = vec![
        Spread(Slots, 0..KEYS, 1_000 * MIB),
        Spread(Slots, 0..1, 500 * MIB),
    ];
    model.data.push(Spread(Slots, 2_048..2_049, 500 * MIB));
    model.run(90);
    let most = (1..=5).map(|store| model.bytes_on(store)).max();
    assert!(
        most <= Some(1_400 * MIB),
        "bytes are evened out: {most:?} on one store"
    );
    assert!(model.has_done(Reason::Bytes));
    assert_rests(&mut model, 60);
}

/// H5. The writes pause now and then, which must not bring the replicas back.
fn replicas_leave_a_small_disk_under_fast_writes(seed: u64) {
    let mut model = Model::new(seed, 5);
    model.options.low_space_bytes = 120 * MIB;
    model.store(5).capacity_bytes = 600 * MIB;
    model.run(20);
    (model.value_bytes, model.data) = (100_000, vec![Spread(Slots, 0..KEYS, 0)]);
    for _ in 0..3 {
        model.writes = vec![Spread(Slots, 0..KEYS, 1_300)];
        for _ in 0..30 {
            model.data[0].2 += 130 * MIB;
            model.run(1);
            assert!(
                model.bytes_on(5) < 480 * MIB,
                "no disk fills up: {} s",
                model.now_s
            );
        }
        model.writes.clear();
        model.run(45);
    }
    assert!(model.has_done(Reason::Space));
    assert_rests(&mut model, 60);
}

/// H5. Three stores are filling, a fourth is too small for any shard, and one shard lacks a replica.
fn no_replica_goes_to_a_disk_that_it_would_fill(seed: u64) {
    let mut model = Model::new(seed, 3);
    model.data = vec![Spread(Slots, 0..KEYS, 8_000 * MIB)];
    model.run(10);
    for store in 1..=3 {
        model.store(store).capacity_bytes = 8_500 * MIB;
    }
    let mut small = model.store(1).clone();
    small.capacity_bytes = 900 * MIB;
    model.stores.insert(4, small);
    let lacking = model.shards.get_mut(&1).expect("it exists");
    let follower = (1..=3)
        .find(|store| *store != lacking.leader)
        .expect("there are three");
    lacking.members.remove(&follower);
    model.store(follower).capacity_bytes -= 1_000 * MIB;
    model.run(40);
    assert!(model.bytes_on(4) == 0, "no disk fills up");
    let reasons = Vec::from_iter(
        model
            .operations(OperationState::NoStore)
            .iter()
            .map(|row| row.reason),
    );
    assert_eq!(
        reasons,
        [Reason::Missing, Reason::Space, Reason::Space, Reason::Space]
    );
    assert_eq!(model.counters.repairs_blocked, 4);
    model.store(4).capacity_bytes = 1 << 40;
    model.run(90);
    assert_eq!(model.counters.repairs_blocked, 0);
}

fn leaders_leave_a_far_store(seed: u64) {
    let mut model = Model::new(seed, 5);
    model
        .stores
        .values_mut()
        .for_each(|store| store.distance_us = 10_000);
    model.run(30);
    assert!(
        !model.has_done(Reason::Far),
        "stores that are equally far apart keep their leaders for good"
    );
    let far = model.shards[&0].leader;
    model.store(far).distance_us = 90_000;
    model.reads = vec![Spread(Slots, 0..KEYS, 5_000)];
    model.run(60);
    let leads = |model: &Model| model.shards.values().filter(|shard| shard.leader == far).count();
    assert!(leads(&model) == 0, "no leader stays on a far store");
    model.run(30);
    assert_rests(&mut model, 60);
    model.store(far).distance_us = 10_000;
    model.run(60);
    assert!(leads(&model) > 0, "a store that is near again gets leaders");
}

/// As when the load of a shard saturates the link of whichever store leads it.
fn a_delay_that_follows_the_leader_is_not_fled_for_ever(seed: u64) {
    let mut model = settled(seed, 3);
    for _ in 0..400 {
        let leader = model.shards[&1].leader;
        for (id, store) in &mut model.stores {
            store.distance_us = if *id == leader { 50_000 } else { 100 };
        }
        model.run(1);
    }
    let late = model.latest_orders(200);
    let moves = late.iter().filter(|(_, order)| order.shard.0 == 1).count();
    assert!(
        model.has_done(Reason::Far) && moves <= 1,
        "the schedulers come to rest: {late:?}"
    );
}

fn emptied_regions_become_one(seed: u64) {
    let mut model = settled(seed, 5);
    model.data = vec![Spread(Raw, 0..KEYS, 1_000 * MIB)];
    for nth in 1..50 {
        model.split(Raw, nth * 300, true);
    }
    model.run(60);
    assert_eq!(model.count(Raw), 50);
    model.data.clear();
    model.run(90);
    assert_eq!(model.count(Raw), 1, "emptied regions become one");
    model.run(30);
    assert_rests(&mut model, 30);
}

/// A queue: three regions fill every two seconds, and only the newest nine keep their keys. The others wait until their
/// load has faded and they have been quiet for 30 seconds, and then for their merge.
fn rising_keys_leave_a_bounded_number_of_regions(seed: u64) {
    let mut model = settled(seed, 3);
    model.options.split_bytes = MIB;
    let mut head = 9;
    for second in 0..200 {
        for _ in 0..=second % 2 {
            head += 1;
            model.split(Raw, head, true);
        }
        model.data = vec![Spread(Raw, head - 8..head + 1, 8 * MIB)];
        model.writes = vec![
            Spread(Raw, head..head + 1, 300),
            Spread(Raw, head - 9..head - 7, 300),
        ];
        model.run(1);
        let count = model.count(Raw);
        assert!(count <= 70, "the number of regions is bounded: {count}");
    }
    model.writes.clear();
    model.run(60);
    assert!(model.count(Raw) <= 10, "emptied regions become one");
}

/// M5.
fn merges_respect_borders_groups_sizes_and_workers(seed: u64) {
    let mut model = Model::new(seed, 3);
    model.policy().merge_after_us = 20_000_000;
    model.options.split_bytes = 64 * MIB;
    for store in 4..=6 {
        let mut other = model.store(1).clone();
        // The second group is full, so its region stays beside its neighbor.
        (other.group, other.capacity_bytes) = (2, MIB);
        model.stores.insert(store, other);
    }
    model.store(1).workers = 3;
    for slot in (1..16).step_by(2) {
        model.split(Slots, slot * 1024, true);
    }
    for border in (1..=9).map(|nth| nth * 1_000) {
        model.split(Raw, border, border != 2_000);
    }
    let last = model
        .shards
        .values_mut()
        .find(|shard| shard.space == Raw && shard.keys.start == 9_000);
    last.expect("it was split off").group = 2;
    // Two regions that are both large, two that are too large together, and a busy one.
    model.data = vec![
        Spread(Raw, 3_000..5_000, 40 * MIB),
        Spread(Raw, 5_000..6_000, 47 * MIB),
    ];
    model.data.push(Spread(Raw, 6_000..7_000, 4 * MIB));
    model.reads = vec![Spread(Raw, 7_500..7_501, 30)];
    model.run(120);
    let regions = model.shards.values().filter(|shard| shard.space == Raw);
    let mut starts: Vec<u16> = regions.map(|shard| shard.keys.start).collect();
    starts.sort_unstable();
    let kept = [0, 2_000, 4_000, 5_000, 6_000, 7_000, 8_000, 9_000];
    assert!(
        starts == kept,
        "only small, quiet neighbors merge, across automatic borders: {starts:?}"
    );
    assert_slot_shards(&model, 10);
}

fn a_requested_merge_needs_no_scheduler(seed: u64) {
    let mut model = settled(seed, 6);
    model.options.schedule = None;
    model.data = vec![
        Spread(Slots, 0..2_048, 900 * MIB),
        Spread(Slots, 2_048..4_096, MIB),
    ];
    model.run(2);
    let stores = Vec::from_iter(model.shards[&1].members.keys().copied());
    model.request_merge(2);
    model.run(10);
    let merged = model.operations(OperationState::Done).remove(0);
    assert_eq!((merged.shard.0, merged.reason), (1, Reason::Requested));
    assert!(
        matches!(merged.task, Task::Merge { right } if right.0 == 2),
        "{merged:?}"
    );
    let merged = &model.shards[&merged.new_shard.expect("it has reported").0];
    assert_eq!(merged.keys, 0..4_096);
    assert!(merged.members.keys().eq(&stores), "the smaller shard moves");
    model.split(Slots, 2_048, false);
    model.run(10);
    assert!(model.count(Slots) == 8, "a request ends with its merge");
}

/// M6.
fn any_steady_load_comes_to_rest(seed: u64) {
    let mut model = Model::new(seed, 3 + seed % 6);
    model.policy().merge_after_us = 30_000_000;
    let mut rng = quorate_random::SplitMix64::new(!seed);
    for store in model.stores.values_mut() {
        store.workers = 1 + rng.below(2) as u32;
        store.distance_us = if rng.below(8) == 0 { 40_000 } else { 100 };
    }
    let mut spreads = |bits: u64| {
        let count = rng.below(4);
        let spread = |_| {
            let (width, amount) = (1 << rng.below(15), 1 << (bits - rng.below(9)));
            let start = rng.below(u64::from(KEYS - width) + 1) as u16;
            Spread([Slots, Raw][rng.below(2) as usize], start..start + width, amount)
        };
        Vec::from_iter((0..count).map(spread))
    };
    (model.reads, model.writes, model.data) = (spreads(14), spreads(13), spreads(30));
    model.run(600);
    let orders = model.latest_orders(400);
    assert!(
        orders.is_empty(),
        "the schedulers come to rest, seed {seed}: {orders:?}"
    );
}

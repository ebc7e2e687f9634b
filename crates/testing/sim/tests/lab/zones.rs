//! Scripted tests of zone-aware placement: replicas spread over zones and stay spread, and once no risk is reported,
//! any one zone can fail.
//!
//! `row` runs a test on a simulated cluster, once for each seed. `close` ends all faults, and checks liveness and
//! linearizability.

use std::collections::BTreeSet;

use quorate_sim::{Call, Options, Plan, Profile, SECOND, Setup, Violation, World};

use super::support::{CLUSTER_SEEDS, Chance, close, row};

const SHARDS: u16 = 4;
const PATIENCE_US: u64 = 120 * SECOND;

/// The entry point for mutation testing.
pub(crate) fn run(seed: u64) -> Result<(), Violation> {
    grow_and_lose_each_zone(seed)?;
    drain_while_the_neighbor_is_away(seed)
}

#[test]
fn replicas_move_apart_and_stay_apart() {
    row("replicas_move_apart_and_stay_apart", CLUSTER_SEEDS, run);
}

/// The cluster begins with the `first` of its nodes; the others join one by one.
fn start(seed: u64, zones: &[&'static str], first: u64) -> World {
    let mut setup = Setup::new(zones.len() as u64)
        .seed(seed)
        .shards(SHARDS)
        .replicas(3)
        .scheduled();
    setup.plan.first = first;
    setup.plan.zones = zones.to_vec();
    setup.start()
}

fn await_no_risk(world: &mut World) -> Result<u64, Violation> {
    world.wait_until("no shard depends on a zone", PATIENCE_US, |world| {
        world.zones_at_risk().is_some_and(|zones| zones.is_empty())
    })
}

/// Lets time pass while asserting that replicas stay in different zones. It checks the shards themselves, not the
/// controller's view.
fn stay_apart(world: &mut World, zones: &[&str], for_us: u64) -> Result<u64, Violation> {
    let end_us = world.now_us() + for_us;
    world.wait_until("time passes", for_us, |world| {
        for shard in world.shards() {
            let on = world.holders(*shard);
            let used = BTreeSet::from_iter(on.iter().map(|store| zones[store.0 as usize - 1]));
            assert!(
                on.is_empty() || used.len() == 3,
                "replicas stay apart: shard {shard} is on {on:?}"
            );
        }
        world.now_us() >= end_us
    })
}

fn grow_and_lose_each_zone(seed: u64) -> Result<(), Violation> {
    let zones = ["a", "a", "b", "c"];
    let mut world = start(seed, &zones, 1);
    // The last one is kept away until the others hold everything.
    world.isolate(3);
    for shard in 0..=u64::from(SHARDS) {
        world.await_held_by(shard, &[0, 1, 2], PATIENCE_US)?;
    }
    world.wait_until("the risk is reported", PATIENCE_US, |world| {
        world.zones_at_risk().is_some_and(|zones| zones == ["a"])
    })?;
    let client = world.client("a");
    let keys = Vec::from_iter((0..24).map(|n| format!("key {n}")));
    world.wait_until("the last one joins", PATIENCE_US, |world| world.is_up(3))?;
    world.rejoin(3);
    await_no_risk(&mut world)?;
    let mut written: Option<&str> = None;
    for zone in ["a", "b", "c"] {
        (0..zones.len())
            .filter(|node| zones[*node] == zone)
            .for_each(|node| world.crash(node));
        world.wait_until("every shard survives a zone", PATIENCE_US, |world| {
            (0..=u64::from(SHARDS)).all(|shard| world.followed_leader(shard).is_some())
        })?;
        for key in &keys {
            let read = world.ask(client, Call::get(key).within_ms(30_000))?;
            assert_eq!(read.bytes(), written.map(str::as_bytes), "without zone {zone}");
            assert!(
                world
                    .ask(client, Call::put(key, zone).within_ms(30_000))?
                    .is_done()
            );
        }
        written = Some(zone);
        world.start_all();
        stay_apart(&mut world, &zones, 5 * SECOND)?;
    }
    stay_apart(&mut world, &zones, 20 * SECOND)?;
    let places = |world: &World| Vec::from_iter(world.shards().iter().map(|shard| world.holders(*shard)));
    let before = places(&world);
    for _ in 0..10 {
        world.run_for(SECOND)?;
        assert_eq!(places(&world), before, "the schedulers rest");
    }
    close(world)
}

fn drain_while_the_neighbor_is_away(seed: u64) -> Result<(), Violation> {
    let zones = ["a", "b", "c", "c", "a"];
    let (drained, neighbor) = (2, 3);
    let mut world = start(seed, &zones, 5);
    await_no_risk(&mut world)?;
    stay_apart(&mut world, &zones, 5 * SECOND)?;
    world.crash(neighbor);
    world.run_for(2 * SECOND)?;
    world.drain(drained);
    stay_apart(&mut world, &zones, 40 * SECOND)?;
    world.start_node(neighbor);
    world.wait_until("the store is empty", PATIENCE_US, |world| {
        world.status(drained).is_empty()
    })?;
    stay_apart(&mut world, &zones, SECOND)?;
    close(world)
}

/// Groups change, stores come and go, and processes die. The last checks ask for the best spread that is left.
#[test]
fn replicas_are_apart_after_any_faults() {
    row("replicas_are_apart_after_any_faults", CLUSTER_SEEDS, |seed| {
        let options = Options {
            nodes: Some(5),
            ..Options::short()
        };
        let mut plan = Plan::derive(seed, Profile::Placement, &options);
        let (mut chance, fault_us) = (Chance::new(seed), plan.fault_us);
        let machines = 0..plan.nodes + plan.spares;
        plan.zones = machines
            .map(|_| ["a", "b", "c"][chance.below(3) as usize])
            .collect();
        let mut world = World::new(seed, plan, None);
        world.run_until(fault_us)?;
        close(world)
    });
}

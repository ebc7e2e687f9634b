//! Tests of disk damage (P3, X-10): it is detected by checksums, damaged data is never served, and the replica is
//! rebuilt from its peers.
//!
//! Codes such as P3 name rules in `docs/internals/rules.md`. Ids such as X-10 refer to `docs/internals/scenarios.md`.

use quorate_sim::{Counts, Fault, Options, Plan, Profile, World};
use quorate_testing::effort;

const SECOND: u64 = 1_000_000;

fn plan(nodes: usize) -> Plan {
    let options = Options {
        nodes: Some(nodes as u64),
        shards: Some(2),
        ..Options::short()
    };
    let mut plan = Plan::derive(1, Profile::Calm, &options);
    plan.load.clients = 4;
    plan.load.think_us_max = 10_000;
    plan.store.tick_us = 20_000;
    plan.store.election_ticks = 10;
    plan.store.heartbeat_ticks = 2;
    plan.store.leases = true;
    plan.store.requests_max = 1_000;
    plan.store.log_retention_entries = 100;
    plan.disk.durable_us_max = 20_000;
    plan.down_us_max = 200_000;
    plan
}

fn rebuilding(world: &World, node: usize) -> bool {
    world.status(node).iter().any(|replica| replica.rebuild.is_some())
}

/// Bits flip in the synced records of one node after the other. Each comes back quarantined, asks the others,
/// starts its log over and is a voter again, while the cluster serves; and once all have been through it, a
/// majority of rebuilt replicas still holds everything that was acknowledged.
#[test]
fn x_10_a_replica_with_flipped_bits_in_its_log_is_rebuilt_from_its_peers() {
    let (mut rotten, mut quarantined) = (0, 0);
    let seeds = effort(2, 16);
    for seed in 0..seeds {
        let nodes = if seed % 4 == 0 { 5 } else { 3 };
        let mut world = World::new(seed, plan(nodes), None);
        world.run_until(SECOND).unwrap();
        for round in 0..4 {
            let node = (seed as usize + round) % nodes;
            rotten += usize::from(world.rot(node));
            for _ in 0..60 {
                let now = world.now_us();
                world.run_until(now + SECOND / 20).unwrap();
                quarantined += usize::from(rebuilding(&world, node));
            }
        }
        world.heal_and_check().unwrap();
        for node in 0..nodes {
            assert!(
                !rebuilding(&world, node),
                "seed {seed}: node {node} is not rebuilt"
            );
        }
    }
    assert!(
        rotten.min(quarantined) as u64 > seeds * 25 / 8,
        "{rotten} logs, {quarantined} looks"
    );
}

/// A state engine is lost, with all that it had made durable. What the log still holds is applied again; a shard whose
/// log begins behind that is rebuilt from its peers, by a snapshot.
#[test]
fn x_10_a_store_that_lost_its_engine_is_rebuilt_from_its_log_and_its_peers() {
    let mut rebuilt = 0;
    let seeds = effort(2, 10);
    for seed in 0..seeds {
        let mut world = World::new(seed, plan(3), None);
        world.run_until(3 * SECOND).unwrap();
        for round in 0..3 {
            assert!(world.lose_engine(round), "seed {seed}: the others are sound");
            for _ in 0..40 {
                let now = world.now_us();
                world.run_until(now + SECOND / 20).unwrap();
                rebuilt += usize::from(rebuilding(&world, round));
            }
            assert!(
                !rebuilding(&world, round),
                "seed {seed}: node {round} is not rebuilt"
            );
        }
        assert!(world.counts().snapshots > 0, "seed {seed}: {:?}", world.counts());
        world.heal_and_check().unwrap();
    }
    assert!(rebuilt as u64 > 2 * seeds, "{rebuilt} looks");
}

/// Regression test (seed 2039 of `disk`): a replica was rebuilt and voted again, and then another replica's log was
/// damaged. A power loss undid the end of the first rebuild, which its engine had not made durable. Two of three
/// replicas then did not vote, and no leader could ever be elected. A rebuild may only end once that is durable.
#[test]
fn a_rebuilt_replica_stays_rebuilt_after_power_loss() {
    let mut rotten = 0;
    let seeds = effort(6, 20);
    for seed in 0..seeds {
        let mut plan = plan(3);
        // Nothing becomes durable in time by itself.
        plan.store.durable_every_bytes = 1 << 30;
        plan.store.log_retention_entries = 1 << 30;
        plan.store.log_retention_bytes = 1 << 30;
        plan.disk.durable_us_max = SECOND / 2;
        plan.down_us_max = 20_000;
        let mut world = World::new(seed, plan, None);
        world.run_until(SECOND).unwrap();
        let (first, second) = (seed as usize % 3, (seed as usize + 1) % 3);
        if !world.rot(first) {
            continue;
        }
        let is_rebuilt = |world: &World| world.is_up(first) && !rebuilding(world, first);
        world
            .wait_until("it restarts", SECOND, |world| world.is_up(first))
            .unwrap();
        world.run_for(SECOND / 100).unwrap();
        world
            .wait_until("it is rebuilt", 20 * SECOND, is_rebuilt)
            .unwrap();
        rotten += usize::from(world.rot(second));
        world.crash_power(first);
        world.start_node(first);
        world.run_for(SECOND).unwrap();
        world.heal_and_check().unwrap();
    }
    assert!(rotten as u64 > seeds / 2, "{rotten} pairs of logs");
}

/// No property would notice if seeds never damaged a shard that has split or moved. A change of the code may give a
/// seed other faults, so a rare kind may take more than the first twelve seeds.
#[test]
fn seeds_reach_damage_after_splits_and_moves() {
    let (options, mut counts) = (Options::short(), Counts::default());
    let has_damage = |seed: &u64| Plan::derive(*seed, Profile::Everything, &options).uses(Fault::Damage);
    for (runs, seed) in (1..=36).zip((100..).filter(has_damage)) {
        match quorate_sim::run(seed, Profile::Everything, &options) {
            Ok(report) => counts += report.counts,
            Err(failure) => panic!("{failure}"),
        }
        let seen = &counts.damage;
        let kinds = [
            seen.flipped_logs,
            seen.flipped_with_workers,
            seen.lost_logs,
            seen.lost_worker_logs,
            seen.lost_segments,
            seen.cut_files,
            seen.lost_engines,
            seen.refused_starts,
            seen.after_splits,
            seen.after_moves,
            seen.after_returns,
            seen.restarts,
            seen.rebuilt,
            seen.rebuilt_after_changes,
        ];
        if runs >= 12 && !kinds.contains(&0) {
            return println!("{runs} seeds: {seen:?}");
        }
    }
    panic!("a kind of damage is never reached: {:?}", counts.damage);
}

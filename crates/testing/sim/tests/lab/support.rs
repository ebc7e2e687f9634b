//! Helpers for the whole-cluster tests on the simulator: the seed loop, randomness, partitions, and the final checks.
//! A *row* is one scenario, and K, T, S and X are families of them.
//!
//! Ids such as H-06 refer to `docs/internals/scenarios.md`.

use quorate_proto::Manage;
use quorate_random::SplitMix64;
use quorate_sim::{SECOND, Violation, World};
use quorate_storage::StoreId;

/// Seeds of rows K, T and S in a full run.
pub(crate) const CLUSTER_SEEDS: u64 = 30;
/// Seeds of rows X in a full run.
pub(crate) const BUG_SEEDS: u64 = 200;

/// Runs a row with as many seeds as were asked for; `full` is how many a full run has.
pub(crate) fn row(id: &str, full: u64, run: impl Fn(u64) -> Result<(), Violation>) {
    let seeds = match (std::env::var("QUORATE_SEED"), std::env::var("QUORATE_SEEDS")) {
        (Ok(seed), _) => {
            let seed = seed.parse().expect("QUORATE_SEED is a number");
            seed..seed + 1
        }
        (_, Ok(count)) if count == "full" => 1..full + 1,
        (_, Ok(count)) => 1..count.parse::<u64>().expect("QUORATE_SEEDS is a number or full") + 1,
        _ => 1..2,
    };
    for seed in seeds {
        let again = format!("QUORATE_SEED={seed} cargo test --release -p quorate-sim --test sim {id}");
        // Shown only if what follows panics.
        println!("row {id}, seed {seed}; again: {again}");
        if let Err(violation) = run(seed) {
            panic!("row {id}, seed {seed}: {violation:?}\nagain: {again}");
        }
    }
}

/// A test's random generator.
pub(crate) struct Chance(SplitMix64);

impl Chance {
    pub(crate) fn new(seed: u64) -> Self {
        Self(SplitMix64::new(seed ^ 0x5EED_0F1A_B5C0_FFEE))
    }

    pub(crate) fn below(&mut self, end: u64) -> u64 {
        self.0.below(end)
    }

    pub(crate) fn percent(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    /// A random number in `from..end`.
    pub(crate) fn range(&mut self, from: u64, end: u64) -> u64 {
        from + self.below(end - from)
    }
}

/// Divides the nodes into two random sets, one of which may be empty, as the tests of MIT 6.5840 do.
pub(crate) fn split_in_two(world: &mut World, chance: &mut Chance) {
    let (mut a, mut b) = (Vec::new(), Vec::new());
    for node in 0..world.node_count() {
        if chance.percent(50) {
            a.push(node)
        } else {
            b.push(node)
        }
    }
    world.partition(&[&a, &b]);
}

/// Divides the nodes anew every `every_us` for five virtual seconds, after `first_us` without faults; then heals.
pub(crate) fn partitions(
    world: &mut World,
    chance: &mut Chance,
    first_us: u64,
    every_us: (u64, u64),
) -> Result<(), Violation> {
    let end_us = world.now_us() + 5 * SECOND;
    world.run_for(first_us)?;
    while world.now_us() < end_us {
        split_in_two(world, chance);
        world.run_for(chance.range(every_us.0, every_us.1))?;
    }
    world.heal_network();
    Ok(())
}

/// Changes the members of a shard, and waits until that is done.
pub(crate) fn change(
    world: &mut World,
    shard: u64,
    add: &[usize],
    remove: &[usize],
) -> Result<(), Violation> {
    let stores = |nodes: &[usize]| nodes.iter().map(|node| StoreId(*node as u64 + 1)).collect();
    for _ in 0..100 {
        let leader = world.await_leader(shard)?;
        let held = world.holders(shard);
        let (add, remove): (Vec<_>, Vec<_>) = (stores(add), stores(remove));
        if add.iter().all(|store| held.contains(store))
            && !remove.iter().any(|store| held.contains(store))
            && world.replica(leader, shard).is_some_and(|of| !of.changing)
        {
            return Ok(());
        }
        world.wish(leader, shard, Manage::Change { add, remove });
        world.run_for(SECOND / 3)?;
    }
    panic!("shard {shard} does not get its new members")
}

/// Ends a scenario: stops all faults, runs the liveness phase, and checks the clients' history for linearizability
/// (H-06).
pub(crate) fn close(mut world: World) -> Result<(), Violation> {
    world.heal_and_check().map(|_| ())
}

/// Moves the replicas of a shard to these nodes.
pub(crate) fn move_to(world: &mut World, shard: u64, nodes: [usize; 3]) -> Result<(), Violation> {
    world.await_leader(shard)?;
    let held = Vec::from_iter(world.holders(shard).iter().map(|store| store.0 as usize - 1));
    let add = Vec::from_iter(nodes.into_iter().filter(|node| !held.contains(node)));
    let remove = Vec::from_iter(held.into_iter().filter(|node| !nodes.contains(node)));
    change(world, shard, &add, &remove)?;
    world.await_held_by(shard, &nodes, 60 * SECOND).map(drop)
}

//! Scripted tests of the schedulers with the figures that real stores report: free space, distances, loads and sizes.
//! The controller's own tests cover the policy in depth, on a model.
//!
//! `row` runs a test on a simulated cluster, once for each seed. `close` ends all faults, and checks liveness and
//! linearizability.

use std::cell::Cell;
use std::rc::Rc;

use quorate_proto::ordered::{Column, OrderedAnswer, OrderedWrite};
use quorate_request::KeySpace::Raw;
use quorate_sim::script::{Fate, MILLISECOND, Next};
use quorate_sim::{Call, Ended, SECOND, Setup, Violation, World};
use quorate_store::Counters;

use super::key_spaces::{ask, key, split};
use super::support::{CLUSTER_SEEDS, close, row};

const PATIENCE_US: u64 = 60 * SECOND;

/// Four nodes whose schedulers wait for seconds where they would wait for minutes.
fn four(seed: u64, shards: u16) -> Setup {
    let mut setup = Setup::new(4).seed(seed).shards(shards).replicas(3).scheduled();
    setup.plan.store.split_bytes = 1 << 20;
    if let Some(policy) = &mut setup.plan.store.schedule {
        (policy.load_window_us, policy.merge_after_us) = (2 * SECOND, 10 * SECOND);
    }
    setup
}

fn total(world: &World, counter: fn(&Counters) -> u64) -> u64 {
    (0..world.node_count())
        .filter_map(|node| world.counters(node))
        .map(counter)
        .sum()
}

fn leads(world: &World, node: usize) -> bool {
    world
        .shards()
        .iter()
        .any(|shard| world.leader_of(*shard) == Some(node))
}

#[track_caller]
fn assert_rests(world: &mut World) -> Result<(), Violation> {
    let given = total(world, |counters| counters.operators_given);
    world.run_for(4 * SECOND)?;
    assert_eq!(
        total(world, |counters| counters.operators_given),
        given,
        "the schedulers rest"
    );
    Ok(())
}

#[test]
fn replicas_leave_a_disk_before_it_is_full() {
    row("replicas_leave_a_disk_before_it_is_full", CLUSTER_SEEDS, |seed| {
        let mut setup = four(seed, 4);
        setup.plan.store.low_space_bytes = 8 << 20;
        let mut world = setup.start();
        let client = world.client("a");
        assert!(world.ask(client, Call::put("key", "value"))?.is_done());
        world.run_for(3 * SECOND)?;
        let node = world.await_leader(1)?;
        world.set_space_left(node, 10 << 20);
        world.wait_until("the store is empty", PATIENCE_US, |world| {
            world.status(node).is_empty()
        })?;
        assert!(
            world
                .first_worker(node)
                .is_some_and(|store| !store.health().is_full)
        );
        assert_eq!(world.ask(client, Call::get("key"))?.bytes(), Some(&b"value"[..]));
        close(world)
    });
}

#[test]
fn leaders_leave_a_far_node() {
    row("leaders_leave_a_far_node", CLUSTER_SEEDS, |seed| {
        let mut world = four(seed, 4).start();
        let far = world.await_leader(0)?;
        world.filter(move |passing| {
            if passing.from == far || passing.to == far {
                Fate::Delay(15 * MILLISECOND)
            } else {
                Fate::Pass
            }
        });
        world.wait_until("a leader moves for its distance", PATIENCE_US, |world| {
            total(world, |counters| counters.moves_for_distance) > 0 && !leads(world, far)
        })?;
        world.run_for(6 * SECOND)?;
        assert_rests(&mut world)?;
        assert!(!leads(&world, far));
        close(world)
    });
}

#[test]
fn one_busy_shard_is_split_until_every_node_leads() {
    row("one_busy_shard_is_split", CLUSTER_SEEDS, |seed| {
        let mut world = four(seed, 1).start();
        let stop = Rc::new(Cell::new(false));
        for reader in 0..4_u64 {
            let (stop, mut count) = (stop.clone(), 0);
            world.spawn(format!("reader {reader}"), move |_, ended: Option<&Ended>| {
                count += 1;
                match ended {
                    _ if stop.get() => Next::End,
                    Some(_) => Next::Sleep(15 * MILLISECOND),
                    None => Call::get(format!("key {reader} {count}")).into(),
                }
            });
        }
        world.wait_until("every node leads one of eight shards", PATIENCE_US, |world| {
            world.shards().len() > 8 && (0..4).all(|node| leads(world, node))
        })?;
        stop.set(true);
        world.finish_programs(20 * SECOND)?;
        close(world)
    });
}

/// Three founders begin with eight shards merged into one. The other nodes join them.
fn begin_merged(seed: u64, nodes: u64, shards_wanted: usize) -> Result<(), Violation> {
    let mut setup = Setup::new(nodes).seed(seed).shards(8).replicas(3).scheduled();
    (setup.plan.first, setup.plan.is_merged) = (3, true);
    setup.plan.store.split_bytes = 1 << 20;
    let mut world = setup.start();
    let client = world.client("a");
    assert!(world.ask(client, Call::put("key", "value"))?.is_done());
    let is_reached = |world: &World| {
        world.shards().len() == 1 + shards_wanted && (3..world.node_count()).all(|node| leads(world, node))
    };
    world.wait_until(
        "the cluster has the shards that it needs",
        PATIENCE_US,
        is_reached,
    )?;
    world.run_for(10 * SECOND)?;
    assert_rests(&mut world)?;
    assert!(is_reached(&world), "{:?}", world.shards());
    assert_eq!(world.ask(client, Call::get("key"))?.bytes(), Some(&b"value"[..]));
    close(world)
}

#[test]
fn shards_that_begin_merged_are_split_only_for_a_fourth_node() {
    row("shards_that_begin_merged", CLUSTER_SEEDS, |seed| {
        begin_merged(seed, 3, 1)?;
        begin_merged(seed, 4, 8)
    });
}

/// Puts or deletes a raw key.
fn write(world: &mut World, n: u64, value: Option<Vec<u8>>) -> Result<(), Violation> {
    let (column, changes) = (Column::Default, vec![(key(n), value.map(Into::into))]);
    let answer = ask(
        world,
        n as usize % 4,
        OrderedWrite::RawWrite { column, changes }.into(),
    )?;
    assert_eq!(answer, OrderedAnswer::Done.into());
    Ok(())
}

/// The last region splits several times between two heartbeats. A region merges only once the config has it, so the
/// config must keep up.
#[test]
fn regions_behind_quickly_rising_keys_merge_soon() {
    row("regions_behind_quickly_rising_keys", CLUSTER_SEEDS, |seed| {
        let mut setup = four(seed, 1);
        setup.plan.store.split_bytes = 1_000;
        let mut world = setup.start();
        for n in 0..100 {
            write(&mut world, n, Some(vec![b'v'; 600]))?;
            world.run_for(40 * MILLISECOND)?;
        }
        let count = world.regions(0, Raw).len();
        assert!(count > 40, "{count} regions");
        (0..100).try_for_each(|n| write(&mut world, n, None))?;
        // Recording one split for each heartbeat would take 40 seconds.
        world.wait_until("they are merged", 20 * SECOND, |world| {
            world.regions(0, Raw).len() == 1
        })?;
        close(world)
    });
}

#[test]
fn emptied_regions_merge_but_for_a_border_made_by_hand() {
    row("emptied_regions_merge", CLUSTER_SEEDS, |seed| {
        let mut setup = four(seed, 1);
        setup.plan.store.split_bytes = 2_000;
        let mut world = setup.start();
        ask(&mut world, 0, split(Raw, 15))?;
        (0..30).try_for_each(|n| write(&mut world, n, Some(vec![b'v'; 400])))?;
        world.wait_until("regions are split by size", PATIENCE_US, |world| {
            world.regions(0, Raw).len() > 5
        })?;
        world.run_for(3 * SECOND)?;
        (0..30).try_for_each(|n| write(&mut world, n, None))?;
        world.wait_until("they are merged", PATIENCE_US, |world| {
            world.regions(0, Raw).len() == 2
        })?;
        world.run_for(3 * SECOND)?;
        assert_rests(&mut world)?;
        let regions = world.regions(0, Raw);
        assert_eq!(
            Vec::from_iter(regions.iter().map(|region| region.span.start_key())),
            [&b""[..], &key(15)]
        );
        close(world)
    });
}

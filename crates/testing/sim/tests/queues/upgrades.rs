//! Scripted tests of *held upgrades* (rules G in docs/internals/rules.md): while a store has `hold_upgrades`, the
//! cluster switches to a newer version only at an operator's request, so nodes can be rolled back. The simulator's check
//! `releases` ensures throughout that no node gets, stores or switches to anything that its release lacks.

use quorate_proto::{CLUSTER_VERSION_MAX as NEW, CLUSTER_VERSION_MIN as OLD};
use quorate_sim::script::MILLISECOND;
use quorate_sim::{Call, Retry, SECOND, Setup, UpgradePlan, Violation, World};
use quorate_storage::StoreId;
use quorate_store::UpgradeObstacles;

scenes! {
    a_held_upgrade_is_rolled_back_and_then_finished
    a_switch_that_was_cut_off_is_not_repeated_after_a_rollback
    a_new_cluster_is_not_held
    a_forgotten_session_does_not_stop_a_switch
}

const CONTROLLER: u64 = 0;
/// Only the first three nodes have a replica of the controller.
const NODES: usize = 4;
const LAST: usize = NODES - 1;
/// Many times as long as an automatic switch takes.
const LONG_US: u64 = 3 * SECOND;

/// Only the last node holds upgrades.
fn start(seed: u64, release: u16) -> Result<World, Violation> {
    start_with(Setup::new(NODES as u64).seed(seed).log_entries(8), release)
}

fn start_with(mut setup: Setup, release: u16) -> Result<World, Violation> {
    setup.plan.upgrade = Some(UpgradePlan {
        holders: vec![LAST],
        ..UpgradePlan::from_version(release)
    });
    let mut world = setup.start();
    world.set_release(release);
    world.wait_until("all nodes start", 10 * SECOND, |world| all_have(world, release))?;
    Ok(world)
}

fn all_have(world: &World, version: u16) -> bool {
    (0..NODES).all(|node| world.cluster_version(node) == Some(version))
}

fn restart(world: &mut World, node: usize, release: u16) -> Result<(), Violation> {
    world.restart_with_release(node, release);
    world.run_for(600 * MILLISECOND)
}

/// Restarts all nodes one by one. Each misses enough writes to need a snapshot.
fn restart_all(world: &mut World, release: u16, written: &mut usize) -> Result<(), Violation> {
    let client = world.client("writer");
    for node in 0..NODES {
        world.crash(node);
        for _ in 0..20 {
            let put = Call::put(format!("key {written}"), "value").retry(Retry::Always);
            assert!(
                world
                    .ask(client, put.attempt_ms(300).within_ms(20_000))?
                    .is_done()
            );
            *written += 1;
        }
        restart(world, node, release)?;
    }
    Ok(())
}

fn check_held(world: &mut World) -> Result<(), Violation> {
    world.run_for(LONG_US)?;
    world.wait_until("a held upgrade keeps the cluster's version", 0, |world| {
        all_have(world, OLD)
    })?;
    Ok(())
}

fn a_held_upgrade_is_rolled_back_and_then_finished(seed: u64) -> Result<(), Violation> {
    let (mut world, mut written) = (start(seed, OLD)?, 0);
    for release in [NEW, OLD, NEW] {
        restart_all(&mut world, release, &mut written)?;
        check_held(&mut world)?;
    }
    assert!((0..NODES).all(|node| world.is_upgrade_held(node)));

    // Node 2 has announced the newer version, and goes back. Then it is down.
    restart(&mut world, 1, OLD)?;
    world.transfer_leader(CONTROLLER, 0)?;
    world.run_for(100 * MILLISECOND)?;
    let mut obstacles = UpgradeObstacles::default();
    obstacles.older.push(StoreId(2));
    assert_eq!(world.ask_to_finish_upgrade(0).as_ref(), Some(&obstacles));
    check_held(&mut world)?;
    world.crash(1);
    world.run_for(SECOND)?;
    std::mem::swap(&mut obstacles.older, &mut obstacles.absent);
    assert_eq!(world.ask_to_finish_upgrade(0), Some(obstacles));
    // The refused requests are forgotten.
    restart(&mut world, 1, NEW)?;
    check_held(&mut world)?;

    let leader = world.await_leader(CONTROLLER)?;
    assert_eq!(
        world.ask_to_finish_upgrade(leader),
        Some(UpgradeObstacles::default())
    );
    world.run_for(200 * MILLISECOND)?;
    assert_eq!(world.ask_to_finish_upgrade(LAST), None);
    world.wait_until("a finished upgrade reaches all stores", SECOND, |world| {
        all_have(world, NEW)
    })?;
    restart(&mut world, LAST, NEW)?;
    assert!(all_have(&world, NEW) && !world.is_upgrade_held(LAST));

    let client = world.client("reader");
    for nth in 0..written {
        let found = world.ask(client, Call::get(format!("key {nth}")).within_ms(20_000))?;
        assert!(
            found.bytes().is_some_and(|value| value.starts_with(b"value")),
            "key {nth}"
        );
    }
    Ok(())
}

/// The leader accepts the request, but reaches nobody. The operator sees that the upgrade is still held, and rolls back.
fn a_switch_that_was_cut_off_is_not_repeated_after_a_rollback(seed: u64) -> Result<(), Violation> {
    let mut world = start(seed, OLD)?;
    for node in 0..NODES {
        restart(&mut world, node, NEW)?;
    }
    check_held(&mut world)?;
    let leader = world.await_leader(CONTROLLER)?;
    world.isolate(leader);
    assert_eq!(
        world.ask_to_finish_upgrade(leader),
        Some(UpgradeObstacles::default())
    );
    check_held(&mut world)?;
    restart(&mut world, (leader + 1) % 3, OLD)?;
    world.rejoin(leader);
    check_held(&mut world)?;
    check_held(&mut world)
}

/// The controller keeps one session, so the later registrations push out that of its leader.
fn a_forgotten_session_does_not_stop_a_switch(seed: u64) -> Result<(), Violation> {
    let mut setup = Setup::new(NODES as u64).seed(seed);
    setup.plan.store.sessions_max = 1;
    let mut world = start_with(setup, OLD)?;
    for node in 0..NODES {
        restart(&mut world, node, NEW)?;
    }
    world.transfer_leader(CONTROLLER, 0)?;
    check_held(&mut world)?;
    assert_eq!(world.ask_to_finish_upgrade(0), Some(UpgradeObstacles::default()));
    world.wait_until("one request finishes an upgrade", SECOND, |world| {
        world.cluster_version(0) == Some(NEW)
    })?;
    Ok(())
}

fn a_new_cluster_is_not_held(seed: u64) -> Result<(), Violation> {
    let world = start(seed, NEW)?;
    assert!(!world.is_upgrade_held(LAST));
    Ok(())
}

//! Scripted tests of slow and full disks (rules H): shards stay available, no acknowledged write is lost, and the node
//! recovers by itself.
//!
//! The rules are listed in `docs/internals/rules.md`. Ids such as X-07 refer to `docs/internals/scenarios.md`.

use quorate_sim::{Options, Plan, Profile, World};
use quorate_testing::effort;

const SECOND: u64 = 1_000_000;
const SHARD: usize = 1;

/// Three nodes and one data shard without faults, and clients that mostly write.
fn plan() -> Plan {
    let options = Options {
        nodes: Some(3),
        shards: Some(1),
        ..Options::short()
    };
    let mut plan = Plan::derive(1, Profile::Calm, &options);
    plan.load.clients = 4;
    plan.load.think_us_max = 10_000;
    plan.load.read_percent = 20;
    plan.store.tick_us = 20_000;
    plan.store.election_ticks = 10;
    plan.store.heartbeat_ticks = 2;
    plan.store.leases = true;
    plan.store.requests_max = 1_000;
    plan.store.log_retention_entries = 50;
    plan.store.log_retention_bytes = 8_000;
    plan.store.durable_every_bytes = 4_000;
    plan.store.low_space_bytes = 64_000;
    plan.log.segment_bytes = 8_192;
    plan.disk.durable_us_max = 20_000;
    plan
}

/// the leader's disk stalls for 10 s while its network works, so its heartbeats prevent an election. It gives up
/// its leadership within two election timeouts, and does not regain it while the disk is stalled.
#[test]
fn x_07_leadership_leaves_a_store_whose_disk_stalls() {
    for seed in 0..effort(2, 10) {
        let mut world = World::new(seed, plan(), None);
        world.run_until(4 * SECOND).unwrap();
        let timeout_us = plan().store.election_timeout_us();
        let leader = world
            .leader_of(1)
            .expect("four seconds are enough for an election");
        world.stall_disk(leader, 10 * SECOND);
        let stalled_at = world.now_us();
        while world.leader_of(1).is_none_or(|now| now == leader) {
            assert!(
                world.now_us() < stalled_at + 2 * timeout_us,
                "seed {seed}: node {leader} leads {} us after its disk stalled",
                world.now_us() - stalled_at
            );
            let now = world.now_us();
            world.run_until(now + timeout_us / 100).unwrap();
        }
        let done = world.outcomes().writes_done;
        while world.now_us() < stalled_at + 9 * SECOND {
            let now = world.now_us();
            world.run_until(now + SECOND / 4).unwrap();
            assert_ne!(world.leader_of(1), Some(leader), "seed {seed}");
        }
        assert!(
            world.outcomes().writes_done > done + 500,
            "seed {seed}: the others serve meanwhile: {:?}",
            world.outcomes()
        );
        world.heal_and_check().unwrap();
        assert_eq!(world.counts().deaths, 0);
    }
}

/// the leader's disk fills up, and later has space again. The node transfers its leadership, continues as a
/// follower, and compacts its log. When the other follower stops, the quorum needs the full store, so writes are
/// refused but reads are not. Writes resume once there is space, without a restart.
#[test]
fn x_08_a_store_that_is_nearly_full_leads_nothing_and_resumes_by_itself() {
    // What is left must hold what clients write until the log is collected, and one transaction may have 8 KiB.
    let mut plan = plan();
    plan.store.low_space_bytes = 400_000;
    for seed in 0..effort(2, 10) {
        let mut world = World::new(seed, plan.clone(), None);
        world.run_until(4 * SECOND).unwrap();
        let full = world
            .leader_of(1)
            .expect("four seconds are enough for an election");
        let base = world.status(full)[SHARD].log_base;
        world.set_space_left(full, 200_000);
        world.run_until(6 * SECOND).unwrap();
        let leader = world.leader_of(1).expect("two are not full");
        assert_ne!(leader, full, "seed {seed}");
        let done = world.outcomes().writes_done;
        world.run_until(8 * SECOND).unwrap();
        assert!(
            world.outcomes().writes_done > done + 100,
            "seed {seed}: two are not full"
        );
        let status = &world.status(full)[SHARD];
        assert!(
            status.log_base > base,
            "seed {seed}: the full store collects its log"
        );
        assert!(
            status.last.0 + 200 > world.status(leader)[SHARD].last.0,
            "seed {seed}: and appends"
        );

        let other = 3 - full - leader;
        world.crash(other);
        // Clients give up what was under way then, some only after five seconds.
        world.run_until(14 * SECOND).unwrap();
        let before = world.outcomes();
        world.run_until(17 * SECOND).unwrap();
        let after = world.outcomes();
        let (done, refused) = (
            after.writes_done - before.writes_done,
            after.refused - before.refused,
        );
        assert!(
            done > 0 && refused > 100 && refused > 2 * done,
            "seed {seed}: the quorum needs the full store, so only deletes and deadlines: {done} done, {refused} refused"
        );
        assert_eq!(
            after.unknown, before.unknown,
            "seed {seed}: a refused write was not applied"
        );
        assert!(
            after.reads_done > before.reads_done + 100,
            "seed {seed}: {after:?}"
        );

        world.set_space_left(full, 1_000_000);
        world.run_until(20 * SECOND).unwrap();
        assert!(
            world.outcomes().writes_done > after.writes_done + 100,
            "seed {seed}: writes resume: {:?}",
            world.outcomes()
        );
        world.start_node(other);
        world.heal_and_check().unwrap();
        assert_eq!(world.counts().deaths, 1, "the one that was held down");
    }
}

/// A node whose engine makes nothing durable for 30 s reports a stall until that ends. No other node does.
#[test]
fn a_state_engine_that_stands_still_is_told_of() {
    for seed in 0..effort(1, 4) {
        let mut world = World::new(seed, plan(), None);
        world.run_until(4 * SECOND).unwrap();
        world.stall_disk(1, 45 * SECOND);
        let stalled = |world: &World| [0, 1, 2].map(|node| world.engine_stalled_us(node).is_some());
        world.run_until(30 * SECOND).unwrap();
        assert_eq!(stalled(&world), [false; 3], "seed {seed}: that may happen");
        world.run_until(45 * SECOND).unwrap();
        assert_eq!(stalled(&world), [false, true, false], "seed {seed}");
        world.run_until(55 * SECOND).unwrap();
        assert_eq!(stalled(&world), [false; 3], "seed {seed}: it goes on");
        world.heal_and_check().unwrap();
    }
}

/// The flush of a large spill takes long with a good disk.
#[test]
fn a_long_flush_that_gets_on_is_no_stall() {
    let mut world = World::new(0, plan(), None);
    world.run_until(4 * SECOND).unwrap();
    world.lengthen_flushes(1, 45 * SECOND);
    for second in 5..50 {
        world.run_until(second * SECOND).unwrap();
        assert_eq!(world.engine_stalled_us(1), None, "at {second} s");
    }
}

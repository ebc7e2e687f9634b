//! Scripted faults under the random workload: basic properties, and regression tests for bugs that seeds have found.
//!
//! Codes such as P1 name rules in `docs/internals/rules.md`.

use quorate_sim::{Options, Plan, Profile, World};
use quorate_store::rsm::Policy;
use quorate_testing::effort;

/// Three nodes and one data shard without random faults.
fn plan() -> Plan {
    let options = Options {
        nodes: Some(3),
        shards: Some(1),
        ..Options::short()
    };
    let mut plan = Plan::derive(1, Profile::Calm, &options);
    plan.load.clients = 4;
    plan.load.think_us_max = 10_000;
    plan.load.read_percent = 30;
    plan.store.tick_us = 20_000;
    plan.store.election_ticks = 10;
    plan.store.heartbeat_ticks = 2;
    plan.store.leases = true;
    plan.store.requests_max = 1_000;
    plan.store.log_retention_entries = 20;
    plan.store.log_retention_bytes = 4_000;
    plan.store.durable_every_bytes = 1_000;
    plan.store.snapshot_chunk_bytes = 256;
    plan.disk.durable_us_max = 2_000;
    plan
}

const SECOND: u64 = 1_000_000;

#[test]
fn a_follower_stopped_while_the_log_is_compacted_past_it_comes_back_through_a_snapshot() {
    let mut world = World::new(11, plan(), None);
    world.run_until(2 * SECOND).unwrap();
    let leader = world
        .leader_of(1)
        .expect("two seconds are enough for an election");
    let follower = (leader + 1) % 3;
    let stopped_at = world.status(follower)[1].last;
    world.crash(follower);
    world.run_until(6 * SECOND).unwrap();
    let leader = world.leader_of(1).expect("two of three are up");
    assert!(
        world.status(leader)[1].log_base > stopped_at,
        "the log is compacted past the follower"
    );
    world.start_node(follower);
    world.run_until(8 * SECOND).unwrap();
    assert!(world.counts().snapshots > 0, "{:?}", world.counts());
    world.heal_and_check().unwrap();
    let (applied, digest) = world.content(leader, 1).unwrap().expect("it is up");
    println!("content of shard 1 at {applied}: {digest:016x} on the leader");
    assert_eq!(
        world.content(follower, 1).unwrap(),
        Some((applied, digest)),
        "on the follower"
    );
}

#[test]
fn power_loss_everywhere_at_once_loses_nothing_that_was_acknowledged() {
    for seed in 0..effort(5, 20) {
        let mut world = World::new(seed, plan(), None);
        for round in 1..=5 {
            world.run_until(round * SECOND).unwrap();
            world.power_loss_everywhere();
        }
        world.heal_and_check().unwrap();
        assert!(
            world.outcomes().writes_done > 50,
            "seed {seed}: {:?}",
            world.outcomes()
        );
    }
}

/// Regression test (seed 8 of `calm`, one node): a read whose index was already applied when the quorum confirmed it
/// waited for its shard's next write, possibly forever. Leases hid this on larger clusters. A read must be answered in
/// the turn that confirms it.
#[test]
fn a_confirmed_read_does_not_wait_for_a_later_write() {
    for nodes in [1, 3] {
        let mut plan = Plan {
            nodes,
            first: nodes,
            ..plan()
        };
        plan.store.leases = false;
        plan.load.read_percent = 100;
        let mut world = World::new(5, plan, None);
        world.run_until(5 * SECOND).unwrap();
        let outcomes = world.outcomes();
        assert!(outcomes.reads_done > 500, "{nodes} nodes: {outcomes:?}");
    }
}

/// Regression test (seed 1 of `crashy`): a killed process left engine writes in the page cache. The next process took
/// them for durable and compacted the log. After a power loss the engine fell back to before the log's start, and the
/// node could not start. Opening a store must make the engine durable first (P1).
#[test]
fn power_loss_after_a_kill_leaves_no_gap_between_engine_and_log() {
    for seed in 0..effort(5, 20) {
        let mut plan = plan();
        // Nothing becomes durable in time by itself.
        plan.disk.durable_us_max = 2 * SECOND;
        plan.down_us_max = 20_000;
        let mut world = World::new(seed, plan, None);
        world.run_until(2 * SECOND).unwrap();
        for round in 0..4 {
            let now = world.now_us();
            world.crash(round % 3);
            world.start_node(round % 3);
            world.run_until(now + SECOND / 2).unwrap();
            world.power_loss_everywhere();
            world.run_until(now + SECOND).unwrap();
        }
        world.heal_and_check().unwrap();
    }
}

/// Regression test (seed 247 of `everything`): a node forwarded an append, restarted, and forwarded another with the
/// same request number. The leader's late answer to the first acknowledged the second, which nobody had applied. Each
/// process must start its numbers at a different value.
#[test]
fn an_answer_to_an_earlier_process_is_not_taken_for_one_to_this() {
    for seed in 0..effort(5, 20) {
        let mut plan = plan();
        plan.load.clients = 8;
        plan.load.read_percent = 0;
        plan.disk.sync_us_min = 60_000;
        plan.disk.sync_us_max = 120_000;
        plan.down_us_max = 2_000;
        let mut world = World::new(seed, plan, None);
        world.run_until(2 * SECOND).unwrap();
        for round in 0..20 {
            let now = world.now_us();
            let leader = world.leader_of(1).unwrap_or(0);
            world.crash((leader + 1 + round % 2) % 3);
            world.start_node((leader + 1 + round % 2) % 3);
            world.run_until(now + SECOND / 5).unwrap();
        }
        world.heal_and_check().unwrap();
    }
}

/// L2: a follower that restarts has forgotten that it acknowledged the leader's lease. It must refuse to vote for an
/// election timeout. Otherwise a third node that is cut off from the leader wins at once, and the old leader serves
/// stale reads.
#[test]
fn a_follower_that_restarts_does_not_vote_while_a_lease_may_run() {
    for seed in 0..effort(5, 20) {
        let mut plan = plan();
        plan.store.spread_leaders = false;
        // Without writes the node that does not hear the leader has all entries and can win.
        plan.load.read_percent = 100;
        let mut world = World::new(seed, plan, None);
        world.run_until(2 * SECOND).unwrap();
        for _ in 0..6 {
            let now = world.now_us();
            let Some(leader) = world.leader_of(1) else {
                continue;
            };
            let (deaf, restarted) = ((leader + 1) % 3, (leader + 2) % 3);
            world.cut_link(leader, deaf, SECOND);
            world.run_until(now + SECOND / 2).unwrap();
            world.crash(restarted);
            world.start_node(restarted);
            world.run_until(now + 2 * SECOND).unwrap();
        }
        world.heal_and_check().unwrap();
    }
}

/// The schedulers can give a database its own shard in a run that has no such fault. The workload must then keep SWAPDB,
/// MOVE and COPY from the coordinator all the same, or the replay of the logs misses their effect.
#[test]
fn writes_are_checked_after_the_schedulers_have_moved_a_database() {
    for seed in 0..effort(1, 5) {
        let mut plan = plan();
        plan.load.clients = 12;
        plan.store.split_bytes = 1 << 30;
        plan.store.schedule = Some(Policy {
            round_us: 100_000,
            load_window_us: 300_000,
            busy_us: 100,
            dedicate_shards: true,
            ..Policy::default()
        });
        let mut world = World::new(seed, plan, None);
        let has_moved = |world: &World| world.counts().coverage.database_splits > 0;
        world
            .wait_until("a database moves", 20 * SECOND, has_moved)
            .unwrap();
        world.run_until(world.now_us() + 3 * SECOND).unwrap();
        world.heal_and_check().unwrap();
    }
}

/// This seed draws a window that holds a single write. Four neighbors would keep that full, and leave the crowd's scripts a
/// twentieth of the shard's time.
#[test]
fn the_neighbors_of_a_crowd_do_not_fill_a_tight_window() {
    if let Err(failure) = quorate_sim::run(1_798_989_512_912_710, Profile::Overload, &Options::default()) {
        panic!("{failure}");
    }
}

/// While the sweeps of a shard waited for a lock, nobody wrote to it, so their quota doubled three times. They then filled
/// the log with eleven windows of work, and a GET waited for all of it.
#[test]
fn a_neighbor_does_not_wait_for_a_long_cycle_of_sweeps() {
    if let Err(failure) = quorate_sim::run(1_799_030_249_295_114, Profile::Overload, &Options::default()) {
        panic!("{failure}");
    }
}

/// The first command across shards needs a coordinator. The controller refused to create its shard while some split had not
/// been reported by both halves, and with this seed that lasted until the command had timed out.
#[test]
fn the_first_coordinator_is_created_while_shards_split() {
    if let Err(failure) = quorate_sim::run(1_799_063_107_604_323, Profile::Overload, &Options::default()) {
        panic!("{failure}");
    }
}

/// A request for timestamps waited for its round, and then went to the controller's leader with all the time of its limit.
/// It made progress there, and so ended later than the client's own deadline.
#[test]
fn the_wait_for_a_round_of_timestamps_counts_towards_the_limit_of_a_request() {
    if let Err(failure) = quorate_sim::run(1_799_078_525_605_672, Profile::Ordered, &Options::default()) {
        panic!("{failure}");
    }
}

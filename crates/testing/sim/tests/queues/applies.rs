//! Scripted tests of what happens while a background job applies a long entry (rules A).
//!
//! `Scene` is a simulated cluster, by default of three nodes and one data shard, which `nodes[0]` leads at first.
//! `ask` sends a command to a node and checks the reply. The rules are listed in `docs/internals/rules.md`.

use quorate_redis_shard::Notice;
use quorate_sim::script::{Call, Ticket};
use quorate_sim::{SECOND, Setup, Violation};

use super::scene::{ELECTED_US, SOON_US, Scene};

scenes! {
    a_long_entry_holds_up_only_the_later_entries_of_its_shard
    a_power_loss_leaves_all_of_a_long_entry_or_none
    the_leader_changes_and_sends_a_snapshot_during_a_long_entry
    watches_waits_and_caches_that_begin_during_a_long_entry_hear_of_it
    collections_before_in_and_behind_a_long_entry_stay_apart
}

/// Ten election timeouts.
const LONG_US: u64 = 2 * SECOND;

/// A short entry that has already written something when it turns out to be expensive.
const LONG: [&str; 3] = ["incr {t}first", "sunionstore {t}copy {t}big", "rpush {t}last x"];

fn sadd(key: &str, count: usize) -> String {
    (0..count).fold(format!("sadd {key}"), |line, n| format!("{line} {key}{n}"))
}

fn begin(setup: Setup, seed: u64) -> Result<Scene, Violation> {
    let mut scene = Scene::of(setup.work_rows(400), seed)?;
    scene.ask(scene.nodes[0], &sadd("{t}big", 600), "600")?;
    scene.world.run_for(SOON_US)?;
    Ok(scene)
}

impl Scene {
    /// Sends a transaction whose application takes `takes_us`, and returns when all replicas have begun it.
    fn begin_long(&mut self, node: usize, lines: &[&str], takes_us: u64) -> Result<Ticket, Violation> {
        self.world.set_job_us(takes_us);
        let commands = self.commands(lines);
        let ticket = self.world.send(node, commands);
        self.world.run_for(SOON_US)?;
        self.world.set_job_us(100);
        assert!(
            self.world.outcome(ticket).is_none(),
            "a long entry is left to a job"
        );
        Ok(ticket)
    }

    /// Asserts that the first and the last command of the long entry each ran `count` times.
    fn expect_runs(&mut self, node: usize, count: u64) -> Result<(), Violation> {
        let first = if count == 0 {
            "nil".into()
        } else {
            count.to_string()
        };
        self.ask(node, "get {t}first", &first)?;
        self.ask(node, "llen {t}last", &count.to_string())
    }

    fn elections(&self) -> u64 {
        (0..3)
            .filter_map(|node| self.world.counters(node))
            .map(|counters| counters.elections)
            .sum()
    }
}

fn a_long_entry_holds_up_only_the_later_entries_of_its_shard(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(Setup::new(3), seed)?;
    // The two shards share a space.
    scene.split()?;
    scene.world.run_for(SECOND)?;
    let elsewhere = if scene.database == 0 { "b" } else { "{t}b" };
    let ([leader, gateway, _], elections) = (scene.nodes, scene.elections());
    let long = scene.begin_long(gateway, &LONG, LONG_US)?;
    let later = scene.send(leader, "incr {t}first");
    let client = scene.world.client("bystander");
    // Reads of the entry's keys wait for it only briefly, and then see none of it.
    scene.expect_runs(gateway, 0)?;
    for node in (0..3).cycle().take(9) {
        let put = Call::put(elsewhere, node.to_string()).via(node).within_ms(20);
        assert!(
            scene.world.ask(client, put)?.is_done(),
            "other shards do not wait"
        );
        let other_key = scene.send(node, "get {t}other");
        scene.expect(other_key, SOON_US, "nil")?;
        scene.world.run_for(SOON_US)?;
    }
    assert!(scene.world.outcome(later).is_none(), "later entries wait");
    scene.expect(long, LONG_US, "1 600 1")?;
    scene.expect(later, SOON_US, "2")?;
    assert_eq!(scene.elections(), elections);
    scene.end()
}

fn a_power_loss_leaves_all_of_a_long_entry_or_none(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(Setup::new(3), seed)?;
    for round in 1..=3 {
        // Through another node the write would have a session, which would hide a second execution.
        let leader = scene.world.await_leader(1)?;
        let long = scene.begin_long(leader, &LONG, 2 * SOON_US)?;
        // In the middle of the jobs, or when the leader has the rows and they are not durable.
        if round % 3 != 1 {
            scene.expect(long, LONG_US, &format!("{round} 600 {round}"))?;
        }
        (0..3).for_each(|node| scene.world.crash_power(node));
        scene.world.start_all();
        let leader = scene.world.await_leader(1)?;
        scene.expect_runs(leader, round)?;
        scene.world.await_equal(1, ELECTED_US)?;
    }
    scene.end()
}

fn the_leader_changes_and_sends_a_snapshot_during_a_long_entry(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(Setup::new(3).log_entries(4), seed)?;
    let [old, new, restarted] = scene.nodes;
    let long = scene.begin_long(old, &LONG, 2 * LONG_US)?;
    // After a restart the others are quick, and leave the old leader and its job behind.
    scene.world.isolate(old);
    for node in [new, restarted] {
        scene.world.crash(node);
        scene.world.start_node(node);
    }
    scene.world.run_for(SECOND)?;
    scene.expect_runs(new, 1)?;
    for count in 2..20 {
        scene.ask(new, "incr {t}first", &count.to_string())?;
    }
    scene.world.run_for(SOON_US)?;
    scene.world.rejoin(old);
    let installed = |scene: &Scene| scene.world.counters(old).map_or(0, |all| all.snapshots_installed);
    scene.world.run_for(SECOND)?;
    let before = installed(&scene);
    scene
        .world
        .wait_until("a write ends", 2 * LONG_US, |world| world.outcome(long).is_some())?;
    scene.world.await_equal(1, 2 * ELECTED_US)?;
    scene.world.transfer_leader(1, old)?;
    assert!(installed(&scene) > before, "the snapshot waits for the job");
    scene.ask(old, "get {t}first", "19")?;
    scene.end()
}

fn watches_waits_and_caches_that_begin_during_a_long_entry_hear_of_it(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(Setup::new(3), seed)?;
    let [leader, other, _] = scene.nodes;
    // No comparison of values can tell that this key is written.
    let lines = [&LONG[..], &["set {t}n 1", "del {t}n"]].concat();
    let long = scene.begin_long(leader, &lines, 5 * SOON_US)?;
    let written = scene.watch_all(vec!["{t}n".into()])?;
    let untouched = scene.watch_all(vec!["{t}m".into()])?;
    scene.world.track(other, true);
    scene.confirm(other)?;
    scene.world.take_notices(other);
    scene.expect(long, LONG_US, "1 600 1 OK 1")?;
    scene.world.run_for(SOON_US)?;
    let names_it = |notice: &Notice| matches!(notice, Notice::KeysChanged { keys, .. } if keys.iter().any(|key| key == "{t}copy"));
    assert!(
        scene.world.take_notices(other).iter().any(names_it),
        "what has changed is invalidated"
    );
    for (watched, reply) in [(written, "nil"), (untouched, "OK")] {
        let transaction = scene.guarded(&watched, "set {t}ran 1");
        let ticket = scene.world.send(leader, transaction);
        scene.expect(ticket, SOON_US, reply)?;
    }
    scene.ask(leader, "del {t}last", "1")?;
    let blocked = scene.block(other, "blpop {t}last 0")?;
    scene.begin_long(leader, &LONG, 2 * SOON_US)?;
    scene.expect(blocked, 2 * SOON_US, "{t}last x")?;
    scene.end()
}

/// Each collection takes a generation from a counter that the replica also keeps in memory.
fn collections_before_in_and_behind_a_long_entry_stay_apart(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(Setup::new(3), seed)?;
    let leader = scene.nodes[0];
    let lines = [&sadd("{t}in", 200), LONG[1]];
    let long = scene.begin_long(leader, &lines, 5 * SOON_US)?;
    scene.expect(long, LONG_US, "200 600")?;
    scene.ask(leader, &sadd("{t}behind", 200), "200")?;
    scene.ask(leader, "sismember {t}behind {t}in0", "0")?;
    scene.ask(leader, "sismember {t}behind {t}big0", "0")?;
    scene.end()
}

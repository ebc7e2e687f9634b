//! Scripted tests of the expiry of hash fields under clock faults, splits and snapshots (rules T).
//!
//! `Scene` is a simulated cluster, by default of three nodes and one data shard, which `nodes[0]` leads at first.
//! `ask` sends a command to a node and checks the reply. The rules are listed in `docs/internals/rules.md`.

use quorate_model_redis::KeyEvents;
use quorate_proto::{Topic, TopicKind};
use quorate_sim::script::MILLISECOND;
use quorate_sim::{SECOND, Setup, Violation};

use super::scene::{SOON_US, Scene};

const HOUR_MS: i64 = 3_600_000;

scenes! {
    a_field_that_was_seen_expired_stays_so_under_a_slower_clock
    a_sweep_does_not_believe_a_clock_that_has_jumped
    a_read_ends_although_a_field_expires_in_every_millisecond
    an_expired_field_breaks_a_watch
    fields_that_nobody_reads_expire_after_a_split_and_a_snapshot
}

impl Scene {
    /// Sets the fields of `{t}h` from 0 on.
    fn set_fields(&mut self, count: usize, left_ms: u64) -> Result<(), Violation> {
        let pairs = Vec::from_iter((0..count).map(|field| format!("{field} v"))).join(" ");
        self.ask(
            self.nodes[0],
            &format!("hsetex {{t}}h px {left_ms} fields {count} {pairs}"),
            "1",
        )
    }
}

fn a_field_that_was_seen_expired_stays_so_under_a_slower_clock(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let [leader, next, _] = scene.nodes;
    scene.ask(leader, "hset {t}h stays v", "1")?;
    for (line, reply) in [
        ("hget {t}h 99", "nil"),
        ("hlen {t}h", "1"),
        ("hdel {t}h 99", "0"),
        ("eval return redis.call('httl', '{t}h', 'fields', 1, 99)", "-2"),
        ("lset {t}h 0 v", "WRONGTYPE"),
    ] {
        scene.set_fields(200, 600_000)?;
        scene.world.jump_wall_clock(leader, HOUR_MS);
        scene.ask(leader, line, reply)?;
        scene.world.jump_wall_clock(leader, -HOUR_MS);
        scene.ask(leader, "hmget {t}h 99 stays", "nil v")?;
    }
    scene.world.transfer_leader(1, next)?;
    scene.ask(next, "hgetall {t}h", "stays v")?;
    scene.end()
}

fn a_sweep_does_not_believe_a_clock_that_has_jumped(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let [leader, ..] = scene.nodes;
    scene.set_fields(2, 600_000)?;
    scene.ask(leader, "hpexpire {t}h 200 fields 1 0", "1")?;
    scene.world.jump_wall_clock(leader, HOUR_MS);
    scene.world.run_for(2 * SECOND)?;
    scene.world.jump_wall_clock(leader, -HOUR_MS);
    scene.ask(leader, "hkeys {t}h", "1")?;
    scene.end()
}

fn a_read_ends_although_a_field_expires_in_every_millisecond(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let [leader, ..] = scene.nodes;
    let lines = Vec::from_iter((1..=600).map(|ms| format!("hsetex {{t}}h px {ms} fields 1 {ms} v")));
    let commands = scene.commands(&Vec::from_iter(lines.iter().map(String::as_str)));
    let ticket = scene.world.send(leader, commands);
    scene.reply(ticket, SOON_US)?;
    for node in scene.nodes {
        scene.world.slow_disk(node, 10, SECOND);
    }
    scene.world.run_for(5 * MILLISECOND)?;
    let ticket = scene.send(leader, "type {t}h");
    scene.expect(ticket, 3 * SOON_US, "hash")?;
    scene.end()
}

fn an_expired_field_breaks_a_watch(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let [leader, ..] = scene.nodes;
    scene.ask(leader, "hset {t}h stays v", "1")?;
    scene.set_fields(1, 600_000)?;
    for (jump_ms, reply) in [(0, "OK"), (HOUR_MS, "nil")] {
        let watched = scene.watch_all(vec!["{t}h".into()])?;
        scene.world.jump_wall_clock(leader, jump_ms);
        let commands = scene.guarded(&watched, "set {t}ran 1");
        let ticket = scene.world.send(leader, commands);
        scene.expect(ticket, SOON_US, reply)?;
    }
    scene.world.jump_wall_clock(leader, -HOUR_MS);
    scene.end()
}

fn fields_that_nobody_reads_expire_after_a_split_and_a_snapshot(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::of(Setup::new(3).log_entries(8), seed)?;
    let [leader, _, late] = scene.nodes;
    scene.world.crash(late);
    scene.set_fields(1500, 8000)?;
    for _ in 0..40 {
        scene.ask(leader, "hsetex {t}h px 10000 fields 1 last v", "1")?;
    }
    scene.ask(leader, "rename {t}h {t}g", "OK")?;
    scene.world.run_for(2 * SECOND)?;
    scene.world.start_node(late);
    scene.world.await_equal(1, 3 * SECOND)?;
    scene.split()?;
    let topic = Topic {
        kind: TopicKind::Pattern,
        name: "__keyspace@*".into(),
    };
    scene.world.subscribe(leader, topic, 1);
    scene
        .world
        .set_key_events(leader, KeyEvents::parse(b"Khg").unwrap_or_default());
    // hexpired for the many and for the last one, and del.
    scene
        .world
        .wait_until("fields expire unread", 15 * SECOND, |world| {
            world
                .delivered(leader)
                .iter()
                .flat_map(|entry| &entry.publications)
                .count()
                == 3
        })?;
    scene.ask(late, "exists {t}g", "0")?;
    scene.end()
}

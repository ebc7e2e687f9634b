//! Scripted tests of the conversion of an older release's large keys to their new encodings. At the end of each test,
//! the `structure` oracle looks for old encodings.
//!
//! `Scene` is a simulated cluster, by default of three nodes and one data shard, which `nodes[0]` leads at first.
//! `ask` sends a command to a node and checks the reply.

use bytes::Bytes;
use quorate_model_redis as kv;
use quorate_proto::{CLUSTER_VERSION_MAX, CLUSTER_VERSION_MIN};
use quorate_redis_shard::Notice;
use quorate_sim::script::MILLISECOND;
use quorate_sim::{SECOND, Setup, UpgradePlan, Violation};

use super::scene::{ELECTED_US, SOON_US, Scene};

scenes! {
    a_conversion_survives_a_split_and_its_leader_and_is_not_repeated
    a_conversion_breaks_no_watch_and_hides_no_write
    a_conversion_invalidates_no_cache
    a_key_that_is_renamed_behind_the_walk_is_converted
    lists_and_streams_are_used_while_they_are_packed
    chunks_go_with_their_strings
}

/// A cluster that stores keys as the first releases did, with `strings` long strings.
fn begin(seed: u64, strings: u64) -> Result<Scene, Violation> {
    let mut setup = Setup::new(3).seed(seed);
    setup.plan.upgrade = Some(UpgradePlan {
        has_old_data: true,
        ..UpgradePlan::from_version(CLUSTER_VERSION_MIN)
    });
    let mut world = setup.start();
    world.set_release(CLUSTER_VERSION_MIN);
    let mut scene = Scene::in_world(world, seed)?;
    for nth in 0..strings {
        scene.ask(
            scene.nodes[0],
            &format!("setrange {{t}}{nth} 70000 {nth:02}"),
            "70002",
        )?;
    }
    assert!(!scene.world.is_converted(), "an old cluster converts nothing");
    Ok(scene)
}

/// Restarts all nodes with the newest release, the leader last. Returns as soon as the conversion may begin.
fn upgrade(scene: &mut Scene) -> Result<(), Violation> {
    scene.world.set_release(CLUSTER_VERSION_MAX);
    for node in [scene.nodes[1], scene.nodes[2]] {
        scene.world.restart_with_release(node, CLUSTER_VERSION_MAX);
        scene.world.run_for(600 * MILLISECOND)?;
    }
    scene.nodes.swap(0, 1);
    scene.world.transfer_leader(1, scene.nodes[0])?;
    scene
        .world
        .restart_with_release(scene.nodes[1], CLUSTER_VERSION_MAX);
    Ok(())
}

fn await_end(scene: &mut Scene) -> Result<u64, Violation> {
    scene
        .world
        .wait_until("a conversion ends", 20 * SECOND, |world| world.is_converted())
}

/// Adds a sorted set whose conversion takes many steps.
fn add_board(scene: &mut Scene, key: &str) -> Result<(), Violation> {
    let members = Vec::from_iter((0..3000).map(|nth| format!("{nth} m{nth}"))).join(" ");
    scene.ask(scene.nodes[0], &format!("zadd {key} {members}"), "3000")
}

fn a_conversion_survives_a_split_and_its_leader_and_is_not_repeated(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(seed, 4)?;
    add_board(&mut scene, "{t}board")?;
    upgrade(&mut scene)?;
    let [leader, other, _] = scene.nodes;
    scene.world.run_for(30 * MILLISECOND)?;
    scene.split()?;
    assert!(!scene.world.is_converted(), "the conversion is paced");
    scene.world.crash_power(leader);
    scene.ask(other, "append {t}0 !", "70003")?;
    await_end(&mut scene)?;
    for nth in 0..4 {
        scene.ask(
            other,
            &format!("getrange {{t}}{nth} 70000 70001"),
            &format!("{nth:02}"),
        )?;
    }
    scene.ask(other, "zrank {t}board m2900", "2900")?;

    let last = |scene: &Scene| {
        scene
            .world
            .replica(other, 1)
            .map(|replica| replica.applied.0 - replica.term.0)
    };
    scene.world.run_for(SECOND)?;
    let before = last(&scene);
    scene.world.crash_all();
    scene.world.start_all();
    await_end(&mut scene)?;
    scene.world.run_for(SOON_US)?;
    assert!(
        last(&scene) <= before,
        "a restart adds only the first entries of terms"
    );
    scene.end()
}

fn a_conversion_breaks_no_watch_and_hides_no_write(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(seed, 2)?;
    let leader = scene.nodes[0];
    add_board(&mut scene, "{t}board")?;
    let kept = scene.watch_all(vec!["{t}0".into(), "{t}board".into()])?;
    let written = scene.watch_all(vec!["{t}1".into()])?;
    upgrade(&mut scene)?;
    await_end(&mut scene)?;
    scene.ask(leader, "setrange {t}1 0 x", "70002")?;
    for (watched, expected) in [(kept, "OK"), (written, "nil")] {
        let transaction = scene.guarded(&watched, "set {t}ran 1");
        let ticket = scene.world.send(leader, transaction);
        scene.expect(ticket, ELECTED_US, expected)?;
    }
    scene.end()
}

fn a_conversion_invalidates_no_cache(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(seed, 2)?;
    upgrade(&mut scene)?;
    let leader = scene.nodes[0];
    scene.world.track(leader, true);
    assert!(!scene.world.is_converted(), "the conversion is paced");
    scene.confirm(leader)?;
    await_end(&mut scene)?;
    scene.ask(leader, "setbit {t}1 0 1", "0")?;
    scene.world.run_for(SOON_US)?;
    let mut changed: Vec<Bytes> = Vec::new();
    for notice in scene.world.take_notices(leader) {
        if let Notice::KeysChanged { keys, .. } = notice {
            changed.extend(keys.iter().cloned());
        }
    }
    assert!(
        changed == ["{t}1"],
        "only what has changed is invalidated\n{changed:?}"
    );
    scene.end()
}

fn a_key_that_is_renamed_behind_the_walk_is_converted(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(seed, 0)?;
    let mut names = Vec::from_iter((0..40).map(|nth| format!("{{t}}{nth}")));
    names.sort_by_key(|name| std::cmp::Reverse(kv::scan_position(name.as_bytes()).hash));
    add_board(&mut scene, &names[0])?;
    upgrade(&mut scene)?;
    for pair in names.windows(2) {
        scene.ask(scene.nodes[0], &format!("rename {} {}", pair[0], pair[1]), "OK")?;
        scene.world.run_for(5 * MILLISECOND)?;
    }
    await_end(&mut scene)?;
    scene.end()
}

fn lists_and_streams_are_used_while_they_are_packed(seed: u64) -> Result<(), Violation> {
    const LENGTH: usize = 9000;
    let mut scene = begin(seed, 0)?;
    let elements = Vec::from_iter((0..LENGTH).map(|nth| nth.to_string())).join(" ");
    scene.ask(scene.nodes[0], &format!("rpush {{t}}list {elements}"), "9000")?;
    for first in (1..=LENGTH).step_by(100) {
        let add = "redis.call('xadd', '{t}stream', n, 'f', n)";
        let adds = format!("eval for n = {first}, {first} + 99 do {add} end return 1");
        scene.ask(scene.nodes[0], &adds, "1")?;
    }
    upgrade(&mut scene)?;
    for round in 1..=20 {
        let (middle, entries) = (round * 431, LENGTH - 2 * round);
        for (line, reply) in [
            (
                format!("linsert {{t}}list before {middle} new"),
                (LENGTH + 1).to_string(),
            ),
            (format!("lindex {{t}}list {middle}"), "new".into()),
            ("lrem {t}list -1 new".into(), "1".into()),
            (format!("xdel {{t}}stream {middle}"), "1".into()),
            (format!("xtrim {{t}}stream maxlen {entries}"), "1".into()),
        ] {
            scene.ask(scene.nodes[0], &line, &reply)?;
        }
    }
    await_end(&mut scene)?;
    scene.ask(scene.nodes[0], "ltrim {t}list 3000 -1", "OK")?;
    scene.ask(scene.nodes[0], "lpos {t}list 8999", "5999")?;
    scene.ask(scene.nodes[0], "xlen {t}stream", "8960")?;
    scene.end()
}

fn chunks_go_with_their_strings(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    await_end(&mut scene)?;
    let shorter = format!("set {{t}}a {}", "v".repeat(70_000));
    for (line, reply) in [
        ("setrange {t}a 100000 x", "100001"),
        ("copy {t}a {t}b", "1"),
        (shorter.as_str(), "OK"),
        ("setbit {t}far 20000000 1", "0"),
        ("rename {t}b {t}far", "OK"),
        ("eval return redis.call('append', '{t}far', 'y')", "100002"),
        ("getrange {t}far -2 -1", "xy"),
        ("set {t}far short", "OK"),
    ] {
        scene.ask(scene.nodes[1], line, reply)?;
    }
    scene.end()
}

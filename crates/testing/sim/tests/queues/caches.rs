//! Scripted tests of invalidation messages for client-side caching (`CLIENT TRACKING`; rules E6 and E7).
//!
//! `Scene` is a simulated cluster, by default of three nodes and one data shard, which `nodes[0]` leads at first. `ask`
//! sends a command to a node and checks the reply. Codes such as E6 name rules in `docs/internals/rules.md`.

use quorate_proto::{PeerMessage, PubSubMessage};
use quorate_redis_shard::Notice;
use quorate_sim::script::Fate;
use quorate_sim::{SECOND, Violation};

use super::scene::{ELECTED_US, SOON_US, Scene};

scenes! {
    each_change_is_reported_once_and_its_writer_knows_it
    writes_of_one_batch_are_told_apart
    no_cache_stays_stale_after_a_change_of_leader
    no_cache_stays_stale_after_a_lost_report
    no_cache_stays_stale_while_a_leader_is_silent
    no_cache_stays_stale_after_a_split
    nothing_is_sent_when_nobody_tracks
    only_keys_with_the_tracked_prefixes_are_sent
    no_cache_stays_stale_while_a_leader_has_not_heard_of_a_prefix
}

/// A cluster that has finished starting. Until all its connections are up, everything may be invalidated.
fn settled(seed: u64) -> Result<Scene, Violation> {
    let mut scene = Scene::new(seed)?;
    scene.world.run_for(SECOND)?;
    Ok(scene)
}

/// Clients of the second node track keys.
fn begin(seed: u64) -> Result<Scene, Violation> {
    let mut scene = settled(seed)?;
    let node = scene.nodes[1];
    scene.world.track(node, true);
    scene.confirm(node)?;
    scene.world.take_notices(node);
    Ok(scene)
}

/// What the second node has invalidated since the last call. `*` is everything.
fn invalidated(scene: &mut Scene) -> Vec<String> {
    let names = |notice| match notice {
        Notice::KeysChanged { keys, .. } => keys.iter().map(|key| key.escape_ascii().to_string()).collect(),
        Notice::AllChanged => vec!["*".to_owned()],
        Notice::MessagesLost | Notice::KeysRead { .. } => Vec::new(),
    };
    scene
        .world
        .take_notices(scene.nodes[1])
        .into_iter()
        .flat_map(names)
        .collect()
}

fn expect_exactly(scene: &mut Scene, within_us: u64, expected: &[&str]) -> Result<(), Violation> {
    scene.world.run_for(within_us)?;
    let names = invalidated(scene);
    assert!(
        names == expected,
        "what has changed is invalidated, and nothing else\n{names:?}, not {expected:?}"
    );
    Ok(())
}

/// Writes a key that the second node has just read.
fn overwrite(scene: &mut Scene) -> Result<(), Violation> {
    invalidated(scene);
    scene.ask(scene.nodes[0], "set {t}cached new", "OK")
}

fn expect_dropped(scene: &mut Scene) -> Result<(), Violation> {
    scene.world.run_for(SECOND + 2 * SOON_US)?;
    let names = invalidated(scene);
    assert!(
        names.iter().any(|name| name == "*" || name == "{t}cached"),
        "no cache stays stale\n{names:?}"
    );
    Ok(())
}

/// Checks that, once the faults have ended, only changed keys are invalidated.
fn end(mut scene: Scene) -> Result<(), Violation> {
    scene.world.run_for(SECOND)?;
    overwrite(&mut scene)?;
    expect_exactly(&mut scene, SECOND, &["{t}cached"])?;
    scene.end()
}

fn each_change_is_reported_once_and_its_writer_knows_it(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(seed)?;
    let [leader, tracker, other] = scene.nodes;
    // Here any response may overtake a report, and then the writer is not known.
    scene.world.filter(|passing| match passing.message {
        PeerMessage::Response(_) => Fate::Delay(SOON_US / 10),
        _ => Fate::Pass,
    });
    for node in scene.nodes {
        let mut write = scene.commands(&["set {t}a 1"]);
        // The last worker owns this connection, and those of the tracking clients.
        write.connection = 300;
        let ticket = scene.world.send(node, write);
        scene.expect(ticket, SOON_US, "OK")?;
        scene.world.run_for(SOON_US)?;
        let notices = scene.world.take_notices(tracker);
        assert!(
            matches!(notices[..], [Notice::KeysChanged { by, .. }] if by.is_some() == (node == tracker)),
            "what has changed is invalidated, and only its writer may skip that\n{notices:?}"
        );
    }
    scene.ask(other, "setnx {t}a 2", "0")?;
    scene.ask(other, "eval return redis.call('rpush', '{t}b', 1)", "1")?;
    scene.ask(leader, "set {t}c 1 px 500", "OK")?;
    expect_exactly(&mut scene, SOON_US, &["{t}b", "{t}c"])?;
    expect_exactly(&mut scene, ELECTED_US, &["{t}c"])?;
    scene.database = 1;
    for (line, name) in [
        ("set {t}d 1", "{t}d"),
        ("swapdb 1 2", "*"),
        ("swapdb 1 2", "*"),
        ("flushdb", "*"),
    ] {
        scene.ask(other, line, "OK")?;
        expect_exactly(&mut scene, SOON_US, &[name])?;
    }
    // Meanwhile the rows of the flushed keys are removed.
    expect_exactly(&mut scene, ELECTED_US, &[])?;
    scene.end()
}

/// Each write of a batch is reported separately. Otherwise NOLOOP would hide the second write from the client that made
/// the first.
fn writes_of_one_batch_are_told_apart(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(seed)?;
    scene.pipeline(scene.nodes[0], ["incr {t}n"; 8]);
    expect_exactly(&mut scene, SOON_US, &["{t}n"; 8])?;
    scene.end()
}

fn no_cache_stays_stale_after_a_change_of_leader(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(seed)?;
    let [leader, tracker, other] = scene.nodes;
    let mute = scene.meddle((leader, tracker), |_| Fate::Drop);
    overwrite(&mut scene)?;
    // The next leader applies the write as a follower.
    scene.world.run_for(SOON_US)?;
    scene.world.transfer_leader(1, other)?;
    expect_dropped(&mut scene)?;
    scene.world.unfilter(mute);
    end(scene)
}

fn no_cache_stays_stale_after_a_lost_report(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(seed)?;
    let [leader, tracker, _] = scene.nodes;
    for is_followed in [false, true] {
        let lossy = scene.meddle((leader, tracker), |message| match message {
            PubSubMessage::Changed { .. } => Fate::Drop,
            _ => Fate::Pass,
        });
        overwrite(&mut scene)?;
        scene.world.run_for(SOON_US / 10)?;
        scene.world.unfilter(lossy);
        if is_followed {
            scene.ask(leader, "set {t}other 1", "OK")?;
        }
        expect_dropped(&mut scene)?;
    }
    end(scene)
}

fn no_cache_stays_stale_while_a_leader_is_silent(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(seed)?;
    let [leader, tracker, _] = scene.nodes;
    // Reads are still answered, so the cache fills again.
    let mute = scene.meddle((tracker, leader), |_| Fate::Drop);
    for _ in 0..3 {
        overwrite(&mut scene)?;
        expect_dropped(&mut scene)?;
    }
    scene.world.unfilter(mute);
    scene.world.run_for(SECOND)?;
    scene.world.isolate(tracker);
    overwrite(&mut scene)?;
    expect_dropped(&mut scene)?;
    scene.world.rejoin(tracker);
    scene.world.run_for(SECOND)?;
    end(scene)
}

fn no_cache_stays_stale_after_a_split(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(seed)?;
    scene.split()?;
    overwrite(&mut scene)?;
    expect_dropped(&mut scene)?;
    end(scene)
}

fn nothing_is_sent_when_nobody_tracks(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(seed)?;
    let [leader, tracker, _] = scene.nodes;
    scene.world.track(tracker, false);
    scene.world.run_for(ELECTED_US)?;
    scene.meddle((leader, tracker), |message| {
        panic!("nothing is sent when nobody tracks\n{message:?}")
    });
    overwrite(&mut scene)?;
    expect_exactly(&mut scene, SECOND, &[])?;
    scene.end()
}

/// Clients of the second node track the keys that begin with `{t}a`.
fn begin_with_prefix(seed: u64) -> Result<Scene, Violation> {
    let mut scene = settled(seed)?;
    scene.world.track_prefixes(scene.nodes[1], &["{t}a"]);
    scene.confirm(scene.nodes[1])?;
    invalidated(&mut scene);
    Ok(scene)
}

fn only_keys_with_the_tracked_prefixes_are_sent(seed: u64) -> Result<(), Violation> {
    let mut scene = begin_with_prefix(seed)?;
    let [leader, node, _] = scene.nodes;
    for line in ["set {t}b 1", "mset {t}a1 1 {t}b 2", "set {t}b 3"] {
        scene.ask(leader, line, "OK")?;
    }
    expect_exactly(&mut scene, SECOND, &["{t}a1"])?;
    scene.world.track_prefixes(node, &["{t}a", "{t}b"]);
    scene.confirm(node)?;
    scene.ask(leader, "mset {t}b 4 {t}c 4", "OK")?;
    expect_exactly(&mut scene, SECOND, &["{t}b"])?;
    scene.end()
}

/// The leader is late for the confirmation, but not for so long that it counts as silent.
fn no_cache_stays_stale_while_a_leader_has_not_heard_of_a_prefix(seed: u64) -> Result<(), Violation> {
    let mut scene = begin_with_prefix(seed)?;
    let [leader, node, _] = scene.nodes;
    let slow = scene.meddle((node, leader), |_| Fate::Delay(5 * SOON_US));
    scene.world.track_prefixes(node, &["{t}a", "{t}c"]);
    scene.confirm(node)?;
    overwrite(&mut scene)?;
    scene.world.unfilter(slow);
    scene.world.run_for(SECOND)?;
    let names = invalidated(&mut scene);
    assert!(names.contains(&"*".into()), "no cache stays stale\n{names:?}");
    scene.end()
}

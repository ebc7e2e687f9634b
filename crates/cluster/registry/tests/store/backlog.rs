//! Sweeps keep up with any rate of writes, and a burst of garbage holds up nobody for long (T8 in
//! `docs/internals/rules.md`). A *sweep* is a log entry that removes expired keys or the rows of deleted
//! collections.
//!
//! The log finishes its writes only once per tick, so the leader gets through one cycle of sweeps per tick. Only the
//! cycles' quota can then keep the backlog bounded.

use bytes::Bytes;
use quorate_proto::{CLUSTER_VERSION_MAX, Run, Session};
use quorate_request::session_id;
use quorate_store::{Input, StoreOptions};

use super::cluster::Cluster;
use super::scene::{Named, OK, SHARD, Scene, put, scenes};

scenes! {
    expiry_keeps_up_with_writers
    deleted_collections_are_freed_as_fast_as_they_are_made
    expired_fields_are_removed_as_fast_as_they_are_written
    a_burst_is_swept_in_small_cycles_without_waiting_for_ticks
    a_table_of_sessions_that_stays_too_large_is_trimmed_ever_faster
}

const SESSIONS_MAX: u64 = 10;

/// Sends commands in one request. Their keys must have the tag `{t}`.
fn send(scene: &mut Scene, database: u8, lines: impl IntoIterator<Item = String>) {
    let words = |line: String| Vec::from_iter(line.split(' ').map(|word| Bytes::from(word.to_owned())));
    let run = Run {
        keys: vec!["{t}".into()],
        commands: lines.into_iter().map(words).collect(),
        is_transaction: true,
        ..Run::default()
    };
    scene.send(run.into_body(database, true), None);
}

/// Replaces the scene's stores by a single one, which takes a third of the time.
fn use_one_store(scene: &mut Scene) {
    let options = StoreOptions {
        sessions_max: SESSIONS_MAX,
        ..StoreOptions::default()
    };
    scene.cluster = Cluster::with_versions(&[CLUSTER_VERSION_MAX], &options);
    (scene.cluster).wait("the version", |cluster| {
        cluster.nodes[0].store.version() == CLUSTER_VERSION_MAX
    });
    scene.leader = scene.cluster.wait_leader();
}

/// A tick in which the shard commits what it has proposed so far, and no more.
fn slow_tick(scene: &mut Scene) {
    scene.cluster.nodes[0].log_stalls = true;
    scene.cluster.tick(1);
    for (token, _) in std::mem::take(&mut scene.store().effects().log) {
        scene.input(Input::LogWritten { token });
    }
    scene.cluster.run();
}

fn rows(scene: &Scene, kind: &[u8]) -> usize {
    scene.cluster.nodes[scene.leader].keys(kind).len()
}

fn backlog_ms(scene: &mut Scene) -> u64 {
    let times = scene.cluster.times;
    let replicas = scene.store().status(times).into_iter();
    replicas
        .filter(|replica| replica.shard == SHARD)
        .map(|replica| replica.sweep_backlog_ms)
        .sum()
}

/// Writes at each tick, and counts the rows of one kind. No more than four ticks' worth may be left in the end, and
/// none once the writes have stopped.
fn assert_keeps_up(scene: &mut Scene, kind: &[u8], write: impl Fn(&mut Scene, usize)) {
    const TICKS: usize = 12;
    use_one_store(scene);
    let mut per_tick = 0;
    for tick in 0..TICKS {
        write(scene, tick);
        slow_tick(scene);
        if tick == 0 {
            per_tick = rows(scene, kind);
        }
    }
    let left = rows(scene, kind);
    assert!(
        (1..=4 * per_tick).contains(&left),
        "{left} rows are left, and a tick writes {per_tick}"
    );
    assert_eq!(scene.ask([]).len(), TICKS);
    scene.cluster.nodes[0].log_stalls = false;
    scene.cluster.tick(12);
    assert_eq!((rows(scene, kind), backlog_ms(scene)), (0, 0));
}

/// 24,000 keys a second in database 0, and 36,000 in database 1.
fn expiry_keeps_up_with_writers(scene: &mut Scene) {
    for (database, kind, count) in [(0, b"x", 1_200), (1, b"X", 1_800)] {
        assert_keeps_up(scene, kind, |scene, tick| {
            send(
                scene,
                database,
                (0..count).map(|n| format!("set {{t}}{tick}:{n} v px 20")),
            );
        });
    }
}

/// 4,000 collections a second. Their long values keep them from being stored in the row of their key.
fn deleted_collections_are_freed_as_fast_as_they_are_made(scene: &mut Scene) {
    let value = "v".repeat(4_200);
    for (database, kind) in [(0, b"g"), (1, b"G")] {
        assert_keeps_up(scene, kind, |scene, _| {
            let lines = (0..200).flat_map(|_| [format!("rpush {{t}} {value}"), "del {t}".to_owned()]);
            send(scene, database, lines);
        });
    }
}

/// 36,000 fields a second in one hash, which always has some that have not expired.
fn expired_fields_are_removed_as_fast_as_they_are_written(scene: &mut Scene) {
    const COUNT: usize = 1_800;
    assert_keeps_up(scene, b"e", |scene, tick| {
        let fields = String::from_iter((0..COUNT).map(|n| format!(" {tick}:{n} v")));
        send(scene, 0, [format!("hsetex {{t}} px 70 fields {COUNT}{fields}")]);
    });
}

fn a_burst_is_swept_in_small_cycles_without_waiting_for_ticks(scene: &mut Scene) {
    const COUNT: usize = 8_000;
    use_one_store(scene);
    send(scene, 0, (0..COUNT).map(|n| format!("set {{t}}{n} v px 100")));
    assert_eq!(scene.ask([]).len(), 1);
    let mut left = COUNT;
    for _ in 0..14 {
        scene.send(put("a", "1"), None);
        slow_tick(scene);
        assert_eq!(scene.ask([]), [OK]);
        let before = std::mem::replace(&mut left, rows(scene, b"x"));
        assert!(
            before - left <= 1_024,
            "a write has waited for {} keys",
            before - left
        );
    }
    assert!(
        left > 0 && left < COUNT && backlog_ms(scene) >= 300,
        "{left} keys are left"
    );
    scene.cluster.nodes[0].log_stalls = false;
    scene.cluster.run();
    assert_eq!(rows(scene, b"x"), 0, "no tick was needed");
    scene.cluster.tick(2);
    assert_eq!(backlog_ms(scene), 0);
}

/// S3: an entry removes 1,024 sessions, so three searches must propose more than one each.
fn a_table_of_sessions_that_stays_too_large_is_trimmed_ever_faster(scene: &mut Scene) {
    use_one_store(scene);
    for random in 0..6_000 + SESSIONS_MAX {
        let session = Session {
            client: session_id(scene.cluster.times.wall_ms - random, random.into()),
            seq: 1,
            lowest: 1,
            position: 0,
        };
        scene.send(put("a", "1"), Some(session));
    }
    let sessions = |scene: &mut Scene| scene.store().sessions(SHARD).unwrap().unwrap().0.sessions;
    scene.cluster.run();
    assert_eq!(sessions(scene), 6_000 + SESSIONS_MAX);
    // Each search is a job, whose result the next tick takes.
    scene.cluster.tick(6);
    assert_eq!(sessions(scene), SESSIONS_MAX);
}

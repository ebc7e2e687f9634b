//! A read waits for the writes to its keys that arrived before it, from any connection (R8 in docs/internals/rules.md).
//!
//! `Scene::ask` sends each request on a connection of its own.

use quorate_model_redis as kv;
use quorate_proto::{Answer, ForwardBody, Op, Query};
use quorate_redis_shard::{RedisStore as _, Round};
use quorate_store::{ClientOutcome, FastPath, Input, RequestId};

use super::jobs::{Caller, script};
use super::scene::*;

scenes! {
    a_read_follows_an_earlier_write_to_its_key
    a_read_follows_a_write_in_another_database
    a_read_follows_a_forwarded_write
    a_read_does_not_follow_a_later_write
    a_read_on_the_fast_path_follows_a_write_on_it
    a_read_follows_a_script_and_the_writes_behind_it
    a_read_gives_up_on_a_write_that_stalls
    a_read_gives_up_on_a_script_that_stalls
    a_read_with_a_short_timeout_gives_up_in_time
    a_read_that_gives_up_after_a_pause_times_out_at_once
}

const DELETED: Answer = Answer::Int(1);

fn delete(key: &'static str) -> ForwardBody {
    ForwardBody::Write(Op::Delete { key: key.into() })
}

fn fast_get(scene: &mut Scene, key: &'static str) -> Option<Answer> {
    let (times, query) = (scene.cluster.times, Query::Get { key: key.into() });
    scene.store().read(times, 1, kv::slot_of(key.as_bytes()), &query)
}

/// Runs the round of scripts that the leader has begun.
fn run_round(scene: &mut Scene) {
    let result = Round::from(scene.store().effects().tasks.remove(0)).run(&mut Caller);
    let times = scene.cluster.times;
    scene.store().round_ended(times, result).unwrap();
}

fn a_read_follows_an_earlier_write_to_its_key(scene: &mut Scene) {
    scene.stall(true);
    // `{a}c` is in the slot of `a`.
    assert_eq!(
        scene.ask([delete("a"), get("a"), get("b"), get("{a}c")]),
        [value("2"), NIL]
    );
    scene.stall(false);
    assert_eq!(scene.ask([]), [DELETED, NIL]);
}

fn a_read_follows_a_write_in_another_database(scene: &mut Scene) {
    let answers = scene.ask([
        command(&["hset", "h", "f", "v"]).into_body(1, true),
        command(&["hlen", "h"]).into_body(1, false),
    ]);
    assert!(matches!(&answers[..], [added, length] if added == length));
}

fn a_read_follows_a_forwarded_write(scene: &mut Scene) {
    let follower = scene.followers()[0];
    scene.cluster.ask(follower, 1, delete("a"));
    scene.cluster.ask(follower, 2, get("a"));
    assert_eq!(scene.answers_at(follower), [DELETED, NIL]);
}

fn a_read_does_not_follow_a_later_write(scene: &mut Scene) {
    scene.stall(true);
    assert_eq!(scene.ask([get("a"), delete("a")]), [value("1")]);
}

fn a_read_on_the_fast_path_follows_a_write_on_it(scene: &mut Scene) {
    let (times, mut set) = (scene.cluster.times, put("a", "5"));
    assert!((scene.store()).write(times, RequestId(1), 2, kv::slot_of(b"a"), &mut set, 60_000));
    assert_eq!(fast_get(scene, "a"), None);
    assert_eq!(fast_get(scene, "b"), Some(value("2")));
    assert_eq!(scene.ask([get("a")]), [OK, value("5")]);
    assert_eq!(fast_get(scene, "a"), Some(value("5")));
}

fn a_read_follows_a_script_and_the_writes_behind_it(scene: &mut Scene) {
    let set = script(&["set", "a", "5"]).into_body(0, true);
    assert_eq!(scene.ask([set, get("a"), get("b")]), [value("2")]);
    assert_eq!(scene.ask([delete("b"), get("b")]), []);
    assert_eq!(fast_get(scene, "b"), None);
    scene.stall(true);
    run_round(scene);
    // The script's effects are in the log now.
    assert_eq!(scene.ask([get("a")]), []);
    scene.stall(false);
    let answers = scene.ask([]);
    assert_eq!(answers[1..], [DELETED, value("5"), value("5"), NIL]);
}

fn a_read_gives_up_on_a_write_that_stalls(scene: &mut Scene) {
    scene.stall(true);
    assert_eq!(scene.ask([delete("a"), get("a")]), []);
    assert_eq!(scene.after(READ_WAIT_TICKS - 1), []);
    assert_eq!(scene.after(1), [value("1")]);
}

fn a_read_gives_up_on_a_script_that_stalls(scene: &mut Scene) {
    let set = script(&["set", "a", "5"]).into_body(0, true);
    assert_eq!(scene.ask([set, get("a")]), []);
    assert_eq!(scene.after(READ_WAIT_TICKS - 1), []);
    assert_eq!(scene.after(1), [value("1")]);
}

fn a_read_with_a_short_timeout_gives_up_in_time(scene: &mut Scene) {
    scene.stall(true);
    assert_eq!(scene.ask([delete("a")]), []);
    scene.timeout_ms = 200;
    assert_eq!(scene.ask([get("a")]), []);
    assert_eq!(scene.after(3), [value("1")]);
}

/// The pause also ends the lease, so the read must wait for a round of heartbeats when it leaves the script's queue.
fn a_read_that_gives_up_after_a_pause_times_out_at_once(scene: &mut Scene) {
    assert_eq!(scene.ask([script(&["set", "a", "5"]).into_body(0, true)]), []);
    scene.timeout_ms = 200;
    assert_eq!(scene.ask([get("a")]), []);
    scene.cluster.times.mono_us += 5_000_000;
    scene.input(Input::Tick);
    let replies = &scene.store().effects().replies;
    assert!(
        matches!(replies[..], [(_, ClientOutcome::NotApplied(_))]),
        "{replies:?}"
    );
}

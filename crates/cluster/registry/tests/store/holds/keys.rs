//! Locks on single keys, and several batches in one shard (C1 and C17 to C19 in `docs/internals/rules.md`).
//!
//! The tests play the coordinators of two-phase commit. A *batch* is the cross-shard transactions that commit together.
//! Each *lane* of a coordinator runs one batch at a time. A *parked* request waits for a lock.

use quorate_model_redis as kv;
use quorate_model_redis::cross_shard::locks;
use quorate_proto::Answer::Int;
use quorate_proto::{
    Answer, BatchId, Finish, ForwardBody, LockSlots, Op, Prepare, Query, Reply, Run, ScanPosition, Session,
    SessionWrite, TimedLockedSlots,
};
use quorate_redis_shard::RedisStore as _;
use quorate_request::session_id;
use quorate_storage::ShardId;
use quorate_store::ReadFrom;

use super::scene::*;

scenes! {
    other_keys_of_a_slot_are_served
    a_command_that_may_use_other_keys_waits_for_its_slot
    later_writes_of_a_slot_stay_behind_a_parked_one
    two_batches_and_a_write_in_one_slot_all_count
    a_batch_does_without_the_keys_of_another
    a_batch_that_waits_is_not_overtaken
    a_batch_that_waits_too_long_is_told_so
    a_parked_flush_keeps_new_batches_out
    a_scan_does_not_wait_for_later_batches
    any_batch_waits_for_one_that_is_decided
    a_batch_waits_for_the_prepared_row_of_its_lane
    a_new_term_breaks_all_lanes_of_its_coordinator
    two_attempts_at_a_write_exclude_each_other
    a_new_leader_locks_the_slots_of_new_generations
    locks_cover_slots_once_followers_read
    a_lock_does_not_grow_over_the_key_of_another
    a_read_of_two_keys_is_not_torn_by_a_batch
    a_read_by_pattern_is_not_torn_by_a_batch
    a_read_by_pattern_is_not_torn_after_it_was_parked
}

/// Batch `number` of the coordinator with that id, in lane 1.
fn of(coordinator: u64, number: u64) -> BatchId {
    BatchId {
        coordinator: ShardId(coordinator),
        lane: 1,
        ..batch(number)
    }
}

fn lock(batch: BatchId, keys: &[&str]) -> LockSlots {
    LockSlots {
        rows: keys.iter().map(|key| row(key)).collect(),
        ..LockSlots::new(AT, batch, None)
    }
}

fn waiting(batch: BatchId, keys: &[&str]) -> ForwardBody {
    asking(LockSlots {
        waits: true,
        ..lock(batch, keys)
    })
}

/// Locks a key, and returns the Prepare that sets it to 10.
fn lock_key(scene: &mut Scene, batch: BatchId, key: &str) -> Prepare {
    Prepare {
        at: AT,
        batch,
        lock_token: scene.held(lock(batch, &[key])).lock_token,
        flushes: false,
        changes: vec![string(key, "10")],
        publications: Vec::new(),
        answers: Vec::new(),
        generation: 0,
        frees_space: false,
    }
}

fn prepare_key(scene: &mut Scene, batch: BatchId, key: &str) {
    let prepare = lock_key(scene, batch, key);
    assert_eq!(scene.ask([preparing(prepare)]), [OK]);
}

fn end(batch: BatchId, commits: bool) -> ForwardBody {
    ForwardBody::Write(Op::Finish(Box::new(Finish {
        at: AT,
        batch,
        commits,
    })))
}

fn count_keys() -> ForwardBody {
    ForwardBody::Read(Query::Scan {
        from: ScanPosition::default(),
        end_slot: 16_384,
        limit: 10,
        pattern: None,
        count_only: true,
    })
}

fn other_keys_of_a_slot_are_served(scene: &mut Scene) {
    prepare_key(scene, of(90, 1), "a");
    assert_eq!(scene.ask([get("a"), get("{a}x"), incr("{a}x")]), [NIL, Int(1)]);
    assert_eq!(scene.ask([incr("a"), get("{a}x")]), [value("1")]);
    assert_eq!(scene.ask([end(of(90, 1), true)]).len(), 3);
    assert_eq!(scene.ask([get("a")]), [value("11")]);
}

fn a_command_that_may_use_other_keys_waits_for_its_slot(scene: &mut Scene) {
    prepare_key(scene, of(90, 1), "{a}weight");
    let sort = command(&["sort_ro", "{a}list", "by", "{a}*"]).into_body(0, false);
    assert_eq!(scene.ask([sort]), []);
    assert_eq!(scene.ask([end(of(90, 1), true)]).len(), 2);
}

/// The requests come from one connection.
fn later_writes_of_a_slot_stay_behind_a_parked_one(scene: &mut Scene) {
    prepare_key(scene, of(90, 1), "a");
    for body in [incr("a"), incr("{a}x"), get("{a}y")] {
        scene.cluster.ask(scene.leader, 1, body);
    }
    assert_eq!(scene.after(5), []);
    assert_eq!(scene.ask([end(of(90, 1), true)]), [OK, Int(11), Int(1), NIL]);
}

fn two_batches_and_a_write_in_one_slot_all_count(scene: &mut Scene) {
    prepare_key(scene, of(90, 1), "{a}x");
    prepare_key(scene, of(91, 1), "{a}y");
    scene.transfer(scene.followers()[0]);
    assert_eq!(scene.ask([incr("{a}z"), get("{a}x"), get("{a}y")]), [Int(1)]);
    assert_eq!(scene.ask([end(of(91, 1), true)]), [OK, value("10")]);
    assert_eq!(scene.ask([end(of(90, 1), true)]), [OK, value("10")]);
    scene.digest();
    assert_eq!(scene.cluster.nodes[scene.leader].data_pairs(), 5);
    assert_eq!(scene.store().prepared_batches(), 0);
}

fn a_batch_does_without_the_keys_of_another(scene: &mut Scene) {
    lock_key(scene, of(90, 1), "a");
    let whole = LockSlots {
        is_whole: true,
        ..lock(of(91, 1), &[])
    };
    assert_eq!(
        scene.ask([asking(lock(of(91, 1), &["a"])), asking(whole)]),
        [LockSlots::BUSY, LockSlots::BUSY]
    );
    let answer = TimedLockedSlots::of(&scene.ask([asking(lock(of(91, 1), &["a", "b"]))])[0]).unwrap();
    assert_eq!(
        (answer.held.rows, answer.refused),
        (vec![string("b", "2")], vec![locks::of_key(b"a")])
    );
    // A copy of that request must not get more than the first.
    assert_eq!(
        scene.ask([end(of(90, 1), false), asking(lock(of(91, 1), &["a"]))]),
        [OK, LockSlots::BUSY]
    );
    assert_eq!(scene.ask([incr("a"), incr("b")]), [Int(2)]);
}

fn a_batch_that_waits_is_not_overtaken(scene: &mut Scene) {
    lock_key(scene, of(90, 1), "a");
    assert_eq!(
        scene.ask([waiting(of(91, 1), &["a", "b"]), asking(lock(of(92, 1), &["b"]))]),
        [LockSlots::BUSY]
    );
    let answers = scene.ask([end(of(90, 1), false)]);
    assert_eq!(held_in(&answers[1]).rows, [string("a", "1"), string("b", "2")]);
}

fn a_batch_that_waits_too_long_is_told_so(scene: &mut Scene) {
    prepare_key(scene, of(90, 1), "a");
    scene.timeout_ms = 500;
    assert_eq!(scene.ask([waiting(of(91, 1), &["a", "b"])]), []);
    assert_eq!(scene.after(10), [LockSlots::BUSY]);
    lock_key(scene, of(92, 1), "b");
}

fn a_parked_flush_keeps_new_batches_out(scene: &mut Scene) {
    lock_key(scene, of(90, 1), "a");
    assert_eq!(
        scene.ask([ForwardBody::Write(Op::Flush), asking(lock(of(91, 1), &["b"]))]),
        [LockSlots::BUSY]
    );
    // The flush waits for this batch, which must therefore get on.
    lock_key(scene, of(90, 1), "b");
    assert_eq!(scene.ask([end(of(90, 1), false)]), [OK, OK]);
}

fn a_scan_does_not_wait_for_later_batches(scene: &mut Scene) {
    prepare_key(scene, of(90, 1), "a");
    assert_eq!(scene.ask([count_keys()]), []);
    prepare_key(scene, of(91, 1), "b");
    assert_eq!(scene.ask([end(of(90, 1), true)]).len(), 2);
}

fn any_batch_waits_for_one_that_is_decided(scene: &mut Scene) {
    prepare_key(scene, of(90, 1), "a");
    scene.stall(true);
    assert_eq!(
        scene.ask([end(of(90, 1), true), asking(lock(of(91, 1), &["a"]))]),
        []
    );
    scene.stall(false);
    assert_eq!(held_in(&scene.ask([])[1]).rows, [string("a", "10")]);
}

fn a_batch_waits_for_the_prepared_row_of_its_lane(scene: &mut Scene) {
    prepare_key(scene, of(90, 1), "a");
    prepare_key(scene, BatchId { lane: 2, ..of(90, 2) }, "c");
    assert_eq!(scene.ask([asking(lock(of(90, 3), &["b"]))]), []);
    assert_eq!(scene.ask([end(of(90, 1), true)]).len(), 2);
}

fn a_new_term_breaks_all_lanes_of_its_coordinator(scene: &mut Scene) {
    let [broken, other] =
        [(90, "a"), (91, "b")].map(|(coordinator, key)| lock_key(scene, of(coordinator, 1), key));
    let mut successor = BatchId { lane: 2, ..of(90, 1) };
    successor.term.0 += 1;
    lock_key(scene, successor, "a");
    assert_eq!(scene.ask([preparing(broken), preparing(other)]), [NIL, OK]);
}

/// Their keys differ, as those of a script can.
fn two_attempts_at_a_write_exclude_each_other(scene: &mut Scene) {
    let session = Session {
        client: session_id(scene.cluster.times.wall_ms, 7),
        seq: 1,
        lowest: 1,
        position: 0,
    };
    let attempt = |coordinator| LockSlots {
        sessions: vec![(
            kv::slot_of(b"a"),
            SessionWrite {
                session,
                fingerprint: 5,
            },
        )],
        ..lock(of(coordinator, 1), &[])
    };
    scene.held(attempt(90));
    assert_eq!(scene.ask([asking(attempt(91))]), [LockSlots::BUSY]);
    assert_eq!(
        scene.once(session, ForwardBody::Write(Op::Settle { key: "{a}x".into() })),
        []
    );
}

fn a_new_leader_locks_the_slots_of_new_generations(scene: &mut Scene) {
    let prepare = Prepare {
        generation: 1,
        ..lock_key(scene, of(90, 1), "a")
    };
    assert_eq!(scene.ask([preparing(prepare)]), [OK]);
    scene.transfer(scene.followers()[0]);
    assert_eq!(scene.ask([incr("{a}x"), incr("b")]), [Int(3)]);
}

fn locks_cover_slots_once_followers_read(scene: &mut Scene) {
    let [follower, _] = scene.followers();
    scene.cluster.ask_from(ReadFrom::Follower, follower, 1, get("b"));
    assert_eq!(scene.answers_at(follower), [value("2")]);
    lock_key(scene, of(90, 1), "a");
    assert_eq!(scene.ask([incr("{a}x"), incr("b")]), [Int(3)]);
}

fn a_lock_does_not_grow_over_the_key_of_another(scene: &mut Scene) {
    lock_key(scene, of(90, 1), "a");
    lock_key(scene, of(91, 1), "{a}x");
    let [follower, _] = scene.followers();
    scene.cluster.ask_from(ReadFrom::Follower, follower, 1, get("b"));
    assert_eq!(scene.answers_at(follower), []);
    lock_key(scene, of(90, 1), "a");
    assert_eq!(scene.ask([asking(lock(of(90, 1), &["{a}x"]))]), [LockSlots::BUSY]);
}

/// The read waits for a write of its connection. Meanwhile a batch locks `a`, and may commit, before `{a}x` is written.
fn a_read_of_two_keys_is_not_torn_by_a_batch(scene: &mut Scene) {
    scene.held(lock(of(89, 1), &["c"]));
    scene.stall(true);
    let read = Run {
        keys: vec!["a".into(), "{a}x".into()],
        ..command(&["mget", "a", "{a}x"])
    };
    scene.cluster.ask(scene.leader, 1, incr("b"));
    scene.cluster.ask(scene.leader, 1, read.into_body(0, false));
    let prepare = lock_key(scene, of(90, 1), "a");
    assert_eq!(scene.ask([put("{a}x", "5"), preparing(prepare)]), []);
    scene.stall(false);
    assert_eq!(scene.after(2), [Int(3), OK, OK]);
    let both = Reply::of(|reply| {
        reply.array(2);
        reply.bulk(b"10");
        reply.bulk(b"5");
    });
    assert_eq!(scene.ask([end(of(90, 1), true)]), [OK, Answer::Reply(both)]);
}

/// The same with a read that declares only one of its keys.
fn a_read_by_pattern_is_not_torn_by_a_batch(scene: &mut Scene) {
    read_by_pattern(scene, |scene, sort| {
        scene.cluster.ask(scene.leader, 1, incr("b"));
        scene.cluster.ask(scene.leader, 1, sort);
    });
}

/// The read has a connection of its own. It waits for another connection's write, because a lock has parked it.
fn a_read_by_pattern_is_not_torn_after_it_was_parked(scene: &mut Scene) {
    read_by_pattern(scene, |scene, sort| {
        scene.held(lock(of(88, 1), &["{a}w"]));
        assert_eq!(scene.ask([incr("b"), sort]), []);
        assert_eq!(scene.ask([end(of(88, 1), false)]), [OK]);
    });
}

/// `send` makes the read wait for an increment of `b`, while nothing is committed.
fn read_by_pattern(scene: &mut Scene, send: fn(&mut Scene, ForwardBody)) {
    let push = command(&["rpush", "{a}list", "x", "y"]).into_body(0, true);
    assert_eq!(scene.ask([push]).len(), 1);
    scene.held(lock(of(89, 1), &["c"]));
    scene.stall(true);
    let sort = command(&["sort_ro", "{a}list", "by", "nosort", "get", "{a}*"]);
    send(scene, sort.into_body(0, false));
    let prepare = lock_key(scene, of(90, 1), "{a}y");
    assert_eq!(scene.ask([put("{a}x", "5"), preparing(prepare)]), []);
    scene.stall(false);
    assert_eq!(scene.after(2), [Int(3), OK, OK]);
    let both = Reply::of(|reply| {
        reply.array(2);
        reply.bulk(b"5");
        reply.bulk(b"10");
    });
    assert_eq!(scene.ask([end(of(90, 1), true)]), [OK, Answer::Reply(both)]);
}

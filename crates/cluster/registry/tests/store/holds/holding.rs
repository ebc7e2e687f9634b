//! The locks that a shard's leader keeps in memory for a cross-shard batch, before the batch is prepared:
//! which requests wait for them, and what releases them.
//!
//! The tests play the coordinator of the two-phase commit. In their names, a *hold* is such a lock, a
//! *ticket* is its `lock_token`, and a *parked* request waits for it. Codes such as A8 name rules in
//! `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_model_redis::slot_of;
use quorate_proto::Answer::Int;
use quorate_proto::{ForwardBody, LockSlots, Op, Prepare, Query, Run, ScanPosition, Wait};
use quorate_redis_shard::RedisStore as _;
use quorate_store::{ClientOutcome, ReadFrom, Refusal};

use super::scene::*;

scenes! {
    a_held_slot_serves_nothing_and_others_do
    requests_on_all_slots_wait_for_any_hold
    a_follower_serves_no_held_slot
    sweeps_leave_held_slots_alone
    a_pop_that_waited_for_another_passes_no_hold
    a_hold_waits_for_earlier_writes_and_not_for_later_ones
    a_hold_waits_until_an_earlier_read_has_removed_an_expired_key
    silence_breaks_a_ticket_for_good
    a_newer_batch_breaks_a_hold
    a_ticket_means_nothing_to_the_next_leader
    a_batch_writes_only_what_it_holds
    a_lease_confirms_no_release_of_a_batch_that_writes
    parked_requests_are_bounded_in_size_and_time
}

fn a_held_slot_serves_nothing_and_others_do(scene: &mut Scene) {
    let lock_token = scene.hold_a(1).lock_token;
    assert_eq!(scene.store().held_slots(), 1);
    assert_eq!(scene.ask([put("a", "5"), incr("a"), get("a"), get("{a}x")]), []);
    assert_eq!(scene.ask([get("b"), incr("b")]), [value("2"), Int(3)]);
    assert_eq!(
        scene.ask([release(1, lock_token)]),
        [OK, OK, Int(6), value("6"), NIL]
    );
    assert_eq!(scene.store().held_slots(), 0);
}

fn requests_on_all_slots_wait_for_any_hold(scene: &mut Scene) {
    let scan = Query::Scan {
        from: ScanPosition::default(),
        end_slot: 16_384,
        limit: 10,
        pattern: None,
        count_only: true,
    };
    for (number, body) in (1..).zip([ForwardBody::Read(scan), ForwardBody::Write(Op::Flush), split()]) {
        scene.hold_a(number);
        assert_eq!(scene.ask([body]), []);
        assert_eq!(scene.ask([abort(number)]).len(), 2);
    }
    assert_eq!(scene.store().counters().splits, 1);
}

fn a_follower_serves_no_held_slot(scene: &mut Scene) {
    scene.prepare_a(1);
    let [follower, _] = scene.followers();
    scene.cluster.ask_from(ReadFrom::Follower, follower, 1, get("a"));
    scene.cluster.tick(5);
    scene.cluster.ask_from(ReadFrom::Follower, follower, 2, get("b"));
    assert_eq!(scene.answers_at(follower), [value("2")]);
    assert_eq!(scene.ask([commit(1)]), [OK]);
    assert_eq!(scene.answers_at(follower), [value("10")]);
}

fn sweeps_leave_held_slots_alone(scene: &mut Scene) {
    // The search for expired keys comes every fifth tick. Each round begins at another distance from it.
    for number in 1..=5 {
        assert_eq!(
            scene.ask([put("a", "1"), put("b", "2"), expire("a", 20), expire("b", 20)]),
            [OK, OK, Int(1), Int(1)]
        );
        scene.prepare_a(number);
        scene.cluster.tick(15);
        assert_eq!(scene.cluster.nodes[scene.leader].data_pairs(), 1);
        assert_eq!(scene.ask([abort(number)]), [OK]);
        scene.cluster.tick(6);
        assert_eq!(scene.cluster.nodes[scene.leader].data_pairs(), 0);
    }
}

/// The second client's pop waits for that of the first one, outside the queue that a LockSlots waits for.
fn a_pop_that_waited_for_another_passes_no_hold(scene: &mut Scene) {
    let pop = |seed| Run {
        seed,
        ..command(&["blpop", "{a}q", "0"])
    };
    let wait = |seed| {
        ForwardBody::Read(Query::Wait(Box::new(Wait {
            database: 0,
            run: pop(seed),
            since_ms: seed,
            session: None,
        })))
    };
    // The first client leaves, or its reservation runs out. Then that of the second one has run out too.
    for (number, leaves) in [(1, true), (2, false)] {
        let [first, second] = [2 * number, 2 * number + 1];
        scene.ask([command(&["del", "{a}q"]).into_body(0, true)]);
        assert_eq!(scene.ask([wait(first), wait(second)]), []);
        assert_eq!(
            scene.ask([command(&["rpush", "{a}q", "x", "y"]).into_body(0, true)])[1..],
            [OK, OK]
        );
        assert_eq!(scene.ask([pop(second).into_body(0, true)]), []);
        scene.prepare_a(number);
        if leaves {
            let leave = Query::Leave {
                slot: slot_of(b"a"),
                seed: first,
            };
            assert_eq!(scene.ask([ForwardBody::Read(leave)]).len(), 1);
        }
        assert_eq!(scene.after(20), []);
        assert_eq!(scene.ask([commit(number)]).len(), 2);
    }
}

fn a_hold_waits_for_earlier_writes_and_not_for_later_ones(scene: &mut Scene) {
    let lock_token = Some(scene.hold_a(1).lock_token);
    scene.stall(true);
    let more = LockSlots {
        lock_token,
        ..hold(1, &["a", "b"])
    };
    assert_eq!(scene.ask([incr("a"), incr("b"), asking(more), incr("b")]), []);
    scene.stall(false);
    let answers = scene.ask([]);
    assert_eq!((answers.len(), &answers[0]), (2, &Int(3)));
    assert_eq!(held_in(&answers[1]).rows, [string("a", "1"), string("b", "3")]);
}

fn a_hold_waits_until_an_earlier_read_has_removed_an_expired_key(scene: &mut Scene) {
    scene.stall(true);
    for body in [expire("a", 1), get("a")] {
        scene.cluster.ask(scene.leader, 1, body);
    }
    assert_eq!(scene.ask([asking(hold(1, &["a"]))]), []);
    scene.cluster.times.wall_ms += 5;
    scene.stall(false);
    let answers = scene.ask([]);
    assert_eq!(answers[..2], [Int(1), NIL]);
    assert_eq!(held_in(&answers[2]).rows, [(row("a"), None)]);
}

fn silence_breaks_a_ticket_for_good(scene: &mut Scene) {
    let prepare = scene.hold_a(1);
    assert_eq!(scene.ask([incr("a")]), []);
    for _ in 0..3 {
        assert_eq!(scene.after(9), []);
        scene.held(LockSlots {
            lock_token: Some(prepare.lock_token),
            ..hold(1, &[])
        });
    }
    assert_eq!(scene.after(10), [Int(2)]);
    assert_eq!(scene.store().counters().holds_timed_out, 1);
    for late in [
        asking(hold(1, &["a"])),
        release(1, prepare.lock_token),
        preparing(prepare),
    ] {
        assert_eq!(scene.ask([late]), [NIL]);
    }
}

fn a_newer_batch_breaks_a_hold(scene: &mut Scene) {
    let prepare = scene.hold_a(1);
    let answers = scene.ask([incr("a"), asking(hold(3, &["a"]))]);
    assert_eq!(held_in(&answers[1]).rows, [string("a", "2")]);
    assert_eq!(
        scene.ask([preparing(prepare), asking(hold(2, &["b"]))]),
        [NIL, NIL]
    );
    assert_eq!(
        scene.ask([abort(3), abort(4), asking(hold(4, &["a"]))]),
        [OK, OK, NIL]
    );
    assert_eq!(scene.store().held_slots(), 0);
}

fn a_ticket_means_nothing_to_the_next_leader(scene: &mut Scene) {
    let (prepare, old) = (scene.hold_a(1), scene.leader);
    assert_eq!(scene.ask([incr("a")]), []);
    scene.transfer(scene.followers()[0]);
    scene.cluster.tick(2);
    assert_eq!(scene.answers_at(old), [Int(2)]);
    assert_ne!(scene.hold_a(1).lock_token, prepare.lock_token);
    assert_eq!(scene.ask([release(1, prepare.lock_token)]), [NIL]);
    assert_eq!(scene.ask([preparing(prepare)]), [NIL]);
}

fn a_batch_writes_only_what_it_holds(scene: &mut Scene) {
    let prepare = scene.hold_a(1);
    for (flushes, change) in [
        (false, string("b", "0")),
        (false, ("n".into(), None)),
        (false, (Bytes::new(), None)),
        (true, string("a", "0")),
    ] {
        let wrong = Prepare {
            flushes,
            changes: vec![change],
            ..prepare.clone()
        };
        assert_eq!(scene.ask([preparing(wrong)]), [NIL]);
    }
}

fn a_lease_confirms_no_release_of_a_batch_that_writes(scene: &mut Scene) {
    let lock_token = scene.hold_a(1).lock_token;
    scene.cluster.cut(scene.leader);
    assert_eq!(scene.ask([get("b"), release(1, lock_token)]), [value("2")]);
}

fn parked_requests_are_bounded_in_size_and_time(scene: &mut Scene) {
    scene.prepare_a(1);
    scene.timeout_ms = 500;
    let large = ForwardBody::Write(Op::Append {
        key: "a".into(),
        value: vec![0; 32 << 20].into(),
    });
    scene.send(get("a"), None);
    scene.client = Some(1);
    (0..5).for_each(|_| scene.send(large.clone(), None));
    scene.client = None;
    scene.cluster.tick(3);
    // The others of its client wait for admission (A8).
    assert_eq!(scene.store().counters().requests_parked, 2);
    scene.cluster.tick(9);
    let outcomes = scene.outcomes_at(scene.leader);
    let count = |refusal| {
        outcomes
            .iter()
            .filter(|told| **told == ClientOutcome::NotApplied(refusal))
            .count()
    };
    assert_eq!(
        [Refusal::Delayed(quorate_proto::Delay::Lock), Refusal::Behind].map(count),
        [2, 4],
        "{outcomes:?}"
    );
    assert_eq!(scene.ask([commit(1), get("a")]), [OK, value("10")]);
}

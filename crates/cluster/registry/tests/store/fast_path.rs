//! The fast path (`Store::read` and `Store::write`) serves a command at a local leader without queueing it as a
//! request. It is refused whenever the command would have to wait, for example for a lock. Writes that share a log
//! entry end as if each had its own.
//!
//! Codes such as R8 name rules in `docs/internals/rules.md`.

use quorate_model_redis as kv;
use quorate_proto::{Answer, ForwardBody, Op, PeerMessage, Query, Reply, Run, Session, UnknownReason};
use quorate_raft::Role;
use quorate_request::session_id;
use quorate_storage::{ShardId, StoreId};
use quorate_store::{ClientOutcome, ClientRequest, FastPath, Input, ReadFrom, RequestId, RouteMode, Target};

use super::scene::*;

scenes! {
    the_writes_of_a_turn_share_an_entry_in_their_order
    a_read_does_not_pass_a_set_of_its_connection
    the_fast_path_needs_a_lease
    the_fast_path_waits_for_what_a_follower_has_shown
    the_fast_path_waits_for_a_flush_that_a_follower_has_shown
    a_prepared_slot_closes_the_fast_path
    keys_are_read_together_or_not_at_all
    writes_after_a_split_wait_until_it_is_applied
    a_set_in_a_shared_entry_breaks_a_watch_before_it_is_applied
    sets_whose_entry_is_replaced_run_at_the_next_leader
    writes_that_raft_refuses_run_at_the_next_leader
    a_repeated_write_does_not_overtake_one_that_raft_refuses
    a_pipeline_is_returned_as_a_whole
    commands_of_any_database_are_read_at_once_but_not_past_a_write
    a_shared_entry_within_its_budget_needs_no_job_and_a_longer_one_does
    a_session_that_is_forgotten_between_two_of_its_writes_runs_only_the_first
    a_request_that_waits_for_its_connection_keeps_its_time
    a_stuck_request_fails_those_that_wait_for_it_in_time
}

/// The id of the client's connection.
const STREAM: u64 = 7;

/// Returns whether the fast path has taken the write.
fn set(scene: &mut Scene, key: &str, value: &str) -> bool {
    let (times, slot) = (scene.cluster.times, kv::slot_of(key.as_bytes()));
    let id = RequestId(scene.store().under_way() as u64);
    scene
        .store()
        .write(times, id, STREAM, slot, &mut put(key, value), 60_000)
}

fn read(scene: &mut Scene, key: &'static str) -> Option<Answer> {
    let (times, slot) = (scene.cluster.times, kv::slot_of(key.as_bytes()));
    scene
        .store()
        .read(times, STREAM, slot, &Query::Get { key: key.into() })
}

fn the_writes_of_a_turn_share_an_entry_in_their_order(scene: &mut Scene) {
    let before = scene.store().counters().proposals;
    assert!(set(scene, "a", "3") && set(scene, "b", "4") && set(scene, "a", "5"));
    scene.send(incr("a"), None);
    assert!(set(scene, "a", "9"));
    assert_eq!(scene.ask([]), [OK, OK, OK, Answer::Int(6), OK]);
    assert_eq!(scene.store().counters().proposals - before, 1);
    assert_eq!(scene.ask([get("a"), get("b")]), [value("9"), value("4")]);
    scene.digest();
}

fn a_read_does_not_pass_a_set_of_its_connection(scene: &mut Scene) {
    assert!(set(scene, "a", "3"));
    assert_eq!([read(scene, "a"), read(scene, "b")], [None, Some(value("2"))]);
    assert_eq!(scene.ask([]), [OK]);
    assert_eq!(read(scene, "a"), Some(value("3")));
}

fn the_fast_path_needs_a_lease(scene: &mut Scene) {
    assert_eq!(read(scene, "a"), Some(value("1")));
    scene.cluster.times.mono_us += 2_000_000;
    assert_eq!(read(scene, "a"), None);
}

/// Has a follower show the effect of a write that the leader has not applied, and then tries the leader's fast path.
fn read_after_a_follower(scene: &mut Scene, write: ForwardBody, shown: Answer) -> Option<Answer> {
    let [follower, _] = scene.followers();
    scene.cluster.nodes[scene.leader].log_stalls = true;
    assert_eq!(scene.ask([write]), []);
    scene.cluster.tick(3);
    scene.cluster.ask_from(ReadFrom::Follower, follower, 1, get("a"));
    assert_eq!(scene.answers_at(follower), [shown]);
    read(scene, "a")
}

fn the_fast_path_waits_for_what_a_follower_has_shown(scene: &mut Scene) {
    assert_eq!(read_after_a_follower(scene, put("a", "3"), value("3")), None);
}

/// A flush names no key, so the wait for a logged write of the read's own key (R8) does not cover it.
fn the_fast_path_waits_for_a_flush_that_a_follower_has_shown(scene: &mut Scene) {
    assert_eq!(
        read_after_a_follower(scene, ForwardBody::Write(Op::Flush), Answer::Nil),
        None
    );
}

fn a_prepared_slot_closes_the_fast_path(scene: &mut Scene) {
    scene.prepare_a(1);
    assert_eq!((read(scene, "a"), set(scene, "a", "3")), (None, false));
    assert_eq!(scene.ask([commit(1)]), [OK]);
    assert_eq!(
        (read(scene, "a"), set(scene, "a", "3")),
        (Some(value("10")), true)
    );
}

fn keys_are_read_together_or_not_at_all(scene: &mut Scene) {
    let read_both = |scene: &mut Scene| {
        let reads = ["b", "a"].map(|key| (kv::slot_of(key.as_bytes()), Query::Get { key: key.into() }));
        let times = scene.cluster.times;
        scene.store().read_together(times, STREAM, &reads)
    };
    scene.prepare_a(1);
    assert_eq!(read_both(scene), None);
    assert_eq!(scene.ask([commit(1)]), [OK]);
    assert_eq!(read_both(scene), Some(vec![value("2"), value("10")]));

    assert_eq!(scene.ask([put("a", &"x".repeat(100_000))]), [OK]);
    let counted = scene.store().key_counts();
    assert_eq!(read_both(scene), None);
    assert_eq!(scene.store().key_counts(), counted);
}

fn writes_after_a_split_wait_until_it_is_applied(scene: &mut Scene) {
    // The split must not get its index before these.
    assert!(set(scene, "a", "3") && set(scene, "b", "4"));
    scene.send(split(), None);
    // The split leaves `b` in the shard.
    assert!(!set(scene, "b", "5"));
    for write in [put("b", "5"), put("a", "6"), put("b", "7"), incr("b")] {
        scene.send(write, None);
    }
    let answers = scene.after(20);
    assert!(
        answers.len() == 7 && answers.contains(&Answer::Int(8)),
        "{answers:?}"
    );
    assert_eq!(scene.ask([get("a"), get("b")]), [value("6"), value("8")]);
}

fn a_set_in_a_shared_entry_breaks_a_watch_before_it_is_applied(scene: &mut Scene) {
    let marks = scene.ask([command(&[kv::commands::Internal::Fingerprint.name(), "a"]).into_body(0, false)]);
    let exec = Run {
        is_transaction: true,
        watched: vec![("a".into(), kv::watches::numbers(&marks[0])[0])],
        ..command(&["incr", "a"])
    };
    // The same value, so that no fingerprint shows it.
    assert!(set(scene, "b", "2") && set(scene, "a", "1"));
    scene.ask([ForwardBody::Write(Op::Run(exec.into()))]);
    assert_eq!(scene.ask([get("a")]), [value("1")]);
}

fn sets_whose_entry_is_replaced_run_at_the_next_leader(scene: &mut Scene) {
    let others = scene.followers();
    scene.cluster.cut(scene.leader);
    assert!(set(scene, "a", "3") && set(scene, "b", "4") && set(scene, "a", "5"));
    scene.cluster.wait("another leader", |cluster| {
        let mut replicas = others
            .iter()
            .flat_map(|node| cluster.nodes[*node].store.status(cluster.times));
        replicas.any(|replica| replica.shard == SHARD && replica.role == Role::Leader)
    });
    scene.cluster.rejoin(scene.leader);
    assert_eq!(scene.after(10), [OK, OK, OK]);
    assert_eq!(scene.ask([get("a"), get("b")]), [value("5"), value("4")]);
}

fn writes_that_raft_refuses_run_at_the_next_leader(scene: &mut Scene) {
    assert!(set(scene, "a", "3"));
    scene.send(incr("a"), None);
    scene.send(incr("b"), None);
    // The transfer begins before the turn's writes are proposed.
    let to = StoreId(scene.followers()[0] as u64 + 1);
    scene.input(Input::TransferLeader { shard: SHARD, to });
    let answers = scene.after(10);
    assert!(
        answers.len() == 3 && answers.contains(&Answer::Int(3)),
        "{answers:?}"
    );
    assert_ne!(scene.cluster.leader(), Some(scene.leader));
    assert_eq!(scene.ask([get("a"), get("b")]), [value("4"), value("3")]);
}

fn a_repeated_write_does_not_overtake_one_that_raft_refuses(scene: &mut Scene) {
    let session = Some(Session {
        client: session_id(scene.cluster.times.wall_ms, 1),
        seq: 1,
        lowest: 1,
        position: 0,
    });
    scene.send(incr("a"), session);
    assert_eq!(scene.ask([]), [Answer::Int(2)]);
    assert!(set(scene, "a", "7"));
    scene.input(Input::Client(ClientRequest {
        id: RequestId(100),
        stream: STREAM,
        target: Target::Slot(kv::slot_of(b"a")),
        body: incr("a"),
        session,
        mode: RouteMode::Proxy,
        read_from: ReadFrom::Leader,
        timeout_ms: 60_000,
        limit_ms: None,
        client: None,
    }));
    let to = StoreId(scene.followers()[0] as u64 + 1);
    scene.input(Input::TransferLeader { shard: SHARD, to });
    let answers = scene.after(10);
    assert!(
        answers.contains(&OK) && answers.contains(&Answer::Int(2)),
        "{answers:?}"
    );
    assert_eq!(scene.ask([get("a")]), [value("7")]);
}

fn a_pipeline_is_returned_as_a_whole(scene: &mut Scene) {
    let (node, mut is_first) = (scene.followers()[0], true);
    scene.cluster.tap = Box::new(move |message| {
        if let PeerMessage::Request(request) = message
            && request.body == incr("n")
            && std::mem::take(&mut is_first)
        {
            // The store returns only this request, as if it were elected just after it.
            request.shard = ShardId(99);
        }
    });
    // Another connection's write comes in between, and is not delayed.
    for stream in [1, 2, 1] {
        scene.cluster.ask(node, stream, incr("n"));
    }
    assert_eq!(scene.answers_at(node), [Answer::Int(1)]);
    scene.cluster.tick(2);
    assert_eq!(scene.answers_at(node), [2, 3].map(Answer::Int));
}

fn commands_of_any_database_are_read_at_once_but_not_past_a_write(scene: &mut Scene) {
    for (database, slot) in [(0, kv::slot_of(b"list")), (3, kv::DATABASES_SLOT)] {
        let length = |scene: &mut Scene| {
            let ForwardBody::Read(query) = command(&["llen", "list"]).into_body(database, false) else {
                unreachable!()
            };
            let times = scene.cluster.times;
            scene.store().read(times, STREAM, slot, &query)
        };
        let number = |number| Answer::Reply(Reply::of(|reply| reply.int(number)));
        assert_eq!(length(scene), Some(number(0)));
        scene.send(command(&["rpush", "list", "x"]).into_body(database, true), None);
        assert_eq!(length(scene), None);
        assert_eq!(scene.ask([]), [number(1)]);
        assert_eq!(length(scene), Some(number(1)));
    }
}

/// Each of the commands is within the budget of one, 768 rows. A string costs a row for each KiB.
fn a_shared_entry_within_its_budget_needs_no_job_and_a_longer_one_does(scene: &mut Scene) {
    assert_eq!(scene.ask([put("long", &"x".repeat(300 << 10))]), [OK]);
    for (count, jobs) in [(4, 0), (30, 1)] {
        let before = scene.store().counters();
        let (entries, apply_jobs) = (before.proposals, before.apply_jobs);
        for _ in 0..count {
            scene.send(command(&["bitcount", "long"]).into_body(0, true), None);
        }
        assert_eq!(scene.ask([]).len(), count);
        let after = scene.store().counters();
        assert_eq!(
            (after.proposals - entries, after.apply_jobs - apply_jobs),
            (1, jobs)
        );
    }
}

fn a_session_that_is_forgotten_between_two_of_its_writes_runs_only_the_first(scene: &mut Scene) {
    let client = session_id(scene.cluster.times.wall_ms, 1);
    let session = |seq| Session {
        client,
        seq,
        lowest: 1,
        position: 0,
    };
    scene.send(incr("a"), Some(session(1)));
    scene.send(ForwardBody::Write(Op::ForgetSessions { slot: 0 }), None);
    scene.send(incr("a"), Some(session(2)));
    scene.cluster.run();
    let outcomes = scene.outcomes_at(scene.leader);
    assert_eq!(
        outcomes.last(),
        Some(&ClientOutcome::Unknown(UnknownReason::Forgotten))
    );
    assert_eq!(scene.ask([get("a")]), [value("2")]);
}

/// Sends a write, a read, and a write that waits for them, on one connection and with a timeout of 100 ticks.
fn send_write_read_write(scene: &mut Scene, last_timeout_ms: u32) {
    for (id, body, timeout_ms) in [
        (1, put("b", "3"), 5_000),
        (2, get("b"), 5_000),
        (3, incr("a"), last_timeout_ms),
    ] {
        scene.input(Input::Client(ClientRequest {
            id: RequestId(id),
            stream: STREAM,
            target: Target::Shard(SHARD),
            body,
            session: None,
            mode: RouteMode::Proxy,
            read_from: ReadFrom::Leader,
            timeout_ms,
            limit_ms: None,
            client: None,
        }));
    }
}

/// The first write takes 80 ticks, and the last waits for a lock for 60 more.
fn a_request_that_waits_for_its_connection_keeps_its_time(scene: &mut Scene) {
    scene.prepare_a(1);
    scene.stall(true);
    send_write_read_write(scene, 5_000);
    assert_eq!(scene.after(80), []);
    scene.stall(false);
    assert_eq!(scene.after(60), [OK, value("3")]);
    assert_eq!(scene.ask([commit(1)]), [OK, Answer::Int(11)]);
}

fn a_stuck_request_fails_those_that_wait_for_it_in_time(scene: &mut Scene) {
    scene.stall(true);
    send_write_read_write(scene, 5_500);
    scene.cluster.tick(112);
    let outcomes = scene.outcomes_at(scene.leader);
    assert!(
        outcomes.len() == 3
            && !outcomes
                .iter()
                .any(|outcome| matches!(outcome, ClientOutcome::Done(_))),
        "{outcomes:?}"
    );
}

//! The record that a shard stores when it prepares a batch of cross-shard transactions in two-phase commit:
//! which failures it survives, and how `Finish` commits or aborts it.
//!
//! The tests play the coordinator, and name batches by number. Codes such as R8 name rules in
//! `docs/internals/rules.md`.

use quorate_model_redis as kv;
use quorate_proto::Answer::{Int, NeverRuns};
use quorate_proto::{
    ForwardBody, LockSlots, Op, Outcome, Prepare, PreparedAnswer, Publication, Query, Session, SessionWrite,
    Split, Topic, TopicKind, Wait,
};
use quorate_raft::ReplicaId;
use quorate_redis_shard::{Notice, RedisInput, RedisStore as _};
use quorate_request::{Address, session_id};
use quorate_storage::{ShardId, StoreId};
use quorate_store::{ClientOutcome, Input, Refusal};

use super::scene::*;

scenes! {
    only_its_own_finish_ends_a_prepared_batch
    an_abort_leaves_nothing
    writes_follow_a_finish_into_the_log_and_reads_wait_for_it
    a_finish_that_the_core_refuses_frees_nothing
    a_new_leader_keeps_to_a_prepare_that_it_has_not_applied
    a_snapshot_carries_the_prepared_row
    a_split_behind_a_prepare_is_void
    a_prepare_of_another_term_is_void
    status_waits_for_the_finish_also_at_a_new_leader
    a_later_batch_finds_the_answer
    a_forgotten_session_stays_forgotten
    the_count_of_generations_only_rises
    a_flush_comes_before_the_rows
    a_full_disk_takes_finishes_and_deletes
    subscribers_caches_and_blocked_clients_hear_of_it_at_the_finish
}

fn only_its_own_finish_ends_a_prepared_batch(scene: &mut Scene) {
    let prepare = scene.hold_a(2);
    assert_eq!(scene.ask([preparing(prepare.clone())]), [OK]);
    assert_eq!(scene.ask([asking(hold(3, &["a"])), incr("a")]), []);
    assert_eq!(scene.ask([release(2, prepare.lock_token)]), [NIL]);
    assert_eq!(scene.ask([commit(1), abort(1)]), [OK, OK]);
    assert_eq!(scene.after(30), []);
    assert_eq!(
        (scene.store().prepared_batches(), scene.store().longest_hold_ms()),
        (1, 1_450)
    );

    // The parked write goes before the next batch, although it came later.
    let answers = scene.ask([commit(2)]);
    assert_eq!(answers[..2], [OK, Int(11)]);
    assert_eq!(held_in(&answers[2]).rows, [string("a", "11")]);
    assert_eq!(
        scene.ask([abort(3), preparing(prepare), commit(2)]),
        [OK, NIL, OK]
    );
    assert_eq!(scene.ask([get("a")]), [value("11")]);
}

fn an_abort_leaves_nothing(scene: &mut Scene) {
    let before = scene.digest();
    scene.prepare_a(1);
    assert_ne!(scene.digest(), before);
    assert_eq!(scene.ask([abort(1)]), [OK]);
    assert_eq!(scene.digest(), before);
}

fn writes_follow_a_finish_into_the_log_and_reads_wait_for_it(scene: &mut Scene) {
    scene.prepare_a(1);
    scene.stall(true);
    let before = scene.store().counters().proposals;
    assert_eq!(scene.ask([incr("a"), commit(1)]), []);
    assert_eq!(scene.store().counters().proposals - before, 2);
    assert_eq!(scene.ask([get("a"), get("b")]), [value("2")]);
    // By now the read would have stopped waiting for the INCR (R8).
    assert_eq!(scene.after(6), []);
    scene.stall(false);
    assert_eq!(scene.ask([]), [OK, Int(11), value("11")]);
}

/// A leader takes no proposals while it hands over, here to a follower that never catches up.
fn a_finish_that_the_core_refuses_frees_nothing(scene: &mut Scene) {
    let [slow, _] = scene.followers();
    scene.cluster.nodes[slow].log_stalls = true;
    scene.prepare_a(1);
    scene.send(incr("a"), None);
    scene.send(commit(1), None);
    scene.begin_transfer(slow);
    assert_eq!(scene.ask([]), []);
    assert_eq!(scene.store().held_slots(), 1);
    assert_eq!(scene.after(30), [OK, Int(11)]);
}

fn a_new_leader_keeps_to_a_prepare_that_it_has_not_applied(scene: &mut Scene) {
    let (prepare, followers) = (scene.hold_a(1), scene.followers());
    scene.stall(true);
    assert_eq!(scene.ask([preparing(prepare)]), []);
    scene.cluster.cut(scene.leader);
    scene.stall(false);
    for node in followers {
        scene.cluster.ask(node, 1, incr("a"));
    }
    scene.leader = scene.cluster.wait_leader();
    assert_eq!(scene.ask([incr("b")]), [Int(3)]);
    assert_eq!(scene.ask([commit(1)]).len(), 2);
    assert_eq!(scene.ask([get("a")]), [value("12")]);
}

fn a_snapshot_carries_the_prepared_row(scene: &mut Scene) {
    let [away, _] = scene.followers();
    scene.cluster.cut(away);
    scene.prepare_a(1);
    for _ in 0..60 {
        assert_eq!(scene.ask([put("b", "0")]), [OK]);
        scene.cluster.tick(1);
    }
    scene.cluster.rejoin(away);
    scene.cluster.tick(40);
    assert!(scene.cluster.nodes[away].store.counters().snapshots_installed > 0);
    scene.transfer(away);
    assert_eq!(scene.ask([get("a")]), []);
    assert_eq!(scene.ask([commit(1)]), [OK, value("10")]);
    scene.digest();
}

fn a_split_behind_a_prepare_is_void(scene: &mut Scene) {
    scene.prepare_a(1);
    let split = Split {
        is_automatic: false,
        border: Address::from_slot(8192),
        child: ShardId(50),
        replicas: (1..=3).map(|n| (ReplicaId(50 + n), StoreId(n))).collect(),
        epoch: scene.store().descriptor(SHARD).unwrap().epoch,
    };
    scene.alter_entries(move |op| {
        if *op == Op::Noop {
            *op = Op::Split(Box::new(split.clone()));
        }
    });
    assert_eq!(scene.ask([ForwardBody::Write(Op::Noop)]), [OK]);
    scene.digest();
}

fn a_prepare_of_another_term_is_void(scene: &mut Scene) {
    scene.alter_entries(|op| {
        if let Op::Prepare(prepare) = op {
            prepare.lock_token.term.0 -= 1;
        }
    });
    scene.prepare_a(1);
    scene.cluster.tick(4);
    assert_eq!(
        scene
            .followers()
            .map(|node| scene.cluster.nodes[node].store.prepared_batches()),
        [0, 0]
    );
}

/// The Prepare of a batch whose session's answer, 7, belongs to the slot of `b`.
fn with_answer(scene: &mut Scene, number: u64) -> (Prepare, SessionWrite) {
    let session = Session {
        client: session_id(scene.cluster.times.wall_ms, 7),
        seq: 2,
        lowest: 1,
        position: 0,
    };
    let (slot, write) = (
        kv::slot_of(b"b"),
        SessionWrite {
            session,
            fingerprint: 5,
        },
    );
    assert_eq!(scene.once(Session { seq: 1, ..session }, put("b", "2")), [OK]);
    let held = scene.held(LockSlots {
        sessions: vec![(slot, write)],
        ..hold(number, &[])
    });
    assert_eq!(held.sessions, [(write, None)]);
    let answers = vec![PreparedAnswer {
        slot,
        write,
        answer: Int(7),
    }];
    (
        Prepare {
            answers,
            ..scene.hold_a(number)
        },
        write,
    )
}

fn status() -> ForwardBody {
    ForwardBody::Write(Op::Settle { key: "b".into() })
}

fn status_waits_for_the_finish_also_at_a_new_leader(scene: &mut Scene) {
    for (number, finish, answer) in [(1, abort(1), NeverRuns), (2, commit(2), Int(7))] {
        let (prepare, write) = with_answer(scene, number);
        assert_eq!(scene.ask([preparing(prepare)]), [OK]);
        scene.transfer(scene.followers()[0]);
        assert_eq!(scene.once(write.session, status()), []);
        assert_eq!(scene.ask([finish]), [OK, answer]);
    }
}

fn a_later_batch_finds_the_answer(scene: &mut Scene) {
    let (prepare, write) = with_answer(scene, 1);
    assert_eq!(scene.ask([preparing(prepare), commit(1)]), [OK, OK]);
    let held = scene.held(LockSlots {
        sessions: vec![(kv::slot_of(b"b"), write)],
        ..hold(2, &[])
    });
    assert_eq!(held.sessions, [(write, Some(Outcome::Done(Int(7))))]);
    let (stored, counted) = scene.store().sessions(SHARD).unwrap().unwrap();
    assert_eq!((stored, stored.answers), (counted, 2));
}

fn a_forgotten_session_stays_forgotten(scene: &mut Scene) {
    let forget = |write: SessionWrite| {
        ForwardBody::Write(Op::ExpireSessions {
            clients: vec![write.session.client],
        })
    };
    let (prepare, write) = with_answer(scene, 1);
    assert_eq!(
        scene.ask([forget(write), preparing(prepare), abort(1)]),
        [Int(1), NIL, OK]
    );
    scene.cluster.tick(1);
    let (prepare, write) = with_answer(scene, 2);
    assert_eq!(
        scene.ask([preparing(prepare), forget(write), commit(2), get("a")]),
        [OK, Int(1), OK, value("10")]
    );
    assert_eq!(scene.store().sessions(SHARD).unwrap().unwrap().1.sessions, 0);
}

fn the_count_of_generations_only_rises(scene: &mut Scene) {
    for (number, generation) in [(1, 9), (2, 4)] {
        let prepare = Prepare {
            generation,
            ..scene.hold_a(number)
        };
        assert_eq!(scene.ask([preparing(prepare), commit(number)]), [OK, OK]);
        assert_eq!(scene.held(hold(number + 1, &[])).generation, 9);
    }
}

fn a_flush_comes_before_the_rows(scene: &mut Scene) {
    scene.held(LockSlots {
        is_whole: true,
        ..hold(1, &[])
    });
    let prepare = Prepare {
        flushes: true,
        ..scene.hold_a(1)
    };
    assert_eq!(scene.ask([preparing(prepare)]), [OK]);
    scene.transfer(scene.followers()[0]);
    assert_eq!(scene.store().held_slots(), 16_384);
    assert_eq!(scene.ask([get("a"), get("b"), commit(1)]), [OK, value("10"), NIL]);
    scene.digest();
}

fn a_full_disk_takes_finishes_and_deletes(scene: &mut Scene) {
    scene.prepare_a(1);
    scene.input(Input::DiskSpace {
        available_bytes: 0,
        capacity_bytes: None,
    });
    assert_eq!(scene.ask([commit(1)]), [OK]);
    let prepare = scene.hold_a(2);
    scene.send(preparing(prepare.clone()), None);
    assert_eq!(
        scene.outcomes_at(scene.leader),
        [ClientOutcome::NotApplied(Refusal::DiskFull)]
    );
    let delete = Prepare {
        changes: vec![(row("a"), None)],
        frees_space: true,
        ..prepare
    };
    assert_eq!(scene.ask([preparing(delete), commit(2), get("a")]), [OK, OK, NIL]);
}

fn subscribers_caches_and_blocked_clients_hear_of_it_at_the_finish(scene: &mut Scene) {
    scene.ask([command(&["rpush", "list", "x"]).into_body(0, true)]);
    scene.input(RedisInput::Tracking(vec!["".into()]).into());
    scene.input(
        RedisInput::Subscribers {
            topic: Topic {
                kind: TopicKind::Channel,
                name: "news".into(),
            },
            count: 1,
        }
        .into(),
    );
    scene.cluster.tick(4);
    let wait = Wait {
        database: 0,
        run: command(&["blpop", "{a}q", "0"]),
        since_ms: 0,
        session: None,
    };
    assert_eq!(scene.ask([ForwardBody::Read(Query::Wait(Box::new(wait)))]), []);

    let (_, list) = scene.held(hold(1, &["list"])).rows.remove(0);
    let publications = vec![Publication::Message {
        channel: "news".into(),
        is_sharded: false,
        payload: "hello".into(),
    }];
    let prepare = Prepare {
        changes: vec![(row("{a}q"), list)],
        publications: publications.clone(),
        ..scene.hold_a(1)
    };
    scene.store().for_clients().notices.clear();
    assert_eq!(scene.ask([preparing(prepare)]), [OK]);
    let effects = scene.store().for_clients();
    assert_eq!((effects.notices.len(), effects.published.len()), (0, 0));

    assert_eq!(scene.ask([commit(1)]), [OK, OK]);
    let effects = scene.store().for_clients();
    assert_eq!(effects.published[0].published.publications, publications);
    assert!(matches!(&effects.notices[..], [Notice::KeysChanged { keys, .. }] if keys[..] == ["{a}q"]));
}

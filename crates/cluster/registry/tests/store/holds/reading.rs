//! How the coordinator of a cross-shard transaction reads from a shard. `LockSlots` takes locks (a *hold*)
//! and answers with rows. A lock-free read is an optimistic read followed by validation. The tests play the
//! coordinator.

use bytes::Bytes;
use quorate_model_redis as kv;
use quorate_proto::{
    Answer, ForwardBody, LockSlots, Op, OptimisticAnswer, OptimisticRead, Query, ReadVersion, Reply,
    ReplyWriter, RowRange, Run, ValidateRead, WatchedKey,
};
use quorate_redis_shard::RedisStore as _;

use super::scene::*;

scenes! {
    a_range_says_how_far_it_was_read
    an_answer_is_bounded_and_never_empty
    what_a_split_has_taken_is_left_out
    a_watch_is_judged_under_the_hold
    a_finish_breaks_the_watch_of_a_parked_transaction
    a_second_look_sees_every_change_of_its_slots
    a_second_look_trusts_no_mark_from_before_its_table
    both_looks_wait_for_a_prepared_slot
}

fn all_keys() -> RowRange {
    RowRange {
        start: "d".into(),
        end: "e".into(),
        is_descending: false,
        limit: 100,
        omits_strings: false,
    }
}

fn a_range_says_how_far_it_was_read(scene: &mut Scene) {
    let ranges = vec![
        RowRange {
            limit: 1,
            ..all_keys()
        },
        RowRange {
            limit: 1,
            is_descending: true,
            ..all_keys()
        },
        RowRange {
            omits_strings: true,
            ..all_keys()
        },
        // These have no slot, or nothing in them.
        RowRange {
            start: "s".into(),
            end: "t".into(),
            ..all_keys()
        },
        RowRange {
            start: Bytes::new(),
            ..all_keys()
        },
        RowRange {
            end: Bytes::new(),
            ..all_keys()
        },
    ];
    let held = scene.held(LockSlots {
        ranges,
        ..hold(1, &[])
    });
    let found = Vec::from_iter(
        held.ranges
            .into_iter()
            .map(|range| (range.start..range.end, range.rows)),
    );
    let (start, end) = (|| Bytes::from("d"), || Bytes::from("e"));
    let pair = |key, value: &'static str| (row(key), Bytes::from(value));
    let behind_b = Bytes::from([&row("b")[..], &[0]].concat());
    assert_eq!(
        found,
        [
            (start()..row("a"), vec![pair("b", "\x002")]),
            (behind_b..end(), vec![pair("a", "\x001")]),
            (start()..end(), vec![pair("b", "\0"), pair("a", "\0")]),
        ]
    );
    assert_eq!(scene.store().held_slots(), 16_384);
}

fn an_answer_is_bounded_and_never_empty(scene: &mut Scene) {
    // One row, as older releases write a long string.
    let grow = Op::Ran(Box::new(quorate_proto::Ran {
        slot: kv::slot_of(b"a"),
        changes: vec![(
            row("a"),
            Some(vec![0; quorate_proto::limits::DEFAULT.row_step + 1].into()),
        )],
        publications: Vec::new(),
        reply: Reply::of(|reply| reply.ok()),
    }));
    scene.ask([ForwardBody::Write(grow)]);
    for keys in [["a", "b"], ["b", "a"]] {
        let held = scene.held(LockSlots {
            ranges: vec![all_keys()],
            ..hold(1, &keys)
        });
        assert_eq!(
            (held.rows.len(), &held.rows[0].0, held.ranges.len()),
            (1, &row(keys[0]), 0)
        );
    }
}

/// The rows of both shards still lie in one space.
fn what_a_split_has_taken_is_left_out(scene: &mut Scene) {
    let mark = look(scene).mark;
    assert_eq!(scene.ask([split()]), [OK]);
    assert_eq!(scene.ask([again(mark, &["b", "a"])]), [NIL]);
    assert_eq!(look(scene).answers, [Some(value("2")), None]);
    let held = scene.held(LockSlots {
        ranges: vec![all_keys()],
        ..hold(1, &["a", "b"])
    });
    assert_eq!((held.span.slots(), held.rows), (0..8192, vec![string("b", "2")]));
    assert_eq!(
        (&held.ranges[0].end[..], held.ranges[0].rows.len()),
        (&b"d\x20\0"[..], 1)
    );
    let prepare = scene.hold_a(1);
    assert_eq!(scene.ask([preparing(prepare)]), [NIL]);
}

fn watch(scene: &mut Scene, key: &'static str) -> WatchedKey {
    let answers =
        scene.ask([command(&[kv::commands::Internal::Fingerprint.name(), key]).into_body(0, false)]);
    WatchedKey {
        database: 0,
        key: key.into(),
        mark: kv::watches::numbers(&answers[0])[0],
    }
}

fn a_watch_is_judged_under_the_hold(scene: &mut Scene) {
    let watched = vec![watch(scene, "a"), watch(scene, "b")];
    let answers = scene.ask([
        put("a", "1"),
        asking(LockSlots {
            watched,
            ..hold(1, &[])
        }),
        put("b", "2"),
    ]);
    assert_eq!(answers.len(), 2);
    let verdicts = held_in(&answers[1]).watched;
    assert_eq!(
        [0, 1].map(|at| verdicts[at].1 == kv::watches::BROKEN),
        [true, false]
    );
}

fn a_finish_breaks_the_watch_of_a_parked_transaction(scene: &mut Scene) {
    // The batch writes the same value.
    assert_eq!(scene.ask([put("a", "10")]), [OK]);
    let WatchedKey { key, mark, .. } = watch(scene, "a");
    let exec = Run {
        is_transaction: true,
        watched: vec![(key, mark)],
        ..command(&["incr", "a"])
    };
    scene.prepare_a(1);
    assert_eq!(
        scene.ask([exec.into_body(0, true), commit(1)]),
        [OK, Answer::Reply(Reply::of(ReplyWriter::nil_array))]
    );
}

fn looking() -> ForwardBody {
    ForwardBody::Read(Query::OptimisticRead(Box::new(OptimisticRead {
        keys: vec!["b".into(), "a".into()],
        wants_values: true,
    })))
}

fn look(scene: &mut Scene) -> OptimisticAnswer {
    OptimisticAnswer::of(&scene.ask([looking()])[0]).unwrap()
}

fn again(mark: ReadVersion, keys: &[&str]) -> ForwardBody {
    let slots = keys.iter().map(|key| kv::slot_of(key.as_bytes())).collect();
    ForwardBody::Read(Query::ValidateRead(Box::new(ValidateRead { slots, mark })))
}

fn a_second_look_sees_every_change_of_its_slots(scene: &mut Scene) {
    let OptimisticAnswer { mark, answers } = look(scene);
    assert_eq!(answers, [Some(value("2")), Some(value("1"))]);
    assert_eq!(scene.ask([put("a", "1")]), [OK]);
    let later = look(scene).mark;
    assert_eq!(
        scene.ask([
            again(mark, &["b"]),
            again(mark, &["b", "a"]),
            again(later, &["a"])
        ]),
        [OK, NIL, OK]
    );
    assert_eq!(scene.ask([ForwardBody::Write(Op::Flush)]), [OK]);
    assert_eq!(scene.ask([again(later, &["b"])]), [NIL]);
}

fn a_second_look_trusts_no_mark_from_before_its_table(scene: &mut Scene) {
    let mark = look(scene).mark;
    scene.cluster.tick(110);
    assert_eq!(scene.ask([put("a", "1")]), [OK]);
    let later = look(scene).mark;
    assert_eq!(scene.ask([again(mark, &["a"])]), [NIL]);
    scene.transfer(scene.followers()[0]);
    look(scene);
    assert_eq!(scene.ask([again(later, &["a"])]), [NIL]);
}

fn both_looks_wait_for_a_prepared_slot(scene: &mut Scene) {
    let mark = look(scene).mark;
    scene.prepare_a(1);
    assert_eq!(scene.ask([again(mark, &["b", "a"]), looking()]), []);
    let answers = scene.ask([commit(1)]);
    assert_eq!(answers[..2], [OK, NIL]);
    assert_eq!(
        OptimisticAnswer::of(&answers[2]).unwrap().answers,
        [Some(value("2")), Some(value("10"))]
    );
}

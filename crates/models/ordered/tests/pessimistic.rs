//! TiKV's pessimistic locks, which a transaction takes before its prewrite. A transaction is named by its
//! start timestamp.

use crate::harness::*;

/// Transaction 10 has locked the key `elm` with a `for_update_ts` of 30, after another one's commit.
fn locked() -> Region {
    let mut region = written();
    region.ok(lock_for_update("elm", 10, 30));
    region
}

fn written() -> Region {
    empty().put("elm=A", 20, 21)
}

fn guarded(changes: &str, guard: Guard) -> OrderedWrite {
    prewrite_with(changes, 10, |call| {
        (call.for_update_ts, call.mutations[0].guard) = (30, guard)
    })
}

fn unlock(for_update_ts: u64) -> OrderedWrite {
    OrderedWrite::PessimisticRollback {
        start_ts: 10,
        for_update_ts,
        keys: keys("elm"),
    }
}

#[test]
fn a_lock_answers_the_newest_values_in_the_order_of_the_call() {
    let mut region = written().put("ash=B", 1, 2);
    region.only_answers(lock_for_update("ash elm", 10, 20), conflict("elm", 20, 21));
    region.only_answers(
        lock_for_update("elm?", 10, 21),
        OrderedError::AlreadyExists { key: bytes("elm") },
    );
    assert_eq!(
        shown_values(region.apply(lock_for_update("yew? elm ash elm", 10, 21))),
        "- A B A"
    );
}

#[test]
fn it_stops_writers_and_no_readers() {
    let mut region = locked();
    assert_eq!(region.at("elm", 99), "A");
    let lock = LockInfo {
        kind: LockKind::Pessimistic,
        for_update_ts: 30,
        ..put_lock("elm", "elm", 10)
    };
    for call in [prewrite("elm=B", 40), lock_for_update("elm", 40, 40)] {
        region.only_answers(call, OrderedError::Locked(lock.clone()));
    }
}

#[test]
fn the_prewrite_takes_it_over_and_late_calls_change_nothing() {
    let mut region = locked();
    region.only_answers(commit("elm", 10, 31), no_lock("elm"));
    region.apply(OrderedWrite::Heartbeat {
        primary: bytes("elm"),
        start_ts: 10,
        ttl_ms: 9000,
    });
    region.ok(guarded("elm=B", Guard::Locked));
    region.ok(lock_for_update("elm", 10, 30));
    region.only_answers(unlock(30), Done);
    assert_eq!(
        region.locks(),
        [LockInfo {
            ttl_ms: 9000,
            for_update_ts: 30,
            ..put_lock("elm", "elm", 10)
        }]
    );
    region.only_answers(commit("elm", 10, 21), OrderedError::BadTimestamp);
    region.ok(commit("elm", 10, 31));
    assert_eq!(region.at("elm", 31), "B");
    region
        .put("elm=C", 40, 41)
        .only_answers(lock_for_update("elm", 10, 50), conflict("elm", 10, 31));
}

#[test]
fn a_lock_that_is_gone_is_missed_if_the_key_was_written_since_the_start() {
    written().only_answers(guarded("elm=B", Guard::Locked), no_lock("elm"));
    written().ok(guarded("ash=B", Guard::Locked));
}

#[test]
fn a_key_without_a_lock_conflicts_with_writes_after_the_last_lock() {
    written().ok(guarded("elm=B", Guard::SinceForUpdate));
    written()
        .put("elm=C", 29, 31)
        .only_answers(guarded("elm=B", Guard::SinceForUpdate), conflict("elm", 29, 31));
}

#[test]
fn nothing_is_locked_after_a_rollback() {
    let mut region = locked().roll("elm", 10);
    for call in [
        lock_for_update("elm", 10, 50),
        guarded("elm=B", Guard::SinceForUpdate),
    ] {
        region.only_answers(call, conflict("elm", 10, 10));
    }
}

#[test]
fn a_late_unlock_leaves_a_later_lock() {
    let mut region = locked();
    region.ok(lock_for_update("elm", 10, 25));
    region.only_answers(unlock(25), Done);
    region.ok(unlock(30));
    assert_eq!(region.rows, written().rows);
}

#[test]
fn others_remove_it_without_a_trace() {
    let (mut region, ask) = (
        locked(),
        status_with("elm", 10, |call| call.met_pessimistic_lock = true),
    );
    assert_eq!(
        region.apply(ask.clone()),
        OrderedAnswer::Status(TxnStatus::PessimisticExpired)
    );
    region.only_answers(ask, OrderedAnswer::Status(TxnStatus::PessimisticMissing));
    region.ok(lock_for_update("elm", 10, 30));
    region.ok(resolve(10, Some(40)));
    assert_eq!(region.rows, written().rows);
}

#[test]
fn a_commit_is_found_behind_those_that_have_overtaken_it() {
    let mut region = empty().put("elm=A", 2, 3).put("elm=B", 4, 5);
    region.apply(lock_for_update("elm", 1, 6));
    let mut region = region.put("elm=C", 1, 7).put("elm=D", 8, 20);
    for safe_point in [1, 6, 7, 8] {
        region.collect(safe_point);
        region.only_answers(
            status("elm", 1, 30),
            OrderedAnswer::Status(TxnStatus::Committed(7)),
        );
    }
}

#[test]
fn a_rollback_without_keys_removes_the_pessimistic_locks_in_bounded_steps() {
    let mut region = empty();
    region.ok(lock_for_update(&many(2500), 10, 20));
    region.ok(prewrite("k0007=A", 10));
    region.ok(lock_for_update("later", 10, 21));
    region.ok(lock_for_update("other", 11, 11));
    let steps = region.steps(all(), |range| OrderedWrite::PessimisticRollbackRange {
        start_ts: 10,
        for_update_ts: 20,
        range,
    });
    assert_eq!(steps.len(), 3);
    assert_eq!(
        Vec::from_iter(region.locks().into_iter().map(|lock| lock.key)),
        keys("k0007 later other")
    );
}

//! A reader need not wait for the lock of a live transaction: as in TiKV, it can *push* the lock's
//! `min_commit_ts` above its own timestamp, and read the older value. Also tests the other options of locks.

use crate::harness::*;

const OPTIONS: LockOptions = LockOptions {
    min_commit_ts: 11,
    txn_size: 2,
};

fn pushable(changes: &str) -> OrderedWrite {
    prewrite_with(changes, 10, |call| {
        (call.primary, call.options) = (bytes("elm"), OPTIONS)
    })
}

/// Transaction 10 has prewritten `elm`, its primary key, and `oak`.
fn prewritten() -> Region {
    let mut region = empty().put("elm=A oak=A", 1, 2);
    region.ok(pushable("elm=B oak=B"));
    region
}

/// The primary key's lock after a reader's status check.
fn push(region: &mut Region, reader_ts: u64, current_ts: u64) -> LockInfo {
    let check = status_with("elm", 10, |call| {
        (call.reader_ts, call.current_ts) = (reader_ts, current_ts)
    });
    match region.apply(check) {
        OrderedAnswer::Status(TxnStatus::Locked(lock)) => lock,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_pushed_transaction_commits_only_after_its_reader() {
    let mut region = prewritten();
    assert_eq!(region.at("elm oak", 20), "locked@10 locked@10");
    assert!(push(&mut region, 20, 15).lets_pass(20));
    assert_eq!(region.at("elm oak", 20), "A locked@10");
    assert_eq!(region.at("elm", 21), "locked@10");
    let expired = OrderedError::CommitTsExpired {
        key: bytes("elm"),
        start_ts: 10,
        commit_ts: 20,
        min_commit_ts: 21,
    };
    region.only_answers(pushable("elm=B oak=B"), Done);
    region.only_answers(commit("elm oak", 10, 20), expired.clone());
    region.only_answers(resolve(10, Some(20)), expired);
    region.ok(commit("elm oak", 10, 21));
    assert_eq!(
        (region.at("elm oak", 20), region.at("elm oak", 21)),
        ("A A".into(), "B B".into())
    );
}

#[test]
fn a_push_goes_up_to_the_current_timestamp_and_never_back() {
    let mut region = prewritten();
    for (reader_ts, current_ts, min_commit_ts) in [
        (0, 50, 11),
        (NEWEST, 50, 11),
        (20, 30, 30),
        (15, 60, 30),
        (30, 5, 31),
    ] {
        assert_eq!(
            push(&mut region, reader_ts, current_ts).options,
            LockOptions {
                min_commit_ts,
                ..OPTIONS
            }
        );
    }
    assert_eq!(region.locks()[1].options, OPTIONS);
}

#[test]
fn a_lock_without_a_least_commit_timestamp_is_never_pushed() {
    let mut region = empty().lock("elm=B", 10);
    let lock = push(&mut region, 20, 30);
    assert_eq!(lock, put_lock("elm", "elm", 10));
    assert!(!lock.lets_pass(20) && lock.lets_pass(NEWEST));
    region.ok(commit("elm", 10, 11));
}

#[test]
fn a_reader_passes_a_transaction_that_has_not_prewritten_its_primary_key() {
    let mut region = empty();
    region.ok(lock_for_update("elm oak", 10, 10));
    region.ok(pushable("oak=B"));
    assert!(push(&mut region, 20, 30).lets_pass(20));
    assert!(!region.locks()[1].lets_pass(NEWEST));
}

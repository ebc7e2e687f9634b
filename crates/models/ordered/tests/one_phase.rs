//! One-phase commit, which commits a transaction on one shard without locking first: what it writes, when it
//! falls back to locks, and how repeats are answered.

use crate::harness::*;

/// A one-phase commit. In `changes`, `elm=A` sets a key and `elm-` deletes it.
fn at_once(changes: &str, start_ts: u64, commit_ts: u64) -> OrderedWrite {
    at_once_with(changes, start_ts, commit_ts, |_| {})
}

fn at_once_with(
    changes: &str,
    start_ts: u64,
    commit_ts: u64,
    adjust: impl FnOnce(&mut OnePhase),
) -> OrderedWrite {
    let OrderedWrite::Prewrite(prewrite) = prewrite(changes, start_ts) else {
        unreachable!()
    };
    let mut call = OnePhase {
        commit_ts,
        ..prewrite.into()
    };
    adjust(&mut call);
    OrderedWrite::CommitInOnePhase(call)
}

fn committed(commit_ts: u64) -> OrderedAnswer {
    OrderedAnswer::Status(TxnStatus::Committed(commit_ts))
}

#[test]
fn one_phase_leaves_what_two_phases_leave() {
    let changes = format!("ash=B elm- oak={}", "long".repeat(100));
    let [mut one, two] = [(); 2].map(|()| empty().put("ash=A elm=A", 1, 2));
    let two = two.put(&changes, 5, 7);
    assert_eq!(one.apply(at_once(&changes, 5, 7)), committed(7));
    assert_eq!((one.counts(), one.locks()), (two.counts(), Vec::new()));
    for ts in [6, 7] {
        assert_eq!(one.at("ash elm oak", ts), two.at("ash elm oak", ts));
    }
    one.only_answers(status("ash", 5, NEWEST), committed(7));
}

#[test]
fn a_conflict_a_lock_or_a_rollback_refuses_all_keys() {
    let mut region = empty().put("elm=A", 6, 7).lock("oak=A", 3).roll("yew", 5);
    region.only_answers(at_once("ash=B elm=B", 5, 9), conflict("elm", 6, 7));
    let locked = OrderedError::Locked(put_lock("oak", "oak", 3));
    region.only_answers(at_once("ash=B oak=B", 5, 9), locked);
    region.only_answers(at_once("ash=B yew=B", 5, 9), conflict("yew", 5, 5));
}

#[test]
fn a_repeat_gets_the_first_timestamp_after_later_writes_and_a_split() {
    let mut region = empty();
    assert_eq!(region.apply(at_once("ash=A oak=A", 1, 2)), committed(2));
    region.only_answers(at_once("ash=A oak=A", 1, 3), committed(2));
    let mut region = region.put("ash=B oak=B", 4, 5).lock("ash=C", 6);
    region.only_answers(at_once("ash=A oak=A", 1, 7), committed(2));
    let mut other = region.split("m");
    for half in [&mut region, &mut other] {
        half.only_answers(at_once("ash=A oak=A", 1, 0), committed(2));
    }
    other.only_answers(
        at_once_with("oak=A", 1, 0, |call| call.max_commit_ts = 0),
        committed(2),
    );
}

#[test]
fn an_unsuitable_timestamp_only_prewrites_and_so_does_every_repeat() {
    let unsuitable: [fn(&mut OnePhase); 5] = [
        |call| call.commit_ts = 0,
        |call| call.commit_ts = 5,
        |call| call.commit_ts = NEWEST,
        |call| call.max_commit_ts = 6,
        |call| call.prewrite.options.min_commit_ts = 8,
    ];
    for adjust in unsuitable {
        let mut region = empty();
        region.ok(at_once_with("ash=A oak=A", 5, 7, adjust));
        region.only_answers(at_once("ash=A oak=A", 5, 9), Done);
        assert_eq!(region.locks().len(), 2);
        region.ok(commit("ash oak", 5, 10));
        region.only_answers(at_once("ash=A oak=A", 5, 11), committed(10));
    }
}

#[test]
fn pessimistic_locks_are_released_and_must_be_held() {
    let locked = |call: &mut OnePhase| {
        call.prewrite.for_update_ts = 8;
        call.prewrite.mutations[0].guard = Guard::Locked;
    };
    let mut region = empty().put("elm=A", 6, 7);
    region.only_answers(at_once_with("elm=B", 5, 9, locked), no_lock("elm"));
    region.apply(lock_for_update("elm", 5, 8));
    assert_eq!(region.apply(at_once_with("elm=B", 5, 9, locked)), committed(9));
    assert_eq!(region.locks(), []);
    region.only_answers(at_once_with("elm=B", 5, 10, locked), committed(9));
}

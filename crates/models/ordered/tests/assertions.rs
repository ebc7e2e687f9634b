//! As in TiKV, a prewrite may assert that a key exists or is absent, and fails if that is wrong.

use crate::harness::*;

/// A prewrite with an assertion about its last key. In `changes`, `elm=A` sets a key and `elm-` deletes it.
fn asserting(changes: &str, start_ts: u64, assertion: Assertion) -> OrderedWrite {
    prewrite_with(changes, start_ts, |call| {
        call.mutations.last_mut().unwrap().assertion = assertion
    })
}

#[test]
fn a_wrong_assertion_names_the_newest_version_and_locks_nothing() {
    let mut region = empty().put("elm=A oak=A", 1, 2).put("oak-", 3, 4);
    for (key, assertion, start_ts, commit_ts) in [
        ("elm", Assertion::Absent, 1, 2),
        ("oak", Assertion::Exists, 3, 4),
        ("yew", Assertion::Exists, 0, 0),
    ] {
        let error = OrderedError::AssertionFailed {
            key: bytes(key),
            assertion,
            start_ts,
            commit_ts,
        };
        region.only_answers(asserting(&format!("ash=B {key}=B"), 5, assertion), error);
    }
    region.ok(asserting("elm-", 5, Assertion::Exists));
    region.ok(asserting("oak=B", 5, Assertion::Absent));
    region.ok(asserting("yew=B", 5, Assertion::Absent));
}

#[test]
fn a_conflict_or_a_lock_is_reported_in_place_of_a_wrong_assertion() {
    let mut region = empty().put("elm=A", 6, 7).lock("oak=A", 3);
    region.only_answers(asserting("elm=B", 5, Assertion::Absent), conflict("elm", 6, 7));
    let locked = OrderedError::Locked(put_lock("oak", "oak", 3));
    region.only_answers(asserting("oak=B elm=B", 8, Assertion::Absent), locked);
}

#[test]
fn an_assertion_is_checked_under_a_pessimistic_lock() {
    let mut region = empty();
    region.ok(lock_for_update("elm", 5, 5));
    let answer = region.apply(asserting("elm=B", 5, Assertion::Exists));
    assert!(
        matches!(answer, OrderedAnswer::Refused(errors) if matches!(errors[..], [OrderedError::AssertionFailed { .. }]))
    );
}

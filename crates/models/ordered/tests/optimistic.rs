//! Percolator's prewrite, commit and rollback, on one shard. Prefixes such as `tx_26` name scenarios in
//! `docs/internals/scenarios.md`.

use crate::harness::*;

/// A shard in which the transaction with the start timestamp 40 has prewritten the key `elm` with the value
/// `A`.
fn elm() -> Region {
    empty().lock("elm=A", 40)
}

#[test]
fn tx_25_tx_33_tx_42_a_call_without_keys_succeeds() {
    for call in [prewrite("", 40), commit("", 40, 52), rollback("", 40)] {
        empty().only_answers(call, Done);
    }
}

#[test]
fn tx_26_a_prewrite_stores_a_lock_and_a_value() {
    assert_eq!(
        (elm().counts(), elm().locks()),
        ([1, 1, 0], vec![put_lock("elm", "elm", 40)])
    );
}

#[test]
fn tx_27_a_lock_stops_other_prewrites_even_if_it_has_expired() {
    for start_ts in [39, 41, ms(9000)] {
        elm().only_answers(
            prewrite("elm=B", start_ts),
            OrderedError::Locked(put_lock("elm", "elm", 40)),
        );
    }
}

#[test]
fn tx_28_a_commit_after_the_start_is_a_conflict() {
    empty()
        .put("elm=A", 31, 45)
        .only_answers(prewrite("elm=B", 44), conflict("elm", 31, 45));
}

#[test]
fn tx_29_a_commit_before_the_start_is_none() {
    assert_eq!(empty().put("elm=A", 31, 40).lock("elm=B", 44).counts(), [2, 1, 1]);
}

#[test]
fn tx_30_prewrites_of_different_keys_succeed() {
    assert_eq!(elm().lock("ash=B", 41).counts(), [2, 2, 0]);
}

#[test]
fn tx_31_the_last_mutation_of_a_key_counts() {
    assert_eq!(empty().lock("elm=B elm=A", 40).rows, elm().rows);
}

#[test]
fn tx_32_a_prewrite_has_many_keys() {
    let mut region = empty();
    region.ok(prewrite_with("a=A b=B c=C b- b=Z last=L", 40, |call| {
        call.mutations[5].key = bytes([0xff])
    }));
    assert_eq!(region.counts(), [4, 4, 0]);
    region.ok(commit("a b c", 40, 41));
    assert_eq!(region.at("a b c", 41), "A Z C");
}

#[test]
fn a_prewrite_names_every_key_that_fails_and_locks_none() {
    let mut region = elm().put("fig=A", 41, 50).put("oak=A yew=A", 1, 2);
    let exists = |key| OrderedError::AlreadyExists { key: bytes(key) };
    let errors = vec![
        OrderedError::Locked(put_lock("elm", "elm", 40)),
        conflict("fig", 41, 50),
        exists("oak"),
        exists("yew"),
    ];
    region.only_answers(
        prewrite("ash=B elm=B fig=B oak+B yew?", 45),
        OrderedAnswer::Refused(errors),
    );
}

#[test]
fn a_deleted_key_counts_as_absent() {
    let region = empty()
        .put("elm=A ash=A", 1, 2)
        .put("elm- ash-", 3, 4)
        .lock("elm+B ash?", 5);
    assert_eq!(region.locks(), [put_lock("elm", "elm", 5)]);
}

#[test]
fn tx_34_tx_37_a_commit_makes_one_version_of_a_key() {
    for names in ["elm", "elm elm"] {
        let mut region = elm();
        region.ok(commit(names, 40, 52));
        assert_eq!(region.counts(), [1, 0, 1]);
        assert_eq!([51, 52].map(|ts| region.at("elm", ts)), ["-", "A"]);
    }
}

#[test]
fn tx_35_a_commit_keeps_the_older_version() {
    assert_eq!(
        empty().put("elm=A", 20, 23).put("elm=B", 40, 52).counts(),
        [2, 0, 2]
    );
}

#[test]
fn tx_36_a_commit_leaves_other_keys_alone() {
    let region = empty()
        .put("b=O d=O", 20, 23)
        .lock("f=L g=L", 33)
        .put("a=A c=A e=A", 40, 52);
    assert_eq!(region.counts(), [7, 2, 5]);
    assert_eq!(region.at("a b c d e f g", 52), "A O A O A locked@33 locked@33");
}

#[test]
fn tx_38_no_commit_after_a_rollback() {
    empty()
        .lock("ash=A", 40)
        .roll("elm", 40)
        .only_answers(commit("ash elm", 40, 52), no_lock("elm"));
}

#[test]
fn tx_39_no_commit_of_the_lock_of_another() {
    empty()
        .lock("elm=A", 33)
        .only_answers(commit("elm", 40, 52), no_lock("elm"));
}

#[test]
fn tx_40_a_commit_can_be_repeated() {
    let mut region = empty().put("elm=A", 40, 52);
    region.only_answers(commit("elm", 40, 52), Done);
    region
        .put("elm=B", 60, 61)
        .lock("elm=C", 70)
        .only_answers(commit("elm", 40, 52), Done);
}

#[test]
fn tx_41_no_commit_without_a_prewrite() {
    // TinyKV's own test wants success, which would report a write that never took place.
    empty()
        .put("ash=A elm\0=A", 20, 23)
        .only_answers(commit("elm", 40, 52), no_lock("elm"));
}

#[test]
fn timestamps_that_cannot_be_right_are_refused() {
    for call in [
        commit("elm", 40, 40),
        commit("elm", 40, NEWEST),
        resolve(40, Some(39)),
        prewrite("ash=A", NEWEST),
        rollback("ash", NEWEST),
        status("ash", NEWEST, 0),
        lock_for_update("ash", 1, NEWEST),
    ] {
        elm().only_answers(call, OrderedError::BadTimestamp);
    }
}

#[test]
fn tx_43_tx_45_a_rollback_leaves_a_mark_with_or_without_a_lock() {
    for before in [elm(), empty()] {
        let mut region = before.roll("elm", 40);
        assert_eq!(region.counts(), [0, 0, 1]);
        region.only_answers(
            status("elm", 40, 99),
            OrderedAnswer::Status(TxnStatus::RolledBack),
        );
    }
}

#[test]
fn tx_44_a_rollback_may_name_a_key_twice() {
    assert_eq!(
        elm().lock("ash=A", 40).roll("elm ash elm", 40).counts(),
        [0, 0, 2]
    );
}

#[test]
fn tx_46_no_rollback_after_a_commit() {
    empty()
        .lock("ash=A", 40)
        .put("elm=A", 40, 52)
        .only_answers(rollback("ash elm", 40), OrderedError::Committed { commit_ts: 52 });
}

#[test]
fn tx_47_a_rollback_can_be_repeated() {
    elm().roll("elm", 40).only_answers(rollback("elm", 40), Done);
}

#[test]
fn tx_48_a_rollback_leaves_the_lock_of_another() {
    let region = empty().lock("elm=A", 33).roll("elm", 40);
    assert_eq!(
        (region.counts(), region.locks()),
        ([1, 1, 1], vec![put_lock("elm", "elm", 33)])
    );
}

#[test]
fn a_rollback_does_not_hide_a_commit_with_the_same_timestamp() {
    assert_eq!(empty().put("elm=A", 40, 52).roll("elm", 52).at("elm", 52), "A");
}

#[test]
fn tx_64_writes_of_one_batch_see_each_other_without_latches() {
    let calls = [
        prewrite("=A c=A cd=A", 1),
        prewrite("=B", 2),
        rollback("c", 1),
        prewrite("c=B", 2),
        prewrite("cd=B", 2),
    ];
    let locked = |key| OrderedError::Locked(put_lock(key, "", 1)).into();
    assert_eq!(
        empty().apply_all(&calls),
        [Done, locked(""), Done, Done, locked("cd")]
    );
}

#[test]
fn tx_65_a_prewrite_that_comes_after_its_rollback_fails() {
    empty()
        .roll("elm", 40)
        .only_answers(prewrite("elm=A", 40), conflict("elm", 40, 40));
}

#[test]
fn tx_66_repeated_calls_make_one_version() {
    let mut region = elm();
    region.only_answers(prewrite("elm=A", 40), Done);
    region.ok(commit("elm", 40, 52));
    region.only_answers(commit("elm", 40, 52), Done);
    assert_eq!(region.counts(), [1, 0, 1]);
}

//! Percolator's lock resolution: how other clients finish the transaction of one that has crashed. Prefixes
//! such as `tx_49` name scenarios in `docs/internals/scenarios.md`.

use quorate_proto::ordered::OrderedAnswer::{Status, Step};

use crate::harness::*;

/// A shard in which a transaction has locked the key `elm` at 7,000 ms, with this time to live.
fn with_ttl(ttl_ms: u64) -> Region {
    let mut region = empty();
    region.ok(prewrite_with("elm=A", ms(7000), |call| call.ttl_ms = ttl_ms));
    region
}

fn alive(ttl_ms: u64) -> OrderedAnswer {
    Status(TxnStatus::Locked(LockInfo {
        ttl_ms,
        ..put_lock("elm", "elm", ms(7000))
    }))
}

/// The status check of that transaction, at 9,000 ms.
fn ask() -> OrderedWrite {
    status("elm", ms(7000), ms(9000))
}

fn two_transactions() -> Region {
    empty().lock("elm=A ash=A", 40).lock("yew=B", 47)
}

#[test]
fn tx_49_an_expired_lock_is_rolled_back() {
    for (ttl_ms, current_ts) in [(40, ms(9000)), (2000, ms(9000) - 1), (u64::MAX, NEWEST)] {
        let mut region = with_ttl(ttl_ms);
        assert_eq!(
            region.apply(status("elm", ms(7000), current_ts)),
            Status(TxnStatus::RolledBackExpired)
        );
        assert_eq!(region.rows, empty().roll("elm", ms(7000)).rows);
    }
}

#[test]
fn tx_50_a_living_lock_tells_its_ttl_which_is_never_zero() {
    for ttl_ms in [2001, 60_000, u64::MAX] {
        with_ttl(ttl_ms).only_answers(ask(), alive(ttl_ms));
    }
    with_ttl(0).only_answers(status("elm", ms(7000), 0), alive(1));
}

#[test]
fn tx_51_the_lock_of_another_plays_no_part() {
    empty()
        .roll("elm", ms(7000))
        .lock("elm=B", ms(8000))
        .only_answers(ask(), Status(TxnStatus::RolledBack));
}

#[test]
fn tx_52_a_commit_tells_its_timestamp_even_without_a_version() {
    for change in ["elm=A", "elm"] {
        empty()
            .put(change, ms(7000), ms(7100))
            .only_answers(ask(), Status(TxnStatus::Committed(ms(7100))));
    }
}

#[test]
fn tx_53_a_transaction_without_a_trace_is_rolled_back_if_that_is_wanted() {
    let mut region = empty();
    region.only_answers(
        status_with("elm", ms(7000), |call| call.rolls_back_missing = false),
        OrderedError::TxnNotFound,
    );
    assert_eq!(region.apply(ask()), Status(TxnStatus::RolledBackMissing));
    assert_eq!(region.rows, empty().roll("elm", ms(7000)).rows);
}

#[test]
fn a_secondary_key_decides_nothing() {
    two_transactions().only_answers(
        status("ash", 40, NEWEST),
        OrderedError::PrimaryMismatch(put_lock("ash", "elm", 40)),
    );
}

#[test]
fn a_heartbeat_prolongs_a_lock_and_never_shortens_it() {
    let heartbeat = |start_ts, ttl_ms| OrderedWrite::Heartbeat {
        primary: bytes("elm"),
        start_ts,
        ttl_ms,
    };
    let mut region = with_ttl(40);
    assert_eq!(region.apply(heartbeat(ms(7000), 5000)), alive(5000));
    region.only_answers(heartbeat(ms(7000), 50), alive(5000));
    region.only_answers(heartbeat(ms(7001), 9000), OrderedError::TxnNotFound);
    region.only_answers(ask(), alive(5000));
}

#[test]
fn tx_54_there_may_be_nothing_to_resolve() {
    empty().only_answers(resolve(0, None), Step { rest: None });
}

#[test]
fn tx_55_tx_56_all_locks_of_one_transaction_are_resolved() {
    for (outcome, counts, seen) in [
        (Some(52), [3, 1, 2], "A A locked@47"),
        (None, [1, 1, 2], "- - locked@47"),
    ] {
        let mut region = two_transactions();
        region.ok(resolve(40, outcome));
        assert_eq!(
            (region.counts(), region.at("elm ash yew", 52).as_str()),
            (counts, seen)
        );
    }
}

#[test]
fn tx_57_tx_58_finished_keys_are_left_alone() {
    let mut region = two_transactions().roll("ash", 40);
    region.ok(commit("elm", 40, 52));
    for outcome in [Some(52), None] {
        region.only_answers(resolve(40, outcome), Step { rest: None });
    }
}

#[test]
fn tx_68_a_reader_finishes_what_the_primary_has_committed() {
    let mut region = empty().put("elm=old ash=old", 1, 2).lock("elm=new ash=new", 40);
    region.ok(commit("elm", 40, 52));
    assert_eq!(region.at("elm ash", 60), "new locked@40");
    region.only_answers(status("elm", 40, 60), Status(TxnStatus::Committed(52)));
    region.ok(OrderedWrite::ResolveKeys {
        start_ts: 40,
        commit_ts: Some(52),
        keys: keys("ash"),
    });
    assert_eq!(region.at("elm ash", 60), "new new");
}

#[test]
fn tx_69_a_writer_that_was_given_up_cannot_commit() {
    let mut region = empty()
        .put("elm=old ash=old", 1, 2)
        .lock("elm=new ash=new", ms(7000));
    assert_eq!(region.apply(ask()), Status(TxnStatus::RolledBackExpired));
    region.ok(resolve(ms(7000), None));
    region.only_answers(commit("elm", ms(7000), ms(9001)), no_lock("elm"));
    assert_eq!(region.at("elm ash", NEWEST), "old old");
}

#[test]
fn locks_are_found_without_reading_other_keys_and_resolved_in_steps() {
    let mut region = two_transactions().put(&many(3000), 1, 2);
    let resolve = |start_ts| {
        move |range| OrderedWrite::Resolve {
            range,
            outcomes: [(start_ts, None)].into(),
        }
    };
    assert!(matches!(region.steps(all(), resolve(40))[..], [..20]));
    region.ok(prewrite(&many(3000), 50));
    assert_eq!(region.steps(all(), resolve(50)).len(), 3);
    assert_eq!(region.locks(), [put_lock("yew", "yew", 47)]);
}

#[test]
fn a_scan_of_locks_goes_on_behind_its_limit_and_leaves_out_younger_ones() {
    let scan = |range| {
        two_transactions().read(OrderedRead::ScanLocks {
            range,
            max_ts: 40,
            limit: 1,
        })
    };
    let page = |key, rest| OrderedAnswer::Locks {
        locks: vec![put_lock(key, "elm", 40)],
        rest,
    };
    let rest = KeyRange::new("elm", "");
    assert_eq!(scan(all()), page("ash", Some(rest.clone())));
    assert_eq!(scan(rest), page("elm", None));
}

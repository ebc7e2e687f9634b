//! Garbage collection of old versions. The *safe point* is the oldest timestamp that can still be read.
//!
//! `put("a=1 b-", 3, 4)` adds a transaction that starts at 3, commits at 4, sets `a` and deletes `b`. `roll`
//! adds one that was rolled back.

use crate::harness::*;

#[test]
fn only_what_readers_from_the_safe_point_on_can_see_stays() {
    let mut region = empty()
        .put("a=1 b=1 c=1 d=1", 1, 2)
        .put("a=2 b- c- e", 3, 4)
        .roll("a f", 5)
        .put("c=3 d=3", 9, 11);
    region.collect(10);
    assert_eq!(
        [10, 11].map(|ts| region.at("a b c d", ts)),
        ["2 - - 1", "2 - 3 3"]
    );
    assert_eq!(region.counts(), [4, 0, 4]);
    region = region.put("a- c- d-", 12, 13);
    region.collect(14);
    assert_eq!(region.rows.len(), 1, "the safe point");
}

#[test]
fn calls_below_the_safe_point_are_refused() {
    let mut region = empty().put("elm=A", 1, 2).put("elm=B", 3, 4).roll("elm", 9);
    region.collect(10);
    region.collect(5);
    let too_old = OrderedAnswer::from(OrderedError::TooOld { safe_point: 10 });
    assert_eq!(
        region.read(OrderedRead::Get {
            at: 9.into(),
            keys: keys("elm")
        }),
        too_old
    );
    assert_eq!(
        region.read(OrderedRead::Scan {
            at: 9.into(),
            scan: Scan::new(all(), 1)
        }),
        too_old
    );
    // The mark of 9 and the version of 1 are gone.
    for call in [
        prewrite("elm=C", 9),
        lock_for_update("elm", 9, 20),
        commit("elm", 1, 2),
        rollback("elm", 1),
    ] {
        region.only_answers(call, too_old.clone());
    }
    region.only_answers(status("elm", 1, 20), OrderedAnswer::Status(TxnStatus::Forgotten));
}

#[test]
fn old_locks_can_still_be_finished() {
    let mut region = empty().lock("elm=A", 1).lock("ash=A", 2);
    region.collect(10);
    region.ok(commit("elm", 1, 11));
    assert_eq!(region.roll("ash", 2).at("elm ash", 11), "A -");
}

#[test]
fn nothing_goes_unless_it_is_below_the_safe_point_and_locks_were_resolved() {
    for (ts, resolved_ts) in [(4, 9), (9, 4)] {
        let mut region = empty().put("elm=A", 1, 2).put("elm=B", 3, 4).roll("ash", 4);
        region.ok(OrderedWrite::RaiseSafePoint { range: all(), ts });
        region.only_answers(
            OrderedWrite::Collect {
                range: all(),
                resolved_ts,
            },
            OrderedAnswer::Step { rest: None },
        );
    }
}

#[test]
fn a_key_is_found_old_exactly_if_something_of_it_is_collected() {
    for region in [
        empty().put("a=1", 1, 2),
        empty().put("a-", 1, 2),
        empty().roll("a", 3),
        empty().put("a-", 1, 2).put("a=2", 4, 5),
        empty().put("a=1", 1, 2).put("a=2", 4, 5).put("a-", 6, 7),
    ] {
        for before_ts in 1..9 {
            let mut collected = region.clone();
            collected.collect(before_ts);
            let found = [&region, &collected].map(|of| {
                !of.page(OrderedRead::FindOld {
                    range: all(),
                    before_ts,
                })
                .pairs
                .is_empty()
            });
            assert_eq!(
                found,
                [collected.counts() != region.counts(), false],
                "{before_ts}"
            );
        }
    }
}

#[test]
fn a_destroyed_range_leaves_no_row() {
    let neighbours = empty().put("j=A l=A", 1, 2);
    let keys = many(1500);
    let mut region = neighbours
        .clone()
        .put(&keys, 1, 2)
        .put(&keys, 3, 4)
        .roll(&keys, 5)
        .lock(&keys, 6);
    assert_eq!(
        region
            .steps(KeyRange::new("k", "l"), |range| OrderedWrite::DestroyRange {
                range
            })
            .len(),
        3
    );
    assert_eq!(region.rows, neighbours.rows);
}

#[test]
fn a_key_with_100_000_versions_costs_as_much_as_any() {
    const NOW: u64 = 1_000_000;
    let with_versions = |count: u64| {
        let mut region = empty().put("a=A z=Z", 1, 2);
        for ts in (1..=count).map(|n| 2 * n) {
            let put = prewrite_with("hot", ts, |call| {
                call.mutations[0].change = Change::Put(ts.to_string().into())
            });
            assert_eq!(region.apply_all(&[put, commit("hot", ts, ts + 1)]), [Done, Done]);
        }
        (0..count / 50).fold(region, |region, n| region.roll("hot", NOW / 2 + n))
    };
    let costs = |region: &mut Region| {
        let get = |ts: u64| OrderedRead::Get {
            at: ts.into(),
            keys: keys("hot"),
        };
        let scan = |is_reverse| OrderedRead::Scan {
            at: NOW.into(),
            scan: Scan {
                is_reverse,
                ..Scan::new(all(), 9)
            },
        };
        region.work.set(0);
        let reads = [get(NOW), get(3), scan(false), scan(true)].map(|read| {
            region.read(read);
            region.work.take()
        });
        let writes = [prewrite("hot=last", NOW), commit("hot", NOW, NOW + 1)].map(|write| {
            region.ok(write);
            region.work.take()
        });
        (reads, writes)
    };
    let mut region = with_versions(100_000);
    assert_eq!(
        [3, 100_001, NOW].map(|ts| region.at("hot", ts)),
        ["2", "100000", "200000"]
    );
    let due = ([2, 4, 7, 7], [5, 4]);
    assert_eq!([costs(&mut with_versions(2)), costs(&mut region)], [due; 2]);

    // A transaction from before all these versions, which has left no trace.
    region.only_answers(commit("hot", 1, NOW), no_lock("hot"));
    assert!(region.work.take() < 9);

    let steps = region.collect(NOW + 2);
    assert!(
        steps.len() == 100 && steps.iter().all(|work| *work < 2100),
        "{steps:?}"
    );
    assert_eq!(
        (region.counts(), region.at("a hot z", NOW + 2).as_str()),
        ([3, 0, 3], "A last Z")
    );
}

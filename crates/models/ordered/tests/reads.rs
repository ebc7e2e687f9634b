//! Snapshot reads of the transactional key space. Prefixes such as `tx_09` name scenarios in
//! `docs/internals/scenarios.md`.
//!
//! `put("fig=A q-", 20, 24)` adds a transaction that starts at 20, commits at 24, sets `fig` and deletes `q`.
//! `at(keys, ts)` reads, and shows `-` for a missing key.

use crate::harness::*;

fn fig() -> Region {
    empty().put("fig=A", 20, 24)
}

fn oak() -> Region {
    empty().put("oak=A", 10, 13)
}

fn scan(region: &Region, start: &'static str, limit: u32, ts: u64) -> String {
    let scan = Scan::new(KeyRange::new(start, ""), limit);
    shown_pairs(&region.page(OrderedRead::Scan { at: ts.into(), scan }).pairs)
}

fn data() -> Region {
    empty()
        .put("a=1 ab=1 c=1 ca=1 cb=1 d=1 m=1 q=Q1 x=1", 20, 30)
        .put("ea=2 eb=2 q-", 35, 41)
        .put("da=3 db=3 q=Q2", 45, 50)
}

#[test]
fn tx_09_tx_10_tx_11_a_value_is_seen_at_its_key_from_its_commit_on() {
    assert_eq!([fig().at("fig fih", 25), fig().at("fig", 22)], ["A -", "-"]);
}

#[test]
fn tx_12_tx_13_a_value_is_replaced_at_the_next_commit() {
    assert_eq!(
        [34, 30].map(|ts| fig().put("fig=B", 30, 34).at("fig", ts)),
        ["B", "A"]
    );
}

#[test]
fn tx_14_tx_15_a_delete_hides_a_value_from_later_readers() {
    assert_eq!(
        [700, 29].map(|ts| fig().put("fig-", 30, 34).at("fig", ts)),
        ["-", "A"]
    );
}

#[test]
fn tx_16_a_version_is_found_by_its_start() {
    let mut region = fig().put("fig=B", 30, 34);
    let statuses = [30, 20, 21].map(|start_ts| region.apply(status("fig", start_ts, 99)));
    assert_eq!(
        statuses,
        [
            TxnStatus::Committed(34),
            TxnStatus::Committed(24),
            TxnStatus::RolledBackMissing
        ]
        .map(OrderedAnswer::Status)
    );
}

#[test]
fn tx_17_the_newest_record_is_the_same_for_all() {
    empty().ok(prewrite("fig=C", 1));
    for change in ["fig=B", "fig-"] {
        let mut region = fig().put(change, 30, 34);
        for start_ts in [1, 30, 34] {
            region.only_answers(prewrite("fig=C", start_ts), conflict("fig", 30, 34));
        }
        region.ok(prewrite("fig=C", 9000));
        region.ok(prewrite("fi=C", 1));
    }
}

#[test]
fn tx_18_tx_19_a_read_can_be_repeated() {
    let region = oak();
    assert_eq!([NEWEST, 90, 90, 90].map(|ts| region.at("oak", ts)), ["A"; 4]);
}

#[test]
fn tx_20_tx_21_neighbours_are_not_taken_for_a_key() {
    assert_eq!(
        [empty(), empty().put("oaj=A oal=B", 10, 13)].map(|region| region.at("oak", NEWEST)),
        ["-"; 2]
    );
}

#[test]
fn tx_22_each_timestamp_has_its_version() {
    let region = oak().put("oak=B", 20, 27).put("oak=C", 70, 71);
    assert_eq!(
        [5, 15, 20, 26, 27, 60].map(|ts| region.at("oak", ts)),
        ["-", "A", "A", "A", "B", "B"]
    );
}

#[test]
fn tx_23_a_delete_is_a_version() {
    let region = oak().put("oak-", 20, 27).put("oak=C", 70, 71);
    assert_eq!(
        [13, 20, 26, 27, 28, 71].map(|ts| region.at("oak", ts)),
        ["A", "A", "A", "-", "-", "C"]
    );
}

#[test]
fn tx_24_a_lock_stops_readers_from_its_start_on() {
    let region = oak().lock("oak=B", 80);
    assert_eq!(
        [14, 79, 80].map(|ts| region.at("oak", ts)),
        ["A", "A", "locked@80"]
    );
    let found = Found::Locked(Box::new(put_lock("oak", "oak", 80)));
    assert_eq!(
        region.read(OrderedRead::Get {
            at: 95.into(),
            keys: keys("oak")
        }),
        OrderedAnswer::Values(vec![found])
    );
}

#[test]
fn a_reader_of_the_newest_passes_the_primary_lock_only() {
    assert_eq!(oak().lock("oak=B elm=B", 80).at("oak elm", NEWEST), "A locked@80");
}

#[test]
fn a_lock_without_a_change_stops_no_reader_and_hides_no_value() {
    assert_eq!(
        oak()
            .put("oak", 20, 21)
            .roll("oak", 22)
            .lock("oak", 30)
            .at("oak", 40),
        "A"
    );
}

#[test]
fn a_reader_can_say_how_transactions_have_ended() {
    let region = empty()
        .put("a=A b=A c=A d=A", 1, 2)
        .lock("a=B b-", 3)
        .lock("c=C", 4)
        .lock("d=D", 5);
    assert_eq!(
        region.at(
            "a b c d",
            ReadAt {
                ts: 9,
                wants_commit_ts: false,
                committed: [3].into(),
                ignored: [4].into()
            }
        ),
        "B - A locked@5"
    );
}

#[test]
fn tx_59_tx_60_a_scan_may_be_empty() {
    assert_eq!([scan(&data(), "y", 5000, 40), scan(&data(), "c", 0, 40)], [""; 2]);
}

#[test]
fn tx_61_a_scan_shows_one_snapshot() {
    assert_eq!(
        scan(&data(), "a", 5000, 40),
        "a=1 ab=1 c=1 ca=1 cb=1 d=1 m=1 q=Q1 x=1"
    );
}

#[test]
fn tx_62_only_visible_keys_count_towards_the_limit() {
    assert_eq!(scan(&data(), "b", 4, 40), "c=1 ca=1 cb=1 d=1");
    assert_eq!(scan(&data(), "d", 2, 40), "d=1 m=1");
}

#[test]
fn tx_63_a_scan_leaves_out_deleted_keys() {
    assert_eq!(
        [40, 43, 60].map(|ts| scan(&data(), "m", 9, ts)),
        ["m=1 q=Q1 x=1", "m=1 x=1", "m=1 q=Q2 x=1"]
    );
}

#[test]
fn tx_67_a_locked_key_counts_and_does_not_end_a_scan() {
    assert_eq!(
        scan(&empty().put("a=A b=B c=C d=D", 1, 2).lock("b=X", 3), "a", 3, 9),
        "a=A b=locked@3 c=C"
    );
}

#[test]
fn a_read_that_wants_commit_timestamps_gets_them_or_the_lock() {
    let region = empty()
        .put("a=A b=A c=A", 1, 2)
        .put("a=B b-", 3, 4)
        .lock("c=B", 5);
    let at = |ts| ReadAt {
        ts,
        wants_commit_ts: true,
        committed: [5].into(),
        ignored: [].into(),
    };
    assert_eq!(region.at("a b c", at(3)), "A@2 A@2 A@2");
    assert_eq!(region.at("a b c", at(9)), "B@4 - locked@5");
}

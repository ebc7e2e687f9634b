//! Tests of the `raw` key space.

use quorate_storage::engine::{Engine, ModelDisk, ModelEngine, WriteBatch};

use crate::harness::*;

/// Each change is a call of its own.
fn after(changes: &str) -> Region {
    let mut region = empty();
    for change in changes.split_whitespace() {
        region.ok(raw_write(Column::Default, change));
    }
    region
}

fn get(region: &Region, column: Column) -> String {
    region.values(OrderedRead::RawGet {
        column,
        keys: keys("kiwi"),
    })
}

fn from_b(region: &Region, limit: u32) -> String {
    shown_pairs(
        &region
            .page(raw_scan(Scan::new(KeyRange::new("b", ""), limit)))
            .pairs,
    )
}

#[test]
fn raw_01_a_value_is_found_even_if_it_is_empty() {
    assert_eq!(get(&after("kiwi=9"), Column::Default), "9");
    assert_eq!(get(&after("kiwi="), Column::Default), "");
}

#[test]
fn raw_02_a_missing_key_is_no_error() {
    assert_eq!(get(&empty(), Column::Default), "-");
}

#[test]
fn raw_03_a_put_stores_one_row() {
    assert_eq!(
        after("kiwi=9").rows,
        [(bytes("o\0\0\0\x07\0kiwi"), bytes("9"))].into()
    );
}

#[test]
fn raw_04_column_families_are_separate() {
    let mut region = after("kiwi=9");
    region.ok(raw_write(Column::Write, "kiwi=4"));
    assert_eq!(Column::ALL.map(|column| get(&region, column)), ["9", "4", "-"]);
    assert_eq!(from_b(&region, 9), "kiwi=9");
}

#[test]
fn raw_05_a_deleted_key_is_not_found() {
    assert_eq!(get(&after("kiwi=9 kiwi"), Column::Default), "-");
}

#[test]
fn raw_06_a_delete_leaves_no_row() {
    assert!(after("kiwi=9 kiwi missing").rows.is_empty());
}

#[test]
fn raw_07_a_scan_ends_at_its_limit() {
    assert_eq!(from_b(&after("b=1 c=2 d=3 e=4 f=5"), 3), "b=1 c=2 d=3");
}

#[test]
fn raw_08_a_scan_sees_a_put() {
    assert_eq!(from_b(&after("e=4 b=1 d=3 c=2 f=5"), 20), "b=1 c=2 d=3 e=4 f=5");
}

#[test]
fn raw_09_a_scan_sees_a_delete() {
    assert_eq!(from_b(&after("b=1 c=2 d=3 e=4 d"), 20), "b=1 c=2 e=4");
}

#[test]
fn raw_10_a_view_shows_one_moment() {
    let (region, mut engine) = (
        after("b=1 c=2 d=3 e=4"),
        ModelEngine::open(&ModelDisk::new()).unwrap(),
    );
    let changes = region
        .rows
        .clone()
        .into_iter()
        .map(|(key, value)| (key, Some(value)))
        .collect();
    engine.write(WriteBatch { changes }).unwrap();
    let view = engine.snapshot();
    let mut txn = quorate_model_common::Txn::new(&*view);
    quorate_model_ordered::apply(&mut txn, region.shard(), &raw_write(Column::Default, "d")).unwrap();
    engine.write(txn.into_batch()).unwrap();
    let scan = raw_scan(Scan::new(all(), 20));
    assert_eq!(
        quorate_model_ordered::read(&*view, region.shard(), &scan).unwrap(),
        region.read(scan.clone())
    );
    assert_eq!(
        quorate_model_ordered::read(&engine, region.shard(), &scan).unwrap(),
        after("b=1 c=2 e=4").read(scan)
    );
}

#[test]
fn a_reverse_scan_leaves_out_its_end_and_may_leave_out_values() {
    let scan = Scan {
        is_reverse: true,
        keys_only: true,
        ..Scan::new(KeyRange::new("b", "d"), 9)
    };
    assert_eq!(
        shown_pairs(&after("a=0 b=1 c=2 d=3").page(raw_scan(scan)).pairs),
        "c= b="
    );
}

#[test]
fn compare_and_swap_tells_an_empty_value_from_none() {
    let mut region = empty();
    for (expected, value, succeeded, previous) in [
        (Some(""), Some("1"), false, None),
        (None, Some(""), true, None),
        (None, Some("2"), false, Some("")),
        (Some(""), None, true, Some("")),
    ] {
        let [expected, value, previous] = [expected, value, previous].map(|text| text.map(bytes));
        let swap = OrderedWrite::RawCompareAndSwap {
            column: Column::Lock,
            key: bytes("kiwi"),
            expected,
            value,
            bytes_max: 0,
        };
        assert_eq!(region.apply(swap), OrderedAnswer::Swapped { succeeded, previous });
    }
    assert!(region.rows.is_empty());
}

#[test]
fn a_range_is_deleted_in_steps() {
    let mut region = after(&many(3000));
    let steps = region.steps(KeyRange::new("k0001", "k2999"), |range| {
        OrderedWrite::RawDeleteRange {
            column: Column::Default,
            range,
        }
    });
    assert_eq!(steps.len(), 3);
    assert_eq!(from_b(&region, 9), "k0000=A k2999=A");
}

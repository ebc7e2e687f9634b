//! Compares a memtable with an ordered map, and reads it concurrently with its writer.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::once;
use std::sync::Arc;

use quorate_random::SplitMix64;

use super::stripe::Value;
use super::*;
use crate::engine::lsm::merge::{self, Change, ScanPlan};
use crate::engine::lsm::tree::Disk;

fn get(memtable: &Memtable, key: &[u8], batch: u64) -> Option<Option<Bytes>> {
    memtable.get(Hash::of(key), key, batch)
}

#[test]
fn each_pinned_batch_reads_as_an_ordered_map_did_then() {
    // Keys that begin alike, that are short or end in zeros, that ascend, that descend.
    let kinds: [fn(u64, u64) -> Vec<u8>; 5] = [
        |random, _| [b"the same twenty-three b", &random.to_be_bytes()[6..]].concat(),
        |random, nth| vec![[0, 255][nth as usize % 2]; 1 + random as usize % 40],
        |_, nth| nth.to_be_bytes().to_vec(),
        |_, nth| (u128::MAX - u128::from(nth)).to_be_bytes()[3..].to_vec(),
        |random, _| random.to_le_bytes()[..1 + random as usize % 3].to_vec(),
    ];
    for (seed, kind) in kinds.into_iter().enumerate() {
        let mut dice = SplitMix64::new(seed as u64);
        let (memtable, mut model) = (Arc::new(Memtable::for_keys(1000)), BTreeMap::new());
        let mut scans = Vec::new();
        for nth in 0..6_000 {
            let changes = [0, 1].map(|more| {
                let len_max = if dice.below(300) == 0 { 400_000 } else { 9 };
                let value = Bytes::from(vec![dice.next_u64() as u8; dice.below(len_max) as usize]);
                (
                    kind(dice.next_u64(), 2 * nth + more),
                    (dice.below(5) > 0).then_some(value),
                )
            });
            memtable.write(changes.iter().map(|(key, value)| (&key[..], value.as_deref())));
            model.extend(changes);
            if scans.len() < 4 && dice.below(20) == 0 {
                let (batch, from) = (memtable.pin(), kind(dice.next_u64(), dice.below(2 * nth + 1)));
                let all = model.clone().into_iter();
                let (plan, left): (_, Vec<_>) = match dice.below(3) {
                    0 => (ScanPlan::down(b"", b"", Disk::Wait), all.collect()),
                    1 => (
                        ScanPlan::down(b"", &from, Disk::Wait),
                        all.filter(|row| row.0 < from).collect(),
                    ),
                    _ => (
                        ScanPlan::up(&from, b"", Disk::Wait),
                        all.rev().filter(|row| row.0 >= from).collect(),
                    ),
                };
                scans.push((
                    MemtableCursor::new(Arc::clone(&memtable), batch),
                    batch,
                    plan,
                    left,
                ));
            }
            // Each scan takes a few steps between two batches.
            scans.retain_mut(|(cursor, batch, plan, left)| {
                (0..8).all(|_| {
                    let change = cursor.step(plan);
                    let row = change.map(|_| (cursor.key().to_vec(), cursor.value()));
                    if change == Some(Change::Later) {
                        assert_eq!(get(&memtable, cursor.key(), *batch), None);
                        return true;
                    }
                    assert_eq!(row, left.pop(), "kind {seed}, batch {nth}");
                    match row {
                        Some((key, value)) => assert_eq!(get(&memtable, &key, *batch), Some(value)),
                        None => memtable.unpin(*batch),
                    }
                    change.is_some()
                })
            });
        }
        assert_eq!(memtable.len(), model.len());
        assert!(
            model
                .into_iter()
                .all(|(key, value)| get(&memtable, &key, NEWEST) == Some(value))
        );
    }
}

#[test]
fn a_page_that_is_rewritten_under_snapshots_takes_the_memory_of_a_few() {
    let memtable = Memtable::for_keys(0);
    let put = |len| memtable.write(once((&b"page"[..], Some(&vec![7; len][..]))));
    put(1);
    let (old, mut last) = (memtable.pin(), memtable.pin());
    for nth in 0..10_000 {
        let pin = memtable.pin();
        put(500 + nth % 500);
        memtable.unpin(std::mem::replace(&mut last, pin));
    }
    assert!(memtable.bytes() < 16_000, "{} bytes", memtable.bytes());
    assert_eq!(get(&memtable, b"page", old), Some(Some(vec![7].into())));
}

#[test]
fn half_a_batch_holds_no_lock_and_does_not_show() {
    let memtable = Arc::new(Memtable::for_keys(0));
    for round in 0..4_u8 {
        let before = round.checked_sub(1).map(|round| Bytes::from(vec![round]));
        let (keys, value) = ([b"a", b"b", b"a", b"c"], [round]);
        memtable.write(keys.iter().map(|key| {
            assert_eq!(get(&memtable, b"a", NEWEST).flatten(), before);
            let batch = memtable.pin();
            let mut cursor = MemtableCursor::new(Arc::clone(&memtable), batch);
            assert_eq!(
                cursor
                    .step(&ScanPlan::up(b"", b"", Disk::Wait))
                    .and_then(|_| cursor.value()),
                before
            );
            memtable.unpin(batch);
            (&key[..], Some(&value[..]))
        }));
    }
}

#[test]
fn keys_with_the_same_hash_are_told_apart() {
    let mut stripe = Stripe::default();
    for key in [b"a", b"b", b"a"] {
        stripe.put(7, key, Value::Inline(key), 1, &[]);
    }
    let found = [b"a", b"b", b"c"].map(|key| stripe.get(7, key, 1).and_then(Value::to_bytes));
    assert_eq!(found, [Some("a".into()), Some("b".into()), None]);
}

#[test]
fn ascending_runs_fall_into_place_among_earlier_keys() {
    let mut dice = SplitMix64::new(3);
    // The nodes of the order know all bytes of the first kind of key, and none that tell the second kind apart.
    for prefix in [&b"a short prefix"[..], b"a prefix of more than twenty-four bytes"] {
        let (memtable, mut model) = (Arc::new(Memtable::for_keys(1000)), BTreeSet::new());
        for _ in 0..200 {
            let (first, step) = (dice.below(50_000), 1 << dice.below(8));
            let key = |nth: u64| [prefix, &(first + nth * step).to_be_bytes()].concat();
            let keys = Vec::from_iter((0..dice.below(200)).map(key));
            memtable.write(keys.iter().map(|key| (&key[..], Some(&b""[..]))));
            model.extend(keys);
        }
        let found = merge::changes(&[Arc::clone(&memtable)], b"", b"", |key, _| key.to_vec());
        assert!(found.eq(model.iter().cloned()));
        for key in &model {
            let mut cursor = MemtableCursor::new(Arc::clone(&memtable), NEWEST);
            cursor.step(&ScanPlan::up(key, b"", Disk::Wait));
            assert_eq!(cursor.key(), key, "a search finds it");
        }
    }
}

#[test]
fn the_last_change_of_a_key_wins_within_and_across_groups() {
    let mut dice = SplitMix64::new(7);
    let (memtable, mut model) = (Arc::new(Memtable::for_keys(1000)), BTreeMap::new());
    for round in 1..60 {
        let mut change = |nth: u64| {
            let key = (dice.below(round * round * 4) * 0x0123_4567_89ab).to_le_bytes();
            let len = if dice.below(2000) == 0 { 300_000 } else { nth % 9 };
            let value = Bytes::from(vec![nth as u8; len as usize]);
            (key.to_vec(), (dice.below(4) > 0).then_some(value))
        };
        let changes: Vec<_> = (0..5 * round).map(&mut change).collect();
        memtable.write(changes.iter().map(|(key, value)| (&key[..], value.as_deref())));
        model.extend(changes);
        let copy = |key: &[u8], value: Option<&[u8]>| (key.to_vec(), value.map(Bytes::copy_from_slice));
        assert!(merge::changes(&[Arc::clone(&memtable)], b"", b"", copy).eq(model.clone()));
        assert_eq!(memtable.len(), model.len());
    }
}

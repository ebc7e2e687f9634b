//! What the writer makes, the reader returns.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read};

use quorate_etcd_snapshot::{Auth, Contents, Snapshot, Writer};
use quorate_model_etcd::messages::etcd::KeyValue;
use quorate_random::{Rng, SplitMix64, scatter};

use crate::{PAGE, branches, leases, open, pair, pairs, write};

/// Checks a round trip, and returns the file.
fn round_trip(mut all: Vec<KeyValue>, granted: &[(i64, i64)], revision: i64) -> Vec<u8> {
    let file = write(&all, granted, revision);
    assert_eq!(file.len() % 512, 32, "etcd's client demands this remainder");
    let mut snapshot = open(&file, b"").unwrap();
    assert_eq!((snapshot.revision, snapshot.has_checksum()), (revision, true));
    assert_eq!(snapshot.auth, Auth::default());
    all.sort_by(|a, b| a.key.cmp(&b.key));
    let mut granted = granted.to_vec();
    granted.sort_by_key(|(id, _)| id.cast_unsigned());
    // An iteration that is given up must not affect the next.
    assert_eq!(snapshot.pairs().next().is_some(), !all.is_empty());
    for _ in 0..2 {
        assert!(pairs(&mut snapshot) == all);
        assert_eq!(leases(&mut snapshot), granted);
    }
    file
}

fn random_bytes(random: &mut Rng, most: u64) -> Vec<u8> {
    let mut bytes = vec![0; random.range_log(1, most) as usize];
    SplitMix64::new(random.next_u64()).fill(&mut bytes);
    bytes
}

#[test]
fn an_empty_key_space_keeps_its_revision() {
    round_trip(vec![], &[], 1);
    round_trip(vec![], &[(1, 60)], i64::MAX);
}

#[test]
fn random_keys_and_leases() {
    for seed in 0..40 {
        let mut random = Rng::new(seed);
        let granted: Vec<_> = (0..random.range_log(1, 500))
            .map(|_| (random.next_u64() as i64, random.below(9999) as i64))
            .collect();
        let newest = random.range_log(2, 1 << 40);
        let mut all = BTreeMap::new();
        for _ in 0..random.range_log(1, 600) {
            let (key, mut value) = (random_bytes(&mut random, 5000), random_bytes(&mut random, 20_000));
            value.pop();
            let modified = random.range(1, newest);
            let pair = KeyValue {
                create_revision: 1 + random.below(modified) as i64,
                version: random.range(1, 1000) as i64,
                lease: if random.one_in(3) {
                    random.pick(&granted).0
                } else {
                    0
                },
                ..pair(key, value, modified as i64)
            };
            all.insert(pair.key.clone(), pair);
        }
        round_trip(
            all.into_values().collect(),
            &granted,
            (newest + random.below(2)) as i64,
        );
    }
}

#[test]
fn more_keys_than_the_sorter_holds_in_memory() {
    let value = |i: u64| format!("{i:0300}");
    let all = (0..120_000).map(|i| {
        pair(
            scatter(i).to_be_bytes(),
            value(i),
            2 + (scatter(!i) % 5000) as i64,
        )
    });
    let file = round_trip(all.collect(), &[], 6000);
    assert!(file.len() > 40 << 20);
    assert!(branches(&file).count() > 1, "the tree has at least three levels");
}

#[test]
fn huge_keys_and_values() {
    let all = vec![
        pair("a", vec![1; 11 << 20], 2),
        pair("b", "small", 2),
        pair(vec![b'c'; 1 << 20], "", 2),
        pair("d", vec![2; 20 << 20], 3),
    ];
    round_trip(all, &[], 3);
}

#[test]
fn no_branch_has_a_single_child() {
    // Each value fills a leaf, and a branch holds 123 children.
    for count in (1..4).chain(121..127).chain(243..249) {
        let all = (0..count)
            .map(|i| pair(format!("{i}"), vec![b'v'; 3900], 2))
            .collect();
        assert!(
            branches(&round_trip(all, &[], 2)).all(|(_, children)| children >= 2),
            "{count}"
        );
    }
}

#[test]
fn values_of_half_a_page_do_not_double_the_file() {
    let all = (0..500)
        .map(|i| pair(format!("{i}"), vec![b'v'; PAGE / 2], 2))
        .collect();
    assert!(round_trip(all, &[], 2).len() < 500 * PAGE * 3 / 4);
}

#[test]
fn reads_of_any_size_give_the_same_bytes() {
    let mut contents = Writer::new(&std::env::temp_dir()).finish(1).unwrap();
    let (mut file, mut buffer) = (Vec::new(), [0; 7]);
    while let count @ 1.. = contents.read(&mut buffer).unwrap() {
        file.extend_from_slice(&buffer[..count]);
        assert_eq!(contents.read(&mut []).unwrap(), 0);
    }
    assert!(file == write(&[], &[], 1));
}

#[test]
fn the_writer_refuses_what_etcd_cannot_hold() {
    let mut writer = Writer::new(&std::env::temp_dir());
    for bad in [
        pair("", "v", 2),
        pair("k", "v", 0),
        KeyValue {
            version: 0,
            ..pair("k", "v", 2)
        },
    ] {
        assert_eq!(writer.add_pair(&bad).unwrap_err().kind(), ErrorKind::InvalidInput);
    }
    assert_eq!(
        writer.add_lease(0, 60).unwrap_err().kind(),
        ErrorKind::InvalidInput
    );
    writer.add_pair(&pair("k", "v", 5)).unwrap();
    assert!(
        writer
            .finish(4)
            .err()
            .unwrap()
            .to_string()
            .contains("must be at least 5")
    );
}

#[test]
fn a_missing_temporary_directory_is_named() {
    let parent = tempfile::tempdir().unwrap();
    let error = Writer::new(&parent.path().join("missing"))
        .finish(1)
        .err()
        .unwrap()
        .to_string();
    assert!(
        error.starts_with("cannot use a temporary file in") && error.contains("missing"),
        "{error}"
    );
}

#[test]
fn the_types_can_move_between_threads() {
    fn is_send<T: Send>() {}
    is_send::<(Writer, Contents, Snapshot)>();
}

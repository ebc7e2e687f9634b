//! A mirror goes through consistent cuts, names all rows that change, and can be rebuilt at any of its moments.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_archive::replay::{Mirror, Moment};

use super::workload::Workload;
use super::world::{Stored, block_on, engine};

/// Up to `count` moments, from this time or else from the archive's first.
fn moments(stored: &Stored, first_ms: Option<u64>, count: usize) -> Vec<Moment> {
    block_on(async {
        let catalog = stored.archive.catalog().await.unwrap();
        let first_ms = first_ms.unwrap_or(catalog.checkpoints[0].from_ms);
        let checkpoint = *catalog
            .checkpoints
            .iter()
            .rfind(|checkpoint| checkpoint.from_ms <= first_ms)
            .unwrap();
        let mut mirror = Mirror::new(checkpoint, first_ms, engine(), stored.directory.path()).unwrap();
        let (mut reader, mut moments) = (stored.archive.reader(&catalog, checkpoint.first), Vec::new());
        while moments.len() < count {
            if let Some(moment) = mirror.next_moment(0).unwrap() {
                moments.push(moment);
            } else if let Some(piece) = reader.next().await.unwrap() {
                mirror.push(&piece).unwrap();
            } else {
                break;
            }
        }
        moments
    })
}

/// The row, the name and the value of each key of database 0.
fn rows(moment: &Moment) -> impl Iterator<Item = (Bytes, String, i64)> {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    moment.databases[0].iter().flat_map(move |segment| {
        let rows = segment.prefix.rows(&segment.slots);
        moment
            .view
            .scan(&rows.start, &rows.end)
            .map(Result::unwrap)
            .map(move |(row, value)| {
                let key = text(&segment.prefix.split(&row).unwrap().1);
                (row, key, text(&value[1..]).parse().unwrap())
            })
    })
}

fn keys(moment: &Moment) -> BTreeMap<String, i64> {
    rows(moment).map(|(_, key, value)| (key, value)).collect()
}

#[test]
fn moments_are_consistent_and_do_not_depend_on_earlier_ones() {
    for seed in 0..8 {
        let Workload {
            mut world, transfers, ..
        } = Workload::play(seed, [0, 60, 250, 7_200_000][seed as usize % 4]);
        let stored = world.store();
        let all = moments(&stored, None, usize::MAX);
        assert!(all.len() > 3, "seed {seed}");
        for (old, new) in all.iter().zip(&all[1..]) {
            let (place, keys) = (format!("seed {seed}, time {}", new.time_ms), keys(new));
            assert_eq!(keys.values().sum::<i64>(), 0, "{place}");
            for transfer in transfers.iter().filter(|transfer| !transfer.is_txn) {
                let [is_in, other] = transfer
                    .receipts
                    .each_ref()
                    .map(|receipt| keys.contains_key(receipt));
                let must = transfer
                    .committed_ms
                    .is_some_and(|at_ms| at_ms < old.time_ms && old.changed.is_some());
                assert!(
                    is_in == other && (is_in || !must),
                    "{place}: {:?}",
                    transfer.receipts
                );
            }
            assert!(
                rows(old).all(|(_, key, _)| keys.contains_key(&key)),
                "{place}: a transfer was undone"
            );
            for (row, ..) in rows(new).filter(|(row, ..)| !new.changed.as_ref().unwrap().contains(row)) {
                assert_eq!(
                    old.view.get(&row).unwrap(),
                    new.view.get(&row).unwrap(),
                    "{place}"
                );
            }
            let rebuilt = &moments(&stored, Some(new.time_ms), 1)[0];
            assert_eq!(
                (rebuilt.digest, self::keys(rebuilt)),
                (new.digest, keys),
                "{place}"
            );
        }
    }
}

//! Tests that scans skip each tombstone only once, and still miss no value.

use quorate_random::SplitMix64;

use super::*;

fn change(engine: &mut LsmEngine, keys: impl Iterator<Item = u64>, is_put: bool) {
    let changes = keys.map(|n| (key(n), is_put.then(Bytes::new))).collect();
    engine.write(WriteBatch { changes }).unwrap();
}

#[test]
fn deletes_are_passed_once_through_writes_and_flushes() {
    for (is_flushed, scan) in [false, true].into_iter().flat_map(|is| [(is, 0), (is, 1)]) {
        let scan = [LsmEngine::scan, LsmEngine::scan_reverse][scan];
        let scratch = Scratch::new("once");
        let mut engine = scratch.open_without_merges(LsmOptions::default());
        let flush = |engine: &LsmEngine| engine.durability().make_durable().unwrap();
        change(&mut engine, (0..20_000).step_by(2), true);
        flush(&engine);
        change(&mut engine, (0..20_000).step_by(2), false);
        if is_flushed {
            flush(&engine);
        }
        assert_eq!(scan(&engine, b"k", b"l").count(), 0);
        assert_eq!(engine.figures().skipped_deletes, 10_000);
        // Keys that are new, and keys that come back.
        for round in 1..9 {
            change(&mut engine, [2111 * round].into_iter(), true);
            if round % 3 == 0 {
                flush(&engine);
            }
            let before = engine.figures().skipped_deletes;
            assert_eq!(scan(&engine, b"k", b"l").count() as u64, round);
            let passed = engine.figures().skipped_deletes - before;
            assert!(passed < 600, "{passed} deletes in round {round}");
        }
    }
}

#[test]
fn snapshots_of_any_age_read_as_their_maps_among_tombstone_ranges() {
    const KEYS: u64 = 6000;
    let scratch = Scratch::new("tombstone-ranges");
    let mut engine = scratch.open_without_merges(LsmOptions::default());
    let (mut dice, mut model, mut views) = (SplitMix64::new(1), BTreeMap::new(), Vec::new());
    for round in 0..800 {
        let (from, is_put) = (dice.below(KEYS), dice.below(3) > 0);
        let span = if !is_put {
            1500
        } else if dice.below(20) == 0 {
            300
        } else {
            0
        };
        let keys = (from..=from + dice.below(span + 1)).step_by(1 + dice.below(4) as usize / 3);
        let changes: Vec<_> = keys.map(|n| (key(n), is_put.then(|| key(round)))).collect();
        for (key, value) in changes.iter().cloned() {
            match value {
                Some(value) => model.insert(key, value),
                None => model.remove(&key),
            };
        }
        let batch = WriteBatch { changes };
        match dice.below(4) {
            0 if batch.changes.len() > 1000 => {
                engine.write_prepared(PreparedBatch::large(&batch, None), WriteBatch::default())
            }
            _ => engine.write(batch),
        }
        .unwrap();
        if dice.below(60) == 0 {
            engine.durability().make_durable().unwrap();
            if dice.below(4) == 0 {
                engine.shared.tree.compact_all(MIB).unwrap();
                engine.shared.publish(None).unwrap();
            }
        }
        views.insert(0, (engine.snapshot(), model.clone()));
        views.truncate(12);
        for age in [0, 0, dice.below(views.len() as u64)] {
            let (view, model) = &views[age as usize];
            let from = dice.below(KEYS);
            let (start, end) = (key(from), key(from + dice.below(KEYS)));
            let is_reverse = dice.below(2) == 0;
            let scan = if is_reverse {
                view.scan_reverse(&start, &end)
            } else {
                view.scan(&start, &end)
            };
            let mut found: Vec<_> = scan.map(Result::unwrap).collect();
            if is_reverse {
                found.reverse();
            }
            let found = found.iter().map(|(key, value)| (key, value));
            assert!(found.eq(model.range(start..end)), "round {round}, age {age}");
        }
    }
}

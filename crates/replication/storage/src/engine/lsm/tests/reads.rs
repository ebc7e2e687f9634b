//! Tests of non-blocking reads and writes, and of what is cached for them.

use quorate_random::SplitMix64;

use super::*;
use crate::engine::lsm::merge::DEAD_MAX;

fn batch(keys: impl Iterator<Item = u64>, value: impl Fn(u64) -> Option<Bytes>) -> WriteBatch {
    WriteBatch {
        changes: keys.map(|n| (key(n), value(n))).collect(),
    }
}

fn text(n: u64) -> Option<Bytes> {
    Some(key(n).repeat(20).into())
}

fn flush(engine: &mut LsmEngine, batch: WriteBatch) {
    engine.write(batch).unwrap();
    engine.durability().make_durable().unwrap();
}

fn rewrite(engine: &LsmEngine) {
    engine.shared.tree.compact_all(MIB).unwrap();
    engine.shared.publish(None).unwrap();
    engine.shared.delete_files().unwrap();
}

fn close_files(engine: &LsmEngine) {
    engine.shared.tree.close_files(engine.snapshot().tables());
}

fn all(pairs: Pairs<'_>) -> Result<Vec<Pair>, EngineError> {
    pairs.collect()
}

/// What a peek reports for each key; `None` if it skips the key.
fn peeked(view: &dyn View, keys: &[Bytes]) -> Vec<Option<Option<Bytes>>> {
    let mut seen = vec![None; keys.len()];
    let keys: Vec<_> = keys.iter().map(|key| &key[..]).collect();
    view.peek(&keys, &mut |at, value| {
        assert_eq!(seen[at].replace(value.map(Bytes::copy_from_slice)), None);
    });
    seen
}

#[test]
fn a_peek_skips_separated_values_and_cold_rows() {
    let scratch = Scratch::new("peek");
    let mut engine = scratch.open_without_merges(options());
    put(&mut engine, 5_000, Some(large(0))).unwrap();
    flush(&mut engine, batch(0..4_000, text));
    let keys = [0, 5_000, 4_500].map(key);
    keys.iter().for_each(|key| _ = engine.get(key).unwrap());
    close_files(&engine);
    assert_eq!(peeked(&engine, &keys), [Some(text(0)), None, Some(None)]);
    assert_eq!(peeked(&engine, &[key(2_000)]), [None]);
}

#[test]
fn a_snapshot_reads_flushed_memtables_without_keeping_them() {
    let scratch = Scratch::new("recent");
    let mut engine = scratch.open_without_merges(LsmOptions::default());
    flush(&mut engine, batch(0..2_000, |_| text(1)));
    flush(&mut engine, batch(0..1_000, |n| text(2).filter(|_| n > 0)));
    let (snapshot, keys) = (engine.snapshot(), [0, 500, 1_500].map(key));
    let (wanted, misses) = ([None, text(2), text(1)], engine.figures().cache_misses);
    assert_eq!(keys.each_ref().map(|key| snapshot.get(key).unwrap()), wanted);
    assert_eq!(peeked(&snapshot, &keys), wanted.clone().map(Some));
    assert_eq!(engine.figures().cache_misses, misses, "no block is read");

    let flushed = Arc::downgrade(&engine.shared.current(0).memtables[1]);
    engine.shared.layers().forget_recent();
    flush(&mut engine, batch(0..2_000, |_| text(3)));
    wait_until("the memtable is freed", || flushed.strong_count() == 0);
    assert_eq!(keys.each_ref().map(|key| snapshot.get(key).unwrap()), wanted);
}

/// A bulk load looks up each of its keys, and must not read or cache blocks for that.
#[test]
fn new_keys_are_rejected_by_the_filters_of_all_runs() {
    let scratch = Scratch::new("absent");
    let mut engine = scratch.open_without_merges(options());
    for run in 0..12 {
        flush(&mut engine, batch((0..2_000).map(|n| 20 * n + run), text));
        if run == 5 {
            rewrite(&engine);
        }
    }
    let keys: Vec<_> = (0..40_000).filter(|n| n % 20 >= 12).map(key).collect();
    let before = engine.figures().cache_misses;
    assert!(keys.iter().all(|key| engine.get(key).unwrap().is_none()));
    // With 10 bits for each key there would be over a hundred.
    let false_positives = engine.figures().cache_misses - before;
    assert!(false_positives < 25, "{false_positives}");
    close_files(&engine);
    assert!(peeked(&engine, &keys).iter().all(|seen| *seen == Some(None)));
}

#[test]
fn a_cold_try_is_postponed_until_a_read_has_waited() {
    let scratch = Scratch::new("cold");
    let mut engine = scratch.open_without_merges(options());
    put(&mut engine, 5_000, Some(large(0))).unwrap();
    flush(&mut engine, batch(0..4_000, text));
    let snapshot = engine.snapshot();
    for (n, view) in [(500, &engine as &dyn View), (2_000, &snapshot)] {
        let tries = || {
            close_files(&engine);
            (
                view.try_get(&key(n)),
                all(view.try_scan(&key(n + 200), &key(n + 300))),
                all(view.try_scan_reverse(&key(n + 500), &key(n + 600))),
            )
        };
        let (one, up, down) = tries();
        assert!(
            [one.unwrap_err(), up.unwrap_err(), down.unwrap_err()]
                .iter()
                .all(EngineError::is_would_block)
        );
        assert_eq!(view.try_get(b"key000700 is absent").unwrap(), None);
        let waited = (
            view.get(&key(n)).unwrap(),
            all(view.scan(&key(n + 200), &key(n + 300))).unwrap(),
            all(view.scan_reverse(&key(n + 500), &key(n + 600))).unwrap(),
        );
        let (one, up, down) = tries();
        assert_eq!((one.unwrap(), up.unwrap(), down.unwrap()), waited);
    }
    assert_eq!(engine.figures().cold_reads, 6);
    // The marker of a large value is cached, and the value is not.
    snapshot.tables().row(&key(5_000), Disk::Wait).unwrap();
    close_files(&engine);
    assert!(engine.try_get(&key(5_000)).unwrap_err().is_would_block());
    assert!(
        all(engine.try_scan(&key(5_000), b""))
            .unwrap_err()
            .is_would_block()
    );
}

/// Closed files stand for cold ones: a read that must not wait is postponed until somebody has opened its file.
#[test]
fn a_prefetch_asks_for_the_blocks_of_stored_keys_and_reads_none() {
    let scratch = Scratch::new("prefetch");
    let mut engine = scratch.open_without_merges(options());
    flush(&mut engine, batch(0..4_000, text));
    put(&mut engine, 3_000, text(1)).unwrap();
    let snapshot = engine.snapshot();
    close_files(&engine);
    let misses = engine.figures().cache_misses;
    snapshot.prefetch(&[b"key000700 is absent", &key(3_000)]);
    assert!(snapshot.try_get(&key(500)).unwrap_err().is_would_block());
    snapshot.prefetch(&[&key(500), &key(2_000)]);
    assert_eq!(engine.figures().cache_misses, misses);
    assert_eq!(
        [500, 2_000].map(|n| snapshot.get(&key(n)).unwrap()),
        [500, 2_000].map(text)
    );
}

#[test]
fn a_cold_visit_is_postponed_too_and_gets_large_values_whole() {
    let scratch = Scratch::new("visit");
    let mut engine = scratch.open_without_merges(options());
    put(&mut engine, 500, Some(large(0))).unwrap();
    flush(&mut engine, batch(0..400, text));
    put(&mut engine, 501, Some(large(1))).unwrap();
    close_files(&engine);
    let cold = engine.try_visit(b"", b"", &mut |_, _| Ok(true));
    assert!(cold.unwrap_err().is_would_block());
    let mut values = Vec::new();
    let mut visitor = |_: &[u8], value: &[u8]| {
        values.push(Bytes::copy_from_slice(value));
        Ok(true)
    };
    engine.visit(&key(399), b"", &mut visitor).unwrap();
    assert!(values == [text(399).unwrap(), large(0), large(1)]);
}

#[test]
fn a_damaged_block_is_reported_by_the_read_that_waits() {
    let scratch = Scratch::new("damaged");
    let mut engine = scratch.open_without_merges(options());
    flush(&mut engine, batch(0..100, text));
    let table = fs::read_dir(scratch.0.join("tree/tables"))
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
        .path();
    let mut bytes = fs::read(&table).unwrap();
    bytes[100] ^= 1;
    fs::write(&table, bytes).unwrap();
    assert!(engine.try_get(&key(0)).unwrap_err().is_would_block());
    for error in [
        engine.get(&key(0)).unwrap_err(),
        all(engine.scan(b"", b"")).unwrap_err(),
    ] {
        assert!(error.to_string().contains("Checksum"), "{error}");
    }
}

/// With a cache that fits everything, only the indexes, and not even those.
#[test]
fn all_layers_read_as_an_ordered_map_with_any_cache() {
    for cache_bytes in [64 * MIB, MIB / 4, 30_000] {
        let scratch = Scratch::new("map");
        let mut engine = scratch.open_without_merges(LsmOptions {
            cache_bytes,
            ..options()
        });
        let (mut dice, mut model) = (SplitMix64::new(cache_bytes), BTreeMap::new());
        let key = |n: u64| Bytes::from(format!("{:16}{n:06}", n / 3_000));
        let mut earlier = (engine.snapshot(), model.clone());
        for round in 0..6 {
            let changes: Vec<_> = (0..16_000 >> round)
                .map(|n| (key(dice.below(20_000)), text(n).filter(|_| n % 4 > 0)))
                .collect();
            model.extend(changes.clone());
            let prepared = PreparedBatch::large(&WriteBatch { changes }, None);
            engine.write_prepared(prepared, WriteBatch::default()).unwrap();
            if round < 3 {
                engine.durability().make_durable().unwrap();
            }
            if round == 0 {
                rewrite(&engine);
            }
            for _ in 0..150 {
                let (from, len) = (dice.below(20_100), 1 << dice.below(11));
                let (start, end) = (key(from), key(from + dice.below(len)));
                let rows = model.range(start.clone()..end.clone());
                let mut wanted: Vec<_> = rows
                    .filter_map(|(key, value)| Some((key.clone(), value.clone()?)))
                    .collect();
                let up = all(engine.try_scan(&start, &end)).or_else(|_| all(engine.scan(&start, &end)));
                assert_eq!(up.unwrap(), wanted);
                wanted.reverse();
                assert_eq!(all(engine.scan_reverse(&start, &end)).unwrap(), wanted);
                assert_eq!(engine.get(&end).unwrap(), model.get(&end).cloned().flatten());
            }
            let keys: Vec<_> = (0..300).map(|_| key(dice.below(20_100))).collect();
            let deletes: Vec<_> = keys[..20].iter().map(|key| (key.clone(), None)).collect();
            let (snapshot, then) = std::mem::replace(&mut earlier, (engine.snapshot(), model.clone()));
            model.extend(deletes.clone());
            engine.write(WriteBatch { changes: deletes }).unwrap();
            for (view, model) in [
                (&engine as &dyn View, &model),
                (&snapshot, &then),
                (&earlier.0, &earlier.1),
            ] {
                keys.iter().for_each(|key| _ = view.get(key).unwrap());
                for (key, seen) in keys.iter().zip(peeked(view, &keys)) {
                    let is_skipped = seen.is_none() && cache_bytes < MIB;
                    assert!(
                        is_skipped || seen == Some(model.get(key).cloned().flatten()),
                        "{key:?}"
                    );
                }
            }
            let figures = engine.figures();
            assert!(
                figures.cache_data_bytes + figures.cache_index_bytes <= cache_bytes,
                "{figures:?}"
            );
        }
    }
}

/// Fjall kept the versions that its snapshots needed.
#[test]
fn older_versions_in_a_table_stay_hidden_across_blocks() {
    let scratch = Scratch::new("versions");
    let engine = scratch.open_without_merges(options());
    let versions =
        (0..3).flat_map(|n| (0..50).map(move |age| (key(n), text(age).filter(|_| (n, age) != (1, 0)))));
    let items = versions.map(|(key, value)| tree::Item::new(&key, value.as_deref()));
    engine.shared.tree.write(items).unwrap();
    engine.shared.publish(None).unwrap();
    let pair = |n| (key(n), text(0).unwrap());
    assert_eq!(
        [0, 1, 2].map(|n| engine.get(&key(n)).unwrap()),
        [text(0), None, text(0)]
    );
    assert_eq!(all(engine.scan(b"", b"")).unwrap(), [0, 2].map(pair));
    assert_eq!(all(engine.scan_reverse(b"", b"")).unwrap(), [2, 0].map(pair));
}

#[test]
fn filters_indexes_and_hot_rows_stay_in_a_small_cache_after_a_restart() {
    let scratch = Scratch::new("resident");
    let mut engine = scratch.open_without_merges(options());
    flush(&mut engine, batch(0..20_000, text));
    rewrite(&engine);
    drop(engine);
    let engine = scratch.open_without_merges(options());
    assert!(
        (0..)
            .take_while(|nth| engine.snapshot().tables().preload(*nth))
            .count()
            > 1
    );
    let index_bytes = engine.figures().cache_index_bytes;
    drop(engine);
    let engine = LsmEngine::open_with(
        &scratch.0,
        LsmOptions {
            cache_bytes: 3 * index_bytes,
            ..options()
        },
    )
    .unwrap();
    wait_until("indexes", || engine.figures().cache_index_bytes == index_bytes);
    engine.get(&key(0)).unwrap();
    let before = engine.figures().cache_misses;
    for n in 1..200 {
        assert_eq!(engine.get(&key(100 * n)).unwrap(), text(100 * n));
        assert_eq!(engine.get(&key(0)).unwrap(), text(0));
    }
    assert_eq!(engine.figures().cache_misses - before, 199);
    assert_eq!(engine.scan(b"", b"").count(), 20_000);
    close_files(&engine);
    assert_eq!(engine.try_get(&key(0)).unwrap(), text(0));
    assert_eq!(engine.figures().cache_index_bytes, index_bytes);
}

#[test]
fn tables_are_compressed_only_once_that_is_allowed() {
    let scratch = Scratch::new("lz4");
    let mut engine = scratch.open_without_merges(options());
    flush(&mut engine, batch(0..2_000, text));
    rewrite(&engine);
    assert!(engine.size_bytes() > 2_000 * 180);
    engine.allow_compression();
    wait_until("compression", || {
        rewrite(&engine);
        engine.size_bytes() < 2_000 * 60
    });
    drop(engine);
    let engine = scratch.open();
    assert!((0..2_000).all(|n| engine.try_get(&key(n)).or_else(|_| engine.get(&key(n))).unwrap() == text(n)));
}

#[test]
fn deletes_postpone_a_scan_and_are_merged_away_when_scans_keep_meeting_them() {
    let scratch = Scratch::new("skipped");
    let mut engine = scratch.open_without_merges(options());
    let (shared, last) = (Arc::clone(&engine.shared), DEAD_MAX.next_multiple_of(1000));
    let left = last as usize / 10 + 1;
    let mut compactor = Compactor::new(&shared);
    flush(&mut engine, batch(0..=last, text));
    // Too few consecutive tombstones for a tombstone range.
    engine
        .write(batch((0..last).filter(|n| n % 10 > 0), |_| None))
        .unwrap();
    assert_eq!(engine.scan(b"", b"").count(), left);
    assert!(all(engine.try_scan(b"", b"")).unwrap_err().is_would_block());
    assert_eq!(compactor.purge_deletes().unwrap(), Step::Nothing);
    assert!((0..60).all(|_| engine.scan(b"", b"").count() == left));
    if compactor.purge_deletes().unwrap() == Step::Nothing {
        wait_until("a flush", || engine.durable_batch() == engine.last_batch());
        assert_eq!(compactor.purge_deletes().unwrap(), Step::Done);
    }
    assert_eq!(engine.scan(b"", b"").count(), left);
    assert_eq!(all(engine.try_scan(b"", b"")).unwrap().len(), left);
}

#[test]
fn a_prepared_batch_is_taken_as_it_is_and_freed_by_the_engine() {
    let scratch = Scratch::new("prepared");
    let mut engine = scratch.open();
    engine.write(batch(0..2, |n| Some(key(n)))).unwrap();
    let before = engine.snapshot();
    let prepared = PreparedBatch::new(batch(1..9_000, |n| text(n).filter(|_| n < 4))).unwrap();
    let Prepared::Large(memtable) = &prepared.0 else {
        panic!("it is large")
    };
    let memtable = Arc::downgrade(memtable);
    assert_eq!(
        engine.write_prepared(prepared, batch(2..3, |_| None)).unwrap(),
        BatchSeq(2)
    );
    assert!(memtable.strong_count() > 0);
    let first = |view: &dyn View| [0, 1, 2, 3].map(|n| view.get(&key(n)).unwrap());
    assert_eq!(first(&before), [Some(key(0)), Some(key(1)), None, None]);
    assert_eq!(first(&engine), [Some(key(0)), text(1), None, text(3)]);
    engine.durability().make_durable().unwrap();
    wait_until("freed", || memtable.strong_count() == 0);
    drop((engine, before));
    assert_eq!(first(&scratch.open()), [Some(key(0)), text(1), None, text(3)]);
}

#[test]
fn readers_see_whole_batches_and_do_not_take_the_writers_lock() {
    let scratch = Scratch::new("beside");
    let mut engine = scratch.open();
    engine.write(batch(0..50, |_| text(0))).unwrap();
    let reader = engine.clone();
    let read = || {
        let pairs = all(reader.scan(b"", &key(50))).unwrap();
        assert!(pairs.len() == 50 && pairs.iter().all(|pair| pair.1 == pairs[0].1));
        assert!(reader.get(&key(0)).unwrap() <= reader.get(&key(49)).unwrap());
        assert!(reader.durable_batch() <= reader.last_batch());
    };
    let writing = engine.shared.layers();
    read();
    drop(writing);
    let writer = std::thread::spawn(move || {
        for n in 1..3_000 {
            engine
                .write(batch((0..50).chain(50 * n..50 * n + 5), |_| text(n)))
                .unwrap();
        }
    });
    while !writer.is_finished() {
        read();
    }
    writer.join().unwrap();
}

#[test]
fn a_writer_that_must_not_wait_is_told_of_congestion() {
    let scratch = Scratch::new("congested");
    let options = LsmOptions {
        do_writes_wait: false,
        memtable_bytes: 16 << 10,
        ..options()
    };
    let mut engine = LsmEngine::from(Threads::none(&scratch.0, options, None).unwrap());
    assert!(!engine.is_congested());
    for n in 0..100 {
        put(&mut engine, n, Some(value(n))).unwrap();
    }
    engine.bulk_load(vec![(key(200), value(0))]).unwrap();
    engine.drop_range(&key(0), &key(1), 1).unwrap();
    assert!(engine.is_congested());
    Arc::get_mut(&mut engine.threads)
        .unwrap()
        .begin("engine-flush", 0, flush::run)
        .unwrap();
    engine.durability().make_durable().unwrap();
    assert!(!engine.is_congested());
}

#[test]
fn prepared_batches_of_a_few_thousand_rows_share_a_memtable() {
    let scratch = Scratch::new("bulk");
    let mut engine = LsmEngine::from(Threads::none(&scratch.0, LsmOptions::default(), None).unwrap());
    for nth in 0..10 {
        let prepared = PreparedBatch::new(batch(nth * 4_000..(nth + 1) * 4_000, |n| Some(key(n))));
        engine
            .write_prepared(prepared.unwrap(), WriteBatch::default())
            .unwrap();
    }
    assert_eq!(engine.shared.layers().memtables().count(), 1);
    assert_eq!(engine.scan(b"", b"").count(), 40_000);
}

#[test]
fn one_huge_batch_is_no_congestion_and_two_are() {
    let scratch = Scratch::new("huge");
    let options = LsmOptions {
        do_writes_wait: false,
        memtable_bytes: 16 << 10,
        ..options()
    };
    let mut engine = LsmEngine::from(Threads::none(&scratch.0, options, None).unwrap());
    for is_congested in [false, true] {
        let changes = vec![(key(0), Some(vec![0; 8 << 20].into()))];
        let huge = PreparedBatch::new(WriteBatch { changes }).unwrap();
        engine.write_prepared(huge, WriteBatch::default()).unwrap();
        assert_eq!(engine.is_congested(), is_congested);
    }
}

#[test]
fn a_read_that_waits_for_memory_does_not_look_like_a_disk_that_hangs() {
    struct Observer(Arc<Shared>, std::rc::Rc<std::cell::Cell<bool>>);

    impl crate::claims::Claimant for Observer {
        fn read_bytes_max(&self) -> u64 {
            u64::MAX
        }

        fn grow_to(&mut self, _: u64, _: Option<&dyn Fn() -> String>) {
            let progress = [(); 3].map(|()| self.0.tree.read_progress());
            self.1.set(progress.is_sorted_by(|a, b| a < b));
        }
    }

    let scratch = Scratch::new("claim");
    let mut engine = scratch.open_without_merges(options());
    flush(&mut engine, batch(0..1, |n| Some(key(n).repeat(100_000).into())));
    let (snapshot, gets_on) = (engine.snapshot(), std::rc::Rc::default());
    let observer = Observer(Arc::clone(&engine.shared), std::rc::Rc::clone(&gets_on));
    assert!(
        crate::claims::under(observer, 0, || snapshot.get(&key(0)))
            .unwrap()
            .is_some()
    );
    assert!(gets_on.get());
}

#[test]
fn long_keys_have_small_indexes_that_can_be_evicted() {
    let scratch = Scratch::new("long-keys");
    let mut engine = scratch.open_without_merges(LsmOptions {
        cache_bytes: 48 * MIB,
        ..options()
    });
    engine.allow_compression();
    // With a common prefix they would compress to almost nothing, and all be in one table.
    let long = |n| Bytes::from([&[b'x'; 8000], &key(n)[..]].concat());
    let changes = Vec::from_iter((0..3000).map(|n| (long(n), text(n))));
    flush(&mut engine, WriteBatch { changes });
    let flushed = engine.shared.tree.index_bytes();
    rewrite(&engine);
    for (largest, top_levels) in [flushed, engine.shared.tree.index_bytes()] {
        assert!(largest < 3000 * 8000 / 6, "{largest}");
        assert_eq!(top_levels, 0);
    }
    assert_eq!(engine.snapshot().get(&long(1234)).unwrap(), text(1234));
}

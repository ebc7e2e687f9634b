//! Flushes and compactions with several threads.

use super::*;

const THREADS: usize = 4;

fn with_threads(memtable_bytes: usize) -> LsmOptions {
    LsmOptions {
        threads: THREADS,
        memtable_bytes,
        ..options()
    }
}

fn levels(engine: &LsmEngine) -> Vec<super::super::tree::Level> {
    engine.shared.layers().tables.levels.clone()
}

fn write_durably(
    engine: &mut LsmEngine,
    model: &mut BTreeMap<Bytes, Bytes>,
    changes: BTreeMap<Bytes, Option<Bytes>>,
) {
    for (key, value) in changes.clone() {
        match value {
            Some(value) => model.insert(key, value),
            None => model.remove(&key),
        };
    }
    let changes = changes.into_iter().collect();
    engine.write(WriteBatch { changes }).unwrap();
    engine.durability().make_durable().unwrap();
}

fn assert_has(engine: &LsmEngine, model: &BTreeMap<Bytes, Bytes>) {
    let stored: BTreeMap<_, _> = engine.scan(b"", b"").map(Result::unwrap).collect();
    assert!(stored == *model, "the engine has what was written");
    for (key, value) in model {
        assert!(
            engine.get(key).unwrap().as_ref() == Some(value),
            "{key:?} is found"
        );
    }
}

/// The keys lie on both sides of the engine's internal ones, and some values are separated.
#[test]
fn a_large_flush_is_one_run_with_a_table_from_each_thread() {
    let (scratch, mut model) = (Scratch::new("flush-threads"), BTreeMap::new());
    let mut engine = scratch.open_without_merges(with_threads(MIB as usize));
    for round in 0..2 {
        let change = |n: u64| {
            let key = [if n < 250 { &[0][..] } else { b"" }, &key(n)].concat();
            let repeats = if n % 100 == round { 9 } else { 1 };
            (
                key.into(),
                (n % 100 != 1 - round).then(|| value(n + round).repeat(repeats).into()),
            )
        };
        write_durably(&mut engine, &mut model, (0..600).map(change).collect());
        let (top, runs) = (levels(&engine)[0], round as usize + 1);
        assert_eq!((top.runs, top.tables), (runs, runs * THREADS));
        assert_has(&engine, &model);
    }
    drop(engine);
    assert_has(&scratch.open(), &model);
}

#[test]
fn a_flush_of_which_one_part_finds_no_space_adds_nothing() {
    let scratch = Scratch::new("flush-part");
    let engine = scratch.open_without_merges(with_threads(MIB as usize));
    let shared = &engine.shared;
    let has_first_ended = std::sync::Barrier::new(2);
    let rows = |part: &u64| {
        let (part, has_first_ended) = (*part, &has_first_ended);
        if part == 1 {
            has_first_ended.wait();
            shared.space.capacity.store(1, Ordering::Relaxed);
        }
        let rows =
            (part * 100..part * 100 + 100).map(|n| super::super::tree::Item::new(&key(n), Some(&value(n))));
        rows.chain(
            std::iter::from_fn(move || {
                (part == 0).then(|| has_first_ended.wait());
                None
            })
            .fuse(),
        )
    };
    assert_eq!(
        shared
            .tree
            .write_in_parts(&[0, 1], |part| rows(part).map(Ok))
            .unwrap(),
        Step::NoSpace
    );
    shared.publish(None).unwrap();
    shared.delete_files().unwrap();
    assert_eq!(levels(&engine)[0].tables, 0);
    assert_eq!(fs::read_dir(scratch.0.join("tree/tables")).unwrap().count(), 0);
}

/// Small tables make a deep tree, and clustered keys leave gaps in its levels.
#[test]
fn concurrent_compactions_keep_each_level_one_run_and_lose_nothing() {
    const TABLE_BYTES: u64 = 8 << 10;
    let (scratch, mut model) = (Scratch::new("compact-threads"), BTreeMap::new());
    let mut engine = scratch.open_without_merges(with_threads(64 * MIB as usize));
    let mut dice = quorate_random::SplitMix64::new(1);
    for round in 0..24 {
        let from = dice.next_u64() % 3000;
        let change = |_| {
            let n = from + dice.next_u64() % 1000;
            (
                key(n),
                (n % 5 != round % 5).then(|| value(n + round).slice(..400)),
            )
        };
        write_durably(&mut engine, &mut model, (0..150).map(change).collect());
        while engine.shared.tree.compact(THREADS, 2, TABLE_BYTES).unwrap() == Step::Done {
            engine.shared.publish(None).unwrap();
            assert!(levels(&engine)[1..].iter().all(|level| level.runs <= 1));
        }
    }
    assert!(
        levels(&engine)[1..]
            .iter()
            .filter(|level| level.tables > 0)
            .count()
            >= 3
    );
    assert_has(&engine, &model);
    drop(engine);
    assert_has(&scratch.open(), &model);
}

//! The sampled size of a range is close to what a scan finds, wherever its rows and their tombstones are.

use super::*;
use crate::engine::SizeSample;

/// Writes `value_of(n)` under each key, in batches of a thousand.
fn write(engine: &mut LsmEngine, keys: impl Iterator<Item = u64>, value_of: impl Fn(u64) -> Option<Bytes>) {
    for some in Vec::from_iter(keys).chunks(1_000) {
        let changes = some.iter().map(|n| (key(*n), value_of(*n))).collect();
        engine.write(WriteBatch { changes }).unwrap();
    }
}

fn flush(engine: &LsmEngine) {
    engine.durability().make_durable().unwrap();
}

fn compact(engine: &LsmEngine) {
    flush(engine);
    engine.shared.tree.compact_all(4 * MIB).unwrap();
    engine.shared.publish(None).unwrap();
}

/// Checks the sample of these keys against a scan.
#[track_caller]
fn check(engine: &LsmEngine, keys: std::ops::Range<u64>, percent: u64) -> SizeSample {
    let (start, end, view) = (key(keys.start), key(keys.end), LsmEngine::snapshot(engine));
    let sample = view.sample_size(&start, &end).unwrap();
    let (sampled, exact) = (
        sample.bytes(),
        SizeSample::of_scan(view.scan(&start, &end)).unwrap(),
    );
    assert!(
        100 * sampled.abs_diff(exact.bytes()) <= percent * exact.bytes(),
        "{sampled} bytes for {}",
        exact.bytes()
    );
    assert!(sample.points.iter().all(|(key, _)| (&start..&end).contains(&key)));
    sample
}

#[test]
fn a_small_range_is_exact_and_has_a_point_for_each_key() {
    let scratch = Scratch::new("small-range");
    let mut engine = scratch.open_without_merges(options());
    write(&mut engine, 0..100, |_| Some("old".into()));
    flush(&engine);
    write(&mut engine, 20..30, |_| None);
    write(&mut engine, 30..40, |_| Some("a longer one".into()));
    flush(&engine);
    write(&mut engine, 35..45, |n| (n % 2 == 0).then(|| "new".into()));
    assert_eq!(check(&engine, 10..50, 0).points.len(), 25);
    assert_eq!(check(&engine, 20..30, 0).bytes(), 0);
    assert_eq!(check(&engine, 200..300, 0).bytes(), 0);
}

#[test]
fn the_size_follows_overwrites_and_deletes_before_any_compaction() {
    let scratch = Scratch::new("range-changes");
    let mut engine = scratch.open_without_merges(LsmOptions::default());
    let noise = value(1);
    write(&mut engine, 0..12_000, |_| Some(noise.slice(..2_000)));
    flush(&engine);
    let whole = check(&engine, 0..12_000, 2);
    assert!(whole.rows_read < 3_000, "{} rows were read", whole.rows_read);
    let below = whole.points.iter().filter(|(point, _)| *point < key(3_000));
    assert!((20..30).contains(&(100 * below.map(|(_, bytes)| bytes).sum::<u64>() / whole.bytes())));
    check(&engine, 1_234..7_890, 2);
    // First in a memtable, then in a newer run.
    for _ in 0..2 {
        write(&mut engine, (0..12_000).step_by(3), |_| Some(noise.slice(..100)));
        write(&mut engine, 6_000..11_000, |_| None);
        check(&engine, 0..12_000, 12);
        flush(&engine);
    }
    write(&mut engine, 10..12_000, |_| None);
    assert!(!check(&engine, 0..12_000, 0).is_rough, "every block was read");
}

#[test]
fn large_and_compressed_values_count_with_their_full_size() {
    let scratch = Scratch::new("range-compressed");
    let mut engine = scratch.open_without_merges(LsmOptions::default());
    let (noise, zeros) = (value(1), Bytes::from(vec![0; 300_000]));
    engine.allow_compression();
    write(&mut engine, 0..6_000, |n| {
        Some(match n {
            _ if n % 100 == 0 => zeros.clone(),
            ..3_000 => zeros.slice(..4_000),
            _ => noise.slice(..4_000),
        })
    });
    compact(&engine);
    assert!(engine.figures().table_bytes < 16 * MIB, "{:?}", engine.figures());
    check(&engine, 0..6_000, 20);
    check(&engine, 100..101, 1);
    for _ in 0..2 {
        write(&mut engine, (0..6_000).step_by(100), |_| None);
        check(&engine, 0..6_000, 5);
        assert_eq!(check(&engine, 100..101, 0).bytes(), 0);
        flush(&engine);
    }
}

#[test]
#[ignore = "long"]
fn four_gibibytes_take_no_more_rows_and_nearly_dead_ones_are_reported_as_rough() {
    const KEYS: u64 = 1 << 19;
    let scratch = Scratch::new("range-large");
    let mut engine = LsmEngine::open_with(&scratch.0, LsmOptions::default()).unwrap();
    let noise = value(1);
    write(&mut engine, 0..KEYS, |_| Some(noise.clone()));
    // Memtables are read whole, and their size depends on how far the flushes lag.
    flush(&engine);
    let whole = check(&engine, 0..KEYS, 5);
    assert!(
        whole.bytes() > 3_900 * MIB && whole.rows_read < 40_000,
        "{}",
        whole.rows_read
    );
    write(&mut engine, (0..KEYS).filter(|n| n % 4 > 0), |_| None);
    check(&engine, 0..KEYS, 20);
    write(&mut engine, 100..KEYS, |_| None);
    let view = LsmEngine::snapshot(&engine);
    let rest = view.sample_size(&key(0), &key(KEYS)).unwrap();
    assert!(rest.bytes() < 8 * MIB && (rest.is_rough || rest.bytes() == 25 * (9 + 8_192)));
}

//! White-box tests of what the conformance suite cannot see: which thread waits for which, and the behaviour on a full
//! disk.

mod dead_data;
mod range_sizes;
mod reads;
mod threads;
mod tombstone_ranges;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::pace::{Pace, Pause, SLEEPS_AFTER_WRITE, STRETCH_BYTES};
use super::tree::Step;
use super::*;

const MIB: u64 = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(60);

struct Scratch(PathBuf);

impl Scratch {
    fn new(name: &str) -> Self {
        let path = std::env::temp_dir().join(format!("quorate-lsm-unit-{name}-{}", std::process::id()));
        let _ = fs::remove_dir_all(&path);
        Self(path)
    }

    fn open_without_merges(&self, options: LsmOptions) -> LsmEngine {
        let mut threads = Threads::none(&self.0, options, None).unwrap();
        threads.begin("engine-flush", 0, flush::run).unwrap();
        threads.into()
    }

    fn open(&self) -> LsmEngine {
        LsmEngine::open_with(&self.0, options()).unwrap()
    }
}

/// Memtables and tables of 1 MiB.
fn options() -> LsmOptions {
    LsmOptions {
        memtable_bytes: MIB as usize,
        table_bytes: MIB,
        recent_bytes: 0,
        ..LsmOptions::default()
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn key(n: u64) -> Bytes {
    Bytes::from(format!("key{n:06}"))
}

/// 8 KiB that do not compress.
fn value(n: u64) -> Bytes {
    let mut dice = quorate_random::SplitMix64::new(n);
    (0..1024).flat_map(|_| dice.next_u64().to_le_bytes()).collect()
}

fn put(engine: &mut LsmEngine, n: u64, value: Option<Bytes>) -> Result<BatchSeq, EngineError> {
    let changes = vec![(key(n), value)];
    engine.write(WriteBatch { changes })
}

fn put_durably(engine: &mut LsmEngine, keys: std::ops::Range<u64>) {
    for n in keys {
        put(engine, n, Some(value(n))).unwrap();
    }
    engine.durability().make_durable().unwrap();
}

fn wait_until(what: &str, mut is_so: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !is_so() {
        assert!(Instant::now() < deadline, "{what}: not in {TIMEOUT:?}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

fn files(path: &Path) -> usize {
    fs::read_dir(path.join("tree/tables")).unwrap().count()
}

/// Checks undocumented behaviour of `lsm-tree` that the engine relies on.
#[test]
fn a_snapshot_outlives_merges_and_dropped_ranges_and_then_their_files_go() {
    let scratch = Scratch::new("outlives");
    let mut engine = scratch.open();
    put_durably(&mut engine, 0..600);
    let snapshot = engine.snapshot();
    for n in 0..600 {
        put(&mut engine, n, Some(value(n + 1))).unwrap();
    }
    while engine.drop_range(&key(200), &key(500), 100).unwrap() {
        std::thread::yield_now();
    }
    engine.durability().make_durable().unwrap();
    let tables = || engine.shared.layers().tables.levels.clone();
    engine.shared.tree.compact_all(MIB).unwrap();
    engine.shared.publish(None).unwrap();
    assert!((0..600).all(|n| snapshot.get(&key(n)).unwrap() == Some(value(n))));
    assert!(
        snapshot
            .scan_reverse(b"", b"")
            .map(Result::unwrap)
            .eq((0..600).rev().map(|n| (key(n), value(n))))
    );
    let now: Vec<_> = engine.scan(b"", b"").map(Result::unwrap).collect();
    assert!(
        now.into_iter()
            .eq((0..200).chain(500..600).map(|n| (key(n), value(n + 1))))
    );
    let count = tables().iter().map(|level| level.tables).sum();
    assert!(files(&scratch.0) > count);
    drop(snapshot);
    wait_until("files", || files(&scratch.0) == count);
}

/// The tree holds its lock while it syncs a manifest.
#[test]
fn nobody_waits_while_a_list_of_tables_is_written() {
    let scratch = Scratch::new("waits");
    let mut engine = scratch.open();
    put_durably(&mut engine, 0..300);
    let shared = Arc::clone(&engine.shared);
    shared.tree.holding_manifest_lock(|| {
        put(&mut engine, 300, Some(value(300))).unwrap();
        assert_eq!(engine.get(&key(7)).unwrap(), Some(value(7)));
        assert_eq!(engine.scan(b"", b"").count(), 301);
        assert_eq!(engine.snapshot().scan_reverse(b"", b"").count(), 301);
        assert!(engine.drop_range(&key(0), &key(9), 5).unwrap());
        assert!(engine.size_bytes() > 300 * 8192);
    });
}

/// A store that gets a write now and then flushes each of them by itself.
#[test]
fn many_small_flushes_leave_no_row_of_memtables() {
    let scratch = Scratch::new("trickle");
    let mut engine = LsmEngine::open(&scratch.0).unwrap();
    for n in 0..3 * layers::RECENT_MAX as u64 {
        put(&mut engine, n, Some(Bytes::new())).unwrap();
        engine.durability().make_durable().unwrap();
    }
    assert_eq!(engine.shared.layers().forget_recent(), layers::RECENT_MAX);
}

#[test]
fn many_snapshots_leave_no_row_of_memtables() {
    let scratch = Scratch::new("row");
    let mut engine = scratch.open();
    let mut snapshots = vec![engine.snapshot()];
    for n in 0..1_000 {
        put(&mut engine, n, Some(Bytes::new())).unwrap();
        snapshots.push(engine.snapshot());
    }
    let memtables = engine.shared.layers().memtables().count();
    assert_eq!(memtables, 1);
    for (n, snapshot) in snapshots.iter().enumerate() {
        assert_eq!(snapshot.scan(b"", b"").count(), n);
    }
}

#[test]
fn a_flush_that_fails_ends_in_an_error() {
    let scratch = Scratch::new("fails");
    let mut engine = scratch.open();
    put(&mut engine, 0, Some(value(0))).unwrap();
    fs::remove_dir_all(scratch.0.join("tree/tables")).unwrap();
    let mut durability = engine.durability();
    let error = durability.make_durable().unwrap_err().to_string();
    assert!(error.contains("flush") && error.contains("tree"), "{error}");
    put(&mut engine, 0, None).unwrap_err();
    engine.bulk_load(vec![(key(1), value(1))]).unwrap_err();
    engine.drop_range(b"", b"", 1).unwrap_err();
    durability.make_durable().unwrap_err();
    assert_eq!(engine.get(&key(0)).unwrap(), Some(value(0)), "it can be read");
}

/// Bulk loads are paused first, then writes wait. All waiting ends if the disk stays full for long or the engine is
/// closed.
#[test]
fn a_disk_without_room_holds_writes_back_and_then_counts_as_failed() {
    let scratch = Scratch::new("no-room");
    for is_closed in [true, false] {
        let mut engine = scratch.open();
        let shared = Arc::clone(&engine.shared);
        shared.space.capacity.store(1, Ordering::Relaxed);
        assert!(!engine.is_behind());
        let written = (0..)
            .take_while(|n| *n < 400)
            .all(|n| put(&mut engine, n, Some(value(n))).is_ok());
        assert!(written && engine.is_behind());
        if is_closed {
            let mut durability = engine.durability();
            let waiting = std::thread::spawn(move || durability.make_durable());
            drop(engine);
            waiting.join().unwrap().unwrap_err();
            continue;
        }
        shared.space.capacity.store(0, Ordering::Relaxed);
        wait_until("flushed", || !engine.is_behind());
        shared.space.capacity.store(1, Ordering::Relaxed);
        let error = (0..)
            .find_map(|n| put(&mut engine, n, Some(value(n))).err())
            .unwrap();
        assert!(error.to_string().contains("the disk is full"), "{error}");
        assert!(shared.layers().unflushed_bytes() < 33 << 20);
    }
}

/// The disk has too little space for a full compaction.
#[test]
fn a_full_disk_takes_deletes_and_gives_space_back() {
    let scratch = Scratch::new("full");
    let mut engine = scratch.open();
    let (keys, capacity) = (6_000, 120 * MIB);
    engine.shared.space.capacity.store(capacity, Ordering::Relaxed);
    // In an order in which each table has keys from everywhere.
    for n in 0..keys {
        put(&mut engine, n * 7_919 % keys, Some(value(n))).unwrap();
    }
    engine.durability().make_durable().unwrap();
    let space = Arc::clone(&engine.shared.space);
    assert!(
        !space.has_for_compaction(keys * 8192),
        "{:?} left",
        space.available()
    );
    engine.is_short_of_space(true);
    for n in (0..keys).filter(|n| n % 8 > 0) {
        put(&mut engine, n, None).unwrap();
    }
    let left = capacity - keys / 8 * 8192 - 12 * MIB;
    wait_until("space", || space.available() > Some(left));
    assert_eq!(engine.scan(b"", b"").count() as u64, keys / 8);
    engine.is_short_of_space(false);
    put(&mut engine, 1, Some(value(1))).unwrap();
    engine.durability().make_durable().unwrap();
}

/// The stepwise compaction that is used when there is too much live data for a full one.
#[test]
fn deleted_data_goes_step_by_step() {
    let scratch = Scratch::new("steps");
    let mut engine = scratch.open_without_merges(options());
    let shared = Arc::clone(&engine.shared);
    let compactor = Compactor::new(&shared);
    let keys = 2_000;
    for n in 0..keys {
        put(&mut engine, n * 7_919 % keys, Some(value(n))).unwrap();
    }
    engine.durability().make_durable().unwrap();
    shared.tree.compact_all(MIB).unwrap();
    for n in (0..keys).filter(|n| n % 3 > 0) {
        put(&mut engine, n, None).unwrap();
    }
    engine.durability().make_durable().unwrap();
    assert_eq!(compactor.compact_to_last_level().unwrap(), Some(Step::Done));
    let (alive, bytes) = (keys / 3 * 8192, shared.layers().tables.bytes());
    assert!(bytes < alive + alive / 8, "{bytes} bytes, {alive} are alive");
    assert_eq!(engine.scan(b"", b"").count() as u64, keys.div_ceil(3));
}

/// A debug assertion of the tree takes the empty level for one whose tables overlap.
#[test]
fn tables_move_into_a_level_that_a_dropped_range_has_emptied() {
    let scratch = Scratch::new("emptied");
    let mut engine = scratch.open_without_merges(options());
    let shared = Arc::clone(&engine.shared);
    let last_levels = || [5, 6].map(|level| shared.tree.tables(None).unwrap().levels[level].tables);
    for keys in [&[1][..], &[0, 2]] {
        for &n in keys {
            put(&mut engine, n, Some(value(n))).unwrap();
        }
        engine.durability().make_durable().unwrap();
        shared.tree.compact(1, 1, 1).unwrap();
    }
    shared
        .tree
        .drop_tables(crate::engine::bounds(&key(1), &key(2)).unwrap())
        .unwrap();
    assert_eq!(last_levels(), [1, 0]);
    shared.tree.compact(1, 1, 1).unwrap();
    assert_eq!(last_levels(), [0, 1]);
    assert_eq!(
        shared
            .tree
            .tables(None)
            .unwrap()
            .row(&key(2), Disk::Wait)
            .unwrap(),
        Some(value(2))
    );
}

/// Counted by keys, most data is live, and the tree does not compact a table of tombstones that begins before all
/// others.
#[test]
fn a_few_deletes_of_large_values_give_their_space_back() {
    let scratch = Scratch::new("wide");
    let options = LsmOptions {
        table_bytes: 64 << 10,
        ..options()
    };
    let mut engine = scratch.open_without_merges(options);
    let shared = Arc::clone(&engine.shared);
    for n in 1..5_000 {
        let value = if n % 5 == 0 { value(n) } else { Bytes::new() };
        put(&mut engine, n, Some(value)).unwrap();
    }
    engine.durability().make_durable().unwrap();
    shared.tree.compact_all(MIB).unwrap();
    for n in (0..=5_000).step_by(5) {
        put(&mut engine, n, None).unwrap();
    }
    engine.durability().make_durable().unwrap();
    engine.is_short_of_space(true);
    Compactor::new(&shared).free_space().unwrap();
    assert!(engine.size_bytes() < MIB, "{} bytes", engine.size_bytes());
    assert_eq!(engine.scan(b"", b"").count(), 4_000);
}

/// A single tombstone among thousands of keys may hide 64 MiB, which must be reclaimed too.
#[test]
fn a_single_delete_of_a_very_large_value_gives_its_space_back() {
    let scratch = Scratch::new("single");
    let mut engine = scratch.open_without_merges(options());
    let shared = Arc::clone(&engine.shared);
    for n in 0..5_000 {
        let len = if n == 7 { 8 << 20 } else { 0 };
        put(&mut engine, n, Some(vec![7; len].into())).unwrap();
    }
    engine.durability().make_durable().unwrap();
    shared.tree.compact_all(MIB).unwrap();
    put(&mut engine, 7, None).unwrap();
    engine.durability().make_durable().unwrap();
    Arc::get_mut(&mut engine.threads)
        .unwrap()
        .begin("engine-compact", 0, |shared| Compactor::new(shared).run())
        .unwrap();
    wait_until("space", || engine.size_bytes() < MIB);
    assert_eq!(engine.scan(b"", b"").count(), 4_999);
}

/// The store alternates between the ranges of a shard.
#[test]
fn several_ranges_are_dropped_at_once_and_share_a_run() {
    let scratch = Scratch::new("several");
    let mut engine = scratch.open_without_merges(options());
    for n in 0..100 {
        put(&mut engine, n, Some(Bytes::new())).unwrap();
    }
    engine.durability().make_durable().unwrap();
    for is_left in [true, false] {
        for (start, end) in [(70, 90), (10, 40), (20, 30), (35, 50), (200, 300)] {
            assert_eq!(engine.drop_range(&key(start), &key(end), 5).unwrap(), is_left);
        }
        engine.shared.clear_tables().unwrap();
    }
    let left = engine.scan(b"", b"").map(|pair| pair.unwrap().0);
    assert!(left.eq((0..10).chain(50..70).chain(90..100).map(key)));
    assert_eq!(files(&scratch.0), 2);
}

/// Counted by keys, most data is dead. Rewriting the large values again and again would starve all other compactions.
#[test]
fn many_deletes_of_small_values_do_not_have_large_ones_rewritten() {
    let scratch = Scratch::new("vain");
    let mut engine = scratch.open_without_merges(options());
    for n in 0..3_000 {
        put(&mut engine, n, (n % 10 == 0).then(|| value(n))).unwrap();
    }
    engine.durability().make_durable().unwrap();
    assert_eq!(
        Compactor::new(&engine.shared).free_space().unwrap(),
        Step::Nothing
    );
}

#[test]
fn tables_grow_with_the_store() {
    let scratch = Scratch::new("grown");
    let options = LsmOptions {
        table_bytes: 8 << 10,
        ..options()
    };
    let mut engine = scratch.open_without_merges(options);
    // Each value would fill a table of the configured size.
    put_durably(&mut engine, 0..2100);
    engine.shared.layers().is_full_compaction_requested = true;
    assert_eq!(
        Compactor::new(&engine.shared).purge_deletes().unwrap(),
        Step::Done
    );
    let tables: usize = engine
        .shared
        .layers()
        .tables
        .levels
        .iter()
        .map(|level| level.tables)
        .sum();
    assert!((300..=1024).contains(&tables), "{tables} tables");
    assert!((0..2100).all(|n| engine.get(&key(n)).unwrap() == Some(value(n))));
}

/// Any key above the last level may shadow an older one. A large load of new keys must not trigger a full compaction.
#[test]
fn new_keys_are_not_merged_for_their_space_but_new_values_are() {
    let scratch = Scratch::new("loaded");
    let options = LsmOptions {
        table_bytes: 16 << 10,
        ..options()
    };
    let mut engine = scratch.open_without_merges(options);
    let shared = Arc::clone(&engine.shared);
    engine.is_short_of_space(true);
    for step in [Step::Nothing, Step::Done] {
        for n in 0..600 {
            put(&mut engine, n * 7_919 % 600, Some(value(n))).unwrap();
        }
        engine.durability().make_durable().unwrap();
        assert_eq!(Compactor::new(&shared).free_space().unwrap(), step);
    }
}

#[test]
fn a_sample_tells_what_is_alive_although_values_differ_in_size() {
    for seed in 0..3 {
        let scratch = Scratch::new("sample");
        let mut engine = scratch.open_without_merges(options());
        let shared = Arc::clone(&engine.shared);
        let mut dice = quorate_random::SplitMix64::new(seed);
        let rewrite = || {
            shared.tree.compact_all(MIB).unwrap();
            shared.publish(None).unwrap();
        };
        // The first round ends in the last level, whose indexes are partitioned. Then each seed deletes more.
        for round in 0..2 {
            for _ in 0..20_000 {
                let len = if dice.below(400) == 0 {
                    100_000
                } else {
                    1 << dice.below(12)
                };
                let value = (dice.below(3) >= round * seed).then(|| vec![7; len].into());
                put(&mut engine, dice.below(15_000), value).unwrap();
            }
            engine.durability().make_durable().unwrap();
            if round == 0 {
                rewrite();
            }
        }
        let tables = Arc::clone(&shared.layers().tables);
        let estimate = tables.sample(|_| false).unwrap().alive_bytes;
        rewrite();
        let alive = engine.size_bytes();
        let story = format!(
            "seed {seed}: {estimate} estimated and {alive} alive of {}",
            tables.bytes()
        );
        assert!(alive < tables.bytes() * 2 / 3, "{story}");
        assert!(estimate.abs_diff(alive) < tables.bytes() / 20, "{story}");
    }
}

/// The writer must not be blocked until a long compaction ends.
#[test]
fn writes_are_slowed_and_flushes_go_on_while_merges_are_behind() {
    let scratch = Scratch::new("slowed");
    let mut engine = scratch.open_without_merges(options());
    let shared = Arc::clone(&engine.shared);
    let _compacting = shared.space.compacting();
    let delay_ms = |bytes: u64| shared.layers().delay(bytes as usize, MIB as usize).as_millis();
    let mut delays = Vec::new();
    for n in 0..28 {
        put(&mut engine, 0, Some(value(n))).unwrap();
        engine.durability().make_durable().unwrap();
        delays.push([MIB, 64 * MIB].map(delay_ms));
    }
    assert_eq!(delays[18..23], [[0, 0], [0, 0], [4, 16], [8, 33], [12, 50]]);
    // With a constant limit, large batches would fill level 0 faster than any compaction empties it.
    assert_eq!(delays[27], [33, 134]);
}

#[test]
fn merges_rest_after_a_write_and_the_less_the_more_runs_wait() {
    let scratch = Scratch::new("paced");
    let mut engine = scratch.open_without_merges(options());
    let pace = Arc::clone(&engine.shared.tree.compactions);
    let mut breaks = Vec::new();
    for n in 0..22 {
        put(&mut engine, 0, Some(value(n))).unwrap();
        engine.durability().make_durable().unwrap();
        breaks.push(pace.next_pause(false));
        assert_eq!(pace.next_pause(true), Pause::None, "write {n}");
    }
    let rest = |us| Pause::Sleep(Duration::from_micros(us));
    assert_eq!(
        [0, 4, 11, 12, 20, 21].map(|runs| breaks[runs]),
        [
            rest(720),
            rest(480),
            rest(60),
            Pause::Yield,
            Pause::Yield,
            Pause::None
        ]
    );
}

#[test]
fn flushes_and_merges_take_the_rests_that_a_write_gives_them_and_no_more() {
    let scratch = Scratch::new("rested");
    let mut engine = scratch.open_without_merges(options());
    for n in 0..2 {
        put(&mut engine, n, Some(vec![7; STRETCH_BYTES].into())).unwrap();
        engine.durability().make_durable().unwrap();
    }
    let tree = &engine.shared.tree;
    assert_eq!(tree.compact_all(MIB).unwrap(), Step::Done);
    let sleeps_left = |pace: &Pace| {
        let breaks = (0..2 * SLEEPS_AFTER_WRITE).map(|_| pace.next_pause(false));
        breaks.take_while(|next| matches!(next, Pause::Sleep(_))).count() as u64
    };
    assert_eq!(sleeps_left(&tree.flushes), SLEEPS_AFTER_WRITE - 1);
    assert_eq!(sleeps_left(&tree.compactions), SLEEPS_AFTER_WRITE - 2);
}

#[test]
fn a_budget_for_caches_is_divided_whole() {
    for (budget, recent, blocks) in [(8, 4, 4), (104, 40, 64), (1000, 40, 960)] {
        let options = LsmOptions::caching(budget * MIB);
        assert_eq!(
            (options.recent_bytes as u64, options.cache_bytes),
            (recent * MIB, blocks * MIB)
        );
    }
}

#[test]
fn a_scan_keeps_its_files_through_a_merge() {
    let scratch = Scratch::new("scan");
    let mut engine = scratch.open_without_merges(options());
    put_durably(&mut engine, 0..600);
    let (scan, before) = (engine.scan(b"", b""), files(&scratch.0));
    let read = Arc::downgrade(&engine.shared.layers().tables);
    engine.shared.tree.compact_all(MIB).unwrap();
    engine.shared.publish(None).unwrap();
    engine.shared.delete_files().unwrap();
    assert!(read.strong_count() > 0 && files(&scratch.0) > before);
    assert!(scan.map(Result::unwrap).eq((0..600).map(|n| (key(n), value(n)))));
    engine.shared.delete_files().unwrap();
    assert_eq!(read.strong_count(), 0);
}

/// A value large enough to be separated from its key.
fn large(n: u64) -> Bytes {
    value(n).repeat(9).into()
}

#[test]
fn a_small_key_is_read_without_the_large_value_behind_it() {
    let bytes_read = || -> u64 {
        let io = fs::read_to_string("/proc/thread-self/io").unwrap();
        io.split_whitespace().nth(1).unwrap().parse().unwrap()
    };
    let scratch = Scratch::new("neighbours");
    let mut engine = scratch.open_without_merges(options());
    for n in 0..40 {
        let value = if n % 2 == 0 {
            key(n)
        } else {
            value(n).repeat(128).into()
        };
        put(&mut engine, n, Some(value)).unwrap();
    }
    engine.durability().make_durable().unwrap();
    let before = bytes_read();
    assert!(
        (0..40)
            .step_by(2)
            .all(|n| engine.get(&key(n)).unwrap() == Some(key(n)))
    );
    let read = bytes_read() - before;
    assert!(read < MIB, "{read} bytes");
}

#[test]
fn the_cache_keeps_nothing_of_tables_that_are_gone() {
    let scratch = Scratch::new("cache");
    let mut engine = scratch.open_without_merges(options());
    put_durably(&mut engine, 0..300);
    let shared = Arc::clone(&engine.shared);
    // First with flushed tables, then with those of the last level, whose index and filter are partitioned.
    for _ in 0..2 {
        assert!((0..300).all(|n| engine.get(&key(n)).unwrap() == Some(value(n))));
        assert!(engine.figures().cache_data_bytes > 2 * MIB);
        assert_eq!(shared.tree.compact_all(MIB).unwrap(), Step::Done);
        shared.publish(None).unwrap();
        shared.delete_files().unwrap();
        assert_eq!(engine.figures().cache_data_bytes, 0);
    }
}

#[test]
fn large_values_come_and_go_like_others_and_leave_nothing() {
    // Keys on both sides of the internal range, and keys too long for value separation.
    let mut keys: Vec<Bytes> = [
        &b"\0\0"[..],
        b"\0\0\0",
        b"\0\xfd",
        b"\0\xff",
        b"\xff",
        b"\xff\0\x01",
    ]
    .map(Bytes::from_static)
    .into();
    keys.extend((0..8).map(key));
    keys.extend((2..6).map(|less| Bytes::from(vec![b'l'; crate::engine::KEY_BYTES_MAX - less])));
    for seed in 0..4 {
        let scratch = Scratch::new("apart");
        let (mut engine, may_divide) = (scratch.open(), seed > 0);
        if may_divide {
            engine.allow_parts();
        }
        let (mut dice, mut model) = (quorate_random::SplitMix64::new(seed), BTreeMap::new());
        let mut before = (engine.snapshot(), model.clone());
        for turn in 0..150 {
            let [key, other] = [(); 2].map(|()| keys[dice.below(keys.len() as u64) as usize].clone());
            let marker = Bytes::from_static(super::large_values::MARKER);
            let values = [
                Some(large(turn)),
                Some(large(turn).repeat(1 + turn as usize % 6).into()),
                Some(value(turn)),
                Some(marker),
                None,
            ];
            let value = values[dice.below(5) as usize].clone();
            match &value {
                Some(value) => model.insert(key.clone(), value.clone()),
                None => model.remove(&key),
            };
            let changes = vec![(key.clone(), value)];
            engine.write(WriteBatch { changes }).unwrap();
            if turn % 20 == 19 {
                while engine.drop_range(&key, &other, 3).unwrap() {
                    std::thread::yield_now();
                }
                model.retain(|kept, _| !(&key..&other).contains(&kept));
            }
            if turn % 5 != 4 {
                continue;
            }
            engine.durability().make_durable().unwrap();
            let now = (engine.snapshot(), model.clone());
            for (view, model) in [&before, &now] {
                let story = format!("seed {seed}, turn {turn}");
                assert!(
                    keys.iter()
                        .all(|key| view.get(key).unwrap().as_ref() == model.get(key)),
                    "{story}"
                );
                assert!(
                    view.scan(b"", b"").map(Result::unwrap).eq(model.clone()),
                    "{story}"
                );
                let down = model.clone().into_iter().rev().filter(|(found, _)| *found >= key);
                assert!(
                    view.scan_reverse(&key, b"").map(Result::unwrap).eq(down),
                    "{story}"
                );
            }
            let rows_of = |(key, value): (&Bytes, &Bytes)| match crate::engine::KEY_BYTES_MAX - key.len() {
                room if room <= 3 || value.len() < large(0).len() => 1,
                8.. if may_divide => 2 + value.len().div_ceil(super::large_values::PART_BYTES),
                _ => 3,
            };
            let rows = now.0.tables().keys(b"", b"").count();
            assert_eq!(rows, model.iter().map(rows_of).sum(), "{seed}, {turn}");
            before = now;
        }
    }
}

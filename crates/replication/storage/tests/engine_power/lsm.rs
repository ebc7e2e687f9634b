//! The LSM engine keeps the `Engine` contract, even when the power fails at any sync, or a sync fails.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_random::SplitMix64;
use quorate_storage::engine::suite::{self, Contents, Factory, Script, contents};
use quorate_storage::engine::{BatchSeq, Engine, EngineError, LsmEngine, LsmOptions, View, WriteBatch};

use crate::power::{Device, Lsm, small};

#[test]
fn it_keeps_the_contract() {
    suite::run(&mut Lsm::new("contract", LsmOptions::default()));
}

#[test]
fn it_keeps_the_contract_with_many_small_tables() {
    suite::run(&mut Lsm::new("small", small()));
}

#[test]
fn a_flush_drains_the_cache_of_the_device_and_fails_if_that_does() {
    let mut factory = Lsm::new("drained", LsmOptions::default());
    factory.reset();
    let (mut engine, device) = (factory.open(), factory.device.clone().unwrap());
    device.fail_drains();
    // A flush may be over before the other thread has had a core.
    let failure = (0..20).find_map(|_| {
        let pairs = (0..10_000).map(|n| (format!("{n:05}").into(), vec![1; 1000].into()));
        let loaded = engine.bulk_load(pairs.collect());
        loaded.and_then(|()| engine.durability().make_durable()).err()
    });
    let failure = failure.unwrap().to_string();
    assert!(failure.contains("os error 5"), "{failure}");
}

impl crate::space::OnDisk for Lsm {
    fn path(&self) -> PathBuf {
        self.path()
    }
}

#[test]
fn a_dropped_range_gives_its_space_back() {
    crate::space::dropped_range(&mut Lsm::new("space", LsmOptions::default()));
}

#[test]
fn the_files_of_dropped_ranges_go_while_the_engine_rests() {
    crate::space::dropped_ranges_at_rest(&mut Lsm::new("rests", LsmOptions::default()));
}

#[test]
fn what_was_deleted_or_overwritten_gives_its_space_back_while_the_engine_rests() {
    crate::space::deleted_keys(&mut Lsm::new("single-keys", LsmOptions::default()));
}

/// Compares a range of a view, scanned in both directions, with the expected contents.
fn check_range(view: &dyn View, expected: &Contents, start: &[u8], end: &[u8], what: &str) {
    let upper = if end.is_empty() {
        Bound::Unbounded
    } else {
        Bound::Excluded(end)
    };
    let is_range = end.is_empty() || start < end;
    let expected: Vec<_> = is_range
        .then(|| expected.range::<[u8], _>((Bound::Included(start), upper)))
        .into_iter()
        .flatten()
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect();
    let found: Vec<_> = view.scan(start, end).map(Result::unwrap).collect();
    assert!(found == expected, "{what}: {start:?}..{end:?}");
    let mut found: Vec<_> = view.scan_reverse(start, end).map(Result::unwrap).collect();
    found.reverse();
    assert!(found == expected, "{what}: {start:?}..{end:?} backwards");
}

/// Makes random calls concurrently with flushes and compactions, and compares with an ordered map.
fn random_calls(seed: u64, calls: u64) {
    let mut factory = Lsm::new(&format!("random-{seed}"), small());
    let mut dice = SplitMix64::new(seed);
    let mut engine = factory.open();
    let mut expected = Contents::new();
    let mut views: Vec<(quorate_storage::engine::LsmSnapshot, Contents)> = Vec::new();
    let keys = 30 + dice.below(2_000);
    let key = |dice: &mut SplitMix64| {
        let n = dice.below(keys);
        // Some begin with the same 16 bytes.
        Bytes::from(format!(
            "{}{n}",
            ["k", "the same beginning of keys "][n as usize % 2]
        ))
    };
    for call in 0..calls {
        let what = format!("seed {seed}, call {call}");
        match dice.below(40) {
            0 => views.push((engine.snapshot(), expected.clone())),
            1 if !views.is_empty() => drop(views.swap_remove(dice.below(views.len() as u64) as usize)),
            2 => {
                let [start, end] = [key(&mut dice), key(&mut dice)];
                while engine
                    .drop_range(&start, &end, 1 + dice.below(50) as usize)
                    .unwrap()
                {
                    std::thread::yield_now();
                }
                expected.retain(|key, _| *key < start || *key >= end);
            }
            3 => {
                let pairs: BTreeMap<_, _> = (0..dice.below(60))
                    .map(|_| (key(&mut dice), Bytes::from(vec![b'l'; dice.below(300) as usize])))
                    .collect();
                expected.extend(pairs.clone());
                engine.bulk_load(pairs.into_iter().collect()).unwrap();
            }
            4 => engine.durability().make_durable().unwrap(),
            5 if dice.below(10) == 0 => {
                views.clear();
                engine.durability().make_durable().unwrap();
                drop(engine);
                engine = factory.open();
            }
            6..12 => {
                let [start, end] = [key(&mut dice), key(&mut dice)];
                check_range(&engine, &expected, &start, &end, &what);
                if let Some((view, expected)) = views.last() {
                    check_range(view, expected, &start, b"", &what);
                    assert_eq!(view.get(&end).unwrap().as_ref(), expected.get(&end), "{what}");
                }
            }
            _ => {
                let changes: Vec<_> = (0..1 + dice.below(20))
                    .map(|_| {
                        let value = Bytes::from(vec![call as u8; dice.below(200) as usize]);
                        (key(&mut dice), (dice.below(3) > 0).then_some(value))
                    })
                    .collect();
                for (key, value) in &changes {
                    match value {
                        Some(value) => expected.insert(key.clone(), value.clone()),
                        None => expected.remove(key),
                    };
                }
                engine.write(WriteBatch { changes }).unwrap();
            }
        }
        let key = key(&mut dice);
        assert_eq!(engine.get(&key).unwrap().as_ref(), expected.get(&key), "{what}");
    }
    check_range(&engine, &expected, b"", b"", &format!("seed {seed}"));
    for (view, expected) in &views {
        check_range(view, expected, b"", b"", &format!("seed {seed}: a view"));
    }
}

#[test]
fn it_holds_what_an_ordered_map_holds() {
    (0..4).for_each(|seed| random_calls(seed, 1_000));
}

#[test]
#[ignore = "minutes"]
fn it_holds_what_an_ordered_map_holds_for_many_seeds() {
    (1_000..1_400).for_each(|seed| random_calls(seed, 4_000));
}

const PATIENCE: Duration = Duration::from_secs(30);
const SPACE: std::ops::Range<&[u8]> = b"space"..b"spacf";

fn script(seed: u64) -> Script {
    Script {
        seed,
        keys: 300,
        value_bytes_max: 200,
    }
}

/// Writes the batches of a script up to `last` or an error, while filling and dropping another range.
fn write(engine: &mut LsmEngine, device: &Device, script: Script, last: u64) -> Result<(), EngineError> {
    let first = Script::position(engine) + 1;
    for number in first..=last {
        assert_eq!(engine.write(script.batch(number))?, BatchSeq(number - first + 1));
        if number % 60 == 0 {
            let pairs = (0..200).map(|n| (Bytes::from(format!("space{n:04}")), Bytes::from(vec![1; 100])));
            engine.bulk_load(pairs.collect())?;
        }
        if number % 60 == 30 {
            while engine.drop_range(SPACE.start, SPACE.end, 70)? {
                std::thread::yield_now();
            }
        }
        if number % 25 == 0 {
            engine.durability().make_durable()?;
            device.promised.store(number, Ordering::SeqCst);
        }
        let durable = engine.durable_batch().0;
        if durable > 0 {
            device.promised.fetch_max(first - 1 + durable, Ordering::SeqCst);
        }
    }
    Ok(())
}

/// Checks that a directory has an exact prefix of the batches, including all that were reported durable.
fn check_prefix(path: &Path, script: Script, promised: u64, what: &str) -> u64 {
    let engine = LsmEngine::open_with(path, small()).unwrap_or_else(|error| panic!("{what}: {error}"));
    let found = Script::position(&engine);
    assert!(found >= promised, "{what}: {promised} was durable, {found} found");
    let mut shown = contents(&engine);
    shown.retain(|key, _| !key.starts_with(SPACE.start));
    assert!(
        shown == script.contents(found),
        "{what}: not the first {found} batches"
    );
    found
}

/// The power fails before each sync of a run: of tables, manifests, folders, compactions, range drops, and the start.
fn power_loss_at_every_sync(seed: u64, batches: u64) {
    let mut factory = Lsm::new(&format!("syncs-{seed}"), small());
    factory.reset();
    let device = factory.device.clone().unwrap();
    device.keep_images();
    for part in 1..=2 {
        let mut engine = factory.open();
        write(&mut engine, &device, script(seed), part * batches / 2).unwrap();
    }
    let images = device.take_images();
    let image_path = factory.path().with_extension("image");
    let mut partial = 0;
    for (nth, image) in images.iter().enumerate() {
        image.write(&image_path);
        let what = format!("seed {seed}, before sync {} of {}", nth + 1, images.len());
        let found = check_prefix(&image_path, script(seed), image.promised, &what);
        partial += u32::from(found > 0 && found < batches);
        std::fs::remove_dir_all(&image_path).unwrap();
    }
    assert!(
        partial > 50,
        "{partial} of {} had a part of the batches",
        images.len()
    );
}

#[test]
fn a_power_loss_at_any_sync_leaves_a_prefix() {
    power_loss_at_every_sync(1, 150);
}

#[test]
#[ignore = "minutes"]
fn a_power_loss_at_any_sync_leaves_a_prefix_for_many_seeds() {
    (100..160).for_each(|seed| power_loss_at_every_sync(seed, 400));
}

/// The power fails at any time, again and again, and some of what was not synced got to the disk.
fn power_losses(seed: u64, lives: u64) {
    let mut factory = Lsm::new(&format!("losses-{seed}"), small());
    factory.reset();
    let mut dice = SplitMix64::new(seed);
    let mut promised = 0;
    for life in 0..lives {
        let what = format!("seed {seed}, life {life}");
        let found = check_prefix(&factory.path(), script(seed), promised, &what);
        let device = factory.device.clone().unwrap();
        device.promised.store(found, Ordering::SeqCst);
        let mut engine = factory.open();
        write(&mut engine, &device, script(seed), found + 1 + dice.below(120)).unwrap();
        promised = device.promised.load(Ordering::SeqCst);
        factory.crash(engine, dice.next_u64());
    }
    assert!(promised > 100, "seed {seed}: {promised}");
}

#[test]
fn power_losses_leave_a_prefix() {
    (0..6).for_each(|seed| power_losses(seed, 10));
}

#[test]
#[ignore = "minutes"]
fn power_losses_leave_a_prefix_for_many_seeds() {
    (1_000..1_200).for_each(|seed| power_losses(seed, 40));
}

/// One sync fails. The engine says so; the process starts again, finds what the page cache has, and goes on; and then the
/// power fails. Nothing that was promised since may depend on what that sync was to cover.
fn failed_sync(seed: u64, nth: u64) -> bool {
    let what = format!("seed {seed}, sync {nth} fails");
    let mut factory = Lsm::new(&format!("sync-{seed}-{nth}"), small());
    factory.reset();
    let device = factory.device.clone().unwrap();
    device.fail_sync(nth);
    let mut has_failed = true;
    if let Ok(mut engine) = LsmEngine::open_with(factory.path(), small()) {
        let written = write(&mut engine, &device, script(seed), 120);
        let durable = written.and_then(|()| engine.durability().make_durable());
        has_failed = device.has_failed();
        assert!(has_failed || durable.is_ok(), "{what}: {durable:?}");
        // The failed sync may belong to a compaction that nobody waited for.
        let deadline = Instant::now() + PATIENCE;
        while has_failed && engine.durability().make_durable().is_ok() {
            assert!(Instant::now() < deadline, "{what}, and the engine goes on");
            std::thread::sleep(Duration::from_millis(1));
        }
    }
    let mut engine = factory.open();
    let found = Script::position(&engine);
    assert!(found >= device.promised.load(Ordering::SeqCst), "{what}");
    write(&mut engine, &device, script(seed), found + 50).unwrap();
    engine.durability().make_durable().unwrap();
    device.promised.store(found + 50, Ordering::SeqCst);
    let image_path = factory.path().with_extension("image");
    device.image().write(&image_path);
    drop(engine);
    check_prefix(&image_path, script(seed), found + 50, &what);
    has_failed
}

#[test]
fn nothing_depends_on_a_sync_that_failed() {
    // The first ones are those of the start.
    let syncs = (1..16).chain((16..=120).step_by(5));
    let failed = syncs.filter(|nth| failed_sync(2, *nth)).count();
    assert!(failed > 20, "{failed} syncs failed");
}

#[test]
#[ignore = "minutes"]
fn nothing_depends_on_any_sync_that_failed() {
    for seed in 10..20 {
        (1..400).take_while(|nth| failed_sync(seed, *nth)).count();
    }
}

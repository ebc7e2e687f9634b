//! Earlier releases stored their data with the library fjall. The LSM engine upgrades such a directory without losing
//! data, whatever fails meanwhile.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_storage::engine::suite::{Contents, Script, contents};
use quorate_storage::engine::{Engine, LsmEngine, View, WriteBatch};

use crate::power::{Device, copy};
use crate::support::Scratch;

const SCRIPT: Script = Script {
    seed: 5,
    keys: 400,
    value_bytes_max: 900,
};

/// A directory of fjall as a killed process leaves it: some of the batches are in tables, some in journals.
fn old_directory(scratch: &Scratch, batches: u64) -> PathBuf {
    let path = scratch.at("old");
    let database = fjall::Database::builder(&path).worker_threads(1).open().unwrap();
    let state = database.keyspace("state", Default::default).unwrap();
    for number in 1..=batches {
        let mut batch = database.batch();
        for (key, value) in SCRIPT.batch(number).changes {
            match value {
                Some(value) => batch.insert(&state, &key[..], &value[..]),
                None => batch.remove(&state, &key[..]),
            }
        }
        batch.commit().unwrap();
        if number % 100 == 80 {
            state.rotate_memtable_and_wait().unwrap();
        }
    }
    database.persist(fjall::PersistMode::SyncAll).unwrap();
    drop((state, database));
    // Cuts the 64 MiB of zeros off the journal, which every step of a test would copy.
    drop(fjall::Database::builder(&path).worker_threads(1).open().unwrap());
    path
}

fn check(path: &Path, expected: &Contents, what: &str) {
    let engine = LsmEngine::open(path).unwrap_or_else(|error| panic!("{what}: {error}"));
    assert!(contents(&engine) == *expected, "{what}");
}

#[test]
fn a_directory_of_fjall_is_taken_over() {
    let scratch = Scratch::new("whole");
    let path = old_directory(&scratch, 700);
    let mut expected = SCRIPT.contents(700);
    for life in 0..3 {
        let mut engine = LsmEngine::open(&path).unwrap();
        assert!(contents(&engine) == expected, "life {life}");
        let mut left: Vec<_> = fs::read_dir(&path)
            .unwrap()
            .map(|entry| entry.unwrap().file_name())
            .collect();
        left.sort();
        assert_eq!(left, ["lock", "tree"]);
        let changes = vec![("key000007".into(), None), ("new".into(), Some("value".into()))];
        engine.write(WriteBatch { changes }).unwrap();
        engine.durability().make_durable().unwrap();
        expected.remove(&b"key000007"[..]);
        expected.insert("new".into(), "value".into());
        assert_eq!(engine.get(b"new").unwrap(), Some("value".into()));
    }
}

/// Written by the last version that used fjall: batches 1 to 60 of a script, partly in tables.
#[test]
fn a_stored_directory_of_fjall_is_taken_over() {
    let scratch = Scratch::new("stored");
    let path = scratch.at("engine");
    copy(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fjall-3"),
        &path,
    );
    let script = Script {
        seed: 60,
        keys: 40,
        value_bytes_max: 60,
    };
    check(&path, &script.contents(60), "stored");
}

/// The process is killed, or the power fails, before each sync. The next one begins with what is left, and is killed again.
#[test]
fn a_take_over_can_end_at_any_step() {
    let scratch = Scratch::new("steps");
    let path = old_directory(&scratch, 400);
    let expected = SCRIPT.contents(400);
    let device = Device::watch(&path);
    device.keep_images();
    device.keep_copies(&scratch.at("killed"));
    check(&path, &expected, "undisturbed");
    let images = device.take_images();
    device.forget();
    assert!(images.len() > 15, "{} syncs", images.len());
    for (nth, image) in images.iter().enumerate() {
        let nth = nth + 1;
        let lost = scratch.at("lost");
        image.write(&lost);
        check(&lost, &expected, &format!("the power failed before sync {nth}"));
        fs::remove_dir_all(lost).unwrap();
        let killed = scratch.at("killed").join(nth.to_string());
        check(&killed, &expected, &format!("killed before sync {nth}"));
    }
}

#[test]
fn a_take_over_goes_on_after_a_sync_that_failed() {
    let scratch = Scratch::new("syncs");
    let old = old_directory(&scratch, 200);
    let expected = SCRIPT.contents(200);
    for nth in 1.. {
        let path = scratch.at(&nth.to_string());
        copy(&old, &path);
        let device = Device::watch(&path);
        device.fail_sync(nth);
        let opened = LsmEngine::open(&path).map(drop);
        if !device.has_failed() {
            assert!(nth > 15, "{nth} syncs");
            device.forget();
            return;
        }
        opened.unwrap_err();
        check(&path, &expected, &format!("sync {nth} failed"));
        let lost = scratch.at("lost");
        device.image().write(&lost);
        check(
            &lost,
            &expected,
            &format!("sync {nth} failed, and later the power"),
        );
        fs::remove_dir_all(lost).unwrap();
        device.forget();
    }
}

#[test]
fn a_damaged_journal_that_is_not_the_newest_is_refused() {
    let scratch = Scratch::new("damage");
    let path = old_directory(&scratch, 100);
    let journal = fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path());
    let journal = journal
        .filter(|file| file.extension().is_some_and(|of| of == "jnl"))
        .max()
        .unwrap();
    let mut bytes = fs::read(&journal).unwrap();
    bytes[5_000] ^= 1;
    fs::write(&journal, &bytes).unwrap();
    fs::write(path.join("999999.jnl"), []).unwrap();
    let error = LsmEngine::open(&path).err().unwrap().to_string();
    assert!(error.contains("damaged at byte"), "{error}");
    assert!(path.join("keyspaces").exists(), "nothing was deleted");
}

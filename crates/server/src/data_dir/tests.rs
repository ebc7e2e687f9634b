//! Tests of the data directory: identity, locking, interrupted formatting and format versions.
//!
//! Codes such as P7 name rules in `docs/internals/rules.md`.

use tempfile::TempDir;

use super::*;

fn identity() -> Identity {
    Identity {
        cluster: ClusterId(7),
        store: StoreId(2),
        incarnation: Incarnation(9),
    }
}

fn open(dir: &TempDir) -> DataDir {
    DataDir::open(dir.path()).unwrap()
}

fn formatted() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let data = open(&dir);
    data.begin_format().unwrap();
    data.end_format(&identity()).unwrap();
    dir
}

#[test]
fn p8_identity_survives_and_damage_is_named() {
    let bytes = encode(&identity(), VERSION);
    assert_eq!(decode(&bytes), Ok(identity()));
    for at in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[at] ^= 0x10;
        assert!(decode(&damaged).is_err(), "flipping byte {at} goes unnoticed");
        assert!(decode(&bytes[..at]).is_err(), "cutting at {at} goes unnoticed");
    }
    let mut newer = bytes;
    newer[8] = VERSION_OF_WORKERS as u8 + 1;
    assert!(decode(&newer).is_err_and(|reason| reason.contains("newer")));
}

#[test]
fn a_formatted_directory_tells_its_identity_and_a_missing_one_is_made() {
    let dir = formatted();
    assert_eq!(open(&dir).identity().unwrap(), Some(identity()));
    let inside = dir.path().join("a/b");
    assert_eq!(DataDir::open(&inside).unwrap().identity().unwrap(), None);
}

#[test]
fn a_directory_with_other_files_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("lost+found")).unwrap();
    assert_eq!(
        open(&dir).identity().unwrap(),
        None,
        "a fresh file system counts as empty"
    );
    fs::write(dir.path().join("notes.txt"), "mine").unwrap();
    assert!(matches!(
        open(&dir).identity(),
        Err(DataDirError::NotAStore { .. })
    ));
}

#[test]
fn a_store_file_that_is_damaged_or_newer_is_refused_and_nothing_is_touched() {
    let dir = formatted();
    let file = dir.path().join("STORE");
    let good = fs::read(&file).unwrap();
    for (at, flip, why) in [(8, 64, "newer"), (20, 1, "checksum"), (0, 1, "magic")] {
        let mut bytes = good.clone();
        bytes[at] ^= flip;
        fs::write(&file, &bytes).unwrap();
        let error = open(&dir).identity().unwrap_err().to_string();
        assert!(error.contains(why) && error.contains("STORE"), "{error}");
        assert_eq!(fs::read(&file).unwrap(), bytes);
    }
    fs::write(&file, &good[..10]).unwrap();
    assert!(
        open(&dir)
            .identity()
            .unwrap_err()
            .to_string()
            .contains("10 bytes long")
    );
}

#[test]
fn p4_an_interrupted_formatting_begins_again_whatever_it_left() {
    let dir = tempfile::tempdir().unwrap();
    let data = open(&dir);
    data.begin_format().unwrap();
    // After a crash following any of these steps, the next start finds no identity and deletes what is there.
    for name in ["log", "engine", "engine.new"] {
        fs::create_dir(dir.path().join(name)).unwrap();
        fs::write(dir.path().join(name).join("half"), "x").unwrap();
        assert_eq!(data.identity().unwrap(), None);
    }
    fs::write(dir.path().join("STORE.new"), "half an identity").unwrap();
    assert_eq!(data.identity().unwrap(), None);
    data.begin_format().unwrap();
    assert!(!data.log().exists() && !data.engine().exists());
    data.end_format(&identity()).unwrap();
    assert_eq!(data.identity().unwrap(), Some(identity()));
}

#[test]
fn p4_a_crash_behind_the_last_step_leaves_no_marker_that_could_wipe_the_store_later() {
    let dir = formatted();
    // As after a crash between the renaming of STORE and the removal of the marker.
    fs::write(dir.path().join("STORE.formatting"), "").unwrap();
    assert_eq!(open(&dir).identity().unwrap(), Some(identity()));
    fs::remove_file(dir.path().join("STORE")).unwrap();
    fs::create_dir(dir.path().join("log")).unwrap();
    assert!(matches!(
        open(&dir).identity(),
        Err(DataDirError::NotAStore { .. })
    ));
}

#[test]
fn a_directory_in_use_is_refused_until_it_is_given_back() {
    let dir = tempfile::tempdir().unwrap();
    let first = open(&dir);
    assert!(matches!(
        DataDir::open(dir.path()),
        Err(DataDirError::InUse { .. })
    ));
    drop(first);
    open(&dir);
}

#[test]
fn peers_are_saved_and_a_damaged_list_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let data = open(&dir);
    assert_eq!(data.saved_peers().unwrap(), BTreeMap::new());
    let peers = BTreeMap::from([
        (StoreId(1), "a.example:7101".into()),
        (StoreId(2), "[::1]:7102".into()),
    ]);
    data.save_peers(&peers).unwrap();
    assert_eq!(data.saved_peers().unwrap(), peers);
    fs::write(dir.path().join("PEERS"), "1=a:1\nnonsense\n").unwrap();
    assert!(matches!(data.saved_peers(), Err(DataDirError::Damaged { .. })));
}

/// P7: a store that crashes before it learns its id asks again with the same incarnation. A new store in the same
/// directory gets a new one.
#[test]
fn p7_a_joining_store_keeps_its_incarnation_until_it_is_formatted() {
    let dir = tempfile::tempdir().unwrap();
    let first = Incarnation(0xabc);
    assert_eq!(open(&dir).joining_incarnation(first).unwrap(), first);
    let data = open(&dir);
    assert_eq!(data.identity().unwrap(), None, "still an empty directory");
    assert_eq!(data.joining_incarnation(Incarnation(5)).unwrap(), first);
    data.begin_format().unwrap();
    assert_eq!(
        data.joining_incarnation(Incarnation(6)).unwrap(),
        first,
        "begin_format keeps it"
    );
    data.end_format(&identity()).unwrap();
    assert_eq!(data.joining_incarnation(Incarnation(7)).unwrap(), Incarnation(7));
    fs::write(dir.path().join("JOINING"), "not a number").unwrap();
    let error = data.joining_incarnation(first).unwrap_err().to_string();
    assert!(
        error.contains("JOINING") && error.contains("remove it"),
        "{error}"
    );
}

#[test]
fn a_store_of_version_1_is_read_and_gets_a_version_that_its_program_refuses() {
    let dir = formatted();
    let file = dir.path().join("STORE");
    let mut old = encode(&identity(), VERSION)[..BYTES - 4].to_vec();
    old[8] = 1;
    old.extend(crc32c::crc32c(&old).to_le_bytes());
    fs::write(&file, &old).unwrap();
    let data = open(&dir);
    assert_eq!(data.identity().unwrap(), Some(identity()));
    assert_eq!(
        fs::read(&file).unwrap(),
        old,
        "a start that is refused changes nothing"
    );
    data.upgrade(&identity()).unwrap();
    assert_eq!(fs::read(&file).unwrap()[8], 2);
    assert_eq!(data.identity().unwrap(), Some(identity()));
}

#[test]
fn a_store_that_has_had_workers_keeps_its_version() {
    let dir = formatted();
    let data = open(&dir);
    data.upgrade_for_workers(&identity()).unwrap();
    data.upgrade(&identity()).unwrap();
    assert_eq!(fs::read(dir.path().join("STORE")).unwrap()[8], 3);
    assert_eq!(data.identity().unwrap(), Some(identity()));
}

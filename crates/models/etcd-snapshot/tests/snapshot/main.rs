//! Tests of reading and writing etcd's snapshot files.

#![allow(clippy::unwrap_used)]

mod bad_input;
mod real_files;
mod round_trips;

use std::io::Read;

use quorate_etcd_snapshot::{Error, Snapshot, Writer};
use quorate_model_etcd::messages::etcd::KeyValue;

/// The size of pages in our files, and in most of the recorded ones.
const PAGE: usize = 4096;
const BRANCH: u8 = 1;

/// Returns a key that was put once.
fn pair(key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>, revision: i64) -> KeyValue {
    KeyValue {
        key: key.into().into(),
        value: value.into().into(),
        create_revision: revision,
        mod_revision: revision,
        version: 1,
        lease: 0,
    }
}

fn write(pairs: &[KeyValue], leases: &[(i64, i64)], revision: i64) -> Vec<u8> {
    let directory = tempfile::tempdir().unwrap();
    let mut writer = Writer::new(directory.path());
    pairs.iter().for_each(|pair| writer.add_pair(pair).unwrap());
    leases
        .iter()
        .for_each(|&(id, ttl)| writer.add_lease(id, ttl).unwrap());
    let mut contents = writer.finish(revision).unwrap();
    assert_eq!(
        directory.path().read_dir().unwrap().count(),
        0,
        "temporary files have no names"
    );
    let mut file = Vec::new();
    contents.read_to_end(&mut file).unwrap();
    assert_eq!(contents.length(), file.len() as u64);
    file
}

/// Opens the bytes as a snapshot. Their file is gone when this returns.
fn open(file: &[u8], prefix: &[u8]) -> Result<Snapshot, Error> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("snapshot.db");
    std::fs::write(&path, file).unwrap();
    Snapshot::open(&path, prefix, directory.path())
}

fn pairs(snapshot: &mut Snapshot) -> Vec<KeyValue> {
    snapshot.pairs().map(Result::unwrap).collect()
}

fn leases(snapshot: &mut Snapshot) -> Vec<(i64, i64)> {
    snapshot.leases().map(Result::unwrap).collect()
}

fn packed(name: &str) -> Vec<u8> {
    std::fs::read(format!(
        "{}/tests/snapshot/recorded/{name}.db.gz",
        env!("CARGO_MANIFEST_DIR")
    ))
    .unwrap()
}

fn recorded(name: &str) -> Vec<u8> {
    let mut file = Vec::new();
    flate2::read::GzDecoder::new(&packed(name)[..])
        .read_to_end(&mut file)
        .unwrap();
    file
}

/// Yields the offset and the number of children of each branch.
fn branches(file: &[u8]) -> impl Iterator<Item = (usize, u16)> {
    file.as_chunks::<PAGE>()
        .0
        .iter()
        .enumerate()
        .filter(|(number, page)| page[..8] == (*number as u64).to_le_bytes() && page[8] == BRANCH)
        .map(|(number, page)| (number * PAGE, u16::from_le_bytes([page[10], page[11]])))
}

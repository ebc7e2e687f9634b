//! A backup goes on while shards merge.

use quorate::client::slots::slot_of;

use super::ordered::{now, split, write};
use super::{Resumes, done, everything, patient, report, say, signal, start, tool};
use crate::support::control::answered;
use crate::support::{Cluster, bulk, bytes_under, until};

/// The keys of each key space. Each has a value of `VALUE_BYTES`, so that the first shard takes seconds to read.
const KEYS: usize = 20;
const VALUE_BYTES: usize = 100_000;

/// Takes a backup that is stopped in its first shard while `ctl merge PLACE` runs, and restores it in a new cluster.
fn restored_across_merge(source: &Cluster, flags: &str, place: &str) -> Cluster {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("backup");
    let words = format!("backup --rate 1MiB --timeout-ms 20000 {flags}");
    let backup = tool(source, words.trim_end(), &file).spawn().unwrap();
    until("a first page", || bytes_under(folder.path()) > 50_000);
    signal(&backup, rustix::process::Signal::STOP);
    let resumes = Resumes(&backup);
    let (code, _, err) = answered(source, 0, &format!("merge {place}"));
    assert_eq!(code, Some(0), "{err}");
    drop(resumes);
    report(backup.wait_with_output().unwrap());

    let target = start(1, 1, &[]);
    done(&target, "restore", &file);
    target
}

/// Shard by shard, the backup continues in the middle of the merged shard, and must not repeat its first half.
#[test]
fn a_backup_has_every_key_once_although_its_shards_of_slots_merge() {
    for flags in ["", "--shard-by-shard"] {
        let source = start(1, 2, &["--schedule", "off"]);
        let mut client = patient(&source);
        let keys = (0..100).map(|n| format!("list{n}"));
        let (left, right): (Vec<_>, Vec<_>) = keys.partition(|key| slot_of(key.as_bytes()) < 8192);
        for key in left[..KEYS].iter().chain(&right[..2]) {
            say(&mut client, &format!("RPUSH {key} {}", "v".repeat(VALUE_BYTES)));
        }
        // The other databases are read with the shard that has slot 0.
        for line in ["SELECT 3", "RPUSH other v"] {
            say(&mut client, line);
        }
        let target = restored_across_merge(&source, flags, "--slot 8192");
        assert!(everything(&target) == everything(&source), "the contents differ");
    }
}

#[test]
fn a_backup_has_every_key_once_although_its_regions_merge() {
    let keys = Vec::from_iter((0..KEYS).map(|n| format!("a{n}")).chain(["z".to_owned()]));
    let value = "v".repeat(VALUE_BYTES);
    for space in ["raw", "txn"] {
        let source = start(1, 1, &["--schedule", "off"]);
        let mut client = patient(&source);
        for key in &keys {
            if space == "raw" {
                say(&mut client, &format!("RAW PUT {key} {value}"));
            } else {
                write(&mut client, &[key.as_str()], &value, 1);
            }
        }
        split(&mut client, &format!("{space} m"));
        let target = restored_across_merge(&source, "", &format!("--key-space {space} --key m"));
        let mut client = patient(&target);
        let get = match space {
            "raw" => "RAW GET".to_owned(),
            _ => format!("TXN GET {}", now(&mut client)),
        };
        for key in &keys {
            let found = say(&mut client, &format!("{get} {key}"));
            assert!(found == bulk(&value), "{space} {key}");
        }
    }
}

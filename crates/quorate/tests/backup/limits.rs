//! Whatever a cluster holds comes back from its backups and archives, also at the size limits and beyond them (B4
//! in `docs/internals/rules.md`).

use std::path::Path;
use std::process::Stdio;

use quorate::client::{Client, Reply};
use quorate_proto::limits::DEFAULT;
use quorate_proto::{Content, Record};
use quorate_request::slot_of;
use serde_json::Value;

use super::at_a_time::Archiver;
use super::{assert_refused, done, everything, insist, patient, say, start, tool};
use crate::support::{Cluster, LONG_TIMEOUTS, quorate, until};

/// The digest of all keys, as a backup reports it.
fn digest(cluster: &Cluster) -> Value {
    let report = done(cluster, "backup", &cluster.dir.path().join("digest"));
    assert!(report["digest"].is_string(), "{report}");
    report["digest"].clone()
}

/// Restores into the emptied cluster, and compares the result.
#[track_caller]
fn assert_restores(cluster: &Cluster, words: &str, from: &Path, wanted: &Value) {
    say(&mut patient(cluster), "FLUSHALL");
    done(cluster, words, from);
    assert_eq!(digest(cluster), *wanted, "{words}");
}

#[test]
fn a_low_limit_on_commands_does_not_limit_a_restore() {
    let (source, target) = (start(1, 2, &[]), start(1, 3, &["--frame-bytes-max", "64KiB"]));
    let (mut client, long) = (patient(&source), "v".repeat(100_000));
    for database in [0, 4] {
        for line in [
            format!("SELECT {database}"),
            format!("SET text {long} EX 100000"),
            format!("JSON.SET document $ \"{long}\""),
            format!("RPUSH list a {long} {long} {long} b"),
            "EXPIRE list 100000".into(),
            format!("SADD set a {long}"),
            format!("ZADD scores 1 a 2 {long}"),
            format!("HSET hash a {long} b {long} c {long} d 4"),
            "HEXPIRE hash 100000 FIELDS 1 b".into(),
            format!("XADD stream 1 f {long}"),
            "XGROUP CREATE stream g 0".into(),
            "SET short 1".into(),
        ] {
            say(&mut client, &line);
        }
    }
    let (file, wanted) = (source.dir.path().join("backup"), digest(&source));
    done(&source, "backup", &file);
    assert_restores(&target, "restore", &file, &wanted);
    assert_restores(&target, "restore --match *", &file, &wanted);
    assert_eq!(done(&target, "restore --match *", &file)["kept"], 16);
    assert_eq!(digest(&target), wanted);

    // Without the permission for whole restores, only what commands can carry comes back.
    let mut client = patient(&target);
    say(&mut client, "FLUSHALL");
    say(&mut client, "ACL SETUSER default -quorate|restore");
    let output = tool(&target, "restore --match *", &file).output().unwrap();
    assert_refused(&output, 5, "too large");
    let keys = Vec::from_iter(
        everything(&target)
            .into_iter()
            .map(|(database, key, ..)| (database, key)),
    );
    assert_eq!(keys, [(0, b"short".to_vec()), (4, b"short".to_vec())]);
}

fn long(byte: u8, bytes: usize) -> Vec<u8> {
    vec![byte; bytes]
}

/// Stores a list whose first element is beyond the limit, as a script of release 0.1.4 could.
fn load_old_list(client: &mut Client, element: Vec<u8>) {
    let record = Record {
        database: 0,
        key: "jobs".into(),
        deadline_ms: None,
        is_first: true,
        is_last: true,
        content: Content::List(vec![element.into(), "next".into()]),
    };
    let (slot, mut page) = (slot_of(b"jobs").to_string(), Vec::new());
    record.encode(&mut page);
    insist(client, &[b"QUORATE", b"RESTORE", b"LOAD", slot.as_bytes(), &page]);
}

#[test]
#[ignore = "long"]
fn an_element_beyond_the_limit_is_backed_up_restored_and_popped() {
    let cluster = start(1, 1, LONG_TIMEOUTS);
    let (file, archive) = (
        cluster.dir.path().join("backup"),
        cluster.dir.path().join("archive"),
    );
    let (mut client, element) = (patient(&cluster), long(b'v', DEFAULT.value + (2 << 20)));
    load_old_list(&mut client, element.clone());
    let wanted = digest(&cluster);
    let mut archiver = quorate();
    archiver
        .arg("archive")
        .arg(&archive)
        .env("QUORATE_ENDPOINTS", cluster.addrs().join(","));
    let archiver = Archiver(
        archiver
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap(),
    );
    until("the first time", || {
        let verified = tool(&cluster, "backup verify --no-replay", &archive).output();
        verified.unwrap().status.success()
    });
    drop(archiver);
    done(&cluster, "backup verify", &archive);
    done(&cluster, "backup", &file);
    assert_restores(&cluster, "restore", &file, &wanted);
    assert_restores(&cluster, "restore --match jobs", &file, &wanted);
    assert_restores(&cluster, "restore", &archive, &wanted);
    assert!(say(&mut client, "LPOP jobs") == Reply::Bulk(element));
    assert_eq!(say(&mut client, "LPOP jobs"), Reply::Bulk(b"next".to_vec()));
}

#[test]
#[ignore = "long"]
fn the_longest_of_each_type_is_backed_up_restored_and_exported() {
    let cluster = start(1, 1, LONG_TIMEOUTS);
    let (mut client, file) = (patient(&cluster), cluster.dir.path().join("backup"));
    let (key, value) = (long(b'k', DEFAULT.key), long(b'v', DEFAULT.value));
    let (field, text) = (long(b'f', DEFAULT.key), [b"\"", &value[2..], b"\""].concat());
    let commands: [&[&[u8]]; 7] = [
        &[b"SET", &key, &value],
        &[b"JSON.SET", &key, b"$", &text],
        &[b"RPUSH", &key, &value],
        &[b"SADD", &key, &value],
        &[b"ZADD", &key, b"0.1", &value],
        &[b"HSET", b"hash", &field, &value],
        &[b"XADD", &key, b"1", b"f", &value[100..]],
    ];
    for command in commands {
        println!("{}", command[0].escape_ascii());
        say(&mut client, "FLUSHALL");
        insist(&mut client, command);
        let wanted = digest(&cluster);
        done(&cluster, "backup", &file);
        assert_restores(&cluster, "restore", &file, &wanted);
        assert_restores(&cluster, "restore --match *", &file, &wanted);
        let exported = tempfile::tempdir().unwrap();
        let path = exported.path().join("export.rdb");
        assert_eq!(done(&cluster, "export", &path)["keys"], 1);
        assert!(path.metadata().unwrap().len() > DEFAULT.value as u64 - 100);
    }
}

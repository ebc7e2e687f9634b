//! Backups include the ordered key spaces, which are separate from Redis's keys: `raw`, and `txn` with TiKV's
//! Percolator transactions. The tests use them through the commands `RAW` and `TXN`.

use std::fs;
use std::io::Read as _;

use quorate::client::{Client, Reply};
use quorate_proto::ordered::{KeyRange, OrderedWrite};
use rustix::process::Signal;
use serde_json::Value;

use super::{Resumes, assert_refused, done, fed, is_forgotten, patient, report, say, signal, start, tool};
use crate::support::{ask, bulk, bytes_under, metric, ok, until};

fn number(client: &mut Client, line: &str) -> i64 {
    match say(client, line) {
        Reply::Int(number) => number,
        other => panic!("{line}: {other:?}"),
    }
}

pub(super) fn now(client: &mut Client) -> i64 {
    number(client, "TXN TIMESTAMP")
}

/// Leaves a transaction unfinished: prewrites `keys` with locks that expire at once, and commits the first
/// `committed` of them. The first key is the primary.
pub(super) fn write(client: &mut Client, keys: &[&str], value: &str, committed: usize) {
    let start = now(client);
    for key in keys {
        assert_eq!(
            say(
                client,
                &format!("TXN PREWRITE {start} 1 {} PUT {key} {value}", keys[0])
            ),
            ok()
        );
    }
    let commit = now(client);
    for key in &keys[..committed] {
        assert_eq!(say(client, &format!("TXN COMMIT {start} {commit} {key}")), ok());
    }
}

pub(super) fn split(client: &mut Client, place: &str) {
    until("the split", || {
        ask(client, &format!("QUORATE SPLIT {place}")) == ok()
    });
}

fn timestamp_of(report: &Value) -> i64 {
    report["ordered"]["txn"]["timestamp"]
        .as_str()
        .unwrap()
        .parse()
        .unwrap()
}

#[test]
fn transactions_come_back_as_of_one_timestamp_in_other_shards() {
    let (source, target) = (start(3, 1, &[]), start(1, 1, &[]));
    let (mut old, mut new) = (patient(&source), patient(&target));
    let long = "x".repeat(2 << 20);
    write(&mut old, &["a"], &long, 1);
    split(&mut old, "txn m");
    write(&mut old, &["b", "c", "d", "x", "y", "z"], "old", 6);
    write(&mut old, &["b", "x"], "decided", 1);
    write(&mut old, &["c", "y"], "abandoned", 0);
    let slow = now(&mut old);
    for key in ["d", "z"] {
        say(&mut old, &format!("TXN PREWRITE {slow} 600000 d PUT {key} late"));
    }
    say(&mut old, "RAW PUT a raw");
    split(&mut old, "raw m");
    for line in [
        "RAW PUT z raw CF lock",
        "SET a redis",
        "ACL SETUSER saver on >secret %R~* +quorate|backup +acl|save",
    ] {
        say(&mut old, line);
    }
    for node in 0..3 {
        until("the user is known", || {
            ask(&mut source.client(node), "AUTH saver secret") == ok()
        });
    }

    // The pipe is full in the middle of the first value, so the backup waits there.
    let mut backup = tool(&source, "backup --user saver", "-")
        .env("QUORATE_PASSWORD", "secret")
        .spawn()
        .unwrap();
    let mut bytes = Vec::new();
    backup
        .stdout
        .as_mut()
        .unwrap()
        .take(4096)
        .read_to_end(&mut bytes)
        .unwrap();
    let commit = now(&mut old);
    assert_eq!(say(&mut old, &format!("TXN COMMIT {slow} {commit} d")), ok());
    write(&mut old, &["b", "new"], "later", 2);
    split(&mut old, "txn y");
    let output = backup.wait_with_output().unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    bytes.extend(output.stdout);
    assert!(bytes.starts_with(b"QUORATE-BAK\n\x06\0\0\0"));

    say(&mut new, "TXN GET 1 a");
    split(&mut new, "txn c");
    let before = now(&mut new);
    let restored = report(fed(tool(&target, "restore", "-"), &bytes));
    assert_eq!(restored["ordered"]["raw"]["shards"], 2);
    assert_eq!(restored["ordered"]["txn"]["keys"], 7);
    let ts = now(&mut new);
    for (keys, value) in [("a", &long[..]), ("b x", "decided"), ("c y d z", "old")] {
        for key in keys.split(' ') {
            assert!(
                say(&mut new, &format!("TXN GET {ts} {key}")) == bulk(value),
                "{key}"
            );
        }
    }
    let others = ["RAW GET a", "RAW GET z CF lock", "RAW GET z", "GET a"].map(|line| say(&mut new, line));
    assert_eq!(others, [bulk("raw"), bulk("raw"), Reply::Nil, bulk("redis")]);
    until(
        "an earlier snapshot is refused",
        || matches!(ask(&mut new, &format!("TXN GET {before} z")), Reply::Error(text) if text.starts_with("TOOOLD")),
    );

    // The safe point stops at a running backup, and only until that has ended.
    let mut backup = tool(&target, "backup", "-").spawn().unwrap();
    backup
        .stdout
        .as_mut()
        .unwrap()
        .read_exact(&mut [0; 4096])
        .unwrap();
    write(&mut new, &["z"], "later", 1);
    let wanted = now(&mut new);
    let held = number(&mut new, &format!("TXN SAFEPOINT {wanted}"));
    let taken: Value = serde_json::from_slice(&backup.wait_with_output().unwrap().stderr).unwrap();
    assert_eq!(held, timestamp_of(&taken));
    assert_eq!(
        taken["ordered"]["txn"]["digest"],
        restored["ordered"]["txn"]["digest"]
    );
    assert_eq!(number(&mut new, &format!("TXN SAFEPOINT {wanted}")), wanted);

    // A cluster whose clock is behind.
    let (tomorrow, file) = (wanted + (86_400_000 << 18), source.dir.path().join("backup"));
    say(&mut new, &format!("QUORATE RESTORE ORDERED RAISE {tomorrow}"));
    let ahead = timestamp_of(&done(&target, "backup", &file));
    say(&mut old, "DEL a");
    done(&source, "restore --replace-ordered", &file);
    assert!(tomorrow < ahead && ahead < now(&mut old));
}

#[test]
fn a_raw_shard_is_one_moment_and_is_replaced_only_on_request() {
    let (mut cluster, folder) = (start(1, 1, &[]), tempfile::tempdir().unwrap());
    let (mut client, file) = (patient(&cluster), folder.path().join("backup"));
    say(&mut client, "RAW DEL nothing");
    assert_eq!(done(&cluster, "backup", &file)["ordered"], Value::Null);
    assert!(fs::read(&file).unwrap().starts_with(b"QUORATE-BAK\n\x02\0\0\0"));
    for key in ["a", "b", "c"] {
        say(&mut client, &format!("RAW PUT {key} {}", key.repeat(200_000)));
    }

    // After a restart the view is lost, and the shard is read anew.
    for (change, restarts) in [("RAW PUT d later", false), ("RAW DEL d", true)] {
        fs::remove_file(&file).unwrap();
        let backup = tool(&cluster, "backup --rate 400KiB --timeout-ms 20000", &file)
            .spawn()
            .unwrap();
        until("a first page", || bytes_under(folder.path()) > 100_000);
        signal(&backup, Signal::STOP);
        let resumes = Resumes(&backup);
        // On a busy machine the shard may have been read by now.
        let is_too_late = restarts && bytes_under(folder.path()) > 600_000;
        say(&mut client, change);
        if restarts {
            cluster.restart();
            client = patient(&cluster);
        }
        drop(resumes);
        let taken = report(backup.wait_with_output().unwrap());
        assert!(taken["ordered"]["raw"]["keys"] == 3 || is_too_late, "{taken}");
    }

    let Reply::Bulk(session) = say(&mut client, "ONCE OPEN RAW") else {
        panic!("no session")
    };
    let once = format!("ONCE {} 1 RAW PUT e once", session.escape_ascii());
    say(&mut client, &once);
    assert_refused(
        &fed(tool(&cluster, "restore", &file), b""),
        1,
        "the key space raw has keys",
    );
    assert_refused(
        &fed(tool(&cluster, "restore --replace-ordered", "-"), b""),
        2,
        "needs a file",
    );
    let cut = folder.path().join("cut");
    fs::write(&cut, &fs::read(&file).unwrap()[..300_000]).unwrap();
    assert_refused(
        &fed(tool(&cluster, "restore --replace-ordered", &cut), b""),
        1,
        "cut short",
    );
    assert_eq!(say(&mut client, "RAW GET e"), bulk("once"));
    done(&cluster, "restore --replace-ordered", &file);
    until("the session is forgotten", || {
        is_forgotten(&ask(&mut client, &once))
    });
    assert_eq!(say(&mut client, "RAW GET e"), Reply::Nil);
    assert!(say(&mut client, "RAW GET c") == bulk(&"c".repeat(200_000)));

    // The right to back up is no right to write.
    let mut destroy = Vec::new();
    OrderedWrite::DestroyRange {
        range: KeyRange::default(),
    }
    .encode(&mut destroy);
    for step in ["STATUS", "READ", "WRITE", "PAGE"] {
        let words: [&[u8]; 5] = [b"QUORATE", b"BACKUP", b"ORDERED", step.as_bytes(), &destroy];
        assert!(
            matches!(client.command(&words).unwrap(), Reply::Error(text) if text.starts_with("ERR usage")),
            "{step}"
        );
    }
}

#[test]
fn a_backup_waits_for_a_living_transaction_but_not_for_ever() {
    let cluster = start(1, 1, &[]);
    let (mut client, file) = (patient(&cluster), cluster.dir.path().join("backup"));
    let (begun, commit) = (now(&mut client), now(&mut client));
    say(
        &mut client,
        &format!("TXN PREWRITE {begun} 3600000 a PUT a 1 PUT b 2"),
    );
    // On a busy machine a single call may take longer than this.
    until("the backup gives up", || {
        let output = fed(tool(&cluster, "backup --timeout-ms 200", &file), b"");
        assert!(!output.status.success() && !file.exists());
        String::from_utf8_lossy(&output.stderr).contains(&format!("transaction {begun} is still committing"))
    });

    let proposals = || metric(&cluster.nodes[0], "store_proposals_total");
    let before = proposals();
    let backup = tool(&cluster, "backup --timeout-ms 60000", &file)
        .spawn()
        .unwrap();
    until("it has asked several times", || proposals() > before + 6.0);
    say(&mut client, &format!("TXN COMMIT {begun} {commit} a"));
    assert_eq!(
        report(backup.wait_with_output().unwrap())["ordered"]["txn"]["keys"],
        2
    );
}

#[test]
fn without_the_controller_a_backup_leaves_out_no_key_space() {
    let mut cluster = start(2, 1, &["--replicas", "1", "--schedule", "off"]);
    let file = cluster.dir.path().join("backup");
    // The controller needs both nodes.
    let holder = cluster.wait_leader_of(0);
    cluster.nodes.swap(0, holder);
    let mut client = patient(&cluster);
    say(&mut client, "SET a redis");
    cluster.nodes[1].kill();
    until("Redis's keys are saved", || {
        let output = fed(tool(&cluster, "backup --timeout-ms 2000", &file), b"");
        output.status.success() && String::from_utf8_lossy(&output.stderr).contains("without ordered keys")
    });

    fs::remove_file(&file).unwrap();
    cluster.nodes[1].start();
    say(&mut client, "RAW PUT a raw");
    until("the node lists the region", || {
        number(&mut client, "QUORATE BACKUP ORDERED KNOWN") == 1
    });
    cluster.nodes[1].kill();
    until("the controller's lease has ended", || {
        let reply = client.command(&[b"QUORATE", b"BACKUP", b"ORDERED", b"CONFIG"]);
        matches!(reply, Ok(Reply::Error(_)))
    });
    let output = fed(tool(&cluster, "backup --timeout-ms 2000", &file), b"");
    assert!(!output.status.success() && !file.exists());
}

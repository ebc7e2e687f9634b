//! Point-in-time restores (`restore --at`) from an archive, the continuous backup that `quorate archive`
//! writes.

use std::path::Path;
use std::process::{Child, Stdio};
use std::time::{Duration, SystemTime};

use quorate::client::Reply;

use super::{assert_refused, done, everything, patient, say, start, tool};
use crate::support::{Cluster, ask, bulk, ok, quorate, until};

/// A running `quorate archive`. It is killed when it is dropped.
pub(super) struct Archiver(pub(super) Child);

impl Drop for Archiver {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A time after all that has happened, and before all that follows.
pub(super) fn now() -> String {
    std::thread::sleep(Duration::from_millis(3));
    let now = humantime::format_rfc3339_millis(SystemTime::now()).to_string();
    std::thread::sleep(Duration::from_millis(3));
    now
}

/// Restores the archive's newest users, and returns whether the cluster then has the user `kept`.
fn has_user(cluster: &Cluster, archive: &Path) -> bool {
    done(cluster, "restore --users", archive);
    say(&mut patient(cluster), "ACL GETUSER kept") != Reply::Nil
}

#[test]
fn a_flush_is_undone_through_splits_and_moves() {
    let (source, target) = (
        start(2, 2, &["--replicas", "1", "--schedule", "off"]),
        start(1, 1, &[]),
    );
    let (mut old, mut new) = (patient(&source), patient(&target));
    let scratch = tempfile::tempdir().unwrap();
    let path = scratch.path().join("archive");
    say(&mut old, "SET in-the-base 1");
    // A base of several pages.
    for key in [b"{large}1", b"{large}2", b"{large}3"] {
        super::insist(&mut old, &[b"SET", key, &vec![key[7]; 700_000]]);
    }
    let too_early = now();
    let mut archive = quorate();
    archive
        .arg("archive")
        .arg(&path)
        .env("QUORATE_ENDPOINTS", source.addrs().join(","));
    let _archiver = Archiver(
        archive
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap(),
    );
    let has = |words: &str| {
        let mut dry_run = tool(&target, &format!("restore --dry-run{words}"), &path);
        dry_run.output().unwrap().status.success()
    };
    until("the first time", || has(""));
    say(&mut old, "ACL SETUSER kept on nopass +get");
    until("the user", || has_user(&target, &path));

    // Whether a split takes effect depends on the membership changes before it.
    for store in [1, 2] {
        ask(&mut old, &format!("QUORATE REPLICA ADD 1 {store}"));
    }
    for split in ["1 4000", "DATABASE 3"] {
        until("the split", || {
            ask(&mut old, &format!("QUORATE SPLIT {split}")) == ok()
        });
    }
    let library = b"#!lua name=kept\nredis.register_function('one', function() return 1 end)";
    super::insist(&mut old, &[b"FUNCTION", b"LOAD", library]);
    for line in [
        "MSET a 1 b 2 c 3 d 4",
        "RPUSH list x y",
        "SET lasting 1 EX 100000",
        "RAW PUT r 1",
        "SELECT 3",
        "SET apart 1",
        "SELECT 2",
        "HSET colocated f 1",
        "SELECT 0",
    ] {
        say(&mut old, line);
    }
    let (expected, time) = (everything(&source), now());
    for line in ["FLUSHALL", "FUNCTION FLUSH", "RAW DEL r", "SET after 1"] {
        say(&mut old, line);
    }
    let later = now();
    until("the later time", || has(&format!(" --at {later}")));

    let refused = tool(&target, &format!("restore --at {too_early}"), &path)
        .output()
        .unwrap();
    assert_refused(
        &refused,
        1,
        "the time is outside the archive; the archive has the times from 20",
    );
    done(&target, &format!("restore --at {time}"), &path);
    assert_eq!(everything(&target), expected);
    assert_eq!(say(&mut new, "FCALL one 0"), Reply::Int(1));
    assert_eq!(say(&mut new, "RAW GET r"), bulk("1"));

    done(&source, &format!("restore --at {time} --match [ab]"), &path);
    assert_eq!(say(&mut old, "EXISTS a b after"), Reply::Int(3));
    assert_eq!(say(&mut old, "DBSIZE"), Reply::Int(3));
    done(&source, &format!("restore --at {time} --key-space raw"), &path);
    assert_eq!(say(&mut old, "RAW GET r"), bulk("1"));
    assert_eq!(say(&mut old, "DBSIZE"), Reply::Int(3));

    say(&mut new, "FLUSHALL");
    let newest = quorate()
        .arg("restore")
        .arg(&path)
        .args(["--replace-ordered", "--endpoints", &target.addrs()[0]])
        .output();
    let text = String::from_utf8(newest.unwrap().stdout).unwrap();
    assert!(text.starts_with("replayed the archive up to 20"), "{text}");
    assert_eq!(say(&mut new, "GET after"), bulk("1"));
}

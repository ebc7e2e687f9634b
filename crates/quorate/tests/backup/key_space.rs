//! `restore --key-space`: one key space comes back, and the others stay as they are.

use std::path::Path;

use quorate::client::{Client, Reply};
use quorate_client::{Options, blocking};
use serde_json::Value;

use super::ordered::{now, split, write};
use super::{assert_refused, done, fed, patient, report, say, start, tool};
use crate::support::{Cluster, bulk, metric, ok, until};

/// The keys that a restore has written, and those that it has kept.
#[track_caller]
fn restore(cluster: &Cluster, flags: &str, file: &Path) -> [u64; 2] {
    counts(&done(cluster, &format!("restore --key-space {flags}"), file))
}

fn counts(report: &Value) -> [u64; 2] {
    ["keys", "kept"].map(|name| report[name].as_u64().unwrap())
}

/// The values of keys, with `-` for a missing one.
fn values(client: &mut Client, command: &str, keys: &str) -> String {
    let value = |key| match say(client, &format!("{command} {key}")) {
        Reply::Bulk(value) => String::from_utf8(value).unwrap(),
        Reply::Nil => "-".to_owned(),
        other => panic!("{key}: {other:?}"),
    };
    Vec::from_iter(keys.split(' ').map(value)).join(" ")
}

fn txn_values(client: &mut Client, keys: &str) -> String {
    let ts = now(client);
    values(client, &format!("TXN GET {ts}"), keys)
}

#[test]
fn raw_keys_and_redis_keys_come_back_separately() {
    let cluster = start(1, 1, &[]);
    let (mut client, file) = (patient(&cluster), cluster.dir.path().join("backup"));
    for line in [
        "RAW PUT a old",
        "RAW PUT b old",
        "RAW PUT y old",
        "RAW PUT z old",
        "RAW PUT a old CF lock",
        "MSET a old b old",
    ] {
        say(&mut client, line);
    }
    write(&mut client, &["a"], "old", 1);
    done(&cluster, "backup", &file);
    split(&mut client, "raw m");
    for line in [
        "RAW PUT a new",
        "RAW DEL b",
        "RAW PUT c new",
        "RAW DEL y",
        "RAW PUT z new",
        "RAW DEL a CF lock",
        "SET a new",
        "DEL b",
    ] {
        say(&mut client, line);
    }
    write(&mut client, &["a"], "new", 1);
    let Reply::Bulk(session) = say(&mut client, "ONCE OPEN RAW") else {
        panic!("no session")
    };

    let bytes = std::fs::read(&file).unwrap();
    for (flags, input, code, why) in [
        ("raw --replace-ordered", &bytes[..bytes.len() - 1], 1, "cut short"),
        (
            "raw --match nothing*",
            &bytes,
            1,
            "its key space raw has 5 in all",
        ),
        ("raw --database 0", &bytes, 2, "no databases"),
        (
            "raw --replace-ordered --match a",
            &bytes,
            2,
            "cannot be used with",
        ),
        ("redis --replace-ordered", &bytes, 2, "is for raw, txn and etcd"),
        ("txn --users", &bytes, 2, "cannot be used with"),
    ] {
        let command = tool(&cluster, &format!("restore --key-space {flags}"), "-");
        assert_refused(&fed(command, input), code, why);
    }
    for (flags, wanted, after) in [
        ("raw --dry-run", [5, 0], "new - new - new"),
        ("raw --match [yz]", [1, 1], "new - new old new"),
        ("raw", [2, 3], "new old new old new"),
        (
            "raw --existing replace --match z --match b",
            [2, 0],
            "new old new old old",
        ),
    ] {
        assert_eq!(restore(&cluster, flags, &file), wanted, "{flags}");
        assert_eq!(values(&mut client, "RAW GET", "a b c y z"), after, "{flags}");
    }
    assert_eq!(say(&mut client, "RAW GET a CF lock"), bulk("old"));
    let once = format!("ONCE {} 1 RAW PUT c once", session.escape_ascii());
    assert_eq!(say(&mut client, &once), ok());

    assert_eq!(restore(&cluster, "raw --replace-ordered", &file), [5, 0]);
    assert_eq!(values(&mut client, "RAW GET", "a b c y z"), "old old - old old");
    assert_eq!(values(&mut client, "GET", "a b"), "new -");

    say(&mut client, "RAW DEL a");
    assert_eq!(restore(&cluster, "redis", &file), [1, 1]);
    assert_eq!(values(&mut client, "GET", "a b"), "new old");
    assert_eq!(values(&mut client, "RAW GET", "a"), "-");
    assert_eq!(txn_values(&mut client, "a"), "new");
}

#[test]
fn transactional_keys_come_back_past_locks_and_leave_snapshots_alone() {
    let cluster = start(1, 1, &[]);
    let (mut client, file) = (patient(&cluster), cluster.dir.path().join("backup"));
    write(&mut client, &["a", "b", "c", "y", "z"], "old", 5);
    done(&cluster, "backup", &file);
    split(&mut client, "txn m");
    let begun = now(&mut client);
    say(&mut client, &format!("TXN PREWRITE {begun} 1 b DEL b DEL c"));
    say(&mut client, &format!("TXN PREWRITE {begun} 1 b DEL y"));
    let commit = now(&mut client);
    // The transaction is committed, and its client has died before it removed the lock of `y`.
    say(&mut client, &format!("TXN COMMIT {begun} {commit} b c"));
    write(&mut client, &["a", "d", "z"], "new", 2);
    write(&mut client, &["c"], "abandoned", 0);
    say(&mut client, "RAW PUT a new");
    say(&mut client, "SET a new");

    let before = now(&mut client);
    assert_eq!(restore(&cluster, "txn", &file), [3, 2]);
    assert_eq!(txn_values(&mut client, "a b c d y z"), "new old old new old new");
    assert_eq!(
        values(&mut client, &format!("TXN GET {before}"), "a b c"),
        "new - -"
    );
    assert_eq!(
        restore(&cluster, "txn --existing replace --match z", &file),
        [1, 0]
    );
    assert_eq!(txn_values(&mut client, "a z"), "new old");
    assert_eq!(restore(&cluster, "txn --replace-ordered", &file), [5, 0]);
    assert_eq!(txn_values(&mut client, "a b c d y z"), "old old old - old old");
    assert_eq!(
        ["RAW GET a", "GET a"].map(|line| say(&mut client, line)),
        [bulk("new"), bulk("new")]
    );
}

#[test]
fn a_key_that_a_client_commits_during_the_restore_is_kept() {
    let (source, target) = (start(1, 1, &[]), start(1, 1, &[]));
    let file = source.dir.path().join("backup");
    write(&mut patient(&source), &["a", "b", "c"], "old", 3);
    done(&source, "backup", &file);

    // Readers pass a lock that is newer than their snapshot, so the restore meets this one only when it writes.
    let mut client = patient(&target);
    say(&mut client, "TXN GET 1 a");
    let begun = now(&mut client) + (3_600_000 << 18);
    say(&mut client, &format!("TXN PREWRITE {begun} 600000 b PUT b new"));
    let proposals = || metric(&target.nodes[0], "store_proposals_total");
    let before = proposals();
    let restore = tool(&target, "restore --key-space txn --timeout-ms 60000", &file)
        .spawn()
        .unwrap();
    until("the restore has tried to write", || proposals() > before + 6.0);
    say(&mut client, &format!("QUORATE RESTORE ORDERED RAISE {begun}"));
    let commit = now(&mut client);
    say(&mut client, &format!("TXN COMMIT {begun} {commit} b"));
    assert_eq!(counts(&report(restore.wait_with_output().unwrap())), [2, 1]);
    assert_eq!(txn_values(&mut client, "a b c"), "old new old");
}

#[test]
fn many_ordered_keys_share_the_syncs_of_the_log() {
    let (source, target) = (start(1, 1, &[]), start(1, 1, &[]));
    let file = source.dir.path().join("backup");
    let keys = Vec::from_iter((0..1500).map(|n| bytes::Bytes::from(format!("{n:04}"))));
    let mut put = Vec::new();
    quorate_proto::ordered::OrderedWrite::RawWrite {
        column: Default::default(),
        changes: keys.iter().map(|key| (key.clone(), Some(key.clone()))).collect(),
    }
    .encode(&mut put);
    super::insist(
        &mut patient(&source),
        &[b"QUORATE", b"RESTORE", b"ORDERED", b"WRITE", &put],
    );
    let client = blocking::Client::connect(source.addrs(), Options::default()).unwrap();
    let filled = client.run(async |client| {
        let mut txn = client.txn().begin().await?;
        keys.iter().for_each(|key| txn.put(key, key));
        txn.commit().await
    });
    filled.unwrap();
    let taken = done(&source, "backup", &file);

    for space in ["raw", "txn"] {
        let syncs = || metric(&target.nodes[0], "log_syncs_total");
        let before = syncs();
        assert_eq!(restore(&target, space, &file), [1500, 0]);
        assert_eq!(restore(&target, space, &file), [0, 1500]);
        let syncs = syncs() - before;
        assert!(syncs <= 150.0, "{space} took {syncs} syncs");
        let digest = |report: &Value| report["ordered"][space]["digest"].clone();
        assert_eq!(
            digest(&done(&target, "backup", &target.dir.path().join("backup"))),
            digest(&taken)
        );
    }
}

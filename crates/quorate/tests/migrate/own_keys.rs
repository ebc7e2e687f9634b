//! Restores and exports leave out the keys in which `import` and `export` keep their own state. They also give the true
//! expiry times (deadlines) of keys that an unfinished `import --follow` has written. That import *withholds* a
//! deadline: it stores one far in the future, so that the key does not expire before it does at the source.

use std::fs::File;

use quorate::client::{Client, Reply};

use super::standby::write;
use super::{command, finish, run};
use crate::support::{Cluster, ask, until};

const DEADLINE_MS: i64 = 4_102_444_800_123;
/// How `import --follow` stores that deadline.
const WITHHELD_MS: i64 = DEADLINE_MS + (1 << 45);

/// Writes a key and a field with the withheld deadline, a key that has expired at its source, and the tools' keys.
fn fill(client: &mut Client, is_importing: bool) {
    until("the node has deadlines of fields", || {
        matches!(ask(client, "HTTL none FIELDS 1 f"), Reply::Array(_))
    });
    let expired_ms = (1_i64 << 45) + 1000;
    write(
        client,
        &format!(
            "FLUSHALL; SET key 1 PXAT {WITHHELD_MS}; HSETEX hash PXAT {WITHHELD_MS} FIELDS 1 f 1; SET expired 1 PXAT {expired_ms}; \
             SET quorate:export {{}}; RPUSH quorate-unfinished:0:{{a}} part"
        ),
    );
    if is_importing {
        write(
            client,
            "SET quorate-import:checkpoint {}; ZADD quorate-import:deadlines 0 kkey",
        );
    }
}

#[test]
fn deadlines_are_corrected_only_if_an_import_was_unfinished() {
    let cluster = Cluster::alone();
    let mut client = cluster.client(0);
    for (is_importing, deadline_ms, keys) in [(true, DEADLINE_MS, 2), (false, WITHHELD_MS, 3)] {
        for (out, back) in [
            ("backup FILE", "restore FILE"),
            ("backup FILE", "restore FILE --match *"),
            ("export FILE --format rdb", "import FILE"),
            ("export FILE --format resp --snapshot", "import FILE"),
        ] {
            fill(&mut client, is_importing);
            run(&cluster, out, 0);
            write(&mut client, "FLUSHALL");
            run(&cluster, back, 0);
            let found =
                ["PEXPIRETIME key", "HPEXPIRETIME hash FIELDS 1 f"].map(|line| ask(&mut client, line));
            let wanted = [
                Reply::Int(deadline_ms),
                Reply::Array(vec![Reply::Int(deadline_ms)]),
            ];
            assert_eq!(found, wanted, "{out}, {back}");
            let names = ask(&mut client, "KEYS *");
            assert!(
                matches!(&names, Reply::Array(names) if names.len() == keys),
                "{out}, {back}: {names:?}"
            );
            std::fs::remove_file(cluster.dir.path().join("FILE")).unwrap();
        }
    }
}

#[test]
fn a_backup_shard_by_shard_fails_if_it_may_have_missed_the_checkpoint() {
    let cluster = Cluster::alone();
    for (has_checkpoint, code) in [(false, 1), (true, 0)] {
        fill(&mut cluster.client(0), has_checkpoint);
        run(&cluster, "backup FILE --shard-by-shard", code);
    }
}

#[test]
fn a_pipe_with_an_unfinished_import_is_refused() {
    let cluster = Cluster::alone();
    let mut client = cluster.client(0);
    fill(&mut client, true);
    run(&cluster, "backup FILE", 0);
    write(&mut client, "FLUSHALL");
    let (from, mut to) = std::io::pipe().unwrap();
    std::io::copy(&mut File::open(cluster.dir.path().join("FILE")).unwrap(), &mut to).unwrap();
    drop(to);
    let mut restore = command(&cluster, "restore -");
    restore.stdin(from);
    assert!(finish(restore, 3).1.contains("save it as a file"));
}

#[test]
fn an_export_needs_only_the_rights_of_a_backup_and_names_them() {
    let cluster = Cluster::alone();
    let mut client = cluster.client(0);
    fill(&mut client, true);
    write(&mut client, "ACL SETUSER few on >pw %R~* +@read +@connection");
    let export = |code| {
        let mut export = command(&cluster, "export FILE --format commands --user few");
        export.env("QUORATE_PASSWORD", "pw");
        finish(export, code).1
    };
    assert!(export(1).contains("+quorate|backup"));
    write(&mut client, "ACL SETUSER few -@all +quorate|backup");
    until("a raw key", || {
        ask(&mut client, "RAW PUT a 1") == crate::support::ok()
    });
    assert!(export(0).contains("the key space raw is not exported"));
    let text = std::fs::read_to_string(cluster.dir.path().join("FILE")).unwrap();
    assert!(
        text.contains(&DEADLINE_MS.to_string()) && !text.contains("quorate"),
        "{text}"
    );
}

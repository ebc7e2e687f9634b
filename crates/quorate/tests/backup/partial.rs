//! Partial restores: some keys of a backup are restored into a cluster that holds other data.

use std::fs;

use quorate::client::{Client, Reply};
use serde_json::json;

use super::{assert_refused, done, everything, fed, items, patient, report, say, start, tool};
use crate::support::{LONG_TIMEOUTS, bulk, metric, until};

fn many(count: usize, each: fn(usize) -> String) -> String {
    (0..count).map(each).collect()
}

/// A stream with two groups, and pending entries of which one is deleted.
fn add_stream(client: &mut Client, key: &str, entries: usize) {
    say(client, "MULTI");
    for id in 1..=entries {
        say(client, &format!("XADD {key} {id} field {id}"));
    }
    let lines = "XGROUP CREATE ? b 0;XGROUP CREATE ? aa 1;XREADGROUP GROUP b one COUNT 3 STREAMS ? >;\
                 XREADGROUP GROUP aa two STREAMS ? >;XDEL ? 2;EXEC";
    for line in lines.split(';') {
        say(client, &line.replace('?', key));
    }
}

#[test]
fn a_flushed_database_comes_back_while_the_others_serve() {
    // In this mode the clients' numbers are not those of the backup, and 15 is the database that is spread.
    let cluster = start(1, 3, &["--redis-mode", "single"]);
    let mut client = patient(&cluster);
    for database in [15, 0] {
        for line in [
            format!("SELECT {database}"),
            format!("SET text {database} EX 100000"),
            "RPUSH few b a b".into(),
            "HSET fields z 1 a 2".into(),
            "ZADD scores -inf a 0.1 b".into(),
            "XGROUP CREATE empty g 0 MKSTREAM".into(),
            format!("RPUSH list{}", many(1500, |n| format!(" {}", n % 7))),
            format!(
                "SADD set {}{}",
                "m".repeat(300_000),
                many(1500, |n| format!(" {n}"))
            ),
            format!("ZADD zset{}", many(1500, |n| format!(" {}.1 {n}", n % 11))),
            format!("HSET hash{}", many(1500, |n| format!(" {n} {n:0100}"))),
            "EXPIRE hash 100000".into(),
        ] {
            say(&mut client, &line);
        }
        add_stream(&mut client, "short", 5);
    }
    let before = everything(&cluster);
    // Its consumers lose the time at which they were seen, so it is not compared by its dump.
    add_stream(&mut client, "long", 600);
    let long = |client: &mut Client| {
        [
            "XRANGE long - +",
            "XINFO STREAM long",
            "XINFO GROUPS long",
            "XPENDING long aa",
            "XPENDING long b",
            "TTL long",
        ]
        .map(|line| say(client, line))
    };
    let long_before = long(&mut client);
    let file = cluster.dir.path().join("backup");
    done(&cluster, "backup", &file);

    let mut other = patient(&cluster);
    say(&mut other, "SELECT 5");
    let session = super::open_session(&mut other);
    let mut count = 0;
    for (database, keys) in [(15, 10), (0, 11)] {
        say(&mut client, &format!("SELECT {database}"));
        say(&mut client, "FLUSHDB");
        let mut restore = tool(&cluster, &format!("restore --database {database}"), &file)
            .spawn()
            .unwrap();
        let mut has_ended = false;
        while !has_ended {
            has_ended = restore.try_wait().unwrap().is_some();
            count += 1;
            let line = format!("ONCE {session} {count} ACK {count} INCR counter");
            assert_eq!(say(&mut other, &line), Reply::Int(count));
        }
        assert_eq!(report(restore.wait_with_output().unwrap())["keys"], keys);
    }
    assert_eq!(long(&mut client), long_before);
    say(&mut client, "DEL long");
    say(&mut other, "DEL counter");
    assert!(everything(&cluster) == before, "the contents differ");

    // Keys that exist stay, unless they are to be replaced. Others are not touched.
    say(&mut client, "MSET text new list new set new later new");
    say(&mut client, "DEL few");
    let chosen = "restore --database 0 --match text --match l?st --match few";
    for (more, keys, kept) in [(" --dry-run", 3, 0), ("", 1, 2), (" --into 9", 3, 0)] {
        let counts = done(&cluster, &format!("{chosen}{more}"), &file);
        assert_eq!(json!([counts["keys"], counts["kept"]]), json!([keys, kept]));
    }
    let replace = || tool(&cluster, &format!("{chosen} --existing replace"), "-");
    let bytes = fs::read(&file).unwrap();
    assert_refused(&fed(replace(), &bytes[..bytes.len() - 1]), 1, "cut short");
    let nothing = tool(&cluster, "restore --database 1", &file).output().unwrap();
    assert_refused(&nothing, 1, "are [0, 15]");
    fs::write(&file, [&bytes[..], b"x"].concat()).unwrap();
    let damaged = tool(&cluster, "restore --existing replace", &file)
        .output()
        .unwrap();
    assert_refused(&damaged, 1, "damaged");
    assert_eq!(items(say(&mut client, "MGET text list")), [b"new"; 2]);
    assert_eq!(report(fed(replace(), &bytes))["keys"], 3);
    assert_eq!(items(say(&mut client, "MGET set later")), [b"new"; 2]);
    for select in ["SELECT 0", "SELECT 9"] {
        say(&mut client, select);
        assert_eq!(say(&mut client, "GET text"), bulk("0"));
        assert_eq!(say(&mut client, "LLEN list"), Reply::Int(1500));
    }
}

#[test]
fn neither_a_kill_nor_a_flush_leaves_half_a_key() {
    let cluster = start(1, 1, &[]);
    let mut client = patient(&cluster);
    say(
        &mut client,
        &format!("RPUSH list{}", many(4000, |n| format!(" {n:01000}"))),
    );
    let (before, file) = (everything(&cluster), cluster.dir.path().join("backup"));
    done(&cluster, "backup", &file);
    let words = "restore --match list --existing replace";
    // It would take two minutes.
    let begin = |client: &mut Client| {
        say(client, "FLUSHDB");
        say(client, "SET list other");
        let child = tool(&cluster, &format!("{words} --rate 32KiB"), &file)
            .spawn()
            .unwrap();
        until("a part is written", || say(client, "DBSIZE") == Reply::Int(2));
        child
    };

    let restore = begin(&mut client);
    say(&mut client, "FLUSHDB");
    assert_refused(&restore.wait_with_output().unwrap(), 3, "by a flush");
    assert_eq!(say(&mut client, "EXISTS list"), Reply::Int(0));

    let mut restore = begin(&mut client);
    restore.kill().unwrap();
    restore.wait().unwrap();
    assert_eq!(say(&mut client, "GET list"), bulk("other"));
    let left = items(say(&mut client, "KEYS quorate-unfinished:*")).remove(0);
    let time_left = say(&mut client, &format!("TTL {}", left.escape_ascii()));
    assert!(matches!(time_left, Reply::Int(1..)), "{time_left:?}");
    assert_eq!(done(&cluster, words, &file)["keys"], 1);
    assert!(everything(&cluster) == before, "the contents differ");
}

#[test]
fn many_keys_share_the_syncs_of_the_log() {
    let cluster = start(1, 2, LONG_TIMEOUTS);
    let mut client = patient(&cluster);
    // Every slot that is used gets a string and a hash, which are restored by different commands.
    let fill = "for n = 1, 1500 do redis.call('SET', 's{' .. n .. '}', n) redis.call('HSET', 'h{' .. n .. '}', 'f', n) end";
    super::insist(&mut client, &[b"EVAL", fill.as_bytes(), b"0"]);
    // These take two parts each. In an unsharded database, a batch of parts is one transaction.
    say(&mut client, "SELECT 1");
    let half = "e".repeat(20_000);
    for n in 0..100 {
        say(&mut client, &format!("RPUSH {{same}}{n} {half} {n}{half}"));
    }
    let file = cluster.dir.path().join("backup");
    let taken = done(&cluster, "backup", &file);
    say(&mut client, "FLUSHALL");
    let coordinated = || metric(&cluster.nodes[0], "store_commands_across_shards_total");
    // Metrics lag a little. The script and the backup have needed the coordinator too.
    until("the flush is counted", || coordinated() >= 3.0);
    let coordinated_before = coordinated();

    for (database, keys, syncs_max) in [(0, 3000, 100.0), (1, 100, 40.0)] {
        let syncs = || metric(&cluster.nodes[0], "log_syncs_total");
        let before = syncs();
        assert_eq!(
            done(&cluster, &format!("restore --database {database}"), &file)["keys"],
            keys
        );
        let syncs = syncs() - before;
        assert!(syncs <= syncs_max, "{keys} keys took {syncs} syncs");
    }
    // The coordinator could combine the writes too, but it would lock their slots and take two commits for each batch.
    assert_eq!(coordinated(), coordinated_before);
    assert_eq!(done(&cluster, "backup", &file)["digest"], taken["digest"]);
}

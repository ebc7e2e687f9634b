//! A Redis database that `ctl database N --own-shard` has moved out of the shard of slot 0, into a dedicated shard.
//! Clients, backups and exports work with it as with any other database.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use quorate::client::Reply;
use serde_json::{Value, json};

use super::{done, everything, insist, is_forgotten, items, open_session, patient, say, start, tool};
use crate::support::control::ctl;
use crate::support::{Cluster, LONG_TIMEOUTS, ask, bulk, ok, until};

/// Gives the database a dedicated shard. Returns the row that `ctl` then prints for it.
fn set_apart(cluster: &Cluster, database: u8) -> Value {
    let mut rows = Value::Null;
    until("the database has its shard", || {
        let (_, out, _) = ctl(cluster, 0, &format!("database {database} --own-shard --json"));
        rows = serde_json::from_str(&out).unwrap_or_default();
        rows[0]["kind"] == "own"
    });
    rows[0].take()
}

#[test]
fn clients_go_on_in_a_database_that_has_left_for_another_node() {
    let cluster = start(2, 2, &["--replicas", "1", "--schedule", "off", "--workers", "2"]);
    let (mut client, mut blocked) = (patient(&cluster), patient(&cluster));
    for line in ["SELECT 2", "SET other 1", "SELECT 1"] {
        say(&mut client, line);
    }
    let why = "only the databases 1 to 15";
    until(why, || ctl(&cluster, 0, "database 0 --own-shard").2.contains(why));
    let Reply::Bulk(digest) = say(&mut client, "SCRIPT LOAD return(redis.call('incr','n'))") else {
        panic!("no digest")
    };
    let script = format!("EVALSHA {} 0", digest.escape_ascii());
    say(&mut blocked, "SELECT 1");
    let popped = std::thread::spawn(move || say(&mut blocked, "BLPOP jobs 0"));
    let row = set_apart(&cluster, 1);
    let (shard, from) = (&row["shard"], row["leader"].as_u64().unwrap());
    crate::support::control::done(&cluster, 0, &format!("replica move {shard} {from} {}", 3 - from));
    say(&mut client, "RPUSH jobs one");
    assert_eq!(items(popped.join().unwrap())[1], b"one");

    let library =
        b"#!lua name=l\nredis.register_function('f', function() return redis.call('incr', 'n') end)";
    insist(&mut client, &[b"FUNCTION", b"LOAD", library]);
    let session = open_session(&mut client);
    for (line, count) in [
        (&script[..], 1),
        ("FCALL f 0", 2),
        (&format!("ONCE {session} 1 INCR n"), 3),
        ("DBSIZE", 1),
        ("COPY n m", 1),
        ("WAIT 1 1", 0),
    ] {
        assert_eq!(say(&mut client, line), Reply::Int(count), "{line}");
    }
    let status = say(&mut client, &format!("ONCE STATUS {session} 1 n"));
    assert!(format!("{status:?}").contains("Int(3)"), "{status:?}");
    for line in ["WATCH n", "MULTI", "INCR n", "FCALL f 0"] {
        say(&mut client, line);
    }
    assert_eq!(
        say(&mut client, "EXEC"),
        Reply::Array(vec![Reply::Int(4), Reply::Int(5)])
    );
    say(
        &mut client,
        &format!("RPUSH long{}", format!(" {:01000}", 0).repeat(5000)),
    );
    assert_eq!(items(say(&mut client, "LRANGE long 0 -1")).len(), 5000);
    assert!(
        matches!(say(&mut client, "INFO keyspace"), Reply::Bulk(text) if String::from_utf8_lossy(&text).contains("db1:keys=3"))
    );

    say(&mut client, "SCRIPT FLUSH");
    assert!(matches!(ask(&mut client, &script), Reply::Error(text) if text.starts_with("NOSCRIPT")));
    for (database, line, reply) in [
        (1, "MOVE n 2", Reply::Int(1)),
        (2, "MOVE n 0", Reply::Int(1)),
        (0, "COPY n n DB 1", Reply::Int(1)),
        (1, "SWAPDB 1 2", ok()),
        (
            0,
            "EVAL redis.call('select',1)return(redis.call('get','other')) 0",
            bulk("1"),
        ),
        (2, "LLEN long", Reply::Int(5000)),
        (2, "QUORATE MODE cluster", ok()),
    ] {
        say(&mut client, &format!("SELECT {database}"));
        assert_eq!(say(&mut client, line), reply, "{line}");
    }
    // Cluster mode has no coordinator.
    assert!(matches!(ask(&mut client, "MOVE n 1"), Reply::Error(text) if text.contains("of its own")));
    say(&mut client, "QUORATE MODE proxy");

    for line in ["SELECT 0", "SET k v", "SELECT 1", "SET k v", "FLUSHALL"] {
        say(&mut client, line);
    }
    assert_eq!(everything(&cluster), []);
    until("the coordinator is listed, and counts for no data", || {
        let status: Value = serde_json::from_str(&ctl(&cluster, 0, "status --json").1).unwrap_or_default();
        ctl(&cluster, 0, "shards").1.contains("coordinator") && status["shards"] == 3
    });
    until("the other counts of shards agree with it", || {
        let stores = ctl(&cluster, 0, "stores").1;
        let mut lines = stores.lines().map(|line| Vec::from_iter(line.split_whitespace()));
        let column = lines
            .next()
            .and_then(|head| head.iter().position(|name| *name == "shards"));
        let Reply::Bulk(info) = say(&mut client, "INFO quorate") else {
            return false;
        };
        let held = column.and_then(|at| lines.map(|line| line[at].parse::<u64>().ok()).sum());
        held == Some(3u64) && String::from_utf8_lossy(&info).contains("\nshards:3\r")
    });
    until("commands have crossed shards, and nothing is held", || {
        let Reply::Bulk(info) = say(&mut client, "INFO stats") else {
            return false;
        };
        let info = String::from_utf8_lossy(&info);
        info.contains("held_slots:0") && !info.contains("commands_across_shards:0")
    });
}

#[test]
fn a_database_moves_while_a_client_writes_to_it() {
    const KEYS: i64 = 10_000;
    // The clients call the cluster's database 1 their 0.
    let cluster = start(3, 1, &[LONG_TIMEOUTS, &["--redis-mode", "single"]].concat());
    let mut client = patient(&cluster);
    let fill = b"for n = 1, 1000 do redis.call('set', ARGV[1] .. n, n, 'ex', 9999); redis.call('hset', 'h', ARGV[1] .. n, n) end";
    for part in 0..KEYS / 1000 {
        insist(&mut client, &[b"EVAL", fill, b"0", format!("{part}:").as_bytes()]);
    }
    let library =
        b"#!lua name=l\nredis.register_function('f', function() return redis.call('hlen', 'h') end)";
    insist(&mut client, &[b"FUNCTION", b"LOAD", library]);
    let Reply::Array(first_page) = say(&mut client, "SCAN 0 COUNT 100") else {
        panic!("no page")
    };

    let (is_done, rounds) = (AtomicBool::new(false), AtomicU64::new(0));
    let (mut writer, file) = (patient(&cluster), cluster.dir.path().join("backup"));
    std::thread::scope(|scope| {
        let writes = scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                let round = rounds.fetch_add(1, Ordering::Relaxed).cast_signed() + 1;
                for (line, reply) in [
                    (&format!("RPUSH list {round:0100}")[..], round),
                    ("HINCRBY h 0:1 1", round + 1),
                    (&format!("COPY 0:1 copy{round} DB 1"), 1),
                ] {
                    assert_eq!(say(&mut writer, line), Reply::Int(reply), "{line}");
                }
            }
        });
        let backup = scope.spawn(|| done(&cluster, "backup", &file));
        let (code, _, error) = ctl(&cluster, 0, "database 1 --own-shard");
        let at_the_end = rounds.load(Ordering::Relaxed);
        until("writes go on", || {
            rounds.load(Ordering::Relaxed) > at_the_end + 3 || writes.is_finished()
        });
        is_done.store(true, Ordering::Relaxed);
        assert_eq!(code, Some(0), "{error}");
        assert!(backup.join().unwrap()["keys"].as_i64().unwrap() > KEYS);
    });

    let rounds = rounds.into_inner().cast_signed();
    assert_eq!(set_apart(&cluster, 1)["keys"], KEYS + 2);
    for (line, count) in [
        ("DBSIZE", KEYS + 2),
        ("FCALL f 0", KEYS),
        ("LLEN list", rounds),
        ("PERSIST 5:5", 1),
        ("MOVE h 1", 1),
    ] {
        assert_eq!(say(&mut client, line), Reply::Int(count), "{line}");
    }
    let (mut page, mut strings) = (first_page, 0);
    while let [Reply::Bulk(cursor), keys] = &page[..] {
        strings += items(keys.clone())
            .iter()
            .filter(|key| key.contains(&b':'))
            .count();
        page = match (
            &cursor[..],
            insist(&mut client, &[b"SCAN", cursor, b"COUNT", b"1000"]),
        ) {
            ([_, _, ..], Reply::Array(next)) => next,
            _ => Vec::new(),
        };
    }
    assert_eq!(strings, KEYS as usize, "a cursor from before the move goes on");
    say(&mut client, "SELECT 1");
    assert_eq!(say(&mut client, "DBSIZE"), Reply::Int(rounds + 1));
    assert_eq!(say(&mut client, "HLEN h"), Reply::Int(KEYS));
}

#[test]
fn backups_and_exports_do_not_depend_on_where_a_database_lies() {
    let (source, target) = (start(1, 2, LONG_TIMEOUTS), start(1, 3, LONG_TIMEOUTS));
    for (cluster, database) in [(&source, 2), (&source, 4), (&target, 3), (&target, 4)] {
        set_apart(cluster, database);
    }
    let mut client = patient(&source);
    for database in 0..6 {
        for line in [
            &format!("SELECT {database}"),
            &format!("SET a {database}"),
            "RPUSH b 1 2",
        ] {
            say(&mut client, line);
        }
    }
    let mut old = patient(&target);
    let repeated = format!("ONCE {} 1 INCR n", open_session(&mut old));
    let file = source.dir.path().join("backup");
    let [loose, taken] = ["backup --shard-by-shard", "backup"].map(|words| done(&source, words, &file));
    assert_eq!(
        json!([taken["keys"], taken["digest"], taken["is-one-moment"]]),
        json!([12, loose["digest"], true])
    );
    done(&target, "restore", &file);
    assert_eq!(everything(&target), everything(&source));
    say(&mut old, "SELECT 3");
    assert!(is_forgotten(&ask(&mut old, &repeated)));

    // A stream of several pages, whose groups are not in the order of Redis's form.
    insist(
        &mut client,
        &[
            b"EVAL",
            b"for n = 1, 1500 do redis.call('xadd', 's', n, 'f', n) end",
            b"0",
        ],
    );
    for group in ["g", "h"] {
        say(&mut client, &format!("XGROUP CREATE s {group} 0"));
        say(
            &mut client,
            &format!("XREADGROUP GROUP {group} {group}1 STREAMS s >"),
        );
    }
    let file = source.dir.path().join("export.rdb");
    done(&source, "export", &file);
    for line in ["FLUSHALL", "SELECT 5"] {
        say(&mut old, line);
    }
    assert!(tool(&target, "import", &file).output().unwrap().status.success());
    for line in ["XPENDING s g", "XPENDING s h", "XLEN s", "DEL s"] {
        assert_eq!(say(&mut old, line), say(&mut client, line), "{line}");
    }
    assert_eq!(everything(&target), everything(&source));
}

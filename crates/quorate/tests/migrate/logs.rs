//! Importing an append-only file gives the same data as its server loads from it.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use quorate::client::{Client, Reply};
use quorate_random::Rng;
use serde_json::json;

use super::redis::Redis;
use super::{command, run};
use crate::support::{Cluster, ask, bulk, until};

pub(super) fn text(reply: &Reply) -> String {
    match reply {
        Reply::Bulk(bytes) => bytes.escape_ascii().to_string(),
        Reply::Simple(text) => text.clone(),
        Reply::Array(all) => Vec::from_iter(all.iter().map(text)).join(" "),
        other => format!("{other:?}"),
    }
}

fn items(reply: Reply) -> Vec<Reply> {
    let Reply::Array(all) = reply else {
        panic!("{reply:?}")
    };
    all
}

/// Each key of the first databases in words; `None` for one that Quorate cannot hold.
pub(super) fn described(client: &mut Client) -> BTreeMap<(u8, String), Option<String>> {
    let mut all = BTreeMap::new();
    for database in 0..5 {
        ask(client, &format!("SELECT {database}"));
        for key in items(ask(client, "KEYS *")).iter().map(text) {
            let value = value(&mut |line| ask(client, &line.replace('?', &key)));
            all.insert((database, key), value);
        }
    }
    all
}

fn value(ask: &mut dyn FnMut(&str) -> Reply) -> Option<String> {
    let sorted = |reply, each| {
        let mut all = Vec::from_iter(
            items(reply)
                .chunks(each)
                .map(|one| text(&Reply::Array(one.into()))),
        );
        all.sort();
        all.join(", ")
    };
    let value = match &text(&ask("TYPE ?"))[..] {
        "string" if ask("GETRANGE ? 0 3") == bulk("HYLL") => text(&ask("PFCOUNT ?")),
        "string" => text(&ask("GET ?")),
        "list" => text(&ask("LRANGE ? 0 -1")),
        "set" => sorted(ask("SMEMBERS ?"), 1),
        "zset" => text(&ask("ZRANGE ? 0 -1 WITHSCORES")),
        "hash" => {
            // Redis 7.0 refuses this.
            let times = match ask("HPEXPIRETIME ? FIELDS 4 1 2 3 4") {
                Reply::Array(times) if times.iter().any(|time| matches!(time, Reply::Int(0..))) => times,
                _ => Vec::new(),
            };
            format!("{} {times:?}", sorted(ask("HGETALL ?"), 2))
        }
        "stream" => {
            let info = items(ask("XINFO STREAM ?"));
            // The last id, the last deleted one, and how many entries were added.
            let mut all = [&[ask("XRANGE ? - +")], &info[6..12]].concat();
            for group in items(ask("XINFO GROUPS ?")).into_iter().map(items) {
                all.extend_from_slice(&group[4..10]);
                for pending in items(ask(&format!("XPENDING ? {} - + 999", text(&group[1])))) {
                    // Without its idle time.
                    all.extend(items(pending));
                    all.remove(all.len() - 2);
                }
            }
            text(&Reply::Array(all))
        }
        _ => return None,
    };
    Some(format!("{value} until {}", text(&ask("PEXPIRETIME ?"))))
}

/// Sends each line of `writes.txt` so often. `last_id` is that of the newest entry of any stream.
fn write(client: &mut Client, random: &mut Rng, last_id: &mut u64, rounds: usize) {
    write_except(client, random, last_id, rounds, &[]);
}

/// Like [`write`], without the commands that contain one of these words.
pub(super) fn write_except(
    client: &mut Client,
    random: &mut Rng,
    last_id: &mut u64,
    rounds: usize,
    except: &[&str],
) {
    for line in include_str!("writes.txt")
        .repeat(rounds)
        .lines()
        .filter(|line| !line.starts_with('#'))
    {
        let mut words = String::new();
        for choices in line.split(' ').map(|word| Vec::from_iter(word.split('|'))) {
            for sign in choices[random.below(choices.len() as u64) as usize].chars() {
                *last_id += u64::from(sign == '!');
                match sign {
                    '_' | '+' => words.push(' '),
                    '%' => words += &(1 + random.below(4)).to_string(),
                    '@' => words += &last_id.saturating_sub(random.below(40)).to_string(),
                    '!' => words += &last_id.to_string(),
                    _ => words.push(sign),
                }
            }
            words.push(' ');
        }
        if !except.iter().any(|word| words.contains(word)) {
            ask(client, &Vec::from_iter(words.split_whitespace()).join(" "));
        }
    }
}

fn directory(redis: &Redis) -> PathBuf {
    redis.dir.path().join("appendonlydir")
}

/// `node_entries` is `stream-node-max-entries`, for each run. The form of the base alternates.
fn gives_what_it_loads(program: &str, node_entries: &[u8]) {
    let cluster = Cluster::alone();
    let mut ours = cluster.client(0);
    until("the node has streams", || {
        ask(&mut ours, "XLEN none") == Reply::Int(0)
    });
    let seed = std::env::var("QUORATE_PARITY_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut random = Rng::new(seed);
    for ((preamble, base), entries) in [("yes", "rdb"), ("no", "aof")]
        .into_iter()
        .cycle()
        .zip(node_entries)
    {
        let flags = format!(
            "--appendonly yes --appendfsync no --aof-use-rdb-preamble {preamble} --hz 500 \
             --stream-node-max-entries {entries} --stream-node-max-bytes 0"
        );
        let redis = Redis::start_of(program, &Vec::from_iter(flags.split(' ')));
        let (mut client, mut last_id) = (redis.client(), 0);
        write(&mut client, &mut random, &mut last_id, 20);
        let long = "x".repeat(100);
        for line in [
            &format!("HSET wide 1 {long} 2 b"),
            "HEXPIRE wide 9999 FIELDS 1 1",
            "BGREWRITEAOF",
        ] {
            ask(&mut client, line);
        }
        until("it is rewritten", || {
            text(&ask(&mut client, "INFO")).contains("aof_rewrite_in_progress:0")
        });
        write(&mut client, &mut random, &mut last_id, 40);
        for key in ["e1", "h1", "x1", "z1"] {
            if let Reply::Bulk(dump) = ask(&mut client, &format!("DUMP {key}")) {
                client
                    .command(&[b"RESTORE", format!("r{key}").as_bytes(), b"9999999", &dump])
                    .unwrap();
            }
        }
        // Each deadline has passed by the time of the import.
        let last = "SET kept 1 PX 200;PERSIST kept;SET renewed 1 PX 200;INCR renewed;PEXPIRE renewed 9999000;\
                    HPERSIST wide FIELDS 1 1;HSET plain 1 a 2 b;HPEXPIRE plain 200 FIELDS 2 1 2;HPERSIST plain FIELDS 1 1;\
                    SET same 1;SET same 2 IFEQ 1;SET gone 1 PX 200;APPEND gone 1;PEXPIRE gone 200;SWAPDB 0 1;SWAPDB 1 0;\
                    SELECT 4;FLUSHDB;SELECT 0;FUNCTION FLUSH";
        last.split(';').for_each(|line| drop(ask(&mut client, line)));
        until("it has expired", || {
            ask(&mut client, "EXISTS gone") == Reply::Int(0)
        });
        redis.run(&["DEBUG LOADAOF", "SAVE"]);
        let wanted = described(&mut client);
        assert!(wanted.len() > 50);

        let files = [&format!("base.{base}"), "incr.aof"]
            .map(|end| fs::read(directory(&redis).join(format!("appendonly.aof.2.{end}"))).unwrap());
        let joined = cluster.dir.path().join("joined");
        fs::write(&joined, files.concat()).unwrap();
        let whole = if base == "rdb" {
            redis.rdb().display().to_string()
        } else {
            redis.url()
        };
        for from in [&directory(&redis).display().to_string(), "-", &whole] {
            let mut import = command(&cluster, &format!("import {from}"));
            import.stdin(fs::File::open(&joined).unwrap());
            let output = import.output().unwrap();
            let said = String::from_utf8_lossy(&output.stderr);
            let counts: serde_json::Value = serde_json::from_slice(&output.stdout).expect(&said);
            let left_out = counts["left_out"].as_object().expect(&said);
            assert!(left_out.keys().all(|why| why == "uncertain_trim"), "{said}");
            assert_eq!(
                output.status.code(),
                Some(if left_out.is_empty() { 0 } else { 5 })
            );
            // With all entries in one node, even the streams that the import names are exact.
            let may_differ = |(database, key): &(u8, String)| {
                *entries > 0 && said.contains(&format!("\"{key}\" in database {database}"))
            };
            let found = described(&mut ours);
            for key in found.keys().chain(wanted.keys()).filter(|key| !may_differ(key)) {
                assert_eq!(found.get(key), wanted.get(key), "{key:?} from {from}, {base}");
            }
            ask(&mut ours, "FLUSHALL");
        }
    }
}

#[test]
#[ignore = "needs redis-server"]
fn every_write_of_redis_7() {
    gives_what_it_loads("redis-server", &[3, 3]);
}

#[test]
#[ignore = "needs Redis 8"]
fn every_write_of_redis_8() {
    gives_what_it_loads(&std::env::var("QUORATE_REDIS_8").unwrap(), &[3, 3, 0]);
}

#[test]
#[ignore = "needs Valkey"]
fn every_write_of_valkey() {
    gives_what_it_loads(&std::env::var("QUORATE_VALKEY").unwrap(), &[3, 3]);
}

#[test]
#[ignore = "needs Redis 8"]
fn an_array_is_named_and_the_other_keys_arrive() {
    let cluster = Cluster::alone();
    let redis = Redis::start(&["--appendonly", "yes"]);
    let digest = text(&redis.run(&["SET a 1", "DIGEST a"]));
    redis.run(&[
        &format!("SET a 2 IFDEQ {digest}"),
        "ARSET array 1 x 5 1.5 something-longer",
        "ARINSERT array y",
        "SAVE",
    ]);
    for (from, left_out) in [
        (directory(&redis), json!({"unknown_command": 2})),
        (redis.rdb(), json!({"unknown_type": 1})),
    ] {
        assert_eq!(
            run(&cluster, &format!("import {}", from.display()), 5).0["left_out"],
            left_out
        );
        assert_eq!(ask(&mut cluster.client(0), "GETDEL a"), bulk("2"));
    }
}

#[test]
fn a_directory_is_read_by_its_manifest_and_what_it_lacks_is_named() {
    let cluster = Cluster::alone();
    let mut client = cluster.client(0);
    let put = |name: &str, text: &str| fs::write(cluster.dir.path().join(name), text).unwrap();
    let says = |line, code, what| {
        let (_, said) = run(&cluster, line, code);
        assert!(said.contains(what), "{said}");
    };
    says("import .", 1, "without a manifest");
    put("a.1.incr.aof", "SET a 1\n");
    says("import a.1.incr.aof", 2, "only a part");
    put(
        "a.manifest",
        "\u{feff}file old seq 1 type h\nfile \"the base\" seq 2 type b\nfile more seq 2 type i\n",
    );
    put("the base", "MSET a 1 b 2 c 3\nSELECT 20\nSET far 4\nMOVE far 0\n");
    says("import .", 1, "cannot open ./more");
    put(
        "more",
        "CLUSTER FLUSHSLOT 3300\nTRIMSLOTS RANGES 1 7000 8000\nRENAME a d\nMULTI\nINCR d\n*2\r\n$4\r\nIN",
    );
    says("import a.manifest", 5, "more: cut off");
    assert_eq!(text(&ask(&mut client, "MGET a b c d far")), "Nil Nil Nil 1 4");

    // Redis stops before the third entry if a node ends there.
    let stream =
        "XADD s 1 a 1\nXADD s 2 a 1\nXADD s 3 a 1\nXGROUP CREATE s g 0\nXREADGROUP GROUP g c STREAMS s >";
    for (acknowledged, code, what) in [(2, 0, ""), (3, 5, "ACKED trims of \"s\"")] {
        put(
            "more",
            &format!("{stream}\nXACK s g {acknowledged}\nXTRIM s MAXLEN 2 ACKED\n"),
        );
        says("import . --dry-run", code, what);
    }

    put("more", "SELECT 1\nTS.ADD t 1 1\nSWAPDB 0 1\n");
    says(
        "import . --database 0 --dry-run",
        5,
        "missing in another database",
    );
    put("the base", "*2\r\n$4\r\nIN");
    says("import . --dry-run", 1, "the base: cut off");

    // Commands that only begin like an append-only file still run on the keys that are there.
    put("commands", "*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\nINCR far\n");
    for (line, value) in [
        ("import commands", "5"),
        ("import commands --existing replace", "1"),
    ] {
        assert_eq!(run(&cluster, line, 0).0["commands"], 1);
        assert_eq!(ask(&mut client, "GET far"), bulk(value));
    }
}

#[test]
fn the_scripts_of_an_old_file_are_run() {
    let cluster = Cluster::alone();
    let commands = r#"SET n 1
        SADD s c a b
        EVAL "redis.call('incrby', KEYS[1], redis.call('get', KEYS[1]) * ARGV[1])" 1 n 2
        EVAL "redis.call('set', 'sorted', table.concat(redis.call('smembers', 's')))" 0
        EVAL "redis.call('select', 1) redis.call('set', 'n', 9)" 0
        EVAL "local first = math.random() math.randomseed(0) assert(first == math.random())" 0
        SCRIPT LOAD "return 1"
        EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0
        EVALSHA 0000000000000000000000000000000000000000 0
        INCR n
    "#;
    fs::write(
        cluster.dir.path().join("old.aof"),
        format!("*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n{commands}"),
    )
    .unwrap();
    let (counts, said) = run(&cluster, "import old.aof", 5);
    assert_eq!(counts["left_out"], json!({"refused": 1}), "{said}");
    assert!(said.contains("source is not known"), "{said}");
    assert_eq!(text(&ask(&mut cluster.client(0), "MGET n sorted")), "4 abc");
}

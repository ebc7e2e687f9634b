//! Finding slow commands, hot keys and bad clients, over workers and nodes.

use std::io::{Read as _, Write as _};

use quorate_testing::RedisServer;
use serde_json::json;

use crate::queues::{Line, await_blocked};
use crate::support::control::ctl;
use crate::support::http::{http, send};
use crate::support::{Cluster, metric, until};
use crate::true_replies::{say, three};

fn figure(info: &str, name: &str) -> u64 {
    let value = info
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value
        .unwrap_or_else(|| panic!("no {name} in {info}"))
        .parse()
        .unwrap()
}

#[test]
fn one_node_monitors_surveys_and_kills_the_clients_of_all() {
    let mut cluster = three();
    let mut lines = Vec::from_iter((0..6).map(|number| Line::open(&cluster, number % 3, 1)));
    let [mut admin, mut monitor] = [0, 0].map(|node| Line::open(&cluster, node, 1));
    assert_eq!(say(&mut monitor, "MONITOR"), "+OK");
    for (number, line) in lines.iter_mut().enumerate() {
        until("the monitor sees the client", || {
            say(line, &format!("ECHO {number}"));
            monitor.send("PING");
            let seen = Vec::from_iter(
                std::iter::repeat_with(|| monitor.read()).take_while(|seen| seen.contains('[')),
            );
            seen.iter()
                .any(|seen| seen.ends_with(&format!("] \"ECHO\" \"{number}\"")))
        });
    }
    drop(monitor);

    let key = r#""<b>\x1b[2J\n""#;
    until("the key is hot", || {
        // Queued commands count too, and need no leader.
        lines[1].send(&format!("MULTI\n{}DISCARD", format!("GET {key}\n").repeat(500)));
        (0..502).for_each(|_| drop(lines[1].read()));
        let hottest = &http(&cluster.nodes[0], "GET", "/v1/hotkeys", "").1["keys"][0];
        hottest["key"] == key && hottest["database"] == 1 && ctl(&cluster, 2, "hotkeys").1.contains(key)
    });
    say(&mut lines[2], "CONFIG SET slowlog-log-slower-than 0");
    say(&mut lines[2], "CLIENT SETNAME culprit");
    until("the command is listed", || {
        say(&mut lines[2], &format!("SET {key} value"));
        let listed = ctl(&cluster, 0, "slowlog --wide").1;
        listed
            .lines()
            .any(|row| row.contains("culprit") && row.ends_with(&format!("SET {key} (+1)")))
    });

    let id = say(&mut lines[1], "CLIENT ID").split_off(1);
    lines[1].send("BLPOP jobs 0");
    await_blocked(&cluster, 1, 1);
    assert_eq!(say(&mut admin, &format!("CLIENT KILL ID {id} TYPE pubsub")), ":0");
    assert_eq!(say(&mut admin, &format!("CLIENT KILL ID {id} MAXAGE 9999")), ":0");
    assert_eq!(
        say(&mut admin, &format!("CLIENT KILL ID {id} USER default")),
        ":1"
    );
    assert_eq!(lines.remove(1).read(), "");
    for line in &mut lines {
        say(line, "SUBSCRIBE news");
    }
    assert_eq!(say(&mut admin, "CLIENT KILL TYPE pubsub"), ":5");
    assert!(lines.iter_mut().all(|line| line.read().is_empty()));
    let own = say(&mut admin, "CLIENT INFO");
    let address = own.split([' ', '=']).nth(3).unwrap();
    assert_eq!(say(&mut admin, &format!("CLIENT KILL ADDR {address}")), ":0");
    assert_eq!(say(&mut admin, &format!("CLIENT KILL {address}\nPING")), "+OK");
    assert_eq!(admin.read(), "");

    cluster.nodes[2].signal(rustix::process::Signal::STOP);
    until("the silent node is named", || {
        http(&cluster.nodes[0], "GET", "/v1/slowlog", "").1["missing"] == json!([3])
    });
    cluster.nodes[2].kill();
}

#[test]
fn only_those_with_the_right_see_the_keys_of_others() {
    let cluster = Cluster::alone_with(&["--workers", "2"]);
    let [mut admin, mut ann] = [0, 0].map(|node| Line::open(&cluster, node, 0));
    let mut allow = |rules: &str| {
        until(rules, || {
            say(&mut admin, &format!("ACL SETUSER ann {rules}")) == "+OK"
        })
    };
    allow("on >secret +info +quorate");
    until("ann is in", || say(&mut ann, "AUTH ann secret") == "+OK");
    let login = format!(
        "Authorization: Basic {}\r\n",
        data_encoding::BASE64.encode(b"ann:secret")
    );
    for (survey, right) in [("slowlog", "+slowlog|get"), ("hotkeys", "+monitor")] {
        for (status, reply) in [(403, "-NOPERM"), (200, "missing")] {
            until(reply, || {
                say(&mut ann, &format!("QUORATE {survey}")).contains(reply)
                    && send(&cluster.nodes[0], "GET", &format!("/v1/{survey}"), &login, "").0 == status
            });
            allow(right);
        }
    }
    assert_eq!(say(&mut ann, "MONITOR"), "+OK");
    allow("-monitor");
    say(&mut admin, "PING");
    assert_eq!(ann.read(), "");
}

#[test]
fn info_counts_from_the_reset_and_the_metrics_from_the_start() {
    let cluster = Cluster::alone_with(&["--workers", "2"]);
    let mut lines = [0, 1].map(|database| Line::open(&cluster, 0, database));
    for round in [1.0, 2.0] {
        assert_eq!(say(&mut lines[0], "CONFIG RESETSTAT"), "+OK");
        for line in &mut lines {
            for command in
                "SET a x,MGET a b c,LLEN a,NOPE,MULTI,INCR a,GET {a}b,EXEC,SET short x PX 1".split(',')
            {
                say(line, command);
            }
        }
        let info = say(&mut lines[0], "INFO all");
        assert_eq!(
            ["keyspace_hits", "keyspace_misses", "total_error_replies"].map(|name| figure(&info, name)),
            [4, 6, 6]
        );
        for part in [
            "errorstat_ERR:count=4\r",
            "errorstat_WRONGTYPE:count=2\r",
            "cmdstat_mget:calls=2,",
        ] {
            assert!(info.contains(part), "{part} in {info}");
        }
        until("the keys have expired, and the metrics have all", || {
            figure(&say(&mut lines[1], "INFO stats"), "expired_keys") == 2
                && say(&mut lines[1], "LATENCY HISTOGRAM mget").starts_with("mget calls :2 histogram_usec")
                && [
                    "keyspace_misses_total",
                    "client_error_replies_total",
                    "expired_keys_total",
                ]
                .map(|name| metric(&cluster.nodes[0], name) / round)
                    == [6.0, 6.0, 2.0]
        });
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn hits_and_misses_are_those_of_redis() {
    let commands = [
        "SET @ 1,GET @,MGET @ @ #,EXISTS @ #,TOUCH @,STRLEN @,GETRANGE @ 0 1,TTL @,TYPE @,DUMP @,OBJECT ENCODING @,\
         MEMORY USAGE @,GETBIT @ 1,BITCOUNT @,BITPOS @ 1,LCS @ #,HGETALL @,WATCH @,UNWATCH,GETEX @,GETEX @ EX 999,GETDEL @,GETSET @ 1",
        "HSET @ f 1,HGET @ f,HGET @ g,HMGET @ f g,HGETALL @,HLEN @,HSCAN @ 0,HRANDFIELD @,DUMP @,HDEL @ g,\
         EVAL \"return redis.call('hlen'; KEYS[1])\" 1 @",
        "RPUSH @ 1,LRANGE @ 0 -1,LINDEX @ 0,LLEN @,LPOS @ 1,SORT_RO @,DUMP @,LPOP @",
        "SADD @ 1,SMEMBERS @,SISMEMBER @ 1,SUNION @ #,SINTER @ #,SDIFF @ #,SRANDMEMBER @",
        "ZADD @ 1 m,ZSCORE @ m,ZRANGE @ 0 -1,ZRANK @ m,ZCOUNT @ 0 1,ZUNION 2 @ #,GEOPOS @ m",
        "XADD @ 1 f v,XLEN @,XRANGE @ - +,XINFO STREAM @",
        "PFADD @ 1,PFCOUNT @,PFCOUNT @ #",
    ];
    let (cluster, redis) = (Cluster::alone(), RedisServer::start());
    let counts = |info: &str| ["keyspace_hits", "keyspace_misses"].map(|name| figure(info, name));
    let mut differences = Vec::new();
    for database in [0, 1] {
        let mut line = Line::open(&cluster, 0, database);
        for (number, commands) in commands.iter().enumerate() {
            let each = |key| {
                commands
                    .split(',')
                    .map(move |command| command.replace('@', &format!("{{k}}{key}{number}")))
            };
            for command in each("there").chain(each("absent").skip(1)) {
                let command = command.replace('#', "{k}").replace(';', ",");
                let (mut socket, mut theirs) = (redis.connect(), Vec::new());
                socket
                    .write_all(
                        format!("SELECT {database}\nCONFIG RESETSTAT\n{command}\nINFO stats\nQUIT\n")
                            .as_bytes(),
                    )
                    .unwrap();
                socket.read_to_end(&mut theirs).unwrap();
                let [.., ours] =
                    ["CONFIG RESETSTAT", &command, "INFO stats"].map(|command| say(&mut line, command));
                let (ours, theirs) = (counts(&ours), counts(&String::from_utf8_lossy(&theirs)));
                if ours != theirs {
                    differences.push(format!("{command} in {database}: {ours:?}, not {theirs:?}"));
                }
            }
        }
    }
    assert!(differences.is_empty(), "{differences:#?}");
}

//! Client-side caching (CLIENT TRACKING) and subscribers' connections on real nodes.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};

use quorate::client::Reply;
use rustix::process::Signal;

use crate::queues::Line;
use crate::support::{Cluster, LONG_TIMEOUTS, ask, metric, ok, until};

fn tracker(cluster: &Cluster, node: usize, database: u8, options: &str) -> Line {
    let mut line = Line::open(cluster, node, database);
    line.send("HELLO 3").read();
    assert_eq!(line.send(&format!("CLIENT TRACKING ON {options}")).read(), "+OK");
    line
}

/// Sends commands. Returns the keys that are invalidated until they have their replies; `_` is all.
fn run(line: &mut Line, commands: &str) -> String {
    let mut keys = Vec::new();
    for command in commands.split_terminator("; ").chain(["PING"]) {
        let mut reply = line.send(command).read();
        while let Some(key) = reply.strip_prefix("invalidate ") {
            keys.push(key.to_owned());
            reply = line.read();
        }
        assert!(!reply.is_empty() && !reply.starts_with('-'), "{command}: {reply}");
    }
    keys.dedup_by(|one, other| one == "_" && other == "_");
    keys.join(" ")
}

/// With one worker, an invalidation is out before the write is answered, and no stall looks like a silent leader.
/// The scheduler is off because a split invalidates all keys.
fn steady_node() -> Cluster {
    Cluster::alone_with(&[LONG_TIMEOUTS, &["--workers=1", "--schedule=off"]].concat())
}

#[test]
fn each_mode_invalidates_what_it_should() {
    let cluster = steady_node();
    for database in [0, 1] {
        let writer = &mut Line::open(&cluster, 0, database);
        for (options, reads, writes, expected) in [
            ("", "GET a; SET b 1", "SET a 1; SET a 2; SET b 2", "a"),
            ("", "MGET a b; HLEN h", "DEL b; HSET h f 1; SETNX a 3", "b h"),
            (
                "",
                "MULTI; GET a; EXEC",
                "EVAL redis.call([[incr]],KEYS[1]) 1 a",
                "a",
            ),
            ("", "EVAL_RO redis.call([[get]],KEYS[1]) 1 a", "EXPIRE a 999", "a"),
            ("", "EVAL_RO redis.call([[get]],[[a]]) 1 {a}b", "SET a 1", "a"),
            (
                "",
                "MULTI; EVAL redis.call([[get]],[[a]]) 1 {a}b; EXEC",
                "SET a 1",
                "a",
            ),
            ("OPTIN", "EVAL redis.call([[get]],[[a]]) 1 {a}b", "SET a 1", ""),
            ("", "GET a; CLIENT TRACKING OFF", "SET a 1", ""),
            ("", "GET a; RESET; HELLO 3", "SET a 1", ""),
            ("", "GET a", "FLUSHDB; DBSIZE; SET a 1", "_ a"),
            ("", "GET a", "SWAPDB 1 2", "_"),
            ("OPTIN", "CLIENT CACHING YES; GET a; GET b", "MSET a 1 b 1", "a"),
            (
                "OPTIN",
                "CLIENT CACHING YES; MULTI; PING; GET a; EXEC; GET b",
                "MSET a 1 b 1",
                "a",
            ),
            ("OPTOUT", "CLIENT CACHING NO; GET a; GET b", "MSET a 1 b 1", "b"),
            ("NOLOOP", "GET a; SET a 1", "SET a 2", "a"),
            (
                "BCAST NOLOOP",
                "SET a 1",
                "SET b 1; SET b 2; SCRIPT LOAD return",
                "b b",
            ),
            (
                "BCAST PREFIX a PREFIX c:",
                "",
                "SET a 1; SET b 1; SET c 1; SET c:1 1",
                "a c:1",
            ),
        ] {
            let line = &mut tracker(&cluster, 0, database, options);
            assert_eq!(run(line, reads), "", "{options}: {reads}");
            run(writer, writes);
            // A read waits until a write over slots is applied.
            run(writer, "EXISTS a b");
            assert_eq!(run(line, ""), expected, "{options}: {reads}; {writes}");
        }
    }
    let writer = &mut Line::open(&cluster, 0, 1);
    let line = &mut tracker(&cluster, 0, 1, "");
    assert_eq!(run(line, "GET a; SET a 1; GET a"), "a");
    line.send("XREAD BLOCK 0 STREAMS s 0");
    crate::queues::await_blocked(&cluster, 0, 1);
    run(writer, "DEL a");
    assert_eq!(line.read(), "invalidate a");
    run(writer, "XADD s 1 f v");
    assert_eq!([line.read(), line.read()], ["s 1-0 f v", "invalidate s"]);

    let all = &mut tracker(&cluster, 0, 1, "BCAST");
    run(writer, "SET brief 1 PX 100");
    assert_eq!([all.read(), all.read()], ["invalidate brief"; 2]);
    until("those that have left are not counted", || {
        writer
            .send("INFO clients")
            .read()
            .contains("tracking_clients:2\r")
    });

    // The keys of a script count as read, and are quicker to send than reads.
    run(line, "GET kept");
    let greedy = &mut tracker(&cluster, 0, 1, "");
    for batch in 1..=50 {
        let keys: Vec<_> = (0..5000).map(|key| format!("{batch}:{key}")).collect();
        let dropped = run(greedy, &format!("EVAL_RO return 5000 {}", keys.join(" ")));
        assert_eq!(dropped, if batch == 50 { "_" } else { "" });
    }
    run(writer, "SET kept 1");
    assert_eq!(run(line, ""), "kept");

    run(writer, "ACL SETUSER app on nopass +@all ~own:* %W~inbox:*");
    run(all, "AUTH app any");
    run(writer, "SET secret 1");
    assert_eq!(run(all, ""), "_", "it may have cached the key as the user before");
    let mut heard = String::new();
    // While the users wait for their confirmation, no key is named.
    until("a key is named", || {
        run(writer, "MSET secret 2 inbox:1 1 own:1 1");
        heard = run(all, "");
        heard != "_"
    });
    assert_eq!(heard, "own:1");
}

#[test]
fn invalidations_cross_nodes_and_workers_and_lost_messages_end_a_subscription() {
    let cluster = Cluster::start(3, &[]);
    // This node has three workers, and gives each connection to another one.
    let node = 1;
    let mut target = Line::open(&cluster, node, 0);
    let id = target.send("CLIENT ID").read()[1..].to_owned();
    target.send("SUBSCRIBE __redis__:invalidate").read();
    let mut line = tracker(&cluster, node, 0, &format!("REDIRECT {id}"));
    let elsewhere = ask(
        &mut cluster.client(0),
        &format!("CLIENT TRACKING ON REDIRECT {id}"),
    );
    assert!(matches!(elsewhere, Reply::Error(text) if text.contains("does not exist on this node")));
    let set = |through| {
        until("a write succeeds", || {
            ask(&mut cluster.client(through), "SET k 1") == ok()
        })
    };
    for through in 0..3 {
        // If a leader changes meanwhile, all keys are invalidated.
        until("the key is named", || {
            line.send("GET k").read();
            set(through);
            target.read() == "message __redis__:invalidate k"
        });
    }
    until("a key is named that a script has not declared", || {
        line.send("EVAL redis.call([[get]],[[u]]) 1 {u}v").read();
        ask(&mut cluster.client(0), "SET u 1") == ok() && target.read() == "message __redis__:invalidate u"
    });
    drop(target);
    until("the tracker hears that its target has gone", || {
        set(0);
        line.send("GET k").read() == format!("tracking-redir-broken :{id}")
    });

    let mut subscriber = Line::open(&cluster, node, 0);
    assert_eq!(subscriber.send("SUBSCRIBE news").read(), "subscribe news :1");
    let await_count = |count: u8| {
        for other in [0, 2] {
            let mut line = Line::open(&cluster, other, 0);
            until("a node counts the subscribers", || {
                line.send("PUBSUB NUMSUB news").read() == format!("news :{count}")
            });
        }
    };
    await_count(1);
    cluster.nodes[node].signal(Signal::STOP);
    await_count(0);
    // It is longer than what is kept to be sent again.
    let publish = "EVAL redis.call('publish','news',string.rep('x',5*2^20)) 0";
    until("it is published", || {
        ask(&mut cluster.client(0), publish) == Reply::Nil
    });
    cluster.nodes[node].signal(Signal::CONT);
    assert_eq!(subscriber.read().len(), 0);
    until("it is counted", || {
        metric(&cluster.nodes[node], "client_subscribers_behind_total") == 1.0
    });
}

/// For each line that a script gets, it reads the key `k`, and prints the value and whether that came from its cache.
#[test]
#[ignore = "needs redis-py and node-redis"]
fn the_caches_of_redis_py_and_node_redis_follow_writes_and_a_change_of_leader() {
    let mut cluster = Cluster::start(3, &[]);
    let leader = cluster.wait_leader_of(quorate_model_redis::slot_of(b"k"));
    let (node, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let mut scripts =
        [("python3", "redis_py_cache.py"), ("node", "node_redis_cache.js")].map(|(program, script)| {
            let mut child = Command::new(program)
                .arg(format!("{}/tests/scripts/{script}", env!("CARGO_MANIFEST_DIR")))
                .arg(format!("redis://{}", cluster.nodes[node].addr()))
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .unwrap();
            (BufReader::new(child.stdout.take().unwrap()).lines(), child)
        });
    for (value, through) in [node, other, leader, other, node].into_iter().enumerate() {
        until("a write succeeds", || {
            ask(&mut cluster.client(through), &format!("SET k {value}")) == ok()
        });
        if through == leader {
            cluster.nodes[leader].kill();
        }
        for (lines, child) in &mut scripts {
            until("the cache has the new value", || {
                writeln!(child.stdin.as_mut().unwrap()).unwrap();
                lines.next().expect("the script runs").unwrap() == format!("{value} cached")
            });
        }
    }
    for (_, mut child) in scripts {
        assert!(child.wait().unwrap().success());
    }
}

/// Scripts that arrive together share a log entry, or with keys of two shards a batch of the coordinator.
#[test]
fn each_client_hears_of_the_key_that_its_own_script_has_read() {
    let cluster = steady_node();
    for (database, declared) in [(0, "1 {t}"), (1, "1 {t}"), (0, "2 {t} b")] {
        let writer = &mut Line::open(&cluster, 0, database);
        let mut readers = Vec::from_iter((0..8).map(|_| tracker(&cluster, 0, database, "")));
        for _ in 0..5 {
            for (nth, reader) in readers.iter_mut().enumerate() {
                reader.send(&format!(
                    "EVAL_RO redis.call([[get]],ARGV[1]) {declared} {{t}}{nth}"
                ));
            }
            for (nth, reader) in readers.iter_mut().enumerate() {
                assert_eq!(reader.read(), "_");
                run(writer, &format!("INCR {{t}}{nth}"));
                assert_eq!(
                    run(reader, ""),
                    format!("{{t}}{nth}"),
                    "{declared} in database {database}"
                );
            }
        }
    }
}

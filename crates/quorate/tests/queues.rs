//! Scripts, blocked clients and subscribers on real nodes, with bad input and bad luck. `scripts/scenes` compares the ordinary cases
//! with Redis.

use std::collections::BTreeSet;
use std::io::{BufReader, Write as _};
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant};

use quorate::client::{Client, Reply};
use quorate_testing::resp;
use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};

use crate::support::control::{done, shards};
use crate::support::until;
use crate::support::{Cluster, LONG_TIMEOUTS, ask, bulk, metric, ok};

const PATIENCE: Duration = Duration::from_secs(60);

/// A connection on which a test sends commands and reads replies as separate steps.
pub(crate) struct Line(BufReader<TcpStream>);

impl Line {
    pub(crate) fn open(cluster: &Cluster, node: usize, database: u8) -> Self {
        let stream = TcpStream::connect(cluster.nodes[node].addr()).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut line = Self(BufReader::with_capacity(256, stream));
        assert_eq!(line.send(&format!("SELECT {database}")).read(), "+OK");
        line
    }

    pub(crate) fn send(&mut self, inline: &str) -> &mut Self {
        self.0
            .get_mut()
            .write_all(format!("{inline}\r\n").as_bytes())
            .unwrap();
        self
    }

    /// The next reply, with spaces between its parts. Empty if the connection has ended.
    pub(crate) fn read(&mut self) -> String {
        resp::Reply::read_unless_closed(&mut self.0).map_or_else(String::new, |reply| reply.to_string())
    }
}

fn client(cluster: &Cluster, node: usize, database: u8) -> Client {
    let mut client = cluster.client(node);
    assert_eq!(ask(&mut client, &format!("SELECT {database}")), ok());
    client
}

pub(crate) fn await_blocked(cluster: &Cluster, node: usize, count: usize) {
    let (mut client, line) = (cluster.client(node), format!("blocked_clients:{count}\r"));
    until(
        &line,
        || matches!(ask(&mut client, "INFO clients"), Reply::Bulk(info) if String::from_utf8_lossy(&info).contains(&line)),
    );
}

#[test]
fn a_script_that_is_cut_off_leaves_nothing_and_one_that_fails_what_it_wrote() {
    let cluster = Cluster::alone_with(&[
        "--script-timeout-ms",
        "60000",
        "--request-timeout-ms",
        "60000",
        "--script-memory-bytes",
        "32MiB",
    ]);
    let hasty = Cluster::alone_with(&["--script-timeout-ms", "200"]);
    let much = "local s = string.rep('x', 2^20) for i = 1, 300 do redis.call('set', 'big' .. i, s) end";
    for (cluster, rest, error, stays) in [
        (
            &hasty,
            "while true do pcall(function() while true do end end) end",
            "script_timeout_ms",
            false,
        ),
        (
            &cluster,
            "local t = {} for i = 1, 1e9 do t[i] = string.rep('x', 999) .. i end",
            "script_memory_bytes",
            false,
        ),
        (&cluster, much, "is too large", false),
        (&cluster, "error('no')", "no script:", true),
        (&cluster, "redis.call('lpush', 'k', 1)", "WRONGTYPE", true),
        (&cluster, "redis.call('multi')", "not allowed from script", true),
        (
            &cluster,
            "redis.call('run script', 1, 2, 3, 4, 5)",
            "Unknown Redis command",
            true,
        ),
        (
            &cluster,
            "redis.call('get', string.rep('k', 70000))",
            "longer than 65000 bytes",
            true,
        ),
        (
            &cluster,
            "local t = {} t[1] = t return t",
            "reached lua stack limit",
            true,
        ),
    ] {
        let (mut line, mut listener) = (Line::open(cluster, 0, 1), Line::open(cluster, 0, 1));
        listener.send("SUBSCRIBE c").read();
        line.send("DEL k").read();
        let script =
            format!("EVAL \"redis.call('set', 'k', 'v') redis.call('publish', 'c', 'in') {rest}\" 0");
        let reply = line.send(&script).read();
        assert!(reply.starts_with('-') && reply.contains(error), "{rest}: {reply}");
        assert_eq!(
            line.send("DBSIZE").read(),
            if stays { ":1" } else { ":0" },
            "{rest}"
        );
        line.send("PUBLISH c behind").read();
        assert_eq!(
            listener.read(),
            if stays { "message c in" } else { "message c behind" },
            "{rest}"
        );
    }
}

#[test]
fn a_script_that_loops_holds_up_only_the_writes_of_its_shard_until_it_is_killed() {
    let cluster = Cluster::start(
        3,
        &["--script-timeout-ms", "60000", "--request-timeout-ms", "60000"],
    );
    let leader = cluster.wait_leader_of(0);
    let (mut looping, mut behind, mut other) = (
        Line::open(&cluster, 0, 1),
        Line::open(&cluster, 1, 1),
        Line::open(&cluster, 2, 0),
    );
    assert!(other.send("SCRIPT KILL").read().starts_with("-NOTBUSY"));
    looping.send("EVAL \"redis.call('incr', 'n') while true do end\" 0");
    until("the script runs", || {
        metric(&cluster.nodes[leader], "store_script_rounds_total") > 0.0
    });
    behind.send("INCR n");
    // Its slot is 15495.
    assert_eq!(other.send("INCR a").read(), ":1");
    assert_eq!(Line::open(&cluster, 2, 1).send("GET n").read(), "$-1");
    until("it is killed", || other.send("SCRIPT KILL").read() == "+OK");
    assert!(looping.read().starts_with("-ERR Script killed"));
    assert_eq!(behind.read(), ":1");
}

#[test]
fn a_script_is_known_everywhere_and_after_restarts_and_runs_once_under_a_session() {
    let mut cluster = Cluster::start(3, &[]);
    let mut line = Line::open(&cluster, 0, 0);
    let loaded = line
        .send("SCRIPT LOAD \"return redis.call('incr', KEYS[1])\"")
        .read();
    assert_eq!(line.send("EVAL \"return 7\" 1 a").read(), ":7");
    let seen = line.send("EVAL \"return redis.sha1hex('return 7')\" 0").read();
    let session = line.send("ONCE OPEN").read();
    assert_eq!(line.send("FLUSHALL").read(), "+OK");
    for restarts in 0..2 {
        for (node, database) in (0..3).flat_map(|node| [(node, 0), (node, 1)]) {
            let (mut line, seq) = (Line::open(&cluster, node, database), 2 * restarts + database + 1);
            let once = format!("ONCE {session} {seq} EVALSHA {loaded} 1 a");
            assert_eq!(line.send(&once).read(), format!(":{}", restarts + 1));
            assert_eq!(line.send(&format!("EVALSHA {seen} 1 a")).read(), ":7");
            assert_eq!(line.send("DBSIZE").read(), ":1");
        }
        cluster.restart();
    }
    let mut line = Line::open(&cluster, 1, 0);
    assert_eq!(line.send("SCRIPT FLUSH").read(), "+OK");
    assert!(
        line.send(&format!("EVALSHA {loaded} 1 a"))
            .read()
            .starts_with("-NOSCRIPT")
    );
    // The repeat needs no text.
    assert_eq!(
        line.send(&format!("ONCE {session} 1 EVALSHA {loaded} 1 a"))
            .read(),
        ":1"
    );
}

#[test]
fn ten_thousand_clients_stay_blocked_when_their_leader_dies_and_each_gets_one_element() {
    let most = getrlimit(Resource::Nofile).maximum;
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: most,
            maximum: most,
        },
    )
    .unwrap();
    let each = most.map_or(5000, |most| (most as usize / 3).min(5000));
    let mut cluster = Cluster::start(3, &[LONG_TIMEOUTS, &["--schedule", "off"]].concat());
    let leader = cluster.wait_leader_of(0);
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    let mut lines = Vec::new();
    for node in others {
        for _ in 0..each {
            lines.push(Line::open(&cluster, node, 1));
            lines.last_mut().unwrap().send("BLPOP jobs 0");
        }
        await_blocked(&cluster, node, each);
    }
    cluster.nodes[leader].kill();
    let jobs: Vec<String> = (0..=lines.len()).map(|job| job.to_string()).collect();
    let mut pusher = client(&cluster, others[0], 1);
    until("a new leader", || ask(&mut pusher, "LLEN jobs") == Reply::Int(0));
    assert_eq!(
        ask(&mut pusher, &format!("RPUSH jobs {}", jobs.join(" "))),
        Reply::Int(jobs.len() as i64)
    );
    let got: BTreeSet<String> = lines.iter_mut().map(Line::read).collect();
    assert_eq!(
        got,
        jobs[..2 * each].iter().map(|job| format!("jobs {job}")).collect()
    );
    assert_eq!(ask(&mut pusher, "LLEN jobs"), Reply::Int(1));
}

#[test]
fn nothing_is_popped_for_a_client_that_is_gone_and_under_once_a_lost_reply_comes_again() {
    let mut cluster = Cluster::start(3, &[]);
    let mut pusher = client(&cluster, 0, 1);
    let mut gone = Line::open(&cluster, 1, 1);
    gone.send("BLPOP jobs 0");
    await_blocked(&cluster, 1, 1);
    gone.0.get_ref().shutdown(Shutdown::Write).unwrap();
    assert_eq!(gone.read(), "");

    let mut cut = Line::open(&cluster, 1, 1);
    let session = cut.send("ONCE OPEN").read();
    let (pop, late) = (
        format!("ONCE {session} 1 BLPOP jobs 0"),
        format!("ONCE {session} 2 BLPOP more 0.05"),
    );
    cut.send(&pop);
    assert_eq!(ask(&mut pusher, "RPUSH jobs a b"), Reply::Int(2));
    until("it is popped", || ask(&mut pusher, "LLEN jobs") == Reply::Int(1));
    drop(cut);
    let mut again = Line::open(&cluster, 2, 1);
    assert_eq!(again.send(&pop).read(), "jobs a");
    // That there was nothing is final, too.
    assert_eq!(again.send(&late).read(), "*-1");
    assert_eq!(ask(&mut pusher, "RPUSH more c"), Reply::Int(1));
    assert_eq!(again.send(&late).read(), "*-1");

    again.send("BLPOP none 0");
    await_blocked(&cluster, 2, 1);
    cluster.nodes[2].signal(Signal::TERM);
    assert_eq!(again.read(), "");
    assert!(cluster.nodes[2].wait_exit(PATIENCE).success());
    assert_eq!(ask(&mut pusher, "LPOP jobs"), bulk("b"));
    assert_eq!(ask(&mut pusher, "LPOP more"), bulk("c"));
}

#[test]
fn in_cluster_mode_a_sharded_subscriber_is_sent_after_its_slot() {
    let cluster = Cluster::start(3, &["--redis-mode", "cluster", "--schedule", "off"]);
    let holder = shards(&cluster, 0)
        .into_iter()
        .find(|shard| shard.slots.contains(&15495));
    let shard = holder.unwrap().id;
    let lead = |node: usize| {
        until("the node leads", || {
            let transfer = format!("QUORATE TRANSFER {shard} {}", node + 1);
            Line::open(&cluster, node, 0).send(&transfer).read();
            Line::open(&cluster, node, 0).send("EXISTS a").read() == ":0"
        });
    };
    lead(0);
    for node in 0..3 {
        let mut listener = Line::open(&cluster, node, 0);
        assert_eq!(listener.send("SSUBSCRIBE a").read(), "ssubscribe a :1");
        let next = (node + 1) % 3;
        lead(next);
        assert_eq!(listener.read(), "sunsubscribe a :0");
        until("no subscriber is left", || {
            Line::open(&cluster, next, 0).send("SPUBLISH a m").read() == ":0"
        });
    }
}

#[test]
fn blocked_clients_keep_their_order_and_subscribers_their_messages_through_a_split_and_a_move() {
    let mut cluster = Cluster::alone_with(&["--schedule", "off"]);
    let mut lines: Vec<Line> = (0..3).map(|_| Line::open(&cluster, 0, 0)).collect();
    for (count, line) in lines.iter_mut().enumerate() {
        line.send("BLPOP a 0");
        await_blocked(&cluster, 0, count + 1);
        // Their order goes by milliseconds.
        std::thread::sleep(Duration::from_millis(2));
    }
    let mut listener = Line::open(&cluster, 0, 0);
    assert_eq!(listener.send("SSUBSCRIBE a").read(), "ssubscribe a :1");
    let shard = |cluster: &Cluster| {
        shards(cluster, 0)
            .into_iter()
            .find(|shard| shard.slots.contains(&15495))
            .unwrap()
    };
    done(&cluster, 0, &format!("split {} --slot 15495", shard(&cluster).id));
    until("the split is known", || *shard(&cluster).slots.start() == 15495);
    let (first, child) = (cluster.nodes[0].addr(), shard(&cluster).id);
    cluster.add(&["--join", &first, "--schedule", "off"]);
    cluster.wait_ready();
    done(&cluster, 0, &format!("replica add {child} 2"));
    done(&cluster, 0, &format!("replica remove {child} 1"));
    // Their node sends them on together, and before this read.
    assert_eq!(ask(&mut cluster.client(0), "LLEN a"), Reply::Int(0));
    let mut pusher = cluster.client(1);
    assert_eq!(ask(&mut pusher, "SPUBLISH a moved"), Reply::Int(1));
    assert_eq!(listener.read(), "smessage a moved");
    for (job, line) in lines.iter_mut().enumerate() {
        assert_eq!(ask(&mut pusher, &format!("RPUSH a {job}")), Reply::Int(1));
        assert_eq!(line.read(), format!("a {job}"));
    }
}

#[test]
fn a_subscriber_that_does_not_read_is_cut_off_and_the_others_get_everything() {
    let cluster = Cluster::alone();
    let (mut deaf, mut keen) = (Line::open(&cluster, 0, 0), Line::open(&cluster, 0, 0));
    deaf.send("SUBSCRIBE c").read();
    keen.send("PSUBSCRIBE *").read();
    let long = "c".repeat(1025);
    assert!(
        keen.send(&format!("PSUBSCRIBE {long}"))
            .read()
            .contains("at most 1024 bytes")
    );
    let refused = ask(&mut cluster.client(0), &format!("PUBLISH {} x", long.repeat(64)));
    assert!(matches!(refused, Reply::Error(text) if text.contains("at most 65536 bytes")));
    let (mut publisher, message) = (cluster.client(0), "x".repeat(1 << 20));
    let mut receivers = Vec::new();
    while receivers.last() != Some(&Reply::Int(1)) {
        receivers.push(ask(&mut publisher, &format!("PUBLISH c {message}")));
        assert_eq!(keen.read().len(), "pmessage * c ".len() + message.len());
        assert!(receivers.len() < 100, "it is not cut off");
    }
    assert!(
        receivers.len() > 32,
        "it is cut off after {} MiB",
        receivers.len()
    );
    until("it is counted", || {
        metric(&cluster.nodes[0], "client_subscribers_cut_off_total") == 1.0
    });
}

#[test]
fn wait_counts_the_replicas_that_have_the_write() {
    let mut cluster = Cluster::start(3, &[]);
    let mut line = Line::open(&cluster, 0, 1);
    assert_eq!(line.send("INCR n").read(), ":1");
    assert_eq!(line.send("WAIT 2 0").read(), ":2");
    cluster.nodes[2].signal(Signal::TERM);
    cluster.nodes[2].wait_exit(PATIENCE);
    assert_eq!(line.send("INCR n").read(), ":2");
    assert_eq!(line.send("WAIT 2 100").read(), ":1");
    line.send("WAIT 2 0");
    await_blocked(&cluster, 0, 1);
    cluster.nodes[2].start();
    assert_eq!(line.read(), ":2");
}

#[test]
fn events_are_set_for_the_cluster_and_keys_expire_in_order() {
    let mut cluster = Cluster::start(3, &[]);
    assert_eq!(
        ask(&mut cluster.client(0), "CONFIG SET notify-keyspace-events Ex"),
        ok()
    );
    for node in &mut cluster.nodes[..3] {
        node.signal(Signal::TERM);
        node.wait_exit(PATIENCE);
    }
    cluster.nodes.iter_mut().for_each(crate::support::Node::start);
    cluster.wait_ready();
    let (mut listener, mut line) = (Line::open(&cluster, 1, 0), Line::open(&cluster, 2, 3));
    listener.send("SUBSCRIBE __keyevent@3__:expired").read();
    let script = "EVAL \"for i = 50, 1, -1 do redis.call('set', 'k' .. i, '', 'px', i) end\" 0";
    assert_eq!(line.send(script).read(), "$-1");
    for key in 1..=50 {
        assert_eq!(listener.read(), format!("message __keyevent@3__:expired k{key}"));
    }
}

/// The promise has time limits that no setting changes (docs/reference/scripts-and-queues.md), so only the simulator can
/// demand it of every client, in `batches::blocked`.
#[test]
fn a_blocked_client_is_served_before_the_next_write() {
    let cluster = Cluster::start(
        3,
        &[LONG_TIMEOUTS, &["--election-ticks=60", "--schedule=off"]].concat(),
    );
    let mut producer = Line::open(&cluster, 0, 0);
    // A node counts a client as blocked before the leader has its wait. A write that follows on the same path shows
    // that it has.
    let block = |node, command: &str, count| {
        let mut line = Line::open(&cluster, node, 0);
        line.send(command);
        await_blocked(&cluster, node, count);
        assert_eq!(ask(&mut cluster.client(node), "SET {k}barrier 1"), ok());
        line
    };
    let elections = || -> f64 {
        cluster
            .nodes
            .iter()
            .map(|node| metric(node, "store_elections_total"))
            .sum()
    };
    let mut served = 0;
    for node in 0..3 {
        for (blocking, push) in [
            ("XREAD BLOCK 9000 STREAMS k 0", "XADD k * text done"),
            ("BLPOP k 9", "RPUSH k done"),
            ("BZPOPMIN k 9", "ZADD k 1 done"),
        ] {
            for (delete, is_pipelined) in [("DEL k", true), ("DEL k", false), ("DEL k a b", true)] {
                let elections_before = elections();
                let mut consumer = block(node, blocking, 1);
                let began = Instant::now();
                if is_pipelined {
                    producer.send(&format!("{push}\r\n{delete}")).read();
                } else {
                    producer.send(push).read();
                    producer.send(delete);
                }
                let (deleted, took, got) = (producer.read(), began.elapsed(), consumer.read());
                // A write waits for a stalled node for half a second, and a new leader knows no waits. An overloaded
                // machine causes both.
                assert!(
                    got.contains("done")
                        || took >= Duration::from_millis(500)
                        || elections() > elections_before,
                    "{blocking} at node {node}: {got}, {delete}: {deleted} after {took:?}"
                );
                // At any speed, either the client or the deletion gets the element. XREAD takes nothing.
                let is_popped = got.contains("done") && !blocking.starts_with("XREAD");
                assert_eq!(
                    deleted,
                    if is_popped { ":0" } else { ":1" },
                    "{blocking} at node {node}: {got}, {delete}"
                );
                served += usize::from(got.contains("done"));
                await_blocked(&cluster, node, 0);
            }
        }
    }
    assert!(served > 18, "only {served} of 27 clients were served");

    let _pop = block(0, "BLPOP k 0", 1);
    assert_eq!(producer.send("XGROUP CREATE k g 0 MKSTREAM").read(), "+OK");
    let mut reader = block(0, "XREADGROUP GROUP g c BLOCK 9000 STREAMS k >", 2);
    producer.send("DEL k").read();
    assert!(reader.read().contains("NOGROUP"));
}

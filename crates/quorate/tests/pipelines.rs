//! Clients that send a whole pipeline before they read a reply, as common libraries do.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant};

use quorate::client::slots::slot_of;
use quorate::client::{Client, Reply};
use quorate_testing::resp::{self, encode};
use rustix::process::Signal;

use crate::support::{Cluster, LONG_TIMEOUTS, ask};

const PATIENCE: Duration = Duration::from_secs(120);

fn connect(cluster: &Cluster, node: usize) -> TcpStream {
    let stream = TcpStream::connect(cluster.nodes[node].addr()).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.set_write_timeout(Some(PATIENCE)).unwrap();
    stream
}

/// Sends everything, then compares the replies with `want`. A wrong one is shown at once.
fn talk(stream: &mut TcpStream, pipeline: &[u8], want: &[u8]) {
    stream.write_all(pipeline).expect("the node reads on");
    let mut got = vec![0; 1 << 20];
    let mut rest = want;
    while !rest.is_empty() {
        let most = got.len().min(rest.len());
        let count = stream.read(&mut got[..most]).expect("all replies come");
        assert!(count > 0, "the node closed the connection");
        let is_same = |at: &usize| got[*at] == rest[*at];
        if let Some(wrong) = (0..count).find(|at| !is_same(at)) {
            let shown = String::from_utf8_lossy(&got[wrong..count.min(wrong + 200)]);
            panic!(
                "{} bytes before the end, instead of the reply: {shown}",
                rest.len() - wrong
            );
        }
        rest = &rest[count..];
    }
}

/// Sends a pipeline of `count` commands until all replies are as wanted: `wants`, again and again. A shard on a busy disk
/// may be without a leader for a while, and then refuses commands.
fn talk_until_served(stream: &mut TcpStream, pipeline: &[u8], count: usize, wants: &[&[u8]]) {
    let mut replies = BufReader::new(stream.try_clone().unwrap());
    let since = Instant::now();
    loop {
        stream.write_all(pipeline).expect("the node reads on");
        let mut refusal = None;
        for want in wants.iter().cycle().take(count) {
            let reply = resp::Reply::read(&mut replies).into_bytes();
            if reply.first() == Some(&b'-') {
                refusal = Some(String::from_utf8_lossy(&reply).into_owned());
                continue;
            }
            assert!(reply == *want, "a reply of {} bytes", reply.len());
        }
        let Some(refusal) = refusal else {
            return;
        };
        assert!(since.elapsed() < PATIENCE, "{refusal}");
    }
}

fn next_reply(stream: &TcpStream) -> String {
    // The server sends nothing else, so the reader buffers nothing that a later reader needs.
    String::from_utf8(resp::Reply::read(&mut BufReader::new(stream)).into_bytes()).unwrap()
}

/// The reply to a command that reads a value of `v`s.
fn value_reply(bytes: usize) -> Vec<u8> {
    [format!("${bytes}\r\n").as_bytes(), &vec![b'v'; bytes], b"\r\n"].concat()
}

/// Commands that write a value and read it, for so many keys.
fn pairs(count: usize, bytes: usize) -> Vec<u8> {
    let value = vec![b'v'; bytes];
    let pair = |n: usize| {
        let key = format!("key-{n}");
        [
            encode(&[b"SET", key.as_bytes(), &value]),
            encode(&[b"GET", key.as_bytes()]),
        ]
        .concat()
    };
    (0..count).flat_map(pair).collect()
}

#[test]
fn long_pipelines_are_answered() {
    let cluster = Cluster::start(3, LONG_TIMEOUTS);
    let mut stream = connect(&cluster, 0);
    for (count, bytes) in [(20, 1_000_000), (1_500, 10_000)] {
        let wants = [b"+OK\r\n", &value_reply(bytes)[..]];
        talk_until_served(&mut stream, &pairs(count, bytes), 2 * count, &wants);
    }
    let set = encode(&[b"SET", b"small", &[b'v'; 100]]);
    talk_until_served(&mut stream, &set, 1, &[b"+OK\r\n"]);
    let gets = encode(&[b"GET", b"small"]).repeat(400_000);
    talk_until_served(&mut stream, &gets, 400_000, &[&value_reply(100)]);
}

#[test]
fn a_pipeline_whose_leader_dies_runs_once_and_in_order() {
    let mut cluster = Cluster::start(3, &["--schedule", "off", "--request-timeout-ms", "100000"]);
    let leader = cluster.wait_leader_of(slot_of(b"n"));
    let mut stream = connect(&cluster, (leader + 1) % 3);
    let replies = |from: u32| {
        (from..from + 200)
            .map(|n| format!(":{n}\r\n"))
            .collect::<String>()
    };
    let pipeline = b"INCR n\r\n".repeat(200);
    talk(&mut stream, &pipeline, replies(1).as_bytes());
    // It takes the writes with it.
    cluster.nodes[leader].signal(Signal::STOP);
    stream.write_all(&pipeline).unwrap();
    std::thread::sleep(Duration::from_millis(100));
    cluster.nodes[leader].kill();
    talk(&mut stream, b"", replies(201).as_bytes());
}

#[test]
fn large_replies_that_are_not_read_take_little_memory() {
    const BYTES: usize = 16 << 20;
    const GETS: usize = 60;
    let cluster = Cluster::alone_with(LONG_TIMEOUTS);
    let mut stream = connect(&cluster, 0);
    let value = vec![b'v'; BYTES];
    talk(&mut stream, &encode(&[b"SET", b"large", &value]), b"+OK\r\n");
    let before = cluster.nodes[0].memory("VmHWM");
    stream
        .write_all(&encode(&[b"GET", b"large"]).repeat(GETS))
        .unwrap();
    // The node has time to run all the commands.
    std::thread::sleep(Duration::from_secs(1));
    let mut reply = vec![0; BYTES + format!("${BYTES}\r\n\r\n").len()];
    for _ in 0..GETS {
        stream.read_exact(&mut reply).unwrap();
    }
    let more = cluster.nodes[0].memory("VmHWM").saturating_sub(before);
    // Four commands of a new connection run at once, and the engine may flush the value meanwhile, so ten copies do
    // occur. Without a limit there are 60 at least.
    assert!(
        more < (GETS / 3 * BYTES) as u64,
        "{} MiB for {GETS} replies of 16",
        more >> 20
    );
}

/// After many short replies, so that the node expects no others, sends each of some commands with long ones very often.
fn long_replies_take_little_memory(cluster: &Cluster, node: usize, database: u8) {
    const BYTES: usize = 500_000;
    const COUNT: usize = 600;
    let stream = &mut connect(cluster, node);
    let (value, reply) = (vec![b'v'; BYTES], value_reply(BYTES));
    let array = |count: usize| [format!("*{count}\r\n").into_bytes(), reply.repeat(count)].concat();
    let fill = [
        format!("SELECT {database}\r\nDEL {{k}}h {{k}}l\r\n").into_bytes(),
        encode(&[b"SET", b"k", &value]),
        encode(&[b"HSET", b"{k}h", b"f", &value]),
        encode(&[b"RPUSH", b"{k}l", &value, &value, &value, &value, &value]),
    ];
    talk(stream, &fill.concat(), b"+OK\r\n:0\r\n+OK\r\n:1\r\n:5\r\n");
    for (read, want) in [
        ("GET k", reply.clone()),
        ("HGET {k}h f", reply.clone()),
        ("MGET k k", array(2)),
        ("LRANGE {k}l 0 -1", array(5)),
    ] {
        talk_until_served(stream, &b"GET none\r\n".repeat(500), 500, &[b"$-1\r\n"]);
        let before: Vec<u64> = cluster.nodes.iter().map(|node| node.memory("VmHWM")).collect();
        let count = COUNT * BYTES / want.len();
        // The reads wait for the write, and are then answered all at once.
        let pipeline = "SET {k}w 1\r\n".to_owned() + &format!("{read}\r\n").repeat(count);
        let mut wants = vec![&want[..]; 1 + count];
        wants[0] = b"+OK\r\n";
        talk_until_served(stream, pipeline.as_bytes(), wants.len(), &wants);
        for (node, before) in cluster.nodes.iter().zip(before) {
            let more = node.memory("VmHWM").saturating_sub(before) >> 20;
            assert!(
                more < 128,
                "{read} in database {database}: {more} MiB on node {}",
                node.id
            );
        }
    }
}

#[test]
fn long_replies_behind_short_ones_take_little_memory() {
    for (workers, database) in [("--workers=1", 1), ("--workers=4", 0)] {
        let cluster = Cluster::alone_with(&[
            workers,
            "--clients-bytes-max=128MiB",
            "--request-timeout-ms=100000",
        ]);
        long_replies_take_little_memory(&cluster, 0, database);
    }
}

#[test]
fn long_replies_from_another_node_take_little_memory() {
    let cluster = Cluster::start(
        3,
        &[
            "--clients-bytes-max=128MiB",
            "--request-timeout-ms=100000",
            "--election-ticks=60",
        ],
    );
    let node = (cluster.wait_leader_of(slot_of(b"k")) + 1) % 3;
    long_replies_take_little_memory(&cluster, node, 0);
}

/// The client has read small values for some time, so the node handles many of its commands at once.
#[test]
fn many_large_values_from_another_node_break_no_connection() {
    const BYTES: usize = 30 << 20;
    const GETS: usize = 16;
    let cluster = Cluster::start(3, &["--request-timeout-ms", "100000"]);
    let mut client = cluster.client(0);
    let Reply::Int(slot) = ask(&mut client, "CLUSTER KEYSLOT large") else {
        panic!("a slot is a number")
    };
    let mut stream = connect(&cluster, (cluster.wait_leader_of(slot as u16) + 1) % 3);
    let set = encode(&[b"SET", b"large", &vec![b'v'; BYTES]]);
    talk_until_served(&mut stream, &set, 1, &[b"+OK\r\n"]);
    talk_until_served(&mut stream, &b"GET none\r\n".repeat(1000), 1000, &[b"$-1\r\n"]);
    let gets = encode(&[b"GET", b"large"]).repeat(GETS);
    let logs = || {
        Vec::from_iter(
            cluster
                .nodes
                .iter()
                .map(|node| std::fs::read_to_string(node.log()).unwrap()),
        )
    };
    let before = logs();
    talk_until_served(&mut stream, &gets, GETS, &[&value_reply(BYTES)]);
    let logged = String::from_iter(
        logs()
            .iter()
            .zip(before)
            .map(|(log, before)| &log[before.len()..]),
    );
    // On a busy machine a node may be silent for so long that its peers give it up.
    let has_stalled = logged.contains("for too long");
    assert!(
        has_stalled || !logged.contains("peer connection lost"),
        "{logged}"
    );
}

#[test]
fn a_client_that_sends_for_ever_and_reads_nothing_is_closed_and_logged() {
    let cluster = Cluster::alone_with(&["--pipeline-bytes-max", "20MiB"]);
    let mut stream = connect(&cluster, 0);
    let echo = encode(&[b"ECHO", &vec![b'x'; 1 << 20]]);
    let mut sent = 0;
    while stream.write_all(&echo).is_ok() {
        sent += 1;
        assert!(sent < 1000, "a gigabyte was taken");
    }
    assert!(sent > 20, "{sent} MiB were taken");
    let log = std::fs::read_to_string(cluster.nodes[0].log()).unwrap();
    assert!(log.contains("reads no replies"), "{log}");
    talk(&mut connect(&cluster, 0), b"PING\r\n", b"+PONG\r\n");
}

#[test]
fn commands_that_are_too_large_get_an_error_and_the_connection_goes_on() {
    let cluster = Cluster::alone();
    let stream = &mut connect(&cluster, 0);
    let cases = [
        (
            encode(&[b"SET", b"big", &vec![b'x'; 65 << 20]]),
            "-ERR an argument of 68157440 bytes is longer",
        ),
        (
            encode(&[b"MSET", b"a", &vec![b'x'; 40 << 20], b"b", &vec![b'x'; 40 << 20]]),
            "-ERR the command is longer than the 67108864 bytes",
        ),
        (
            [&b"*1048577\r\n"[..], &b"$3\r\nDEL\r\n".repeat(1_048_577)].concat(),
            "-ERR a command of 1048577 arguments has more",
        ),
        (
            [&[b'x'; 200_000][..], b"\r\n"].concat(),
            "-ERR Protocol error: too big inline request",
        ),
    ];
    for (request, reason) in cases {
        stream.write_all(&request).unwrap();
        let reply = next_reply(stream);
        assert!(reply.starts_with(reason), "{reply}");
        talk(stream, b"EXISTS big a b\r\n", b":0\r\n");
    }
    // Commands that are too large for Redis as well end the connection, but the client still gets the error.
    stream
        .write_all(b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$536870913\r\n")
        .unwrap();
    stream.write_all(&vec![b'x'; 30 << 20]).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    let mut rest = String::new();
    stream.read_to_string(&mut rest).unwrap();
    assert_eq!(rest, "-ERR Protocol error: invalid bulk length\r\n");
}

/// A leader with a lease answers reads without waiting for anything. If it stayed with them, it would send no heartbeats
/// either, and lose its shards.
#[test]
fn others_are_served_between_the_long_reads_of_one_client() {
    const READS: usize = 4000;
    let cluster = Cluster::alone_with(&["--request-timeout-ms=50000"]);
    let other = &mut Client::connect(&cluster.nodes[0].addr(), Duration::from_secs(60)).unwrap();
    let pairs: Vec<String> = (0..10_000).map(|n| format!("{n} v")).collect();
    ask(other, &format!("MSET {}", pairs.join(" ")));
    for (read, before) in [("DBSIZE", ":10001"), ("BITCOUNT bits", ":1")] {
        assert_eq!(ask(other, "SETBIT bits 67108863 1"), Reply::Int(0));
        let mut stream = connect(&cluster, 0);
        let pipeline = format!("{read}\r\n").repeat(READS);
        stream.write_all(pipeline.as_bytes()).unwrap();
        let mut replies = BufReader::new(stream).lines().take(READS).map(Result::unwrap);
        assert_eq!(replies.next().unwrap(), before);
        assert_eq!(ask(other, "DEL bits"), Reply::Int(1));
        let after = replies.find(|reply| reply != before);
        assert!(after.is_some_and(|reply| reply.starts_with(':')), "{read}");
    }
}

#[test]
fn nothing_of_a_refused_transaction_runs() {
    for mode in ["proxy", "cluster"] {
        let cluster = Cluster::alone_with(&["--redis-mode", mode]);
        let stream = &mut connect(&cluster, 0);
        let refused = "-ERR WATCHMARK is not allowed in transactions\r\n";
        let aborted = "-EXECABORT Transaction discarded because of previous errors.\r\n";
        let want = format!("+OK\r\n+QUEUED\r\n{refused}{aborted}").repeat(3) + "$-1\r\n";
        let pipeline = b"MULTI\r\nINCR n\r\nWATCHMARK c\r\nEXEC\r\n".repeat(3);
        talk(stream, &[&pipeline[..], b"GET n\r\n"].concat(), want.as_bytes());
        // DISCARD, RESET and the end of the connection end the transaction.
        let pipeline = b"MULTI\r\nDISCARD\r\nINCR n\r\nMULTI\r\nRESET\r\nINCR n\r\nMULTI\r\n";
        talk(
            stream,
            pipeline,
            b"+OK\r\n+OK\r\n:1\r\n+OK\r\n+RESET\r\n:2\r\n+OK\r\n",
        );
        talk(&mut connect(&cluster, 0), b"INCR n\r\n", b":3\r\n");
    }
}

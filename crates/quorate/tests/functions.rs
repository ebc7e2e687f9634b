//! FUNCTION and FCALL on real nodes.

use std::io::{Read, Write};
use std::net::TcpStream;

use quorate_testing::RedisServer;

use crate::queues::Line;
use crate::support::{Cluster, until};

fn open(cluster: &Cluster, node: usize, database: u8) -> Line {
    let mut line = Line::open(cluster, node, 0);
    until("the node has functions", || {
        !line.send("FUNCTION STATS").read().starts_with('-')
    });
    Line::open(cluster, node, database)
}

/// Loads the library `lib` with the function `f`.
fn load(body: &str) -> String {
    format!(
        r##"FUNCTION LOAD REPLACE "#!lua name=lib\nlocal n = 0 redis.register_function('f', function(keys) {body} end)""##
    )
}

/// Repeats a command while leaders change.
fn settled(line: &mut Line, command: &str) -> String {
    let mut reply = String::new();
    until(command, || {
        reply = line.send(command).read();
        !reply.starts_with('-') || reply.starts_with("-ERR")
    });
    reply
}

#[track_caller]
fn expect(line: &mut Line, steps: &[(&str, &str)]) {
    for (command, expected) in steps {
        let reply = line.send(command).read();
        assert!(reply.contains(expected), "{command}: {reply}");
    }
}

fn transcript(mut stream: impl Read + Write, lines: &str) -> String {
    stream.write_all(format!("{lines}QUIT\n").as_bytes()).unwrap();
    let mut replies = Vec::new();
    stream.read_to_end(&mut replies).unwrap();
    // A dump ends with its format's version and a checksum of it. Quorate writes version 10, and Redis 8 version 14.
    let is_footer = |bytes: &[u8]| matches!(bytes, [10 | 14, 0, .., b'\r', b'\n']);
    while let Some(at) = replies.windows(12).position(is_footer) {
        replies.drain(at..at + 10);
    }
    // What comes before is of HELLO.
    String::from_utf8_lossy(&replies)
        .split_once("+PONG")
        .unwrap()
        .1
        .to_owned()
}

#[test]
#[ignore = "needs Redis 8"]
fn replies_are_those_of_redis() {
    let (cluster, redis) = (Cluster::alone(), RedisServer::start());
    open(&cluster, 0, 0);
    transcript(redis.connect(), "CONFIG SET rdbcompression no\nPING\n");
    for (protocol, database) in [(2, 0), (3, 1)] {
        let lines = format!(
            "HELLO {protocol}\nSELECT {database}\nPING\n{}",
            include_str!("functions.txt")
        );
        let ours = transcript(TcpStream::connect(cluster.nodes[0].addr()).unwrap(), &lines);
        let theirs = transcript(redis.connect(), &lines);
        let differing = Vec::from_iter(
            ours.lines()
                .zip(theirs.lines())
                .filter(|(ours, theirs)| ours != theirs),
        );
        assert!(ours == theirs, "{differing:#?}");
    }
}

#[test]
fn no_node_runs_a_library_that_was_replaced_and_none_loses_it() {
    let mut cluster = Cluster::start(3, &[]);
    let mut lines = [(0, 0), (1, 0), (2, 0), (1, 5)].map(|(node, database)| open(&cluster, node, database));
    for version in 0..4 {
        assert_eq!(
            settled(&mut lines[version], &load(&format!("return {version}"))),
            "lib"
        );
        for line in &mut lines {
            assert_eq!(settled(line, "FCALL f 1 foo"), format!(":{version}"));
        }
    }
    assert_eq!(settled(&mut lines[3], "WAITAOF 1 2 0"), ":1 :2");
    assert_eq!(settled(&mut lines[0], "FLUSHALL"), "+OK");
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.nodes[1..].iter_mut().for_each(|node| node.start());
    until("they listen", || {
        cluster.nodes[1..]
            .iter()
            .all(|node| TcpStream::connect(node.addr()).is_ok())
    });
    let [mut one, mut other] = [1, 2].map(|node| open(&cluster, node, 0));
    assert_eq!(settled(&mut one, "FCALL f 1 foo"), ":3");
    settled(&mut other, "FUNCTION DELETE lib");
    assert_eq!(settled(&mut one, "FCALL f 1 foo"), "-ERR Function not found");
}

#[test]
fn transactions_sessions_rights_and_limits_hold_for_functions() {
    let cluster = Cluster::alone_with(&[
        "--script-memory-bytes",
        "16MiB",
        "--script-timeout-ms",
        "60000",
        "--request-timeout-ms",
        "60000",
    ]);
    let mut admin = open(&cluster, 0, 0);
    let count = load("n = n + 1 return redis.call('incrby', keys[1], n)");
    for database in [0, 1] {
        let line = &mut open(&cluster, 0, database);
        expect(
            line,
            &[
                (&load("return redis.REDIS_VERSION"), "lib"),
                ("FCALL f 0", "7.4.0"),
                ("MULTI", "OK"),
                ("FCALL f 1 k", "QUEUED"),
            ],
        );
        expect(&mut admin, &[(&count, "lib")]);
        expect(line, &[("EXEC", ":1")]);
        let session = line.send("ONCE OPEN").read();
        let (call, delete) = (
            format!("ONCE {session} 1 FCALL f 1 k"),
            format!("ONCE {session} 2 FUNCTION DELETE lib"),
        );
        expect(
            line,
            &[
                (&call, ":2"),
                (&delete, "+OK"),
                (&call, ":2"),
                (&delete, "+OK"),
                (
                    &load("redis.call('del', keys[1]) return string.rep('x', 2^25)"),
                    "lib",
                ),
                ("FCALL f 1 k", "script_memory_bytes"),
                (
                    &load("end) redis.call('del', 'k') type(function()"),
                    "only the functions",
                ),
                (
                    &load(
                        "end) for i = 1, 4096 do redis.register_function('f' .. i, type) end type(function()",
                    ),
                    "at most 4096",
                ),
                ("GET k", "2"),
                ("MULTI", "OK"),
                (&count, "QUEUED"),
                ("FCALL f 1 k", "QUEUED"),
                ("EXEC", if database == 0 { "EXECABORT" } else { "lib :3" }),
                (&load("return 7"), "lib"),
                ("MULTI", "OK"),
                ("FCALL f 1 k", "QUEUED"),
                (&load("return 8"), "QUEUED"),
                ("EXEC", ":7 lib"),
                ("FCALL f 1 k", ":8"),
                (&count, "lib"),
            ],
        );
    }
    let line = &mut open(&cluster, 0, 0);
    line.send(&load("end) while true do end type(function()"));
    until("it is killed", || admin.send("FUNCTION KILL").read() == "+OK");
    assert!(line.read().contains("killed"));
    expect(
        line,
        &[
            ("ACL SETUSER app on >pw ~k +fcall", "OK"),
            ("AUTH app pw", "OK"),
            (
                "FCALL f 1 k",
                "User app has no permissions to run the 'incrby' command",
            ),
            ("FCALL f 1 other", "NOPERM"),
            ("FUNCTION FLUSH", "NOPERM"),
            ("WAITAOF 0 0 0", "NOPERM"),
        ],
    );
}

#[test]
fn a_cluster_client_may_send_a_change_to_each_node() {
    let cluster = Cluster::alone_with(&["--redis-mode", "cluster"]);
    let [one, other] = ["return 1", "return 2"].map(|body| load(body).replace("REPLACE", ""));
    let line = &mut open(&cluster, 0, 0);
    assert_eq!([&one, &one].map(|load| line.send(load).read()), ["lib"; 2]);
    expect(
        line,
        &[
            (&other, "already exists"),
            ("FCALL f 1 foo", ":1"),
            ("FUNCTION DELETE lib", "+OK"),
            ("FUNCTION DELETE lib", "+OK"),
        ],
    );
}

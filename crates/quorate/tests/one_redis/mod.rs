//! Database 0 behaves like a single Redis although it is sharded: transactions, scripts and blocking commands
//! may use keys of any slots. The tests run real nodes, on which the keys `a` to `d` are in four different
//! shards.

mod limits;
mod many_keys;
mod random;

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use crate::queues::{Line, await_blocked};
use crate::support::{Cluster, until};

const PATIENT: &[&str] = &["--request-timeout-ms", "60000"];

/// Connects, and waits until the cluster can run commands over several shards.
fn open(cluster: &Cluster, node: usize) -> Line {
    let mut line = Line::open(cluster, node, 0);
    until("there is a coordinator", || {
        line.send("SINTERCARD 2 x y").read() == ":0"
    });
    line
}

/// Sends commands as one pipeline.
#[track_caller]
fn expect(line: &mut Line, pipeline: &str, expected: &str) {
    line.send(&pipeline.replace("; ", "\r\n"));
    let replies = pipeline
        .split("; ")
        .map(|_| line.read())
        .filter(|reply| reply != "+QUEUED");
    assert_eq!(Vec::from_iter(replies).join("; "), expected, "{pipeline}");
}

#[test]
fn transactions_take_any_keys_and_commands() {
    let cluster = Cluster::alone_with(PATIENT);
    let (line, other) = (&mut open(&cluster, 0), &mut open(&cluster, 0));
    expect(line, "WATCH a b; MULTI; INCR c; INCR d; EXEC", "+OK; +OK; :1 :1");
    expect(line, "WATCH a b", "+OK");
    expect(other, "SET b 1; DEL b", "+OK; :1");
    expect(line, "MULTI; INCR c; EXEC", "+OK; *-1");
    expect(
        line,
        "MULTI; DBSIZE; KEYS c; FLUSHDB; SET a 1; SCAN 0; EXEC",
        "+OK; :2 c +OK +OK 0 a",
    );
    expect(
        line,
        "MULTI; INFO cluster; GET a; EXEC",
        "+OK; # Cluster\r\ncluster_enabled:0\r\n 1",
    );
    expect(
        line,
        "MULTI; INCR a; SELECT 2; SET a 7; EXEC; GET a",
        "+OK; :2 +OK +OK; 7",
    );
    expect(
        line,
        "WATCH a; INCR a; SELECT 0; MULTI; INCR a; EXEC",
        "+OK; :8; +OK; +OK; *-1",
    );

    let id = line.send("ONCE OPEN").read();
    let [first, repeat] = [&mut *line, &mut *other].map(|line| {
        expect(line, "MULTI; INFO cluster; INCR once", "+OK");
        line.send(&format!("ONCE {id} 9 EXEC")).read()
    });
    assert!(first.starts_with("# Cluster") && first == repeat, "{repeat}");
    for line in [line, other] {
        expect(
            line,
            &format!("MULTI; INCR a; INCR b; ONCE {id} 1 EXEC"),
            "+OK; :3 :1",
        );
        expect(
            line,
            &format!("ONCE {id} 2 DEL a c b; ONCE STATUS {id} 2 a c b"),
            ":2; ran :1 ran :0 ran :1",
        );
        let script = format!("ONCE {id} 3 EVAL \"return redis.call('incr', 'd')\" 1 a");
        expect(line, &format!("{script}; ONCE STATUS {id} 3 a"), ":1; ran :1");
        expect(line, &format!("ONCE STATUS {id} 4 d"), "never $-1");
        assert!(
            line.send(&format!("ONCE {id} 4 RENAME d a"))
                .read()
                .starts_with("-NOTAPPLIED")
        );
    }
}

#[test]
fn scripts_that_leave_their_slot_keep_their_place_in_a_pipeline() {
    let cluster = Cluster::start(3, PATIENT);
    let count = "EVAL \"local n = redis.call('incr', KEYS[1]) redis.call('set', ARGV[1], n) return n\" 1 a";
    for node in 0..3 {
        let pipeline =
            format!("SET a 0; {count} a; {count} b; {count} a; {count} a; GET b; INCR a; {count} c");
        expect(
            &mut open(&cluster, node),
            &pipeline,
            "+OK; :1; :2; :3; :4; 2; :5; :6",
        );
    }
}

#[test]
fn a_client_blocks_on_keys_of_several_shards() {
    let cluster = Cluster::alone_with(PATIENT);
    let (waiter, pusher) = (&mut open(&cluster, 0), &mut open(&cluster, 0));
    expect(
        pusher,
        "XGROUP CREATE s g 0 MKSTREAM; XGROUP CREATE t g 0 MKSTREAM",
        "+OK; +OK",
    );
    for (wait, push, reply) in [
        ("BRPOP a b c 0", "LPUSH b 1", "b 1"),
        ("BLMPOP 0 2 a b LEFT COUNT 5", "RPUSH b 1 2", "b 1 2"),
        ("BZPOPMIN a b 0", "ZADD a 1 m", "a m 1"),
        ("BLMOVE a d LEFT LEFT 0", "LPUSH a 7", "7"),
        ("BLPOP a b 0", "RENAME d b", "b 7"),
        (
            "XREADGROUP GROUP g c BLOCK 0 STREAMS s t > >",
            "XADD t 1-1 f v",
            "t 1-1 f v",
        ),
        ("XREAD BLOCK 0 STREAMS s t $ 1-1", "XADD t 2-1 f v", "t 2-1 f v"),
    ] {
        await_blocked(&cluster, 0, 0);
        waiter.send(wait);
        await_blocked(&cluster, 0, 1);
        pusher.send(push).read();
        assert_eq!(waiter.read(), reply, "{wait}");
    }
    expect(waiter, "LPUSH b 2; LPUSH a 1; BLPOP c a b 0.001", ":1; :1; a 1");
    expect(
        waiter,
        "BLPOP a c 0.01; BLMOVE a c UP LEFT 0",
        "*-1; -ERR syntax error",
    );
    assert!(waiter.send("BLPOP a s 0").read().starts_with("-WRONGTYPE"));
    let id = waiter.send("ONCE OPEN").read();
    for line in [waiter, pusher] {
        expect(line, &format!("ONCE {id} 1 BLPOP a b 0"), "b 2");
    }
}

#[test]
fn a_key_that_is_renamed_over_shards_is_seen_once() {
    let cluster = Cluster::alone_with(PATIENT);
    let (reader, mover, ends) = (
        &mut open(&cluster, 0),
        &mut open(&cluster, 0),
        AtomicBool::new(false),
    );
    expect(mover, "SET a 1", "+OK");
    let replies = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !ends.load(Relaxed) {
                expect(mover, "RENAME a b", "+OK");
                expect(mover, "RENAME b a", "+OK");
            }
        });
        let reads = ["EXISTS a b", "DBSIZE", "KEYS *"].repeat(40);
        let replies = Vec::from_iter(reads.iter().map(|read| reader.send(read).read()));
        ends.store(true, Relaxed);
        replies
    });
    assert!(
        replies.iter().all(|reply| [":1", "a", "b"].contains(&&reply[..])),
        "{replies:?}"
    );
}

#[test]
#[ignore = "needs Python and Node with the libraries of these scripts"]
fn libraries_for_one_redis_run_unmodified() {
    let cluster = Cluster::alone_with(PATIENT);
    open(&cluster, 0);
    for (interpreter, script) in [("python3", "one_redis.py"), ("node", "one_redis.js")] {
        let mut command = Command::new(interpreter);
        command.arg(format!("{}/tests/scripts/{script}", env!("CARGO_MANIFEST_DIR")));
        command.arg(format!("redis://{}", cluster.nodes[0].addr()));
        let (code, said) = crate::support::run_to_end(command, std::time::Duration::from_secs(300));
        assert_eq!(code, Some(0), "{script}: {said}");
    }
}

#[test]
fn a_pipeline_runs_to_its_end_though_its_client_has_gone() {
    let cluster = Cluster::alone_with(PATIENT);
    let scripts = (0..10).map(|key| format!("EVAL \"redis.call('incr', KEYS[1])\" 1 {key}\r\n"));
    let mut hasty = open(&cluster, 0);
    // From then on the node takes many commands at once.
    (0..8).for_each(|_| expect(&mut hasty, "EXISTS q", ":0"));
    hasty.send(&(String::from_iter(scripts) + "LPUSH q 1"));
    drop(hasty);
    expect(&mut open(&cluster, 0), "BLPOP q 50; DBSIZE", "q 1; :10");
}

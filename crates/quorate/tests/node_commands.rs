//! Redis commands that a node answers, on real nodes: in scripts and transactions, and across the cluster.

use std::io::{BufReader, Write as _};

use quorate_testing::RedisServer;
use quorate_testing::resp::Reply;

use crate::queues::Line;
use crate::support::{Cluster, until};

/// Connects once the cluster has its newest version.
fn open(cluster: &Cluster, node: usize) -> Line {
    let mut line = Line::open(cluster, node, 0);
    until("the node has CLIENT PAUSE", || {
        line.send("CLIENT UNPAUSE").read() == "+OK"
    });
    line
}

/// Each command gets as many arguments as it needs, so most fail. What counts is whether the script may call it.
#[test]
#[ignore = "needs Redis 8"]
fn what_redis_allows_in_a_script_is_allowed() {
    let (cluster, redis) = (Cluster::alone(), RedisServer::start());
    let (mut ours, mut theirs) = (open(&cluster, 0), BufReader::new(redis.connect()));
    let mut ask_redis = |command: &str| {
        theirs
            .get_mut()
            .write_all(format!("{command}\r\n").as_bytes())
            .unwrap();
        Reply::read(&mut theirs)
    };
    let known = ask_redis("COMMAND LIST").texts();
    let listed = ours.send("COMMAND LIST").read();
    let (mut compared, mut differing) = (0, Vec::new());
    for name in listed
        .split(' ')
        .filter(|name| known.iter().any(|known| known == name))
    {
        let arity: i64 = ask_redis(&format!("COMMAND INFO {name}")).texts()[1]
            .parse()
            .unwrap();
        let mut words = Vec::from_iter(name.split('|'));
        words.resize(arity.unsigned_abs() as usize, "0");
        let call = format!(r#"EVAL "return redis.pcall(unpack(ARGV))" 0 {}"#, words.join(" "));
        let replies = [ours.send(&call).read(), ask_redis(&call).to_string()];
        let [is_refused, is_refused_by_redis] =
            replies.map(|reply| reply.contains("not allowed from script"));
        compared += 1;
        if is_refused != is_refused_by_redis {
            differing.push(name);
        }
    }
    assert!(compared > 300);
    assert_eq!(
        differing,
        ["cluster|countkeysinslot"],
        "only the documented exception differs"
    );
}

#[test]
fn scripts_and_transactions_get_the_answers_of_the_node() {
    let cluster = Cluster::alone();
    let (mut line, mut subscriber) = (open(&cluster, 0), open(&cluster, 0));
    subscriber.send("SUBSCRIBE c").read();
    for (call, expected) in [
        ("pubsub numsub c d", "c :1 d :0"),
        ("cluster keyslot b", ":3300"),
        ("command getkeysandflags get k", "k +RO +access"),
        ("wait 5 0", ":0"),
    ] {
        assert_eq!(
            line.send(&format!(r#"EVAL "return redis.call(unpack(ARGV))" 0 {call}"#))
                .read(),
            expected
        );
    }
    let blocking = r#"EVAL "return redis.call('xread', 'block', 0, 'streams', 's', '$') == false" 1 s"#;
    assert_eq!(line.send(blocking).read(), ":1");

    for command in ["MULTI", "SELECT 2", "CLIENT GETNAME", "SET k 2"] {
        line.send(command).read();
    }
    line.send("EXEC").read();
    assert_eq!(line.send("GET k").read(), "2");
    assert_eq!(line.send("SELECT 0").read(), "+OK");

    let digest = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
    line.send("MULTI").read();
    for command in [
        r#"SCRIPT LOAD "return 1""#,
        &format!("EVALSHA {digest} 1 k"),
        "PUBSUB NUMSUB c",
        "SET k 1",
        "FUNCTION FLUSH",
        "CLIENT KILL TYPE pubsub",
    ] {
        assert_eq!(line.send(command).read(), "+QUEUED");
    }
    assert_eq!(line.send("EXEC").read(), format!("{digest} :1 c :1 +OK +OK :1"));
    assert_eq!(line.send(&format!("EVALSHA {digest} 1 k")).read(), ":1");
}

#[test]
fn a_pause_and_a_running_function_are_seen_on_every_node() {
    let cluster = Cluster::start(
        3,
        &["--script-timeout-ms", "60000", "--request-timeout-ms", "60000"],
    );
    let [mut admin, mut writer, mut reader] = [0, 1, 2].map(|node| open(&cluster, node));
    assert_eq!(admin.send("CLIENT PAUSE 600000 WRITE").read(), "+OK");
    writer.send("INCR k");
    until("the write has arrived", || {
        reader.send("CLIENT LIST").read().contains("cmd=incr")
    });
    assert_eq!(admin.send("CLIENT PAUSE 1 WRITE").read(), "+OK");
    assert_eq!(reader.send("EXISTS k").read(), ":0");
    assert_eq!(reader.send("CLIENT UNPAUSE").read(), "+OK");
    assert_eq!(writer.read(), ":1");
    // A pause also ends by itself.
    assert_eq!(admin.send("CLIENT PAUSE 100").read(), "+OK");
    assert_eq!(writer.send("INCR k").read(), ":2");

    let library = r##""#!lua name=lib\nredis.register_function('spin', function() while true do end end)""##;
    assert_eq!(admin.send(&format!("FUNCTION LOAD {library}")).read(), "lib");
    writer.send("FCALL spin 1 k argument");
    for line in [&mut admin, &mut reader] {
        until("the function is shown", || {
            line.send("FUNCTION STATS")
                .read()
                .contains("name spin command fcall spin 1 k argument duration_ms")
        });
    }
    until("it is killed", || admin.send("FUNCTION KILL").read() == "+OK");
    assert!(writer.read().contains("killed"));
    assert!(!admin.send("FUNCTION STATS").read().contains("spin"));
}

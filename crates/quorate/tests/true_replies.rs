//! Replies and statistics that need several workers or nodes to cooperate, such as CLIENT LIST and command counts.

use crate::queues::{Line, await_blocked};
use crate::support::{Cluster, metric, until};

pub(crate) fn say(line: &mut Line, command: &str) -> String {
    line.send(command).read()
}

/// Three nodes that have all switched to the newest version.
pub(crate) fn three() -> Cluster {
    let cluster = Cluster::start(3, &["--workers", "2"]);
    for node in 0..3 {
        let mut line = Line::open(&cluster, node, 0);
        until("the node knows the others and the version", || {
            say(&mut line, "INFO quorate").contains("stores_up:3")
                && say(&mut line, "ONCE OPEN").starts_with('a')
        });
    }
    cluster
}

#[test]
fn every_node_lists_and_unblocks_the_clients_of_all() {
    let mut cluster = three();
    let mut workers = Vec::new();
    for number in 0..6 {
        let mut line = Line::open(&cluster, number % 3, 1);
        let id = say(&mut line, "CLIENT ID").split_off(1);
        say(&mut line, "CLIENT SETNAME worker");
        line.send("BLPOP jobs 0");
        workers.push((id, line));
    }
    (0..3).for_each(|node| await_blocked(&cluster, node, 2));
    let [mut asker, mut listener] = [0, 1].map(|node| Line::open(&cluster, node, 0));
    say(&mut listener, "SUBSCRIBE news");
    let count = |asker: &mut Line| say(asker, "CLIENT LIST").matches("name=worker").count();
    assert_eq!(count(&mut asker), 6);
    assert_eq!(say(&mut asker, "CLIENT LIST TYPE pubsub").lines().count(), 1);
    assert!(!say(&mut asker, "CLIENT LIST TYPE normal").contains("flags=P"));
    for (id, line) in &mut workers {
        let listed = say(&mut asker, &format!("CLIENT LIST ID {id}"));
        assert!(
            listed.lines().count() == 1 && listed.contains("flags=b db=1") && listed.contains("cmd=blpop"),
            "{listed}"
        );
        assert_eq!(say(&mut asker, &format!("CLIENT UNBLOCK {id} ERROR")), ":1");
        assert!(line.read().starts_with("-UNBLOCKED"));
        assert_eq!(say(&mut asker, &format!("CLIENT UNBLOCK {id}")), ":0");
    }
    cluster.nodes[2].kill();
    until("the clients of the dead node are gone", || count(&mut asker) == 4);
    say(&mut asker, "QUORATE MODE cluster");
    assert_eq!(count(&mut asker), 2);
}

#[test]
fn a_client_gets_its_own_message_after_the_reply() {
    for workers in ["1", "2"] {
        let cluster = Cluster::alone_with(&["--workers", workers]);
        for line in &mut [(); 2].map(|()| Line::open(&cluster, 0, 1)) {
            say(line, "HELLO 3");
            for publish in [
                "PUBLISH me hello",
                "EVAL \"return redis.call('publish', 'me', 'hello')\" 0",
            ] {
                say(line, &format!("SUBSCRIBE me\r\n{publish}\r\nUNSUBSCRIBE"));
                let lines = [(); 3].map(|()| line.read());
                assert_eq!(lines, [":1", "message me hello", "unsubscribe me :0"]);
            }
        }
    }
}

#[test]
fn sessions_and_waits_go_by_the_user_on_every_node() {
    let cluster = three();
    let [mut owner, mut shop, mut next] = [0, 1, 2].map(|node| Line::open(&cluster, node, 1));
    until("the user is made", || {
        say(&mut owner, "ACL SETUSER shop on nopass ~cart +@all") == "+OK"
    });
    assert_eq!(say(&mut shop, "AUTH shop any"), "+OK");
    say(&mut owner, "SET secret hunter2");
    let id = say(&mut owner, "ONCE OPEN");
    for line in [&mut owner, &mut next] {
        assert_eq!(say(line, &format!("ONCE {id} 1 GETSET secret new")), "hunter2");
    }
    assert!(say(&mut shop, &format!("ONCE STATUS {id} 1 cart")).starts_with("-NOPERM"));

    for (node, line) in [(1, &mut shop), (2, &mut next)] {
        line.send("BLPOP cart 0");
        await_blocked(&cluster, node, 1);
    }
    until("the keys are taken", || {
        say(&mut owner, "ACL SETUSER shop resetkeys") == "+OK"
    });
    say(&mut owner, "RPUSH cart first second");
    assert!(shop.read().starts_with("-NOPERM"));
    assert_eq!(next.read(), "cart first");
    assert_eq!(say(&mut owner, "LRANGE cart 0 -1"), "second");
}

#[test]
fn each_call_is_counted_once_as_what_it_was() {
    let cluster = Cluster::alone_with(&["--workers", "4"]);
    let commands = "RPUSH l a; RPUSH l; HGET l f; INCR l; INCRBY l x; MULTI; LRANGE l 0 0; SADD l a; LLEN l; EXEC; \
                    MULTI; LLEN l; HLEN; EXEC; BZPOPMIN l 0; EVAL \"return redis.call('zcard', 'l')\" 1 l; AUTH no body";
    let mut lines = [0, 0, 1, 1].map(|database| Line::open(&cluster, 0, database));
    for line in &mut lines {
        line.send(&commands.replace("; ", "\r\n"));
    }
    for line in &mut lines {
        commands.split("; ").for_each(|_| drop(line.read()));
        commands.split("; ").for_each(|command| drop(say(line, command)));
    }
    let info = say(&mut lines[0], "INFO commandstats");
    for (name, calls, rejected, failed) in [
        ("rpush", 8, 8, 0),
        ("hget", 8, 0, 8),
        ("incr", 8, 0, 8),
        ("incrby", 8, 0, 8),
        ("lrange", 8, 0, 0),
        ("sadd", 8, 0, 8),
        ("llen", 8, 0, 0),
        ("hlen", 0, 8, 0),
        ("exec", 16, 0, 8),
        ("bzpopmin", 8, 0, 8),
        ("eval", 8, 0, 8),
        ("zcard", 8, 0, 8),
        ("auth", 8, 0, 8),
    ] {
        let (start, end) = (
            format!("cmdstat_{name}:calls={calls},"),
            format!("rejected_calls={rejected},failed_calls={failed}"),
        );
        assert!(
            info.lines()
                .any(|line| line.starts_with(&start) && line.ends_with(&end)),
            "{name}: {info}"
        );
    }
    assert!(!info.contains("cmdstat_rpush:calls=8,usec=0,"), "{info}");
}

#[test]
fn errors_give_advice_that_helps() {
    let cluster = Cluster::alone();
    let [mut spread, mut together] = [0, 1].map(|database| Line::open(&cluster, 0, database));
    assert_eq!(say(&mut spread, "QUORATE MODE cluster"), "+OK");
    for command in [
        "EVAL \"return redis.call('get', 'b')\" 1 a",
        "EVAL \"return redis.call('keys', '*')\" 0",
    ] {
        assert!(say(&mut spread, command).contains("cluster mode"), "{command}");
        assert!(!say(&mut together, command).starts_with('-'), "{command}");
    }
    say(&mut together, "SET b 1");
    for command in ["DEBUG OBJECT b", "OBJECT FREQ b", "OBJECT IDLETIME b"] {
        assert!(say(&mut together, command).contains("no setting"), "{command}");
    }
}

#[test]
fn a_full_disk_takes_what_only_removes() {
    let mut cluster = Cluster::alone();
    for database in [0, 1] {
        let mut line = Line::open(&cluster, 0, database);
        for command in [
            "RPUSH l a b",
            "ZADD z 1 a 2 b",
            "MSET a 1 b 2 c 3 d 4",
            "XGROUP CREATE x g 0 MKSTREAM",
        ] {
            say(&mut line, command);
        }
    }
    let library = r##"FUNCTION LOAD "#!lua name=l\nlocal function set(keys) return redis.call('SET', keys[1], 1) end
        redis.register_function('set', set)
        redis.register_function{function_name='set_anyway', callback=set, flags={'allow-oom'}}""##;
    assert_eq!(
        say(&mut Line::open(&cluster, 0, 0), &library.replace('\n', " ")),
        "l"
    );
    let run_id = |cluster: &Cluster| {
        let info = say(&mut Line::open(cluster, 0, 0), "INFO server");
        info.lines()
            .find(|line| line.starts_with("run_id"))
            .unwrap()
            .to_owned()
    };
    let first_run = run_id(&cluster);
    cluster.nodes[0].kill();
    cluster.nodes[0]
        .args
        .extend(["--low-space-bytes".into(), "1048576GiB".into()]);
    cluster.nodes[0].start();
    cluster.wait_ready();
    until("the disk counts as full", || {
        metric(&cluster.nodes[0], "disk_full_bool") == 1.0
    });
    assert_ne!(run_id(&cluster), first_run);
    for database in [0, 1] {
        let mut line = Line::open(&cluster, 0, database);
        until("writes are refused", || {
            say(&mut line, "SET a 1").contains("is full")
        });
        // In database 0, scripts on two slots go to the coordinator.
        for adds in [
            r#"EVAL "redis.call('DEL', KEYS[1]) redis.call('SET', KEYS[1], 5)" 1 c"#,
            r#"EVAL "redis.call('DEL', KEYS[1]) redis.call('SET', KEYS[2], 5)" 2 c d"#,
            "FCALL set 1 c",
        ] {
            let reply = say(&mut line, adds);
            assert!(
                reply.contains("NOTAPPLIED") && reply.contains("is full"),
                "{adds}: {reply}"
            );
        }
        for (command, reply) in [
            ("LMPOP 1 l LEFT", "l a"),
            ("BLMPOP 0 1 l LEFT", "l b"),
            ("ZMPOP 1 z MIN", "z a 1"),
            ("BZMPOP 0 1 z MIN", "z b 2"),
            (
                r#"EVAL "return redis.call('MGET', KEYS[1], KEYS[2])" 2 c d"#,
                "3 4",
            ),
            (r#"EVAL_RO "return redis.call('GET', KEYS[1])" 1 c"#, "3"),
            (r#"EVAL "return redis.call('DEL', KEYS[1], KEYS[2])" 2 c d"#, ":2"),
            ("FCALL set_anyway 1 c", "+OK"),
            (
                r##"EVAL "#!lua flags=allow-oom\nreturn redis.call('INCR', KEYS[1])" 1 c"##,
                ":2",
            ),
            (r#"EVAL "return redis.call('DEL', KEYS[1])" 1 c"#, ":1"),
            ("EXPIRE a 9999", ":1"),
            ("EXPIRE a 0", ":1"),
            ("GETEX b EXAT 1", "2"),
            ("XGROUP DELCONSUMER x g c", ":0"),
            ("XGROUP DESTROY x g", ":1"),
            ("SCRIPT FLUSH", "+OK"),
        ] {
            assert_eq!(say(&mut line, command), reply, "{command}");
        }
    }
    assert_eq!(say(&mut Line::open(&cluster, 0, 0), "QUORATE COMPACT"), "+OK");
}

#[test]
fn keys_and_dbsize_are_of_one_moment_while_keys_are_renamed() {
    const KEYS: usize = 9_000;
    let cluster = Cluster::alone_with(&["--request-timeout-ms=100000"]);
    let [mut reader, mut writer] = [(); 2].map(|()| Line::open(&cluster, 0, 1));
    until("the node knows the version", || {
        say(&mut reader, "ONCE OPEN").starts_with('a')
    });
    for first in (0..KEYS).step_by(1000) {
        let pairs = Vec::from_iter((first..first + 1000).map(|n| format!("k{n} v")));
        assert!(say(&mut writer, &format!("MSET {}", pairs.join(" "))).ends_with("OK"));
    }
    std::thread::scope(|scope| {
        let reading = scope.spawn(|| {
            for _ in 0..10 {
                assert_eq!(say(&mut reader, "DBSIZE"), format!(":{KEYS}"));
                assert_eq!(say(&mut reader, "KEYS *").split(' ').count(), KEYS);
            }
        });
        for first in (0..).step_by(20).take_while(|_| !reading.is_finished()) {
            let renames = Vec::from_iter((first..first + 20).map(|n| format!("RENAME k{n} k{}", n + KEYS)));
            writer.send(&renames.join("\r\n"));
            assert!(renames.iter().all(|_| writer.read().ends_with("OK")));
        }
    });
}

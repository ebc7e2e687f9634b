//! Imports that are killed, and that lose nodes.

use std::fmt::Write as _;
use std::fs;
use std::process::{Child, Stdio};

use quorate::client::Reply;

use super::redis::{PASSWORD, Redis};
use super::{command, finish, run};
use crate::support::{Cluster, ask, bulk, until};

/// Waits until the import has saved its state so many more times.
pub(super) fn after_batches(cluster: &Cluster, import: &mut Child, count: usize) {
    let state = || fs::read(cluster.dir.path().join("quorate-import.state")).ok();
    for _ in 0..count {
        let before = state();
        until("the import goes on", || {
            assert_eq!(import.try_wait().unwrap(), None);
            state() != before
        });
    }
}

pub(super) fn kill(mut import: Child) {
    import.kill().unwrap();
    import.wait().unwrap();
}

#[test]
fn commands_run_once_and_in_order_through_kills_of_the_import_and_of_its_node() {
    const ROUNDS: usize = 6000;
    let mut cluster = Cluster::start(3, &[]);
    let mut lines = String::new();
    for round in 0..ROUNDS {
        let (database, list) = (round % 2, round % 50);
        writeln!(lines, "SELECT {database}\nINCR count\nRPUSH list:{list} {round}").unwrap();
    }
    let path = cluster.dir.path().join("lines");
    fs::write(&path, &lines).unwrap();
    let slow = |cluster: &Cluster| command(cluster, "import lines --rate 300").spawn().unwrap();
    for _ in 0..3 {
        let mut import = slow(&cluster);
        after_batches(&cluster, &mut import, 2);
        kill(import);
    }

    fs::write(
        cluster.dir.path().join("other"),
        lines.replacen("INCR", "DECR", 1),
    )
    .unwrap();
    assert!(
        run(&cluster, "import other", 1)
            .1
            .contains("does not begin with what was imported")
    );

    let mut import = slow(&cluster);
    after_batches(&cluster, &mut import, 1);
    assert!(
        run(&cluster, "import lines", 1)
            .1
            .contains("another import is running")
    );
    // It was only told of this node.
    cluster.nodes[0].kill();
    after_batches(&cluster, &mut import, 3);
    kill(import);
    cluster.nodes[0].start();
    cluster.wait_ready();

    let mut piped = command(&cluster, "import -");
    piped.stdin(fs::File::open(&path).unwrap());
    let (counts, said) = finish(piped, 0);
    assert!(said.starts_with("resuming after"), "{said}");
    assert_eq!(counts["commands"], 2 * ROUNDS);
    let mut client = cluster.client(1);
    let mut read = |line: &str| {
        let mut reply = Reply::Nil;
        until(line, || {
            reply = ask(&mut client, line);
            !matches!(reply, Reply::Error(_))
        });
        reply
    };
    for list in 0..50 {
        read(&format!("SELECT {}", list % 2));
        assert_eq!(read("GET count"), bulk(&(ROUNDS / 2).to_string()));
        let rounds = (list..ROUNDS).step_by(50).map(|round| bulk(&round.to_string()));
        assert_eq!(
            read(&format!("LRANGE list:{list} 0 -1")),
            Reply::Array(rounds.collect())
        );
    }
    assert!(!cluster.dir.path().join("quorate-import.state").exists());
}

/// Batches of this size go straight to their leaders.
#[test]
fn large_batches_run_once_although_a_leader_dies() {
    const KEYS: usize = 1500;
    const ROUNDS: usize = 10;
    let mut cluster = Cluster::start(3, &[]);
    let keys = || (0..KEYS).map(|number| format!("key:{number}"));
    let round = String::from_iter(keys().map(|key| format!("INCR {key}\n")));
    fs::write(cluster.dir.path().join("lines"), round.repeat(ROUNDS)).unwrap();
    let mut import = command(&cluster, &format!("import lines --rate {}", 10 * KEYS))
        .spawn()
        .unwrap();
    let mut client = cluster.client(0);
    until("the import has begun", || {
        matches!(ask(&mut client, "GET key:0"), Reply::Bulk(_))
    });
    cluster.nodes[1].kill();
    assert!(import.wait().unwrap().success());
    let mut counts = Reply::Nil;
    until("all shards serve", || {
        counts = ask(&mut client, &format!("MGET {}", Vec::from_iter(keys()).join(" ")));
        !matches!(counts, Reply::Error(_))
    });
    assert_eq!(counts, Reply::Array(vec![bulk(&ROUNDS.to_string()); KEYS]));
}

#[test]
#[ignore = "needs Redis 8"]
fn an_import_that_is_killed_within_a_large_collection_goes_on() {
    let cluster = Cluster::alone();
    let (source, back) = (Redis::start(&["--appendonly", "yes"]), Redis::start(&[]));
    let large = format!(
        "RPUSH large{}",
        String::from_iter((0..100_000).map(|number| format!(" {number}")))
    );
    let small = String::from_iter((0..3000).map(|number| format!(" key:{number} v")));
    source.run(&[&large, "SELECT 1", &format!("MSET{small}"), "SAVE"]);
    let log = source.dir.path().join("appendonlydir");
    for from in [
        source.url(),
        source.rdb().display().to_string(),
        log.display().to_string(),
    ] {
        let mut slow = command(&cluster, &format!("import {from} --rate 5"));
        let mut import = slow.stdout(Stdio::null()).spawn().unwrap();
        after_batches(&cluster, &mut import, 3);
        let arguments = fs::read_to_string(format!("/proc/{}/cmdline", import.id())).unwrap_or_default();
        kill(import);
        let state = fs::read(cluster.dir.path().join("quorate-import.state")).unwrap();
        assert!(!arguments.contains(PASSWORD) && !String::from_utf8_lossy(&state).contains(PASSWORD));
        let mut client = cluster.client(0);
        assert_eq!(ask(&mut client, "DBSIZE"), Reply::Int(1));
        assert_eq!(ask(&mut client, "EXISTS large"), Reply::Int(0));

        assert_eq!(run(&cluster, &format!("import {from}"), 0).0["keys"], 3001);
        run(&cluster, &format!("export {}", back.url()), 0);
        assert_eq!(back.digest(), source.digest());
        back.run(&["FLUSHALL"]);
        ask(&mut client, "FLUSHALL");
    }
}

//! Collections and transactions on real nodes: while leaders die, through the client library, and under `bench`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};
use std::time::Duration;

use quorate::client::slots::slot_of;
use quorate::client::{Client, Reply};
use quorate_client::{Command, Error, Options, blocking};

use crate::support::{Cluster, ask, ok, quorate, until};

const PATIENCE: Duration = Duration::from_secs(60);

fn library(cluster: &Cluster) -> blocking::Client {
    blocking::Client::connect(cluster.addrs(), Options::default().deadline(PATIENCE)).unwrap()
}

/// Commands such as `INCR key`, separated by commas.
fn transaction(client: &blocking::Client, text: &str) -> Result<Vec<Reply>, Error> {
    let command = |line: &str| {
        let mut words = line.split(' ');
        let name = Command::write(words.next().unwrap());
        words.fold(name, Command::key)
    };
    let commands: Vec<Command> = text.split(", ").map(command).collect();
    client.run(async |client| client.transaction(&commands).await)
}

#[test]
fn a_watch_ends_with_its_leader() {
    let mut cluster = Cluster::start(3, &["--request-timeout-ms", "50000"]);
    let writer = library(&cluster);
    transaction(&writer, "HSET {t}same f 1, HSET {t}changed f 1").unwrap();
    let leader = cluster.wait_leader_of(slot_of(b"t"));
    let watchers = ["{t}same", "{t}changed"].map(|key| {
        let mut client = Client::connect(&cluster.nodes[(leader + 1) % 3].addr(), PATIENCE).unwrap();
        assert_eq!(ask(&mut client, &format!("WATCH {key}")), ok());
        client
    });
    cluster.nodes[leader].kill();
    transaction(&writer, "HSET {t}changed f 2").unwrap();
    let replies = watchers.map(|mut client| {
        ask(&mut client, "MULTI");
        ask(&mut client, "INCR {t}runs");
        ask(&mut client, "EXEC")
    });
    assert_eq!(replies, [Reply::Nil, Reply::Nil]);
    assert_eq!(transaction(&writer, "GET {t}runs").unwrap(), [Reply::Nil]);
}

#[test]
fn transactions_run_whole_and_once_while_leaders_die() {
    let mut cluster = Cluster::start(3, &[]);
    let (done, ends) = (Arc::new(AtomicI64::new(0)), Arc::new(AtomicBool::new(false)));
    let writers = [(); 4].map(|()| {
        let (client, done, ends) = (library(&cluster), done.clone(), ends.clone());
        std::thread::spawn(move || {
            while !ends.load(Relaxed) {
                let replies = transaction(&client, "HINCRBY {t}hash f 1, RPUSH {t}list x").unwrap();
                assert_eq!(replies[0], replies[1]);
                done.fetch_add(1, Relaxed);
            }
        })
    });
    let go_on = || {
        let before = done.load(Relaxed);
        until("more transactions", || done.load(Relaxed) > before + 50);
    };
    for _ in 0..3 {
        go_on();
        let leader = cluster.wait_leader_of(slot_of(b"t"));
        cluster.nodes[leader].kill();
        go_on();
        cluster.nodes[leader].start();
        cluster.wait_ready();
    }
    ends.store(true, Relaxed);
    writers.into_iter().for_each(|writer| writer.join().unwrap());
    let length = transaction(&library(&cluster), "LLEN {t}list").unwrap();
    assert_eq!(length, [Reply::Int(done.load(Relaxed))]);
}

#[test]
fn a_refused_transaction_runs_nothing_and_says_why() {
    let cluster = Cluster::alone();
    let client = library(&cluster);
    for (text, why) in [
        ("INCR a, HSET a", "wrong number of arguments for 'hset'"),
        ("discard, INCR a", "DISCARD is not allowed"),
    ] {
        let error = transaction(&client, text).unwrap_err();
        assert!(
            matches!(error, Error::Refused(_)) && error.to_string().contains(why),
            "{error}"
        );
    }
    assert_eq!(
        transaction(&client, "INCR b, INCR c").unwrap(),
        [Reply::Int(1), Reply::Int(1)]
    );
    let replies = transaction(&client, "INCR a, LPOP a, INCR a").unwrap();
    assert!(
        matches!(replies[..], [Reply::Int(1), Reply::Error(_), Reply::Int(2)]),
        "{replies:?}"
    );
    assert_eq!(
        client.run(async |client| client.transaction(&[]).await),
        Ok(vec![])
    );
}

#[test]
fn bench_fills_reads_and_writes_each_type() {
    let cluster = Cluster::alone();
    for (kind, count) in [
        ("hash", "HLEN hash000000000001"),
        ("list", "LLEN list000000000001"),
        ("set", "SCARD set-000000000001"),
        ("zset", "ZCARD zset000000000001"),
    ] {
        let bench = |more: &str| {
            let addr = cluster.nodes[0].addr();
            let words = format!(
                "bench --endpoints {addr} --type {kind} --keys 2 --elements 30 --ops 99 --warmup 0 --json {more}"
            );
            let output = quorate().args(words.split(' ')).output().unwrap();
            let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
            ["reads", "writes", "misses", "errors"].map(|name| report[name].as_u64().unwrap())
        };
        assert_eq!(bench("--fill --read-share 1"), [99, 0, 0, 0], "{kind}");
        assert_eq!(ask(&mut cluster.client(0), count), Reply::Int(30));
        assert_eq!(bench("--once"), [0, 99, 0, 0], "{kind}");
    }
}

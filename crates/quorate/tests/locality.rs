//! The cluster adapts to its clients: it merges shards if many commands use keys of several, and moves
//! leaders to the nodes that the clients are connected to.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quorate::client::Reply;
use serde_json::Value;

use crate::support::control::answered;
use crate::support::{Cluster, ask, bulk, ok, until};

/// So that a busy machine causes no error.
const PATIENT: [&str; 2] = ["--request-timeout-ms=60000", "--election-ticks=40"];

/// The shards of slots, as `ctl` lists them.
fn slot_shards(cluster: &Cluster) -> Vec<Value> {
    let mut rows: Vec<Value> =
        serde_json::from_str(&answered(cluster, 0, "shards --json").1).unwrap_or_default();
    rows.retain(|row| !row["first-slot"].is_null());
    rows
}

/// Whether the shards get to cover all slots, and to be as wanted, within some minutes.
fn reaches(cluster: &Cluster, is_wanted: impl Fn(&[Value]) -> bool) -> bool {
    let width = |row: &Value| row["last-slot"].as_u64().unwrap() + 1 - row["first-slot"].as_u64().unwrap();
    (0..240).any(|_| {
        std::thread::sleep(Duration::from_secs(1));
        let shards = slot_shards(cluster);
        shards.iter().map(width).sum::<u64>() == 16_384 && is_wanted(&shards)
    })
}

/// Sends commands on several slots through one node, and checks every reply, until the shards are as wanted.
fn load_until(cluster: &Cluster, node: usize, is_wanted: impl Fn(&[Value]) -> bool) {
    let has_ended = AtomicBool::new(false);
    let run = |id: u64| {
        let (mut client, mut longest) = (cluster.client(node), Duration::ZERO);
        let mut expect = |command: String, reply: Reply| {
            let began = Instant::now();
            assert_eq!(ask(&mut client, &command), reply, "{command}");
            longest = longest.max(began.elapsed());
        };
        for n in (1..).take_while(|_| !has_ended.load(Ordering::Relaxed)) {
            let [a, b] = [n % 100, 100 + n % 101].map(|key| format!("{id}:{key}"));
            expect(format!("MSET {a} {n} {b} {n}"), ok());
            for _ in 0..16 {
                expect(
                    format!("MGET {a} {b}"),
                    Reply::Array(vec![bulk(&n.to_string()); 2]),
                );
            }
            let script = "return(redis.call('INCRBY',KEYS[1],redis.call('GET',KEYS[2])))";
            expect(format!("EVAL {script} 2 {a} {b}"), Reply::Int(2 * n));
            expect(format!("RPUSH q{b} job"), Reply::Int(1));
            expect(
                format!("BLPOP q{a} q{b} 0"),
                Reply::Array(vec![bulk(&format!("q{b}")), bulk("job")]),
            );
        }
        longest
    };
    std::thread::scope(|scope| {
        let (began, clients) = (
            Instant::now(),
            [1, 2, 3, 4].map(|id| scope.spawn(move || run(id))),
        );
        let is_reached = reaches(cluster, is_wanted);
        has_ended.store(true, Ordering::Relaxed);
        let longest = clients.map(|client| client.join().unwrap()).into_iter().max();
        assert!(is_reached, "{}", answered(cluster, 0, "moves --recent").1);
        println!(
            "adapted after {:?}; the longest pause was {longest:?}",
            began.elapsed()
        );
    });
}

#[test]
fn chosen_borders_are_merged_once_an_operator_releases_them() {
    let cluster = Cluster::alone_with(&["--shards=3", PATIENT[0]]);
    assert!(reaches(&cluster, |shards| shards.len() == 3));
    assert_ne!(
        answered(&cluster, 0, "split 3 --slot 10922").0,
        Some(0),
        "it is fixed already"
    );
    until("the borders are released", || {
        answered(&cluster, 0, "release-borders")
            .1
            .ends_with("2 borders\n")
    });
    assert_eq!(ask(&mut cluster.client(0), "QUORATE SPLIT 3 10922"), ok());
    load_until(&cluster, 0, |shards| shards.len() == 2);
    assert_eq!(slot_shards(&cluster)[1]["shard"], 3);
    let (code, listed, said) = answered(&cluster, 0, "shards --shard 2");
    assert!(
        code == Some(0) && listed.contains("0-10921") && said.contains("shard 2 was merged"),
        "{listed}{said}"
    );
}

#[test]
#[ignore = "long"]
fn a_default_cluster_follows_its_clients_and_gives_a_new_group_its_share() {
    let mut cluster = Cluster::prepare(3, &PATIENT);
    for node in &mut cluster.nodes {
        node.omit_shards();
        node.start();
    }
    cluster.wait_ready();
    for node in [1, 2] {
        load_until(
            &cluster,
            node,
            |shards| matches!(shards, [only] if only["leader"] == node + 1),
        );
    }
    cluster.restart();
    let join = format!("--join={}", cluster.nodes[0].addr());
    (0..3).for_each(|_| cluster.add(&[&join, "--group=2", PATIENT[0], PATIENT[1]]));
    let is_shared = |shards: &[Value]| {
        let in_new_group = shards.iter().filter(|row| row["leader"].as_u64() > Some(3));
        let leaders = BTreeSet::from_iter(shards.iter().map(|row| row["leader"].as_u64()));
        // The load may have caused further splits.
        let has_first_borders = (0..8).all(|n| shards.iter().any(|row| row["first-slot"] == n * 2048));
        has_first_borders
            && leaders.len() >= 5
            && (3 * shards.len()..=6 * shards.len()).contains(&(8 * in_new_group.count()))
    };
    assert!(
        reaches(&cluster, is_shared),
        "{}",
        answered(&cluster, 0, "shards").1
    );
}

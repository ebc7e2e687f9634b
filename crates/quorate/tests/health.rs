//! `ctl status`, `/readyz` and `ctl may-stop` while replicas are behind, damaged or cut off, and a rolling restart.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quorate::client::Reply;
use quorate::dev::probe;
use quorate_proto::CLUSTER_VERSION_MAX;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::control::ctl;
use crate::support::http::{http, send};
use crate::support::indexes::searching;
use crate::support::proxy::{End, Proxy};
use crate::support::{Cluster, SHARDS, ask, bulk, metric, ok, page, until};

/// The shard of the keys with the tag `{a}`.
const SHARD_OF_A: u64 = 8;

/// Waits until a command of `ctl` has this exit code, and prints this.
#[track_caller]
fn says(cluster: &Cluster, via: usize, words: &str, code: i32, part: &str) {
    until(&format!("{words}: {part}"), || {
        let (exit, out, err) = ctl(cluster, via, words);
        println!("{words}: {exit:?} {out} {err}");
        exit == Some(code) && out.contains(part)
    });
}

fn stop(cluster: &mut Cluster, node: usize) {
    cluster.nodes[node].signal(Signal::TERM);
    assert!(cluster.nodes[node].wait_exit(Duration::from_secs(60)).success());
}

#[test]
fn a_node_that_gets_a_snapshot_is_not_ready_and_no_other_may_stop() {
    let slow = "--snapshot-bytes-per-second=1KiB";
    let mut cluster = Cluster::start(3, &["--log-retention-bytes-per-shard=64KiB", slow]);
    says(&cluster, 0, "may-stop 3", 0, "store 3 may stop\n");
    stop(&mut cluster, 2);
    says(
        &cluster,
        0,
        "may-stop 2",
        1,
        "would have no majority: store 3 does not answer",
    );
    assert_eq!(ctl(&cluster, 0, "may-stop 3").0, Some(4));
    assert_eq!(ctl(&cluster, 0, "may-stop 9 --wait 60").0, Some(2));
    bulk::load(&cluster.addrs()[..2], 256, 16 << 10, |n| format!("{{a}}{n}"));
    until("the log is cut", || {
        let log_bytes = |node| metric(node, &format!("shard_log_bytes{{shard=\"{SHARD_OF_A}\"}}"));
        cluster.nodes[..2].iter().all(|node| log_bytes(node) < 1e6)
    });
    cluster.nodes[2].start();

    let reason = format!("shard {SHARD_OF_A} would have no majority: store 3 has not caught up\n");
    says(&cluster, 1, "may-stop", 1, &reason);
    says(&cluster, 0, "may-stop 3 --dry-run", 0, "store 3 may stop\n");
    says(
        &cluster,
        0,
        "status",
        1,
        "problem: 1 shard has 2 of 3 replicas: store 3 is behind",
    );
    says(&cluster, 0, "shards", 0, "2 of 3 replicas; behind on store 3");
    until("the node says why it is not ready", || {
        let why = probe::ready(cluster.nodes[2].http).unwrap_err();
        why.contains(&format!("catching up in 1 of 9 shards: {SHARD_OF_A}"))
    });
    until("the route and a metric agree", || {
        let shards = json!([{"shard": SHARD_OF_A, "reason": "store 3 has not caught up"}]);
        let refusal = json!({"store": 1, "may-stop": 0, "shards": shards, "missing": []});
        let lacking = |node| metric(node, "cluster_shards_under_replicated");
        http(&cluster.nodes[0], "GET", "/v1/may-stop", "") == (503, refusal)
            && cluster.nodes.iter().map(lacking).sum::<f64>() == 1.0
    });

    for node in &mut cluster.nodes {
        node.args.retain(|arg| arg != slow);
    }
    cluster.restart();
    says(&cluster, 0, "status", 0, "all is well");
    assert_eq!(ctl(&cluster, 0, "may-stop 2 --wait 60").0, Some(0));
}

#[test]
fn of_two_nodes_that_ask_at_once_only_one_may_stop() {
    let mut cluster = Cluster::start(3, &[]);
    says(&cluster, 2, "may-stop --dry-run", 0, "store 3 may stop\n");
    assert_eq!(send(&cluster.nodes[0], "POST", "/v1/may-stop", "", "").0, 415);
    let mut allowed = Vec::new();
    until("one may stop", || {
        allowed = std::thread::scope(|scope| {
            let nodes = cluster.nodes[..2].iter();
            let asking = nodes.map(|node| scope.spawn(|| http(node, "POST", "/v1/may-stop", "{}").0 == 200));
            let answers = Vec::from_iter(asking)
                .into_iter()
                .map(|thread| thread.join().unwrap());
            answers.collect()
        });
        allowed.contains(&true)
    });
    assert!(allowed.contains(&false), "both may stop");
    let first = usize::from(allowed[1]);
    let reason = format!("store {} is about to stop", first + 1);
    says(&cluster, 2, "may-stop", 1, &reason);
    // The reservation ends with the process.
    stop(&mut cluster, first);
    cluster.nodes[first].start();
    says(&cluster, 2, "may-stop", 0, "store 3 may stop\n");
}

/// The replica cannot be rebuilt while one of the other voters is down.
#[test]
fn a_quarantined_replica_counts_as_missing() {
    let mut cluster = Cluster::start(5, &["--replicas=5", "--schedule=off"]);
    says(&cluster, 0, "status", 0, "all is well");
    stop(&mut cluster, 4);
    says(&cluster, 0, "may-stop 4", 0, "store 4 may stop\n");
    stop(&mut cluster, 3);
    std::fs::remove_dir_all(cluster.nodes[3].data.join("log")).unwrap();
    cluster.nodes[3].start();
    says(
        &cluster,
        0,
        "may-stop 1",
        1,
        "store 4 cannot vote until its replica is rebuilt",
    );
    says(&cluster, 0, "status", 1, "8 shards have 3 of 5 replicas");
    says(&cluster, 0, "shards", 0, "behind on store 4");
}

#[test]
fn a_cut_link_is_a_problem_and_the_node_between_must_not_stop() {
    let proxy = Proxy::new(1);
    let mut cluster = Cluster::prepare_each(3, SHARDS, &[], |own, peers| {
        let reached = |(to, port): (usize, &u16)| match to == own {
            true => *port,
            false => proxy.link(End::Node(own), End::Node(to), *port),
        };
        peers.iter().enumerate().map(reached).collect()
    });
    cluster.nodes.iter_mut().for_each(crate::support::Node::start);
    cluster.wait_ready();
    proxy.block(0, 2);
    proxy.block(2, 0);
    // Neither answer may change because the node between relays.
    crate::support::until("the second node relays", || {
        crate::support::metric(&cluster.nodes[0], "peer_relayed") == 1.0
    });
    says(
        &cluster,
        1,
        "status --wide",
        1,
        "problem: stores 1 and 3 are up but not connected",
    );
    says(&cluster, 1, "may-stop", 1, "would have no majority");
    proxy.heal();
    says(&cluster, 1, "status", 0, "all is well");
}

#[test]
fn a_new_cluster_has_the_newest_version_before_all_founders_have_started() {
    let mut cluster = Cluster::prepare(3, &[]);
    cluster.nodes[..2]
        .iter_mut()
        .for_each(crate::support::Node::start);
    cluster.wait_ready();
    let mut client = cluster.client(0);
    assert_eq!(ask(&mut client, "HSET h a 1"), Reply::Int(1));
    cluster.nodes[2].start();
    says(
        &cluster,
        0,
        "status",
        0,
        &format!(", cluster version {CLUSTER_VERSION_MAX}\n"),
    );
    for (at, node) in cluster.nodes.iter().enumerate() {
        assert_eq!(ask(&mut cluster.client(at), "HLEN h"), Reply::Int(1));
        until("the metric has the version", || {
            metric(node, "cluster_version_number") == f64::from(CLUSTER_VERSION_MAX)
        });
    }
    let status: Value = serde_json::from_str(&ctl(&cluster, 0, "status --json").1).unwrap();
    assert_eq!(status["cluster-version"], CLUSTER_VERSION_MAX);
}

/// Follows docs/operations.md with default settings. While a node is down, one shard gets `QUORATE_MISSED_MB` of writes.
#[test]
#[ignore = "takes minutes, and needs a machine that is not busy"]
fn a_rolling_restart_fails_no_write() {
    const VALUE_BYTES: usize = 10_000;
    let missed_mb: u64 = std::env::var("QUORATE_MISSED_MB").map_or(300, |text| text.parse().unwrap());
    let mut cluster = Cluster::start(3, &[]);
    says(&cluster, 0, "status", 0, "all is well");
    for node in 0..3 {
        let (via, is_over, began) = ((node + 1) % 3, AtomicBool::new(false), Instant::now());
        let mut client = cluster.client(via);
        let writes = std::thread::scope(|scope| {
            let writer = scope.spawn(|| {
                let mut writes = 0;
                while !is_over.load(Ordering::Relaxed) {
                    for key in ["{a}".to_owned(), format!("key:{writes}")] {
                        assert_eq!(ask(&mut client, &format!("SET {key} {writes}")), ok());
                        writes += 1;
                    }
                    std::thread::sleep(Duration::from_millis(20));
                }
                writes
            });
            let _ends_writer = SetOnDrop(&is_over);
            let (code, out, err) = ctl(&cluster, via, &format!("may-stop {} --wait 600", node + 1));
            assert_eq!(code, Some(0), "{out} {err}");
            stop(&mut cluster, node);
            let count = missed_mb * 1_000_000 / VALUE_BYTES as u64;
            let failed = bulk::load(&[cluster.nodes[via].addr()], count, VALUE_BYTES, |n| {
                format!("{{a}}{n}")
            });
            assert_eq!(failed, 0, "writes have failed");
            cluster.nodes[node].start();
            let started = Instant::now();
            while let Err(why) = probe::ready(cluster.nodes[node].http) {
                assert!(started.elapsed() < Duration::from_secs(900), "{why}");
                std::thread::sleep(Duration::from_millis(100));
            }
            println!(
                "node {} is ready {:.1?} after its start",
                node + 1,
                started.elapsed()
            );
            is_over.store(true, Ordering::Relaxed);
            writer.join().unwrap()
        });
        println!(
            "  it missed {missed_mb} MB; {writes} other writes in {:.1?}, none failed",
            began.elapsed()
        );
    }
    says(&cluster, 0, "status", 0, "all is well");
}

/// Ends the writer if the test fails, because its scope waits for it.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn the_metrics_and_the_page_show_each_search_index() {
    let cluster = Cluster::start(3, &[]);
    let client = &mut searching(&cluster);
    assert!(!page(&cluster.nodes[0], "/metrics").contains("quorate_index_documents{"));
    assert_eq!(ask(client, r#"FT.CREATE a"b SCHEMA n NUMERIC"#), ok());
    for (key, value) in (0..20).map(|key| (key, if key < 18 { "1" } else { "none" })) {
        assert_eq!(ask(client, &format!("HSET {key} n {value}")), Reply::Int(1));
    }
    let sum = |name: &str| -> f64 {
        let head = format!(r#"quorate_index_{name}{{index="a\\\"b"}} "#);
        let value = |node| {
            page(node, "/metrics")
                .lines()
                .find_map(|line| line.strip_prefix(&head)?.parse::<f64>().ok())
        };
        cluster.nodes.iter().filter_map(value).sum()
    };
    until("each document is counted once", || {
        (sum("documents"), sum("failures")) == (18.0, 2.0)
    });
    assert!(sum("size_bytes") > 0.0 && sum("filled_ratio") >= 1.0);
    let listed = || http(&cluster.nodes[0], "GET", "/v1/health?rows", "").1["indexes"].take();
    until("the page has the sums", || {
        let index = &listed()[r#"a\"b"#];
        json!([
            index["documents"],
            index["failures"],
            index["slots"],
            index["filled-slots"]
        ]) == json!([18, 2, 16384, 16384])
    });
    assert_eq!(ask(client, r#"FT.DROPINDEX a"b"#), ok());
    until("it is gone", || listed() == json!({}));
}

//! A majority is lost for ever, and the cluster goes on with what is left, by `ctl recover` and by `debug recover`.
//! This is X-15 of `docs/internals/scenarios.md`, on real nodes.

use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::Value;

use crate::support::control::{ctl, shards};
use crate::support::{Cluster, ask, bulk, ok, quorate, until};

const PATIENCE: Duration = Duration::from_secs(60);

/// Repeats the command until it succeeds.
fn retry(cluster: &Cluster, via: usize, words: &str) -> Value {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let (code, out, err) = ctl(cluster, via, words);
        if code == Some(0) {
            return serde_json::from_str(&out).unwrap();
        }
        assert!(Instant::now() < deadline, "{words}: {err}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

fn set_keys(cluster: &Cluster) {
    let mut client = cluster.client(0);
    for n in 0..40 {
        assert_eq!(ask(&mut client, &format!("SET key:{n} {n}")), ok());
    }
}

/// Waits until every key has its value.
fn check_keys(cluster: &Cluster, via: usize) {
    let mut client = cluster.client(via);
    let deadline = Instant::now() + PATIENCE;
    for n in 0..40 {
        while ask(&mut client, &format!("GET key:{n}")) != bulk(&n.to_string()) {
            assert!(Instant::now() < deadline, "key:{n}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

#[test]
fn x_15_two_of_five_are_lost_and_ctl_recovers() {
    let mut cluster = Cluster::start(5, &["--replicas", "3"]);
    cluster.wait_ready();
    set_keys(&cluster);
    // Two stores that hold a shard together. At most one of them holds the controller's shard, too.
    let all = shards(&cluster, 0);
    let lost = [4_usize, 5, 3]
        .into_iter()
        .flat_map(|a| (1..a).map(move |b| [b, a]))
        .find(|[b, a]| {
            let holds =
                |shard: &crate::support::control::Shard, store: usize| shard.stores.contains(&(store as u64));
            *a > 3 && all.iter().any(|shard| holds(shard, *a) && holds(shard, *b))
        })
        .unwrap();
    let via = (0..5).find(|node| !lost.contains(&(node + 1))).unwrap();
    let named = format!("--lost {},{}", lost[0], lost[1]);
    // Until the controller has heard the stores, it refuses for other reasons.
    until("a store is said to be alive", || {
        let (code, out, err) = ctl(&cluster, via, &format!("recover {named}"));
        assert_ne!(code, Some(0), "{out}");
        code == Some(1) && err.contains("is alive")
    });
    for store in lost {
        cluster.nodes[store - 1].kill();
    }
    let said = retry(&cluster, via, &format!("recover {named} --json"));
    assert_eq!(said["done"], false);
    let rows = said["shards"].as_array().unwrap();
    assert!(!rows.is_empty());
    for row in rows {
        assert!(row["committed"].as_u64() <= row["last-index"].as_u64(), "{row}");
        assert!(
            !lost.contains(&(row["store"].as_u64().unwrap() as usize)),
            "{row}"
        );
    }
    let said = retry(&cluster, via, &format!("recover {named} --yes --json"));
    assert_eq!(said["done"], true);
    check_keys(&cluster, via);
    let deadline = Instant::now() + PATIENCE;
    while shards(&cluster, via).iter().any(|shard| {
        let is_lost = |store: &u64| lost.contains(&(*store as usize));
        shard.stores.len() != 3 || shard.stores.iter().any(is_lost)
    }) {
        assert!(Instant::now() < deadline, "replication does not grow");
        std::thread::sleep(Duration::from_millis(200));
    }
    // A lost store that comes back is refused.
    let node = &mut cluster.nodes[lost[0] - 1];
    node.start();
    assert_ne!(node.wait_exit(PATIENCE).code(), Some(0));
    let log = std::fs::read_to_string(node.log()).unwrap();
    assert!(log.contains("was removed"), "{log}");
    check_keys(&cluster, via);
}

#[test]
fn x_15_a_cluster_of_three_goes_on_with_one_directory() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.wait_ready();
    set_keys(&cluster);
    for node in &mut cluster.nodes[1..3] {
        node.kill();
    }
    cluster.nodes[0].signal(Signal::TERM);
    cluster.nodes[0].wait_exit(PATIENCE);
    let recover = |more: &[&str]| {
        let mut command = quorate();
        command
            .args(["debug", "recover", "--json", "--data"])
            .arg(&cluster.nodes[0].data)
            .args(more);
        let output = command.output().unwrap();
        let err = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success(), "{err}");
        serde_json::from_slice::<Value>(&output.stdout).unwrap()
    };
    let said = recover(&[]);
    assert_eq!(said["done"], false);
    assert_eq!(said["shards"].as_array().unwrap().len(), 9, "eight, and shard 0");
    for lost in [&[][..], &["--lost", "2"], &["--lost", "1,2,3"]] {
        let mut command = quorate();
        command
            .args(["debug", "recover", "--yes", "--data"])
            .arg(&cluster.nodes[0].data);
        assert_eq!(
            command.args(lost).output().unwrap().status.code(),
            Some(2),
            "{lost:?}"
        );
    }
    assert_eq!(recover(&["--lost", "2,3", "--yes"])["done"], true);
    assert_eq!(
        recover(&[])["shards"],
        Value::Array(vec![]),
        "all its members are here"
    );
    cluster.nodes[0].start();
    let said = retry(&cluster, 0, "recover --lost 2,3 --json");
    assert_eq!(said["done"], false);
    check_keys(&cluster, 0);
    let said = retry(&cluster, 0, "recover --lost 2,3 --yes --json");
    assert_eq!(said["done"], true);
    // Together they would be a majority of the old members.
    for node in &mut cluster.nodes[1..3] {
        node.start();
    }
    for node in &mut cluster.nodes[1..3] {
        assert_ne!(node.wait_exit(PATIENCE).code(), Some(0));
    }
    let mut client = cluster.client(0);
    assert_eq!(ask(&mut client, "SET more 1"), ok());
    check_keys(&cluster, 0);
    // The cluster serves, with fewer replicas than before.
    let lacks = "8 shards and the controller have 1 of 3 replicas: there are too few stores";
    until(lacks, || ctl(&cluster, 0, "moves").1.contains(lacks));
}

#[test]
fn replicas_on_a_store_that_never_started_or_was_removed_do_not_count() {
    let mut cluster = Cluster::prepare(3, &[]);
    cluster.nodes[..2]
        .iter_mut()
        .for_each(crate::support::Node::start);
    let says = |problem: &str| {
        until(problem, || {
            let (code, out, _) = ctl(&cluster, 0, "status");
            code == Some(1) && out.contains(problem)
        });
    };
    says("problem: 8 shards and the controller have 2 of 3 replicas: store 3 is down\n");
    retry(&cluster, 0, "recover --lost 3 --yes --json");
    says("problem: 8 shards and the controller have 2 of 3 replicas: there are too few stores");
}

//! A growing and a shrinking cluster with fewer stores than wanted replicas. No shard loses replicas by itself, and the
//! shortage is reported everywhere.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::support::control::answered;
use crate::support::http::{http, send};
use crate::support::{Cluster, SHARDS, ask, bulk, ok, until};

/// The schedulers run every second, and for the first time when the controller knows every slot.
const ROUNDS: Duration = Duration::from_secs(6);
const KEYS: u32 = 100;

/// Runs a command that must succeed. Returns standard output and standard error.
fn run_ctl(cluster: &Cluster, words: &str) -> (String, String) {
    let (code, out, err) = answered(cluster, 0, words);
    assert_eq!(code, Some(0), "{words}: {out} {err}");
    (out, err)
}

/// The stores of each shard that the controller knows, including its own.
fn stores_of_shards(cluster: &Cluster) -> Vec<Vec<u64>> {
    let (out, _) = run_ctl(cluster, "shards --json");
    let rows: Vec<Value> = serde_json::from_str(&out).unwrap();
    // Learners do not count.
    let stores = |row: &Value| {
        let numbers = |name: &str| -> Vec<u64> { serde_json::from_value(row[name].clone()).unwrap() };
        let learners = numbers("learners");
        let stores = numbers("stores").into_iter();
        stores.filter(|store| !learners.contains(store)).collect()
    };
    rows.iter().map(stores).collect()
}

/// How many shards have too few replicas, as each node reports it.
fn shortages(cluster: &Cluster) -> Vec<Option<u64>> {
    let nodes = cluster.nodes.iter().filter(|node| node.child.is_some());
    let counted = nodes.map(|node| {
        let counted = http(node, "GET", "/status", "").1["node"]["shards_under_replicated"].as_u64();
        let (_, metrics) = send(node, "GET", "/metrics", "", "");
        let line = format!("\nquorate_cluster_shards_under_replicated {}\n", counted?);
        metrics.contains(&line).then_some(counted?)
    });
    counted.collect()
}

#[test]
fn shards_keep_their_replica_with_two_nodes_and_get_three_with_three() {
    // Unlike `--shards`, this keeps the shards apart and gives the cluster a coordinator from the start.
    let mut cluster = Cluster::alone_by_default(&["--merge-after-s=0"]);
    let first = cluster.nodes[0].addr();
    let mut client = cluster.client(0);
    for n in 0..KEYS {
        assert_eq!(ask(&mut client, &format!("SET key:{n} {n}")), ok());
    }
    cluster.add(&["--join", &first]);
    cluster.wait_ready();
    let all = u64::from(SHARDS) + 2;
    let alone = vec![vec![1]; all as usize];
    let began = Instant::now();
    while began.elapsed() < ROUNDS {
        assert_eq!(stores_of_shards(&cluster), alone);
        std::thread::sleep(Duration::from_millis(100));
    }
    let lacks = format!(
        "{SHARDS} shards, the controller and the coordinator have 1 of 3 replicas: there are too few stores"
    );
    let (out, _) = run_ctl(&cluster, "moves");
    assert!(out.contains(&lacks), "{out}");
    let (_, err) = run_ctl(&cluster, "stores");
    assert!(err.contains(&lacks), "{err}");
    until("both nodes report the shortage", || {
        shortages(&cluster) == [Some(all); 2]
    });

    // The first node still holds every shard, so nothing is lost with the second.
    cluster.nodes[1].kill();
    for n in 0..KEYS {
        assert_eq!(ask(&mut client, &format!("GET key:{n}")), bulk(&n.to_string()));
    }
    cluster.nodes[1].start();
    cluster.add(&["--join", &first]);
    until("every shard has three replicas", || {
        let held = stores_of_shards(&cluster);
        assert!(held.iter().all(|stores| stores.len() != 2), "{held:?}");
        held == vec![vec![1, 2, 3]; all as usize]
    });
    until("no shard is moving", || {
        run_ctl(&cluster, "moves").0 == "every shard is where it is to be\n"
    });
    until("no node reports a shortage", || {
        shortages(&cluster) == [Some(0); 3]
    });

    // A replica on a store that is down does not count.
    cluster.nodes[2].kill();
    until("both others report the shortage", || {
        shortages(&cluster) == [Some(all); 2]
    });
    let lacks =
        format!("{SHARDS} shards, the controller and the coordinator have 2 of 3 replicas: store 3 is down");
    until("it is known to be down", || {
        run_ctl(&cluster, "moves").0.contains(&lacks)
    });
}

#[test]
fn commands_that_take_a_store_away_warn_about_the_shortage() {
    let cluster = Cluster::start(3, &[]);
    until("the controller knows the stores", || {
        let (out, _) = run_ctl(&cluster, "stores --json");
        let rows: Vec<Value> = serde_json::from_str(&out).unwrap();
        rows.iter().filter(|row| row["state"] == "up").count() == 3
    });
    let left = "without store 3, 2 stores are left for 8 shards that are to have 3 replicas each: they get 2 at most, and the \
                failure of one more store stops them";
    let (out, _) = run_ctl(&cluster, "drain 3 --dry-run");
    assert!(
        out.contains(left) && out.ends_with("nothing was changed\n"),
        "{out}"
    );
    let foreseen: Value = serde_json::from_str(&run_ctl(&cluster, "drain 3 --dry-run --json").0).unwrap();
    assert_eq!(
        (&foreseen["service"], &foreseen["warning"]),
        (&json!("active"), &json!(left))
    );

    // The schedulers undo what was placed by hand.
    let (out, err) = run_ctl(&cluster, "replica remove 1 3");
    // On a slow machine they may be faster than `ctl`.
    assert!(out.starts_with("shard 1: done"), "{out}");
    assert!(
        err.contains("the schedulers will give it 3 replicas again within seconds"),
        "{err}"
    );
    until("the schedulers undo it", || {
        stores_of_shards(&cluster).iter().all(|stores| stores.len() == 3)
    });

    // A script gets no question.
    let (out, err) = run_ctl(&cluster, "drain 3");
    assert_eq!(out, "store 3: draining\n");
    assert!(err.contains(left), "{err}");
    let (_, err) = run_ctl(&cluster, "remove 3");
    assert!(err.contains(left), "{err}");
    let lacks = "8 shards and the controller have 2 of 3 replicas: there are too few stores";
    until(lacks, || run_ctl(&cluster, "moves").0.contains(lacks));
    let (_, err) = run_ctl(&cluster, "drain 2 --yes");
    assert!(err.contains("1 store is left for 8 shards"), "{err}");
}

//! Shards of the ordered key spaces `raw` and `txn`, on real nodes. They hold ranges of keys instead of
//! Redis's slots, and are called regions here, as in TiKV. Operators see and change them, and Redis's
//! commands do not see them.

use quorate::client::Reply;
use serde_json::{Value, json};

use crate::support::control::{answered, ctl, done};
use crate::support::http::http;
use crate::support::{Cluster, SHARDS, ask, bulk, metric, ok, until};

/// Waits until the controller lists so many ordered shards.
fn regions(cluster: &Cluster, count: usize) -> Vec<Value> {
    let mut rows: Vec<Value> = Vec::new();
    until("the regions are listed", || {
        rows = serde_json::from_str(&answered(cluster, 0, "shards --json").1).unwrap();
        rows.retain(|row| row.get("key-space").is_some());
        rows.len() == count
    });
    rows
}

#[test]
fn operators_split_and_move_regions_and_redis_sees_none() {
    let mut cluster = Cluster::start(2, &["--replicas", "1", "--schedule", "off", "--workers", "2"]);
    cluster.wait_ready();
    until("raw is split", || {
        ctl(&cluster, 1, "split --key-space raw --key \\xc3\\xa9").0 == Some(0)
    });
    let split = |body: Value| http(&cluster.nodes[0], "POST", "/v1/split", &body.to_string()).0;
    until("txn is split", || {
        split(json!({"key_space": "txn", "key": "m"})) == 200
    });
    assert_eq!(split(json!({"key_space": "txn", "key": r"\q"})), 400);
    assert_eq!(split(json!({"key_space": "other", "key": "m"})), 400);
    let (code, _, why) = ctl(
        &cluster,
        0,
        &format!("split --key-space raw --key {}", "k".repeat(8193)),
    );
    assert!(code == Some(1) && why.contains("1 to 8192 bytes"), "{why}");

    until("a key is put", || {
        ask(&mut cluster.client(0), "RAW PUT ü 1") == ok()
    });
    let right = regions(&cluster, 4).remove(1);
    let held = ["key-space", "start-key", "end-key", "first-slot"].map(|name| &right[name]);
    assert_eq!(json!(held), json!(["raw", r"\xc3\xa9", "", null]));
    let (shard, from) = (&right["shard"], right["leader"].as_u64().unwrap());
    done(&cluster, 0, &format!("replica move {shard} {from} {}", 3 - from));
    cluster.restart();
    cluster.wait_ready();
    assert_eq!(regions(&cluster, 4)[1]["stores"], json!([3 - from]));
    until("the config has the split", || {
        answered(&cluster, 1, "config").1.contains(r#"txn "".."m""#)
    });
    until("all is well", || ctl(&cluster, 1, "status").0 == Some(0));
    until("the node counts them", || {
        metric(&cluster.nodes[1], "cluster_ordered_shards") as u64 == 4
    });

    let mut client = cluster.client(1);
    // Only then does CLUSTER SLOTS have a row for each shard.
    assert_eq!(ask(&mut client, "QUORATE MODE proxy"), ok());
    for (command, count) in [
        ("CLUSTER SLOTS", SHARDS),
        ("QUORATE SHARDS", SHARDS),
        ("QUORATE SHARDS ALL", SHARDS + 4),
    ] {
        until(
            command,
            || matches!(ask(&mut client, command), Reply::Array(rows) if rows.len() == usize::from(count)),
        );
    }
    for (command, reply) in [
        ("SET k v", ok()),
        ("DBSIZE", Reply::Int(1)),
        ("WAIT 0 0", Reply::Int(0)),
        ("FLUSHALL", ok()),
        ("DBSIZE", Reply::Int(0)),
        ("RAW GET ü", bulk("1")),
    ] {
        until(command, || ask(&mut client, command) == reply);
    }
}

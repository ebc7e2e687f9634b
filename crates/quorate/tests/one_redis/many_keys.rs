//! Transactions and scripts on many keys of all shards succeed, in few passes.
//!
//! A coordinator runs them in batches. A *pass* runs a batch on the data fetched so far, and is repeated if
//! it finds that some is missing.

use std::process::Command;
use std::time::Duration;

use super::{PATIENT, expect, open};
use crate::queues::Line;
use crate::support::{Cluster, metric, run_to_end, until};

/// A node with default settings. An unoptimized one is some ten times slower, and so gets longer timeouts.
fn start() -> Cluster {
    let patient = [PATIENT, &["--script-timeout-ms", "50000"]].concat();
    Cluster::alone_with(if cfg!(debug_assertions) { &patient[..] } else { &[] })
}

/// Sends a command for each number below `count`, which takes the place of `#`. Returns the replies.
fn each(line: &mut Line, count: usize, command: &str) -> Vec<String> {
    for nth in 0..count {
        line.send(&command.replace('#', &nth.to_string()));
    }
    (0..count).map(|_| line.read()).collect()
}

fn transaction(line: &mut Line, count: usize, command: &str) -> String {
    expect(line, "MULTI", "+OK");
    each(line, count, command);
    line.send("EXEC").read()
}

/// Checks the passes of the node's `batches` batches so far, once its metrics show them.
fn expect_passes(cluster: &Cluster, batches: f64, passes_max: f64) {
    let node = &cluster.nodes[0];
    until("the batches are counted", || {
        metric(node, "store_batches_committed_total") >= batches
    });
    let passes = metric(node, "store_batch_passes_total");
    assert!(passes <= passes_max, "{passes} passes");
}

#[test]
fn many_large_collections_are_read_at_once() {
    let cluster = start();
    let (line, value) = (&mut open(&cluster, 0), "v".repeat(6000));
    // Otherwise the coordinator would run these pipelines, and their passes would count.
    expect(line, "QUORATE ORDER slot", "+OK");
    each(line, 1100, &format!("HSET hash# field {value}"));
    each(line, 300, &format!("RPUSH list#{}", " e".repeat(200)));
    assert!(transaction(line, 1100, "HGETALL hash#") == vec![format!("field {value}"); 1100].join(" "));
    assert_eq!(
        transaction(line, 300, "LRANGE list# 0 9"),
        vec!["e"; 3000].join(" ")
    );
    let sum = "local n = 0 for i = 0, 199 do n = n + #redis.call('hgetall', 'hash' .. i)[2] end return n";
    expect(line, &format!("EVAL \"{sum}\" 2 a b"), ":1200000");
    expect_passes(&cluster, 4.0, 25.0);
}

#[test]
fn a_script_follows_a_long_chain_of_keys() {
    let cluster = start();
    let line = &mut open(&cluster, 0);
    let links = String::from_iter((0..1100).map(|at| format!(" key{at} key{}", at + 1)));
    expect(line, &format!("MSET{links}"), "+OK");
    let follow = "local key = 'key0' for i = 1, 1100 do key = redis.call('get', key) end return key";
    expect(line, &format!("EVAL \"{follow}\" 2 a b"), "key1100");
    expect_passes(&cluster, 3.0, 100.0);
}

#[test]
#[ignore = "needs Node with BullMQ"]
fn bullmq_lists_and_removes_a_thousand_large_jobs() {
    let cluster = start();
    open(&cluster, 0);
    let mut command = Command::new("node");
    command.arg(format!(
        "{}/tests/scripts/large_jobs.js",
        env!("CARGO_MANIFEST_DIR")
    ));
    command.arg(cluster.nodes[0].addr());
    let (code, said) = run_to_end(command, Duration::from_secs(120));
    assert_eq!(code, Some(0), "{said}");
}

//! A node notices that files of its Raft log are gone, and does not vote as if it had never written them.

use std::fs;
use std::path::PathBuf;

use quorate_storage::ShardId;
use quorate_storage::log::vouched;
use quorate_store::worker_of;
use serde_json::Value;

use crate::support::control::{done, shards};
use crate::support::{Cluster, Node, PATIENCE, ask, bulk, files_under, ok, quorate, run_to_end, until};

const WORKERS: usize = 2;

fn log_files(node: &Node, part_of_name: &str) -> Vec<PathBuf> {
    let mut files = files_under(&node.data.join("log"));
    files.retain(|path| path.file_name().unwrap().to_str().unwrap().contains(part_of_name));
    files.sort();
    files
}

/// The shards whose quarantine is recorded in the engine of a stopped node.
fn marked(node: &Node) -> Vec<u64> {
    let output = quorate()
        .args(["debug", "shards", "--json", "--data"])
        .arg(&node.data)
        .output()
        .unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let rows = report["shards"].as_array().unwrap().iter();
    let rows = rows.filter(|row| row["remarks"].to_string().contains("being rebuilt"));
    rows.map(|row| row["shard"].as_u64().unwrap()).collect()
}

/// A replica that a split has just made may have no log records yet, so only the missing files show the loss. Once the
/// node has replaced them, only its engine does.
#[test]
fn the_loss_of_one_workers_log_is_recorded_and_loses_no_write() {
    let mut cluster = Cluster::start(3, &["--workers", &WORKERS.to_string(), "--schedule=off"]);
    // The slot of `k` is 7629.
    done(&cluster, 0, "split 4 --slot 7000");
    let child = || {
        shards(&cluster, 0)
            .into_iter()
            .find(|shard| *shard.slots.start() == 7000)
    };
    until("the shard is split", || child().is_some());
    let child = child().unwrap().id;
    let worker = worker_of(ShardId(child), WORKERS);
    cluster.nodes[2].kill();
    until("two nodes have the write", || {
        ask(&mut cluster.client(0), "SET k new") == ok()
    });
    cluster.nodes[0].kill();
    cluster.nodes[1].kill();

    let mut hit = Vec::from_iter((0..=8).chain([child]));
    hit.retain(|shard| worker_of(ShardId(*shard), WORKERS) == worker);
    let (node, segments) = (&mut cluster.nodes[1], format!(".{worker}of{WORKERS}.raft-"));
    log_files(node, &segments)
        .iter()
        .for_each(|path| fs::remove_file(path).unwrap());
    node.start();
    until("the log is replaced", || !log_files(node, &segments).is_empty());
    node.kill();
    assert_eq!(marked(node), hit);

    cluster.nodes.iter_mut().rev().for_each(Node::start);
    cluster.wait_ready();
    until("the write is read", || {
        ask(&mut cluster.client(2), "GET k") == bulk("new")
    });
}

#[test]
fn a_node_that_lacks_a_segment_names_it_and_starts_when_it_is_back() {
    let mut cluster = Cluster::alone_with(&["--workers=1", "--log-segment-bytes=1MiB"]);
    let (mut client, value) = (cluster.client(0), "v".repeat(100_000));
    for key in 0..25 {
        assert_eq!(ask(&mut client, &format!("SET {key} {value}")), ok());
    }
    let node = &mut cluster.nodes[0];
    node.kill();
    let mut segments = log_files(node, "raft-");
    segments.retain(|path| !vouched(&fs::read(path).unwrap()).is_empty());
    assert!(segments.len() >= 2, "{segments:?}");
    for path in segments {
        let away = path.with_extension("away");
        fs::rename(&path, &away).unwrap();
        let (code, said) = run_to_end(node.command(), PATIENCE);
        let expected = format!("{}: is missing", path.file_name().unwrap().display());
        assert!(code == Some(1) && said.contains(&expected), "{code:?}: {said}");
        fs::rename(&away, &path).unwrap();
    }
    node.start();
    cluster.wait_ready();
    assert_eq!(ask(&mut cluster.client(0), "GET 24"), bulk(&value));
}

//! A node notices that files of its directory are gone, cut short or corrupt, and does not vote as if it had never written them.

use std::fs;
use std::net::TcpStream;
use std::ops::Range;
use std::path::{Path, PathBuf};

use quorate_random::Rng;
use quorate_storage::ShardId;
use quorate_storage::log::{vouched, vouched_frames};
use quorate_store::worker_of;
use rustix::process::Signal;
use serde_json::Value;

use crate::support::control::{done, shards};
use crate::support::{Cluster, Node, PATIENCE, ask, bulk, files_under, ok, page, quorate, run_to_end, until};

const WORKERS: usize = 2;

fn log_files(node: &Node, part_of_name: &str) -> Vec<PathBuf> {
    let mut files = files_under(&node.data.join("log"));
    files.retain(|path| path.file_name().unwrap().to_str().unwrap().contains(part_of_name));
    files.sort();
    files
}

/// What `debug shards` says of each replica of a stopped node.
fn replicas(node: &Node) -> Vec<Value> {
    let output = quorate()
        .args(["debug", "shards", "--json", "--data"])
        .arg(&node.data)
        .output()
        .unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    report["shards"].as_array().unwrap().clone()
}

/// The shards whose quarantine is recorded in the log or the engine of a stopped node.
fn marked(node: &Node) -> Vec<u64> {
    let rows = replicas(node).into_iter();
    let is_marked = |remarks: String| remarks.contains("quarantined") || remarks.contains("being rebuilt");
    let rows = rows.filter(|row| is_marked(row["remarks"].to_string()));
    rows.map(|row| row["shard"].as_u64().unwrap()).collect()
}

/// The id of the shard that a split makes at this slot.
fn await_shard_at(cluster: &Cluster, slot: u16) -> u64 {
    let child = || {
        shards(cluster, 0)
            .into_iter()
            .find(|shard| *shard.slots.start() == slot)
    };
    until("the shard is split", || child().is_some());
    child().unwrap().id
}

/// A replica that a split has just made may have no log records yet, so only the missing files show the loss. Once the
/// node has replaced them, the new log must show it.
#[test]
fn the_loss_of_one_workers_log_is_recorded_and_loses_no_write() {
    let mut cluster = Cluster::start(3, &["--workers", &WORKERS.to_string(), "--schedule=off"]);
    // The slot of `k` is 7629.
    done(&cluster, 0, "split 4 --slot 7000");
    let child = await_shard_at(&cluster, 7000);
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
    until("the log is replaced", || {
        !log_files(node, &segments).is_empty() && log_files(node, "draft.").is_empty()
    });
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

fn copy_folder(from: &Path, to: &Path) {
    fs::remove_dir_all(to).ok();
    for path in files_under(from) {
        let copy = to.join(path.strip_prefix(from).unwrap());
        fs::create_dir_all(copy.parent().unwrap()).unwrap();
        fs::copy(path, copy).unwrap();
    }
}

fn flip_bit(content: &mut [u8], bytes: Range<u64>, rng: &mut Rng) {
    content[rng.range(bytes.start, bytes.end - 1) as usize] ^= 1 << rng.below(8);
}

/// Flips a bit in the header of each synced frame that has records of a shard, which erases the shard from the log.
fn flip_frames(node: &Node, shard: u64, rng: &mut Rng) {
    for path in log_files(node, "raft-") {
        let mut content = fs::read(&path).unwrap();
        for frame in vouched_frames(&content) {
            if frame.shards.contains(&ShardId(shard)) {
                flip_bit(&mut content, frame.header, rng);
            }
        }
        fs::write(&path, content).unwrap();
    }
}

/// Removes or cuts some files of a stopped node, or flips bits in them, mostly in its logs. `young` is a shard that the
/// cluster did not begin with. Returns what it did.
fn damage(node: &Node, young: u64, rng: &mut Rng) -> Vec<String> {
    let mut done = Vec::new();
    if rng.one_in(4) {
        flip_frames(node, young, rng);
        done.push(format!("flipped a bit in each frame of shard {young}"));
    }
    if rng.one_in(4) {
        fs::remove_dir_all(node.data.join("engine")).unwrap();
        done.push("removed the engine".to_owned());
    }
    for _ in 0..rng.range(u64::from(done.is_empty()), 2) {
        let folder = node.data.join(rng.pick(&["log", "log", "log", "engine", ""]));
        let files = if folder.exists() {
            files_under(&folder)
        } else {
            Vec::new()
        };
        if files.is_empty() {
            continue;
        }
        let path = rng.pick(&files);
        let mut content = fs::read(path).unwrap();
        // Most of a segment is unused, so it is hit among its records.
        let records = vouched(&content);
        match rng.below(9) {
            0 if folder != node.data => {
                fs::remove_dir_all(&folder).unwrap();
                done.push(format!("removed {}", folder.display()));
            }
            0..=2 => {
                fs::remove_file(path).unwrap();
                done.push(format!("removed {}", path.display()));
            }
            3..=5 if !content.is_empty() => {
                // A flip in a segment's last frames looks like a torn write, so one without others is hit in its header.
                let is_segment = path.extension().is_some_and(|extension| extension == "log");
                let bytes = match records.is_empty() {
                    true if is_segment => 0..content.len().min(1024) as u64,
                    true => 0..content.len() as u64,
                    false => records,
                };
                flip_bit(&mut content, bytes, rng);
                fs::write(path, content).unwrap();
                done.push(format!("flipped a bit of {}", path.display()));
            }
            _ => {
                let len = match records.is_empty() {
                    true => rng.range(0, content.len() as u64),
                    false => rng.range(records.start, records.end),
                };
                fs::write(path, &content[..len as usize]).unwrap();
                done.push(format!("cut {} to {len} bytes", path.display()));
            }
        }
    }
    done
}

/// For each replica of a stopped node that would vote at its next start: its shard, and the index of its last entry.
fn voters(node: &Node) -> Vec<(u64, u64)> {
    let rows = replicas(node).into_iter();
    let rows = rows.filter(|row| row["remarks"].as_array().unwrap().is_empty());
    rows.map(|row| {
        (
            row["shard"].as_u64().unwrap(),
            row["log"]["last"].as_u64().unwrap(),
        )
    })
    .collect()
}

/// The node is started without its peers, so that they cannot make up for what it has lost.
#[test]
fn a_node_with_randomly_damaged_files_loses_nothing_or_quarantines_or_refuses_to_start() {
    let flags = ["--workers=2", "--schedule=off", "--log-segment-bytes=1MiB"];
    let mut cluster = Cluster::start(3, &flags);
    // A replica that comes from a split is one that the node's flags do not bring back.
    done(&cluster, 0, "split 4 --slot 7000");
    let young = await_shard_at(&cluster, 7000);
    cluster.nodes[2].kill();
    let value = "v".repeat(50_000);
    for key in 0..60 {
        if key == 30 {
            // A node that is stopped writes tables.
            cluster.nodes[1].signal(Signal::TERM);
            cluster.nodes[1].wait_exit(PATIENCE);
            cluster.nodes[1].start();
        }
        until("two nodes have the write", || {
            ask(&mut cluster.client(0), &format!("SET {key} {value}")) == ok()
        });
    }
    cluster.nodes[0].kill();
    let node = &mut cluster.nodes[1];
    node.kill();
    let whole = node.data.with_extension("whole");
    copy_folder(&node.data, &whole);
    let before = voters(node);
    assert_eq!(before.len(), replicas(node).len());

    let (mut refusals, mut quarantines, mut unharmed) = (0, 0, 0);
    for seed in 0..quorate_testing::effort(40, 500) {
        copy_folder(&whole, &node.data);
        let done = damage(node, young, &mut Rng::new(seed));
        node.start();
        let mut exit = None;
        until("the node serves or exits", || {
            exit = node.child.as_mut().unwrap().try_wait().unwrap();
            exit.is_some() || TcpStream::connect(node.addr()).is_ok()
        });
        if let Some(exit) = exit {
            assert_eq!(exit.code(), Some(1), "seed {seed}: {done:?}");
            node.child = None;
            refusals += 1;
            continue;
        }
        page(node, "/status");
        node.kill();
        let (after, held) = (voters(node), replicas(node));
        for voter in &before {
            let row = held.iter().find(|row| row["shard"] == voter.0);
            // Without the engine, only a hard state says which replica the node had.
            let is_known = row.is_some_and(|row| !row["state"].is_null() || row["log"]["term"] != 0);
            let is_quarantined = is_known && after.iter().all(|other| other.0 != voter.0);
            assert!(
                after.contains(voter) || is_quarantined,
                "seed {seed}: {done:?}: {voter:?} is now {row:?}"
            );
        }
        quarantines += u32::from(after != before);
        unharmed += u32::from(after == before);
    }
    assert!(
        refusals > 0 && quarantines > 0 && unharmed > 0,
        "{refusals}, {quarantines}, {unharmed}"
    );
}

#[test]
fn a_node_that_has_lost_its_engine_and_a_log_does_not_start() {
    let mut cluster = Cluster::start(3, &["--workers", &WORKERS.to_string()]);
    let node = &mut cluster.nodes[1];
    node.kill();
    fs::remove_dir_all(node.data.join("engine")).unwrap();
    for path in log_files(node, &format!(".0of{WORKERS}.")) {
        fs::remove_file(path).unwrap();
    }
    // The first attempt must not leave files that satisfy the second.
    for _ in 0..2 {
        let (code, said) = run_to_end(node.command(), PATIENCE);
        assert!(
            code == Some(1) && said.contains("cannot tell which replicas it had"),
            "{code:?}: {said}"
        );
    }
}

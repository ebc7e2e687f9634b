//! Clients notice neither planned stops nor changes of the leader.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use quorate::client::{Reply, resp};
use rustix::process::Signal;

use crate::support::tokens::{Load, Reader, judge, shard_of_slot};
use crate::support::{Cluster, ask, ok};

const PATIENCE: Duration = Duration::from_secs(60);

/// Error replies. A closed connection is not counted.
fn refusals(errors: BTreeMap<String, u64>) -> BTreeMap<String, u64> {
    let codes = ["NOTAPPLIED", "UNKNOWN", "CLUSTERDOWN", "ERR"];
    let is_reply = |error: &str| codes.iter().any(|code| error.starts_with(code));
    errors.into_iter().filter(|(error, _)| is_reply(error)).collect()
}

#[test]
fn no_client_is_refused_while_nodes_are_restarted_one_by_one() {
    let mut cluster = Cluster::start(3, &[]);
    let addrs = cluster.addrs();
    let load = Load::paced(&addrs, 16, 8, Duration::ZERO);
    load.wait_progress(20, PATIENCE);
    for _ in 0..2 {
        for node in 0..3 {
            cluster.nodes[node].signal(Signal::TERM);
            let status = cluster.nodes[node].wait_exit(PATIENCE);
            assert_eq!(status.code(), Some(0), "node {}", node + 1);
            load.wait_progress(10, PATIENCE);
            cluster.nodes[node].start();
            cluster.wait_ready();
            load.wait_progress(10, PATIENCE);
        }
    }
    let refused = refusals(load.errors());
    let mut reader = Reader::new(&addrs);
    judge(&load.finish(), |key| reader.read(key)).check();
    assert_eq!(refused, BTreeMap::new());
}

/// A client would take an unexpected message for the answer to its next command.
#[test]
fn a_node_that_stops_sends_nothing_to_idle_clients() {
    let mut cluster = Cluster::start(3, &[]);
    let addr = cluster.nodes[0].addr();
    let mut idle: Vec<TcpStream> = (0..20).map(|_| TcpStream::connect(&addr).unwrap()).collect();
    // This client has asked for much and reads nothing, so the node takes as long to stop as it may.
    let value = "v".repeat(1 << 20);
    let set = cluster.client(1).command(&[b"SET", b"k", value.as_bytes()]);
    assert_eq!(set.unwrap(), ok());
    let mut greedy = TcpStream::connect(&addr).unwrap();
    greedy.write_all("GET k\r\n".repeat(64).as_bytes()).unwrap();
    greedy.read_exact(&mut [0]).unwrap();
    cluster.nodes[0].signal(Signal::TERM);
    let deadline = Instant::now() + PATIENCE;
    while let Ok(stream) = TcpStream::connect(&addr) {
        idle.push(stream);
        assert!(Instant::now() < deadline, "the port is never closed");
        std::thread::sleep(Duration::from_millis(1));
    }
    for (at, mut stream) in idle.into_iter().enumerate() {
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut said = Vec::new();
        let end = stream.read_to_end(&mut said);
        assert_eq!(String::from_utf8_lossy(&said), "", "connection {at}: {end:?}");
    }
    assert_eq!(cluster.nodes[0].wait_exit(PATIENCE).code(), Some(0));
}

/// A script holds up the shard for longer than all steps of a stop may take.
#[test]
fn a_node_that_stops_finishes_a_slow_write() {
    let mut cluster = Cluster::alone_with(&["--script-timeout-ms", "9000"]);
    let mut stream = TcpStream::connect(cluster.nodes[0].addr()).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream
        .write_all(b"PING\r\nEVAL \"while true do end\" 1 k\r\nSET k v\r\n")
        .unwrap();
    stream.read_exact(&mut [0; 7]).unwrap();
    cluster.nodes[0].signal(Signal::TERM);
    let mut said = String::new();
    stream.read_to_string(&mut said).unwrap();
    assert!(
        said.ends_with("\r\n+OK\r\n") && !said.contains("shutting down"),
        "{said}"
    );
    assert_eq!(cluster.nodes[0].wait_exit(PATIENCE).code(), Some(0));
}

/// Sends many writes to one key at once, and returns their replies.
const WRITES: usize = 1000;

fn pipeline(stream: &mut TcpStream, write: impl Fn(usize) -> [String; 3]) -> Vec<Reply> {
    let mut bytes = Vec::new();
    for n in 0..WRITES {
        resp::encode(&mut bytes, &write(n).each_ref().map(|word| word.as_bytes()));
    }
    let mut writer = stream.try_clone().unwrap();
    let sending = std::thread::spawn(move || writer.write_all(&bytes).unwrap());
    let (mut replies, mut buffer, mut chunk) = (Vec::new(), Vec::new(), vec![0; 1 << 16]);
    while replies.len() < WRITES {
        while let Some((reply, length)) = resp::decode(&buffer).unwrap() {
            buffer.drain(..length);
            replies.push(reply);
        }
        if replies.len() < WRITES {
            let n = stream.read(&mut chunk).unwrap();
            assert!(n > 0, "closed after {} replies", replies.len());
            buffer.extend_from_slice(&chunk[..n]);
        }
    }
    sending.join().unwrap();
    replies
}

#[test]
fn every_command_of_a_pipeline_is_answered_while_the_leader_changes() {
    let cluster = Cluster::start(3, &[]);
    let slot = quorate::client::slots::slot_of(b"one");
    let shard = shard_of_slot(slot) + 1;
    let mut streams: Vec<TcpStream> = cluster
        .nodes
        .iter()
        .map(|node| TcpStream::connect(node.addr()).unwrap())
        .collect();
    for stream in &streams {
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
    }
    let mut changes = 0;
    // A transfer is refused while its target lags behind, and how often that is depends on the machine.
    for round in 0..300 {
        if round >= 30 && changes > 10 {
            break;
        }
        let leader = cluster.wait_leader_of(slot);
        let (to, via) = ((leader + 1) % 3, (leader + 2) % 3);
        let mut operator = cluster.client(leader);
        let change = std::thread::spawn(move || {
            std::thread::sleep(Duration::from_millis(round as u64 % 10));
            ask(&mut operator, &format!("QUORATE TRANSFER {shard} {}", to + 1))
        });
        let replies = pipeline(&mut streams[via], |_| {
            ["SET".into(), "one".into(), format!("{round:02048}")]
        });
        changes += usize::from(change.join().unwrap() == ok());
        let refused: Vec<&Reply> = replies.iter().filter(|reply| **reply != ok()).collect();
        assert!(
            refused.is_empty(),
            "round {round}: {} refused, first {:?}",
            refused.len(),
            refused[0]
        );
    }
    assert!(changes > 10, "{changes} changes of leader in 300 rounds");
}

/// Writes that were not proposed cannot run after later ones, so they are reported as not applied. No write stays
/// unknown.
#[test]
fn when_the_leader_dies_a_pipeline_has_no_unknown_writes() {
    let mut cluster = Cluster::start(3, &[]);
    let mut refused = 0;
    for round in 0..6 {
        let key = format!("one-{round}");
        let leader = cluster.wait_leader_of(quorate::client::slots::slot_of(key.as_bytes()));
        let via = (leader + 1) % 3;
        let mut stream = TcpStream::connect(cluster.nodes[via].addr()).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let asking = std::thread::spawn({
            let key = key.clone();
            move || pipeline(&mut stream, |n| ["APPEND".into(), key.clone(), format!("{n},")])
        });
        std::thread::sleep(Duration::from_millis(5 + 5 * round));
        cluster.nodes[leader].kill();
        let mut wanted = String::new();
        for (n, reply) in asking.join().unwrap().into_iter().enumerate() {
            match reply {
                Reply::Int(length) => {
                    wanted += &format!("{n},");
                    assert_eq!(length as usize, wanted.len(), "{key}, write {n}");
                }
                Reply::Error(text) if text.starts_with("NOTAPPLIED ") => refused += 1,
                other => panic!("{key}, write {n}: {other:?}"),
            }
        }
        let found = ask(&mut cluster.client(via), &format!("GET {key}"));
        assert_eq!(found, crate::support::bulk(&wanted));
        cluster.nodes[leader].start();
        cluster.wait_ready();
    }
    println!("{refused} of {} writes were refused", 6 * WRITES);
}

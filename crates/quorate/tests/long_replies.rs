//! Replies of whole collections that are far longer than a node's buffer for them.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use quorate::client::slots::slot_of;
use quorate::client::{Client, Reply};

use crate::support::control::{done, shards};
use crate::support::{Cluster, ask, ok, until};

const PATIENCE: Duration = Duration::from_secs(60);
/// Elements of the list, and bytes of each.
const COUNT: usize = 800;
const BYTES: usize = 200_000;
/// Leaders change only when a test says so. A store whose sync outlasts an election timeout would hand its shards over.
const FLAGS: [&str; 3] = [
    "--election-ticks=60",
    "--request-timeout-ms=50000",
    "--schedule=off",
];

fn fill(client: &mut Client, count: usize) {
    let element = vec![b'e'; BYTES];
    for n in 0..count {
        let wanted = Reply::Int(n as i64 + 1);
        assert_eq!(client.command(&[b"RPUSH", b"list", &element]).unwrap(), wanted);
    }
}

fn ask_all(cluster: &Cluster, node: usize) -> TcpStream {
    let mut stream = TcpStream::connect(cluster.nodes[node].addr()).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(b"LRANGE list 0 -1\r\nPING\r\n").unwrap();
    stream
}

#[test]
fn a_long_reply_is_that_of_one_moment_and_takes_little_memory() {
    let mut cluster = Cluster::start(3, &FLAGS);
    let leader = cluster.wait_leader_of(slot_of(b"list"));
    let mut client = Client::connect(&cluster.nodes[leader].addr(), PATIENCE).unwrap();
    fill(&mut client, COUNT);
    let element = [format!("${BYTES}\r\n").as_bytes(), &[b'e'; BYTES], b"\r\n"].concat();

    for node in [leader, (leader + 1) % 3] {
        let before: Vec<u64> = cluster.nodes.iter().map(|node| node.memory("VmHWM")).collect();
        let mut stream = ask_all(&cluster, node);
        let mut head = [0; 6];
        stream.read_exact(&mut head).unwrap();
        assert_eq!(&head, format!("*{COUNT}\r\n").as_bytes());
        // What happens from now on is not in the reply.
        assert_eq!(ask(&mut client, "RENAME list list"), ok());
        assert_eq!(ask(&mut client, "LSET list 700 other"), ok());
        let mut got = vec![0; element.len()];
        for n in 0..COUNT {
            stream.read_exact(&mut got).unwrap();
            assert!(got == element, "element {n}");
        }
        let mut pong = [0; 7];
        stream.read_exact(&mut pong).unwrap();
        assert_eq!(&pong, b"+PONG\r\n");
        let set = client
            .command(&[b"LSET", b"list", b"700", &[b'e'; BYTES]])
            .unwrap();
        assert_eq!(set, ok());
        for (node, before) in cluster.nodes.iter().zip(before) {
            let more = node.memory("VmHWM").saturating_sub(before) >> 20;
            assert!(more < (COUNT * BYTES / 4 * 3) as u64 >> 20, "{more} MiB");
        }
    }

    // Nobody can send the rest when the leader is gone, and the client must not take another reply for it.
    let leader = cluster.wait_leader_of(slot_of(b"list"));
    let mut stream = ask_all(&cluster, (leader + 1) % 3);
    let mut some = vec![0; 3 * element.len()];
    stream.read_exact(&mut some).unwrap();
    cluster.nodes[leader].kill();
    let mut rest = Vec::new();
    let ended = stream.read_to_end(&mut rest);
    assert!(ended.is_ok(), "{ended:?}");
    assert!(
        some.len() + rest.len() < COUNT * element.len(),
        "the client had it all before the leader was killed"
    );
    assert!(!rest.ends_with(b"+PONG\r\n"));
}

#[test]
fn a_long_reply_outlasts_a_leadership_transfer_and_a_split() {
    const COUNT: usize = 150;
    let (cluster, slot) = (Cluster::start(3, &FLAGS), slot_of(b"list"));
    let leader = cluster.wait_leader_of(slot);
    fill(&mut cluster.client(leader), COUNT);
    let streams = [0, 1, 2].map(|node| ask_all(&cluster, node));
    for stream in &streams {
        assert_eq!(stream.peek(&mut [0]).unwrap(), 1);
    }

    let all = shards(&cluster, 0);
    let shard = all.iter().find(|shard| shard.slots.contains(&slot)).unwrap().id;
    let next = cluster.nodes[(leader + 1) % 3].id;
    until("another node leads", || {
        done(&cluster, 0, &format!("transfer {shard} {next}"));
        cluster.wait_leader_of(slot) != leader
    });
    done(&cluster, 0, &format!("split {shard} --slot {slot}"));

    let element = format!("${BYTES}\r\n{}\r\n", "e".repeat(BYTES));
    let wanted = format!("*{COUNT}\r\n{}+PONG\r\n", element.repeat(COUNT));
    for (node, mut stream) in streams.into_iter().enumerate() {
        let mut got = vec![0; wanted.len()];
        stream.read_exact(&mut got).unwrap();
        assert!(got == wanted.as_bytes(), "through node {node}");
    }
}

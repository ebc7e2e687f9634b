//! Many clients that each ask for much memory cannot take a node far beyond `clients_bytes_max`.
//!
//! Each test prints by how much the node's resident memory has grown at its peak.

use std::io::{BufReader, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use quorate::client::slots::slot_of;
use quorate_testing::resp::{Reply, encode};

use crate::support::Cluster;

const LIMIT_MIB: u64 = 128;
const PATIENCE: Duration = Duration::from_secs(300);
const REFUSED: &[u8] = b"-NOTAPPLIED the node has too little memory";

struct Connection(BufReader<TcpStream>);

impl Connection {
    fn send(&mut self, bytes: &[u8]) {
        self.0.get_mut().write_all(bytes).unwrap();
    }

    fn reply(&mut self) -> Vec<u8> {
        Reply::read(&mut self.0).into_bytes()
    }

    fn ask(&mut self, words: &[&[u8]]) -> Vec<u8> {
        self.send(&encode(words));
        self.reply()
    }
}

/// A cluster in which the key `k` has 1 MiB.
struct Scene {
    cluster: Cluster,
    /// The node to which clients connect. If there are several, it does not lead the shard of `k`.
    node: usize,
    idle_bytes: Vec<u64>,
    value_reply: Vec<u8>,
}

impl Scene {
    fn new(nodes: usize, workers: usize) -> Self {
        let (limit, workers) = (
            format!("--clients-bytes-max={LIMIT_MIB}MiB"),
            format!("--workers={workers}"),
        );
        let args = [
            &limit,
            &workers,
            "--request-timeout-ms=100000",
            "--election-ticks=60",
            "--schedule=off",
        ];
        let cluster = match nodes {
            1 => Cluster::alone_with(&args),
            _ => Cluster::start(3, &args),
        };
        let value = vec![b'v'; 1 << 20];
        let mut scene = Self {
            node: (cluster.wait_leader_of(slot_of(b"k")) + 1) % nodes,
            cluster,
            idle_bytes: Vec::new(),
            value_reply: [b"$1048576\r\n", &value[..], b"\r\n"].concat(),
        };
        assert_eq!(scene.connect().ask(&[b"SET", b"k", &value]), b"+OK\r\n");
        scene.idle_bytes = scene
            .cluster
            .nodes
            .iter()
            .map(|node| node.memory("VmRSS"))
            .collect();
        scene
    }

    fn connect(&self) -> Connection {
        let stream = TcpStream::connect(self.cluster.nodes[self.node].addr()).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.set_write_timeout(Some(PATIENCE)).unwrap();
        Connection(BufReader::new(stream))
    }

    /// Runs so many clients at once. Then, while they are still connected, checks that another client is served, and that
    /// the memory has stayed within bounds.
    fn run(&self, name: &str, clients: usize, client: impl Fn(&mut Connection) + Sync) {
        let mut connections = Vec::from_iter((0..clients).map(|_| self.connect()));
        std::thread::scope(|scope| {
            for connection in &mut connections {
                scope.spawn(|| client(connection));
            }
        });
        let mut other = self.connect();
        assert_eq!(other.ask(&[b"SET", b"other", b"1"]), b"+OK\r\n");
        assert!(other.ask(&[b"GET", b"k"]) == self.value_reply);
        // Each read of a pipeline queues behind those of the other clients, whose sockets therefore fill meanwhile.
        other.send(&encode(&[b"GET", b"k"]).repeat(6));
        (0..6).for_each(|_| assert!(other.reply() == self.value_reply));
        let nodes = self.cluster.nodes.iter().zip(&self.idle_bytes);
        let grown =
            Vec::from_iter(nodes.map(|(node, idle)| node.memory("VmHWM").saturating_sub(*idle) >> 20));
        println!("{name}, {clients} clients: {grown:?} MiB more than idle");
        assert!(
            grown.iter().all(|mib| *mib <= LIMIT_MIB * 3 / 2),
            "{name}: {grown:?} MiB"
        );
    }

    fn unread_replies(&self, clients: usize, reads_from: &str) {
        self.run(
            &format!("unread replies of the {reads_from}"),
            clients,
            |client| {
                assert_eq!(
                    client.ask(&[b"QUORATE", b"READS", reads_from.as_bytes()]),
                    b"+OK\r\n"
                );
                client.send(&encode(&[b"GET", b"k"]).repeat(50));
            },
        );
    }

    fn open_transactions(&self, clients: usize, commands: usize) {
        let thousand = encode(&[b"SET", b"a", b"b"]).repeat(1000);
        self.run("open transactions", clients, |client| {
            assert_eq!(client.ask(&[b"MULTI"]), b"+OK\r\n");
            (0..commands / 1000).for_each(|_| client.send(&thousand));
            let errors = Vec::from_iter(
                (0..commands)
                    .map(|_| client.reply())
                    .filter(|reply| reply != b"+QUEUED\r\n"),
            );
            if let Some(error) = errors.first() {
                assert!(error.starts_with(REFUSED), "{}", error.escape_ascii());
                assert!(client.ask(&[b"EXEC"]).starts_with(b"-EXECABORT"));
            }
        });
    }
}

#[test]
fn unread_replies_stay_within_the_limit() {
    Scene::new(1, 2).unread_replies(120, "leader");
}

#[test]
#[ignore = "long"]
fn unread_replies_to_writes_stay_within_the_limit() {
    Scene::new(1, 1).run("unread replies to writes", 500, |client| {
        client.send(&encode(&[b"GETEX", b"k", b"PERSIST"]).repeat(50));
    });
}

#[test]
fn open_transactions_stay_within_the_limit() {
    Scene::new(1, 2).open_transactions(20, 35_000);
}

#[test]
fn clients_that_read_get_all_their_replies_although_those_exceed_the_limit() {
    let scene = Scene::new(3, 2);
    scene.run("forwarded replies", 100, |client| {
        client.send(&encode(&[b"GET", b"k"]).repeat(4));
        (0..4).for_each(|_| assert!(client.reply() == scene.value_reply));
    });
}

#[test]
fn subscribers_that_read_nothing_give_way_to_a_large_command() {
    let scene = Scene::new(1, 2);
    let mut subscribers = Vec::from_iter((0..8).map(|_| scene.connect()));
    for subscriber in &mut subscribers {
        subscriber.ask(&[b"SUBSCRIBE", b"c"]);
    }
    let (mut client, large) = (scene.connect(), vec![b'v'; 40 << 20]);
    let is_full = (0..60).any(|_| client.ask(&[b"PUBLISH", b"c", &large[..1 << 20]]) != b":8\r\n");
    assert!(is_full);
    let is_served = (0..100).any(|_| {
        std::thread::sleep(Duration::from_millis(500));
        !client.ask(&[b"ECHO", &large]).starts_with(REFUSED)
    });
    assert!(is_served);
}

#[test]
#[ignore = "long"]
fn hundreds_of_clients_and_millions_of_queued_commands_stay_within_the_limit() {
    for workers in [1, 4] {
        println!("{workers} workers");
        Scene::new(1, workers).unread_replies(500, "leader");
        Scene::new(1, workers).open_transactions(20, 100_000);
        Scene::new(1, workers).open_transactions(40, 200_000);
    }
    for reads_from in ["leader", "follower"] {
        Scene::new(3, 2).unread_replies(500, reads_from);
    }
}

#[test]
#[ignore = "long"]
fn a_rename_between_slots_does_not_fetch_more_than_the_limit() {
    let scene = Scene::new(1, 2);
    let (mut client, element) = (scene.connect(), vec![b'v'; 10_000]);
    let push = [&[&b"RPUSH"[..], b"list"][..], &[&element[..]; 100]].concat();
    (0..200).for_each(|_| assert_eq!(client.ask(&push)[0], b':'));
    let refusal = String::from_utf8(client.ask(&[b"RENAME", b"list", b"other"])).unwrap();
    assert!(refusal.contains("clients_bytes_max"), "{refusal}");
    assert_eq!(client.ask(&[b"RENAME", b"list", b"{list}2"]), b"+OK\r\n");
}

//! The store with the lowest id changes its addresses. The other stores open the connections to it, and know only the
//! old addresses.

use std::process::Stdio;
use std::time::{Duration, Instant};

use crate::support::{Cluster, Node, ask, bulk, free_ports, ok, quorate, run_to_end};

const PATIENCE: Duration = Duration::from_secs(60);

/// Waits until a node has stored the peer address of another one.
fn wait_known(cluster: &Cluster, by: usize, whose: usize) {
    let line = format!("{}=127.0.0.1:{}\n", whose + 1, cluster.nodes[whose].peer);
    let deadline = Instant::now() + PATIENCE;
    loop {
        let known = std::fs::read_to_string(cluster.nodes[by].data.join("PEERS")).unwrap_or_default();
        if known.contains(&line) {
            return;
        }
        assert!(
            Instant::now() < deadline,
            "node {} knows {known}, not {line}",
            by + 1
        );
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Restarts the first node on other ports, and waits until all nodes serve.
fn move_first(cluster: &mut Cluster) {
    assert_eq!(ask(&mut cluster.client(1), "SET k v"), ok());
    let first = &mut cluster.nodes[0];
    first.kill();
    [first.client, first.peer, first.http] = free_ports();
    first.start();
    cluster.wait_ready();
    assert_eq!(ask(&mut cluster.client(0), "GET k"), bulk("v"));
}

#[test]
fn a_store_that_moved_says_so_in_a_cluster_that_grew() {
    let mut cluster = Cluster::alone();
    let first = cluster.nodes[0].addr();
    for _ in 0..2 {
        cluster.add(&["--join", &first]);
        cluster.wait_ready();
    }
    for other in [1, 2] {
        wait_known(&cluster, 0, other);
    }
    move_first(&mut cluster);
    for other in [1, 2] {
        wait_known(&cluster, other, 0);
    }
}

/// The `--bootstrap` of the other nodes is still in effect, and has the old address.
#[test]
fn a_store_that_moved_says_so_where_addresses_are_given() {
    let mut cluster = Cluster::start(3, &[]);
    let old = cluster.nodes[0].peer;
    assert_eq!(ask(&mut cluster.client(1), "SET k v"), ok());
    let first = &mut cluster.nodes[0];
    first.kill();
    [first.client, first.peer, first.http] = free_ports();
    assert_ne!(first.peer, old);
    // Otherwise the node would announce the address in its own `--bootstrap`.
    let told = format!("127.0.0.1:{}", first.peer);
    first.args.extend(["--advertise-peer".to_owned(), told]);
    first.start();
    cluster.wait_ready();
    assert_eq!(ask(&mut cluster.client(0), "GET k"), bulk("v"));
    // The connection also comes back after it breaks later.
    cluster.nodes[2].kill();
    cluster.nodes[2].start();
    cluster.wait_ready();
    assert_eq!(ask(&mut cluster.client(0), "GET k"), bulk("v"));
}

/// A single node may listen on all addresses without announcing one, as in a container that a user tries out.
#[test]
fn a_node_in_a_larger_cluster_must_announce_an_address() {
    let mut cluster = Cluster::alone();
    let first = cluster.nodes[0].addr();
    cluster.add(&["--join", &first]);
    cluster.wait_ready();
    wait_known(&cluster, 0, 1);
    cluster.nodes[0].kill();
    let everywhere = |node: &Node| {
        let mut command = quorate();
        command
            .args(["serve", "--requirepass=hush", "--data"])
            .arg(&node.data);
        for (flag, port) in [
            ("--listen", node.client),
            ("--peer", node.peer),
            ("--http", node.http),
        ] {
            command.arg(flag).arg(format!("0.0.0.0:{port}"));
        }
        command
    };
    let (code, said) = run_to_end(everywhere(&cluster.nodes[0]), PATIENCE);
    assert_eq!(code, Some(2), "{said}");
    assert!(said.contains("--advertise-listen"), "{said}");

    let mut alone = Cluster::prepare(1, &[]);
    let node = &mut alone.nodes[0];
    node.child = Some(everywhere(node).stderr(Stdio::null()).spawn().unwrap());
    alone.wait_ready();
    let mut client = alone.client(0);
    assert_eq!(ask(&mut client, "AUTH hush"), ok());
    assert_eq!(ask(&mut client, "SET k v"), ok());
}

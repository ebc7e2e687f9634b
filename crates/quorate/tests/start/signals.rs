//! A node that is still starting: what it says while it waits, and SIGTERM.

use std::os::unix::process::ExitStatusExt as _;
use std::time::Duration;

use rustix::process::Signal;

use crate::support::{Cluster, Node, ask, ok, until};

/// Less than the minute after which a node stops trying to join.
const PATIENCE: Duration = Duration::from_secs(30);

fn has_logged(node: &Node, text: &str) -> bool {
    std::fs::read_to_string(node.log()).unwrap().contains(text)
}

#[test]
fn a_node_that_waits_to_join_ends_with_sigterm() {
    let mut cluster = Cluster::prepare(1, &[]);
    let node = &mut cluster.nodes[0];
    // No node listens there.
    node.args = ["--join", "127.0.0.1:1"].map(str::to_owned).into();
    node.start();
    until("it tries to join", || has_logged(node, "not joined yet"));
    node.signal(Signal::TERM);
    assert_eq!(node.wait_exit(PATIENCE).code(), Some(0));
}

#[test]
fn a_node_that_is_given_a_peer_address_to_join_says_so_while_it_waits() {
    let running = Cluster::alone();
    let mut cluster = Cluster::prepare(1, &[]);
    let node = &mut cluster.nodes[0];
    node.args = vec![
        "--join".to_owned(),
        format!("127.0.0.1:{}", running.nodes[0].peer),
    ];
    node.start();
    until("it names the cause", || has_logged(node, "not that for peers"));
}

#[test]
fn a_signal_at_any_moment_of_the_start_ends_the_node_without_damage() {
    let mut cluster = Cluster::alone();
    for key in 0..50 {
        assert_eq!(ask(&mut cluster.client(0), &format!("SET key-{key} v")), ok());
    }
    cluster.nodes[0].kill();
    for round in 0..12 {
        let node = &mut cluster.nodes[0];
        node.start();
        std::thread::sleep(Duration::from_millis(15 * round));
        node.signal(Signal::TERM);
        let status = node.wait_exit(PATIENCE);
        // Before the process has a handler, the signal itself ends it.
        assert!(
            status.code() == Some(0) || status.signal() == Some(Signal::TERM.as_raw()),
            "round {round}: {status}"
        );
    }
    cluster.nodes[0].start();
    cluster.wait_ready();
    for key in 0..50 {
        assert_eq!(
            ask(&mut cluster.client(0), &format!("EXISTS key-{key}")),
            quorate::client::Reply::Int(1)
        );
    }
}

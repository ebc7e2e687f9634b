//! One link between two nodes is cut, and the third node relays.

use quorate::client::{Client, Reply};

use super::net::{Net, until_answered};
use crate::support::{TIMEOUT, ask, bulk, metric, ok, until};

/// The cut is silent and in one direction. The second node has three workers (event loops), which cannot have
/// connections of their own to a peer while the link is relayed.
#[test]
fn every_node_serves_while_one_link_is_cut() {
    let net = Net::start_with("cut_link", 3, 3, &[]);
    let relayed = |node: usize| metric(&net.cluster.nodes[node], "peer_relayed");
    net.proxy.block(1, 2);
    until("both ends are connected again", || {
        relayed(1) == 1.0 && relayed(2) == 1.0
    });

    // So long that it travels in pieces, and as an answer on the bulk connection.
    let long = "x".repeat(300 << 10);
    for (number, node) in net.cluster.nodes.iter().enumerate() {
        let served = |command: &str| until_answered(&node.addr(), command);
        assert_eq!(served(&format!("MSET a {number} b {number} c {number}")), ok());
        for key in ["a", "b", "c"] {
            assert_eq!(served(&format!("GET {key}")), bulk(&number.to_string()));
            assert_eq!(served(&format!("SET {key} {long}")), ok());
            assert!(served(&format!("GET {key}")) == bulk(&long));
        }
        assert_eq!(served("DBSIZE"), Reply::Int(3));
    }
    let mut subscriber = Client::connect(&net.cluster.nodes[1].addr(), TIMEOUT).unwrap();
    ask(&mut subscriber, "SUBSCRIBE news");
    until("the far side counts the subscriber", || {
        ask(&mut net.at(2), "PUBSUB NUMSUB news") == Reply::Array(vec![bulk("news"), Reply::Int(1)])
    });
    until("the relay counts its messages", || {
        metric(&net.cluster.nodes[0], "peer_relayed_messages_total") > 0.0
    });

    net.proxy.heal();
    until("the direct link is used again", || {
        relayed(1) == 0.0 && relayed(2) == 0.0
    });
    for node in &net.cluster.nodes {
        assert_eq!(until_answered(&node.addr(), "MSET a 1 b 1 c 1"), ok());
    }
}

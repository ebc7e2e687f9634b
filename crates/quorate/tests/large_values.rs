//! Values up to the longest that is accepted cause no elections, and small commands are sent between their pieces.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate::client::Client;

use crate::support::proxy::{End, LinkFaults, Proxy};
use crate::support::{Cluster, Node, http, ok};

const VALUE_BYTES: usize = 48 << 20;
/// Longer than a node's request timeout.
const PATIENCE: Duration = Duration::from_secs(60);

fn elections(nodes: &[Node]) -> u64 {
    let of = |node| -> u64 {
        let (status, text) = http::send(node, "GET", "/metrics", "", "");
        assert_eq!(status, 200);
        let line = text
            .lines()
            .find(|line| line.starts_with("quorate_store_elections_total"));
        line.unwrap().rsplit(' ').next().unwrap().parse().unwrap()
    };
    nodes.iter().map(of).sum()
}

/// The count once the nodes have spread their first leaders. They begin two seconds after they have connected, and each
/// transfer counts as an election.
fn elections_at_rest(nodes: &[Node]) -> u64 {
    let mut count = elections(nodes);
    for _ in 0..20 {
        std::thread::sleep(Duration::from_secs(3));
        if std::mem::replace(&mut count, elections(nodes)) == count {
            return count;
        }
    }
    panic!("the leaders of an idle cluster keep changing");
}

/// The links between the nodes carry about 30 MB a second, so a large value takes longer than an election timeout.
#[test]
#[ignore = "long"]
fn large_values_cause_no_elections() {
    quorate_testing::turn::alone();
    let proxy = Proxy::new(1);
    // Enough time for a machine that is busy with other work. The scheduler would answer the load with splits and
    // leader transfers, which count as elections.
    let args = [
        "--election-ticks",
        "20",
        "--request-timeout-ms",
        "50000",
        "--schedule",
        "off",
    ];
    let mut cluster = Cluster::prepare_each(3, crate::support::SHARDS, &args, |own, peers| {
        let reached = |(to, port): (usize, &u16)| {
            if to == own {
                *port
            } else {
                proxy.link(End::Node(own), End::Node(to), *port)
            }
        };
        peers.iter().enumerate().map(reached).collect()
    });
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    let addrs = cluster.addrs();
    let mut clients = addrs.iter().map(|addr| Client::connect(addr, PATIENCE).unwrap());
    let mut clients: Vec<Client> = clients.by_ref().collect();
    for n in 0..100 {
        let key = format!("small:{n}");
        assert_eq!(
            clients[n % 3].command(&[b"SET", key.as_bytes(), b"1"]).unwrap(),
            ok()
        );
    }
    let before = elections_at_rest(&cluster.nodes);
    proxy.set_faults(LinkFaults {
        delay_ms_max: 3,
        loss: 0,
    });
    let (value, ended) = (vec![b'x'; VALUE_BYTES], AtomicBool::new(false));
    std::thread::scope(|scope| {
        let small = scope.spawn(|| {
            let mut client = Client::connect(&addrs[1], PATIENCE).unwrap();
            let mut count = 0;
            while !ended.load(Ordering::Relaxed) {
                let key = format!("small:{}", count % 100);
                assert_eq!(client.command(&[b"SET", key.as_bytes(), b"2"]).unwrap(), ok());
                count += 1;
            }
            count
        });
        for n in 0..4 {
            let reply = clients[n % 3].command(&[b"SET", b"large", &value]);
            ended.store(n == 3 || reply.as_ref().ok() != Some(&ok()), Ordering::Relaxed);
            assert_eq!(reply.unwrap(), ok());
        }
        let count = small.join().unwrap();
        println!("{count} small writes meanwhile");
    });
    assert_eq!(elections(&cluster.nodes), before, "elections");
}

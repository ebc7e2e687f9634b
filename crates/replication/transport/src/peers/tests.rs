//! White-box tests of limits that are too large to reach through the public interface.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::task::Poll as Readiness;
use std::time::{Duration, Instant};

use mio::{Events, Poll};
use quorate_proto::{Answer, Outcome, Response};
use quorate_storage::{ClusterId, Identity};

use super::*;
use crate::FRAME_BYTES_MAX_DEFAULT;

fn bind(store: u64, addresses: &[(u64, &str)], resolver: Box<dyn Resolve>) -> (Peers, Poll) {
    let poll = Poll::new().unwrap();
    let config = PeerConfig {
        identity: Identity {
            cluster: ClusterId(1),
            store: StoreId(store),
            incarnation: Incarnation(store.into()),
        },
        process: store,
        listen: SocketAddr::from(([127, 0, 0, 1], 0)),
        addresses: addresses
            .iter()
            .map(|&(id, address)| (StoreId(id), address.to_owned()))
            .collect(),
        client_address: String::new(),
        http_address: String::new(),
        frame_bytes_max: FRAME_BYTES_MAX_DEFAULT,
        first_token: 10,
    };
    let registry = poll.registry().try_clone().unwrap();
    (
        Peers::bind_with_resolver(config, BTreeMap::new(), registry, resolver).unwrap(),
        poll,
    )
}

/// Drives the nodes until the condition holds. The clock advances 10 ms per round.
fn until(
    nodes: &mut [(Peers, Poll)],
    now_us: &mut u64,
    mut condition: impl FnMut(&mut [(Peers, Poll)]) -> bool,
) {
    let deadline = Instant::now() + Duration::from_secs(60);
    let mut events = Events::with_capacity(16);
    while !condition(nodes) {
        assert!(Instant::now() < deadline, "waited in vain");
        *now_us += 10_000;
        for (peers, poll) in &mut *nodes {
            poll.poll(&mut events, Some(Duration::from_millis(1))).unwrap();
            for event in &events {
                peers.on_event(event, *now_us, &mut vec![]);
            }
            peers.on_timer(*now_us, &mut vec![]);
        }
    }
}

fn message(length: usize) -> PeerMessage {
    let outcome = Outcome::Done(Answer::Bulk(vec![0; length].into()));
    PeerMessage::Response(Response { id: 1, outcome })
}

/// The pair of stores 1 and 2, connected.
fn pair(now_us: &mut u64) -> [(Peers, Poll); 2] {
    let first = bind(1, &[], Box::new(SystemResolver::default()));
    let address = first.0.local_addr().unwrap().to_string();
    let mut nodes = [
        first,
        bind(2, &[(1, &address)], Box::new(SystemResolver::default())),
    ];
    until(&mut nodes, now_us, |n| {
        n[0].0.is_up(StoreId(2)) && n[1].0.is_up(StoreId(1))
    });
    nodes
}

/// Readiness is edge-triggered: data that a bounded read leaves behind must be reported again, although nothing new
/// arrives.
#[test]
fn what_a_turn_leaves_unread_is_read_in_the_next() {
    let mut now_us = 0;
    let mut nodes = pair(&mut now_us);
    // Two parts, each within what a socket takes at once, so that the kernels have nothing left to exchange.
    // The first uses up part of the receive buffer, so that the second does not fit the rest of it.
    for count in [30, 60] {
        let (sender, _) = &mut nodes[0];
        for _ in 0..count {
            assert!(sender.send(StoreId(2), Channel::Raft, &message(1_000)));
        }
        sender.flush(&mut vec![]);
        assert_eq!(sender.pending_bytes(StoreId(2), Channel::Raft), 0);
        nodes[1].0.read_bytes_max = 1;
        let wanted = nodes[1].0.stats().messages_in + count;
        // The sender stays still from here on.
        until(&mut nodes[1..], &mut now_us, |n| {
            n[0].0.stats().messages_in == wanted
        });
    }
}

#[test]
fn a_relay_refuses_only_when_messages_that_it_may_not_drop_fill_its_hop() {
    use quorate_proto::{CircuitBody, CircuitMessage};

    use crate::{DirectLinks, Order};

    let mut nodes = pair(&mut 0);
    let (peers, _) = &mut nodes[0];
    let (own, mut bytes) = (message(50 << 20), Vec::new());
    own.encode(&mut bytes);
    let relayed = PeerMessage::Circuit(Box::new(CircuitMessage {
        from: StoreId(3),
        to: StoreId(2),
        circuit: 1,
        body: CircuitBody::Data {
            order: Order::Free,
            is_bulk: false,
            message: bytes.into(),
        },
    }));
    // The sender matters only for its encryption, so store 2 stands in for it.
    for _ in 0..6 {
        assert!(peers.may_relay(StoreId(2), StoreId(2)));
        assert!(peers.send(StoreId(2), Channel::Raft, &own));
        assert!(peers.send(StoreId(2), Channel::Raft, &relayed));
    }
    assert!(!peers.may_relay(StoreId(2), StoreId(2)));
    peers.flush(&mut vec![]);
    assert!(peers.is_up(StoreId(2)));
}

/// A resolver whose successive answers are: pending, an error, a wrong address, the right one.
struct Steps(u32, SocketAddr, SocketAddr);

impl Resolve for Steps {
    fn resolve(&mut self, address: &str) -> Readiness<io::Result<Vec<SocketAddr>>> {
        assert_eq!(address, "first.example:7");
        self.0 += 1;
        match self.0 {
            1..5 => Readiness::Pending,
            5 => Readiness::Ready(Err(io::ErrorKind::NotFound.into())),
            6 => Readiness::Ready(Ok(vec![])),
            7..10 => Readiness::Ready(Ok(vec![self.1])),
            _ => Readiness::Ready(Ok(vec![self.1, self.2])),
        }
    }
}

#[test]
fn names_are_resolved_again_at_every_attempt() {
    let first = bind(1, &[], Box::new(SystemResolver::default()));
    let nobody = ([127, 0, 0, 1], quorate_testing::ports::one()).into();
    let steps = Steps(0, nobody, first.0.local_addr().unwrap());
    let mut nodes = [first, bind(2, &[(1, "first.example:7")], Box::new(steps))];
    until(&mut nodes, &mut 0, |n| {
        n[0].0.is_up(StoreId(2)) && n[1].0.is_up(StoreId(1))
    });
}

#[test]
fn both_sides_have_all_worker_links_when_they_are_up_and_hear_when_one_breaks() {
    for (workers, count) in [([4, 1], 3), ([2, 3], 2)] {
        let mut now_us = 0;
        let mut nodes = pair(&mut now_us);
        for ((peers, _), workers) in nodes.iter_mut().zip(workers) {
            peers.set_workers(workers);
            peers.reconnect(&mut vec![]);
        }
        until(&mut nodes, &mut now_us, |n| {
            n[0].0.is_up(StoreId(2)) && n[1].0.is_up(StoreId(1))
        });
        let [(mut sender, _), (mut receiver, mut poll)] = nodes.each_mut().map(|(peers, _)| {
            let (taken, poll) = (peers.take_worker_links(), Poll::new().unwrap());
            assert!(taken.iter().map(WorkerLink::number).eq(1..=count));
            let mut worker_links = crate::WorkerLinks::new(poll.registry().try_clone().unwrap(), 0);
            taken
                .into_iter()
                .for_each(|worker_link| worker_links.adopt(worker_link, 7, now_us));
            (worker_links, poll)
        });
        (1..=count).for_each(|number| sender.send(number, [(StoreId(2), message(number))].into_iter()));
        sender.on_timer(now_us, |_| None);
        let mut events = Events::with_capacity(16);
        while receiver.events().len() < 2 * count {
            poll.poll(&mut events, Some(Duration::from_secs(60))).unwrap();
            assert!(!events.is_empty(), "waited in vain");
            events.iter().for_each(|event| receiver.on_event(event, now_us));
        }
        for number in 1..=count {
            let own = receiver
                .events()
                .iter()
                .filter(|event| (event.link, event.number) == (7, number));
            assert!(
                own.map(|event| event.what.clone().ok())
                    .eq([Some(message(number)), None])
            );
        }
    }
}

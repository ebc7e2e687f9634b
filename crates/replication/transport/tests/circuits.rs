//! Tests of circuits, the connections that a third store relays, without sockets. Stores 4 and 1 have no
//! direct link, and 2 and 3 can relay.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_proto::{CLUSTER_VERSION_MAX, CircuitBody, CircuitHello, PeerMessage};
use quorate_storage::{Incarnation, ShardId, StoreId};
use quorate_transport::{Channel, Circuits, DirectLinks, PeerEvent};

/// What the direct connections of every store answer.
#[derive(Default)]
struct Links {
    refuses: bool,
    is_congested: bool,
}

impl DirectLinks for Links {
    fn circuit_hello(&self) -> CircuitHello {
        CircuitHello {
            incarnation: Incarnation(1),
            process: 1,
            versions: (1, CLUSTER_VERSION_MAX),
            client_address: Bytes::new(),
            http_address: Bytes::new(),
            settings: Bytes::new(),
        }
    }

    fn admit(&mut self, _: StoreId, _: &CircuitHello, _: &mut Vec<PeerEvent>) -> bool {
        !self.refuses
    }

    fn may_relay(&self, _: StoreId, _: StoreId) -> bool {
        !self.is_congested
    }
}

#[derive(Default)]
struct Net {
    stores: BTreeMap<u64, (Circuits, Vec<PeerEvent>)>,
    links: Links,
    now_us: u64,
    /// What these stores send stays with them.
    stalled: BTreeSet<u64>,
    delivered: u64,
}

impl Net {
    fn new(version: u16) -> Self {
        let mut net = Self::default();
        for store in 1..=4 {
            let circuits = Circuits::new(StoreId(store), store);
            net.stores.insert(store, (circuits, Vec::new()));
        }
        for (a, b) in [(1, 2), (1, 3), (2, 3), (2, 4), (3, 4)] {
            net.connect(a, b, version);
        }
        net
    }

    /// Returns the relay too.
    fn relayed() -> (Self, u64) {
        let mut net = Self::new(CLUSTER_VERSION_MAX);
        net.pass(2_000);
        assert_eq!([net.seen(1), net.seen(4)], ["up", "up"]);
        let relay = net.relay().unwrap();
        (net, relay)
    }

    fn relay(&self) -> Option<u64> {
        self.stores[&4].0.relay_to(StoreId(1)).map(|relay| relay.0)
    }

    fn connect(&mut self, a: u64, b: u64, version: u16) {
        for (side, other) in [(a, b), (b, a)] {
            let (circuits, events) = self.stores.get_mut(&side).unwrap();
            circuits.connected(StoreId(other), version, events);
        }
    }

    fn disconnect(&mut self, a: u64, b: u64) {
        for (side, other) in [(a, b), (b, a)] {
            let (circuits, events) = self.stores.get_mut(&side).unwrap();
            circuits.disconnected(StoreId(other), events);
        }
    }

    fn pass(&mut self, ms: u64) {
        for _ in 0..ms / 50 {
            self.now_us += 50_000;
            for (circuits, _) in self.stores.values_mut() {
                circuits.on_timer(self.now_us, (1..=4).map(StoreId), &self.links);
            }
            self.flush();
        }
    }

    fn flush(&mut self) {
        loop {
            let before = self.delivered;
            for from in Vec::from_iter((1..=4).filter(|store| !self.stalled.contains(store))) {
                for (to, _, message) in self.stores.get_mut(&from).unwrap().0.take_sends() {
                    self.deliver(from, (to, message));
                }
            }
            if self.delivered == before {
                return;
            }
        }
    }

    fn deliver(&mut self, from: u64, (to, message): (StoreId, PeerMessage)) {
        let PeerMessage::Circuit(message) = message else {
            panic!("{message:?}")
        };
        let (circuits, events) = self.stores.get_mut(&to.0).unwrap();
        circuits.receive(StoreId(from), *message, &mut self.links, events);
        self.delivered += 1;
    }

    /// A numbered message from store 4 to store 1.
    fn wrap(&self, number: u64) -> (StoreId, PeerMessage) {
        let message = PeerMessage::ShardQuery {
            shard: ShardId(number),
        };
        self.stores[&4]
            .0
            .wrap(StoreId(1), Channel::Raft, &message)
            .unwrap()
    }

    fn send(&mut self, number: u64) {
        self.deliver(4, self.wrap(number));
    }

    /// A store's events since the last call.
    fn seen(&mut self, store: u64) -> String {
        self.flush();
        let events = self.stores.get_mut(&store).unwrap().1.drain(..);
        let words = events.map(|event| match event {
            PeerEvent::Up { .. } => "up".to_owned(),
            PeerEvent::Down { .. } => "down".to_owned(),
            PeerEvent::Message {
                message: PeerMessage::ShardQuery { shard },
                ..
            } => shard.to_string(),
            other => panic!("{other:?}"),
        });
        Vec::from_iter(words).join(" ")
    }
}

#[test]
fn nothing_is_sent_while_links_are_whole() {
    let mut net = Net::new(CLUSTER_VERSION_MAX);
    net.connect(1, 4, CLUSTER_VERSION_MAX);
    net.pass(10_000);
    assert_eq!(net.delivered, 0);
}

#[test]
fn a_store_that_is_refused_gets_no_circuit() {
    let mut net = Net::new(CLUSTER_VERSION_MAX);
    net.links.refuses = true;
    net.pass(5_000);
    assert!(net.delivered > 0);
    assert_eq!([net.seen(1), net.seen(4)], ["", ""]);
}

#[test]
fn both_ends_learn_of_a_broken_hop_and_another_relay_takes_over() {
    for end in [1, 4] {
        let (mut net, relay) = Net::relayed();
        net.send(7);
        assert_eq!(net.seen(1), "7");
        let late = net.wrap(8);
        net.disconnect(end, relay);
        assert_eq!([net.seen(1), net.seen(4)], ["down", "down"]);
        net.connect(end, relay, CLUSTER_VERSION_MAX);
        net.pass(1_000);
        assert_eq!(net.relay(), Some(5 - relay));
        net.deliver(4, late);
        net.send(9);
        assert_eq!([net.seen(1), net.seen(4)], ["up 9", "up"]);
    }
}

#[test]
fn a_relay_without_room_ends_the_circuit_instead_of_skipping_a_message() {
    let (mut net, _) = Net::relayed();
    for number in 1..=3 {
        net.links.is_congested = number == 2;
        net.send(number);
    }
    assert_eq!([net.seen(1), net.seen(4)], ["1 down", "down"]);
}

#[test]
fn no_message_of_a_circuit_arrives_behind_the_direct_connection() {
    let (mut net, _) = Net::relayed();
    net.send(1);
    // The relay has passed the message on, but it has not arrived yet.
    net.connect(1, 4, CLUSTER_VERSION_MAX);
    assert_eq!([net.seen(1), net.seen(4)], ["down", "down"]);
    assert_eq!(net.relay(), None);
}

#[test]
fn an_open_that_comes_late_replaces_no_newer_circuit() {
    for slow in [2, 3] {
        let mut net = Net::new(CLUSTER_VERSION_MAX);
        net.links.is_congested = true;
        net.pass(2_000);
        net.links.is_congested = false;
        net.stalled.insert(slow);
        net.pass(2_000);
        net.stalled.clear();
        net.send(1);
        assert_eq!([net.seen(1), net.seen(4)], ["up 1", "up"]);
    }
}

#[test]
fn a_keepalive_finds_out_that_a_close_was_lost() {
    let (mut net, relay) = Net::relayed();
    net.disconnect(1, relay);
    net.stores.get_mut(&relay).unwrap().0.take_sends();
    net.connect(1, relay, CLUSTER_VERSION_MAX);
    net.pass(2_000);
    assert_eq!([net.seen(1), net.seen(4)], ["down up", "down up"]);
}

#[test]
fn an_invalid_or_nested_message_ends_the_circuit() {
    for is_nested in [false, true] {
        let (mut net, _) = Net::relayed();
        let (relay, mut message) = net.wrap(1);
        let mut bytes = vec![];
        if is_nested {
            message.encode(&mut bytes);
        } else {
            bytes.push(0);
        }
        if let PeerMessage::Circuit(circuit) = &mut message
            && let CircuitBody::Data { message, .. } = &mut circuit.body
        {
            *message = bytes.into();
        }
        net.deliver(4, (relay, message));
        assert_eq!([net.seen(1), net.seen(4)], ["down", "down"]);
    }
}

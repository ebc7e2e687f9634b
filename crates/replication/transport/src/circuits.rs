//! Tolerates partial network partitions: while two stores cannot reach each other, their messages are relayed through a
//! third one (rules N; ADR 29).
//!
//! Such a connection is a *circuit*, and the store in the middle is its *relay*:
//!
//! ```text
//! higher id              relay              lower id
//!     | -- Open ---------> | -- Open ---------> |  up
//!  up | <------- Accept -- | <------- Accept -- |
//!     | <----- Data -----> | <----- Data -----> |
//! ```
//!
//! To the layers above, a circuit is a connection like any other. It begins with [`PeerEvent::Up`], delivers each
//! message at most once and in its [`Order`](crate::Order), and ends with [`PeerEvent::Down`] if a message may have
//! been lost that a direct connection would not drop. It ends when either hop breaks, and when the direct connection is back. So traffic never changes its path
//! within a connection, and no higher protocol has to know about relays.
//!
//! [`Circuits`] uses no socket and no clock, so the simulator runs it too.
//!
//! Codes such as N3 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::{CircuitBody, CircuitHello, CircuitMessage, PeerMessage};
use quorate_random::SplitMix64;
use quorate_storage::StoreId;

use crate::connection::PAUSE_US_MIN;
use crate::{Channel, Order, PeerCodec, PeerEvent};

/// How long a store must be unreachable before a relay is tried, and the pause before trying the next relay. A
/// connection that was merely reset comes back sooner.
const RETRY_US: u64 = 250_000;
/// How long an `Open` waits for its answer.
const OPEN_US_MAX: u64 = 1_000_000;
/// A relay uses only connections that have lasted this long. A store that has just started is dialed by all others within a
/// second, so it needs no circuit.
const SETTLED_US: u64 = 1_500_000;
/// Each end sends an empty message this often. If the relay or the other end no longer has the circuit, it answers `Close`.
const KEEPALIVE_US: u64 = 1_000_000;

/// What [`Circuits`] needs to know of the node's direct connections.
pub trait DirectLinks {
    /// This store's identity and addresses, for a circuit's handshake.
    fn circuit_hello(&self) -> CircuitHello;
    /// Applies the handshake's admission checks to a store. At first contact it may report a [`PeerEvent::Bind`].
    fn admit(&mut self, store: StoreId, hello: &CircuitHello, out: &mut Vec<PeerEvent>) -> bool;
    /// Whether a further message of `from` may be passed on to `to`. If not, their circuit ends.
    fn may_relay(&self, from: StoreId, to: StoreId) -> bool;
}

/// The circuits of which this store is an end or the relay. It holds no messages, only an entry for each circuit.
pub struct Circuits {
    own: StoreId,
    /// The time for which this process has been running. Pauses do not count, because no reply could be read during
    /// them.
    now_us: u64,
    /// The caller's clock at the last timer.
    timer_us: Option<u64>,
    last_id: u64,
    direct: BTreeMap<StoreId, Direct>,
    /// The open circuits, by their other end. None of these stores is in `direct`, and all their relays are.
    established: BTreeMap<StoreId, Circuit>,
    /// The stores that this one would dial, and to which it has no connection of either kind.
    missing: BTreeMap<StoreId, Search>,
    /// The ids of the circuits that this store relays, by their higher and lower end. Both ends are in `direct`.
    relayed: BTreeMap<(StoreId, StoreId), u64>,
    sends: Vec<(StoreId, Channel, PeerMessage)>,
    messages_relayed: u64,
}

/// A direct connection.
struct Direct {
    since_us: u64,
    version: u16,
}

/// Identifies a circuit at one of its ends.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Route {
    relay: StoreId,
    id: u64,
}

struct Circuit {
    route: Route,
    /// The process at the other end.
    process: u64,
    keepalive_us: u64,
}

/// The search for a relay to a missing store.
struct Search {
    /// When to ask the next relay.
    due_us: u64,
    attempts: usize,
    /// The circuit whose `Open` has no answer yet.
    opening: Option<Route>,
}

impl Circuits {
    /// Creates the state. `process` must be random for each start, so that circuit ids differ from those of earlier
    /// processes.
    #[must_use]
    pub fn new(own: StoreId, process: u64) -> Self {
        Self {
            own,
            now_us: 0,
            timer_us: None,
            last_id: SplitMix64::new(process).below(u64::MAX / 2),
            direct: BTreeMap::new(),
            established: BTreeMap::new(),
            missing: BTreeMap::new(),
            relayed: BTreeMap::new(),
            sends: Vec::new(),
            messages_relayed: 0,
        }
    }

    /// The relay through which a store is connected, if it is connected by a circuit.
    #[must_use]
    #[inline]
    pub fn relay_to(&self, store: StoreId) -> Option<StoreId> {
        self.established.get(&store).map(|circuit| circuit.route.relay)
    }

    /// How many stores are connected by a circuit now.
    #[must_use]
    pub fn count(&self) -> usize {
        self.established.len()
    }

    /// How many messages this store has passed on between others.
    #[must_use]
    pub fn messages_relayed(&self) -> u64 {
        self.messages_relayed
    }

    /// Takes the messages to send on direct connections. The caller must send them, in order, before any message that
    /// it [wraps](Self::wrap).
    pub fn take_sends(&mut self) -> Vec<(StoreId, Channel, PeerMessage)> {
        std::mem::take(&mut self.sends)
    }

    /// If `to` is connected by a circuit: the relay, and what to send there in place of the message.
    #[must_use]
    #[inline]
    pub fn wrap(
        &self,
        to: StoreId,
        channel: Channel,
        message: &PeerMessage,
    ) -> Option<(StoreId, PeerMessage)> {
        let route = self.established.get(&to)?.route;
        let mut bytes = Vec::new();
        message.encode(&mut bytes);
        let body = CircuitBody::Data {
            order: message.handling().order,
            is_bulk: channel == Channel::Bulk,
            message: bytes.into(),
        };
        Some((route.relay, envelope(self.own, to, route.id, body)))
    }

    /// Notes a new direct connection, which replaces any circuit to that store. The circuit's end is added to `out`,
    /// and the caller must report the new connection after it.
    pub fn connected(&mut self, store: StoreId, version: u16, out: &mut Vec<PeerEvent>) {
        self.close(store, out);
        if let Some(route) = self.missing.remove(&store).and_then(|search| search.opening) {
            self.send(store, route, CircuitBody::Close);
        }
        let since_us = self.now_us;
        self.direct.insert(store, Direct { since_us, version });
    }

    /// Notes the loss of a direct connection, and ends every circuit that used it.
    pub fn disconnected(&mut self, store: StoreId, out: &mut Vec<PeerEvent>) {
        self.direct.remove(&store);
        self.established.retain(|&end, circuit| {
            let is_lost = circuit.route.relay == store;
            out.extend(is_lost.then_some(PeerEvent::Down { store: end }));
            !is_lost
        });
        for search in self.missing.values_mut() {
            search.opening.take_if(|route| route.relay == store);
        }
        self.relayed.retain(|&(high, low), &mut id| {
            if high != store && low != store {
                return true;
            }
            let other = if high == store { low } else { high };
            let close = envelope(store, other, id, CircuitBody::Close);
            self.sends.push((other, Channel::Raft, close));
            false
        });
    }

    /// Looks for relays to any of `stores` that are unreachable, and sends keepalives. Call this every 10 to 50 ms.
    pub fn on_timer(&mut self, now_us: u64, stores: impl Iterator<Item = StoreId>, links: &impl DirectLinks) {
        let passed_us = now_us.saturating_sub(self.timer_us.replace(now_us).unwrap_or(now_us));
        self.now_us += passed_us.min(PAUSE_US_MIN);
        let mut before = std::mem::take(&mut self.missing);
        // As with direct connections, the store with the higher id dials.
        for store in stores {
            if store > self.own || self.is_connected(store) {
                continue;
            }
            let mut search = before.remove(&store).unwrap_or(Search {
                due_us: self.now_us + RETRY_US,
                attempts: 0,
                opening: None,
            });
            if search.due_us <= self.now_us {
                self.ask_next_relay(store, &mut search, links);
            }
            self.missing.insert(store, search);
        }
        for (&store, circuit) in &mut self.established {
            if circuit.keepalive_us <= self.now_us {
                circuit.keepalive_us = self.now_us + KEEPALIVE_US;
                let body = CircuitBody::Data {
                    order: Order::Free,
                    is_bulk: false,
                    message: Bytes::new(),
                };
                let Route { relay, id } = circuit.route;
                self.sends
                    .push((relay, Channel::Raft, envelope(self.own, store, id, body)));
            }
        }
    }

    fn is_connected(&self, store: StoreId) -> bool {
        store == self.own || self.direct.contains_key(&store) || self.established.contains_key(&store)
    }

    fn ask_next_relay(&mut self, store: StoreId, search: &mut Search, links: &impl DirectLinks) {
        if let Some(unanswered) = search.opening.take() {
            self.send(store, unanswered, CircuitBody::Close);
        }
        let relays = self.direct.iter();
        // Different pairs begin with different relays, which spreads the load of several cuts.
        let turn = ((self.own.0 ^ store.0) as usize).wrapping_add(search.attempts);
        let Some((&relay, _)) = relays.clone().nth(turn % relays.count().max(1)) else {
            return;
        };
        self.last_id += 1;
        let id = self.last_id;
        let route = Route { relay, id };
        *search = Search {
            due_us: self.now_us + OPEN_US_MAX,
            attempts: search.attempts + 1,
            opening: Some(route),
        };
        self.send(store, route, CircuitBody::Open(Box::new(links.circuit_hello())));
    }

    /// Handles a circuit message that arrived on the direct connection from `hop`.
    pub fn receive(
        &mut self,
        hop: StoreId,
        message: CircuitMessage,
        links: &mut impl DirectLinks,
        out: &mut Vec<PeerEvent>,
    ) {
        // The bulk connection may deliver messages while the other one is down.
        if !self.direct.contains_key(&hop) || message.from == message.to || message.from == self.own {
            return;
        }
        match (message.from == hop, message.to == self.own) {
            (true, false) => self.relay(message, links),
            (false, true) => self.take_at_end(hop, message, links, out),
            // A circuit has exactly one relay.
            _ => {}
        }
    }

    /// Passes a message on to the other end, or tells its sender that there is no such circuit (N3).
    fn relay(&mut self, message: CircuitMessage, links: &impl DirectLinks) {
        let CircuitMessage {
            from, to, circuit, ..
        } = message;
        let ends = (from.max(to), from.min(to));
        let is_usable = |store| {
            let direct = self.direct.get(&store);
            direct.is_some_and(|direct| direct.since_us + SETTLED_US <= self.now_us)
        };
        if matches!(message.body, CircuitBody::Open(_)) && from > to && is_usable(from) && is_usable(to) {
            self.relayed.insert(ends, circuit);
        }
        let is_close = message.body == CircuitBody::Close;
        let is_known = self.relayed.get(&ends) == Some(&circuit);
        if is_known && !is_close && links.may_relay(from, to) {
            let is_bulk = matches!(message.body, CircuitBody::Data { is_bulk: true, .. });
            let channel = if is_bulk { Channel::Bulk } else { Channel::Raft };
            self.messages_relayed += 1;
            self.sends
                .push((to, channel, PeerMessage::Circuit(Box::new(message))));
            return;
        }
        // No later message of this circuit may pass one that was dropped, so the circuit ends.
        if is_known {
            self.relayed.remove(&ends);
            let close = envelope(from, to, circuit, CircuitBody::Close);
            self.sends.push((to, Channel::Raft, close));
        }
        if !is_close {
            let close = envelope(to, from, circuit, CircuitBody::Close);
            self.sends.push((from, Channel::Raft, close));
        }
    }

    /// Handles a message of a circuit that ends at this store.
    fn take_at_end(
        &mut self,
        relay: StoreId,
        message: CircuitMessage,
        links: &mut impl DirectLinks,
        out: &mut Vec<PeerEvent>,
    ) {
        let (store, id) = (message.from, message.circuit);
        let route = Route { relay, id };
        let current = self.established.get(&store);
        let is_up = current.is_some_and(|circuit| circuit.route == route);
        let search = self.missing.get_mut(&store);
        let search = search.filter(|search| search.opening == Some(route));
        match (message.body, search) {
            (CircuitBody::Data { message, .. }, _) if is_up => {
                for message in <PeerMessage as PeerCodec>::decode_all(message) {
                    match message {
                        Ok(PeerMessage::Circuit(_)) | Err(_) => {
                            tracing::warn!(%store, %relay, "invalid message from a relayed peer");
                            return self.close(store, out);
                        }
                        Ok(message) => out.push(PeerEvent::Message { from: store, message }),
                    }
                }
            }
            // Data on the bulk connection has overtaken the `Accept`. Dropping it is safe: bulk messages may be lost at
            // any time.
            (CircuitBody::Data { .. }, Some(_)) => {}
            (CircuitBody::Open(hello), _) => {
                // An `Open` that a slow relay delivers late must not replace the circuit that was opened in its place.
                let is_stale =
                    current.is_some_and(|circuit| circuit.process == hello.process && circuit.route.id >= id);
                if is_stale || self.direct.contains_key(&store) || !links.admit(store, &hello, out) {
                    return self.send(store, route, CircuitBody::Close);
                }
                self.close(store, out);
                self.send(store, route, CircuitBody::Accept(Box::new(links.circuit_hello())));
                self.establish(store, route, &hello, out);
            }
            (CircuitBody::Accept(hello), Some(_)) if links.admit(store, &hello, out) => {
                self.establish(store, route, &hello, out);
            }
            (CircuitBody::Close, Some(search)) => {
                (search.opening, search.due_us) = (None, self.now_us + RETRY_US);
            }
            (CircuitBody::Close, None) if is_up => {
                self.established.remove(&store);
                tracing::warn!(%store, %relay, "relayed peer connection lost");
                out.push(PeerEvent::Down { store });
            }
            (CircuitBody::Close, None) => {}
            (CircuitBody::Accept(_) | CircuitBody::Data { .. }, _) => {
                self.send(store, route, CircuitBody::Close)
            }
        }
    }

    fn establish(&mut self, store: StoreId, route: Route, hello: &CircuitHello, out: &mut Vec<PeerEvent>) {
        assert!(
            !self.is_connected(store),
            "store {store} has one connection at a time"
        );
        self.missing.remove(&store);
        let circuit = Circuit {
            route,
            process: hello.process,
            keepalive_us: self.now_us + KEEPALIVE_US,
        };
        self.established.insert(store, circuit);
        tracing::warn!(%store, relay = %route.relay, "no direct link to a peer; connected through another node");
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        out.push(PeerEvent::Up {
            store,
            process: hello.process,
            incarnation: hello.incarnation,
            client_address: text(&hello.client_address),
            http_address: text(&hello.http_address),
            // Both ends arrive at the newest version that all three stores speak.
            version: hello.versions.1.min(self.direct[&route.relay].version),
            settings: text(&hello.settings),
            relay: Some(route.relay),
        });
    }

    /// Ends the circuit to a store, if there is one.
    fn close(&mut self, store: StoreId, out: &mut Vec<PeerEvent>) {
        if let Some(circuit) = self.established.remove(&store) {
            self.send(store, circuit.route, CircuitBody::Close);
            out.push(PeerEvent::Down { store });
        }
    }

    fn send(&mut self, to: StoreId, route: Route, body: CircuitBody) {
        let message = envelope(self.own, to, route.id, body);
        self.sends.push((route.relay, Channel::Raft, message));
    }
}

fn envelope(from: StoreId, to: StoreId, circuit: u64, body: CircuitBody) -> PeerMessage {
    PeerMessage::Circuit(Box::new(CircuitMessage {
        from,
        to,
        circuit,
        body,
    }))
}

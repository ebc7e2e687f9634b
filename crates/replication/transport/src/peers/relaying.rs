//! Connects [`Circuits`] to the sockets of `Peers`. A *circuit* is a connection that a third node relays while two nodes
//! cannot reach each other. Its messages travel on the direct connections to that node.

use bytes::Bytes;
use quorate_proto::{CircuitHello, PeerMessage};
use quorate_storage::{Identity, StoreId};

use super::Peers;
use crate::connection::Connection;
use crate::greeting::Hello;
use crate::inquiry::UNFORMATTED;
use crate::{Channel, Circuits, DirectLinks, PeerEvent};

impl Peers {
    /// Moves the events of the direct connections from `direct` to `out`. A message of a circuit (a relayed connection)
    /// is replaced by the events of its circuit, or is forwarded if this store is the relay. Connections that break
    /// meanwhile are reported in `direct`.
    #[inline]
    pub fn run_circuits(
        &mut self,
        circuits: &mut Circuits,
        direct: &mut Vec<PeerEvent>,
        out: &mut Vec<PeerEvent>,
    ) {
        let is_plain = |event: &PeerEvent| match event {
            PeerEvent::Message { message, .. } => !matches!(message, PeerMessage::Circuit(_)),
            _ => false,
        };
        // Fast path: usually no event concerns a circuit, so the vectors can be swapped.
        if out.is_empty() && direct.iter().all(is_plain) {
            std::mem::swap(direct, out);
        }
        for event in direct.drain(..) {
            match event {
                PeerEvent::Message {
                    from,
                    message: PeerMessage::Circuit(message),
                } => {
                    circuits.receive(from, *message, self, out);
                    continue;
                }
                PeerEvent::Up { store, version, .. } => circuits.connected(store, version, out),
                PeerEvent::Down { store } => circuits.disconnected(store, out),
                PeerEvent::Message { .. } | PeerEvent::Refused { .. } | PeerEvent::Bind { .. } => {}
            }
            out.push(event);
        }
        let sends = circuits.take_sends();
        for (to, channel, message) in &sends {
            // If the Raft channel rejects the message too, it is about to be reported as down, which ends its circuits.
            if !self.send(*to, *channel, message) && *channel == Channel::Bulk {
                self.send(*to, Channel::Raft, message);
            }
        }
        if !sends.is_empty() {
            self.flush(direct);
        }
    }

    /// [`Peers::send`] to a store that is connected directly or by a circuit, on the [channel](Channel::of) that suits
    /// the message.
    #[inline]
    pub fn send_routed(&mut self, circuits: &Circuits, to: StoreId, message: &PeerMessage) -> bool {
        let mut send = |channel| match circuits.wrap(to, channel, message) {
            Some((relay, wrapped)) => self.send(relay, channel, &wrapped),
            None => self.send(to, channel, message),
        };
        // While the bulk connection is down, its messages take the other one. A lost one is noticed only after seconds.
        Channel::of(message) == Channel::Bulk && send(Channel::Bulk) || send(Channel::Raft)
    }
}

impl DirectLinks for Peers {
    fn circuit_hello(&self) -> CircuitHello {
        CircuitHello {
            incarnation: self.config.identity.incarnation,
            process: self.config.process,
            versions: self.versions,
            client_address: Bytes::from(self.config.client_address.clone()),
            http_address: Bytes::from(self.config.http_address.clone()),
            settings: Bytes::from(self.settings.clone()),
        }
    }

    fn admit(&mut self, store: StoreId, hello: &CircuitHello, out: &mut Vec<PeerEvent>) -> bool {
        let (own, incarnation) = (self.config.identity, hello.incarnation);
        // The relay has checked the cluster in its own handshake with the store.
        let theirs = Hello {
            identity: Identity {
                cluster: own.cluster,
                store,
                incarnation,
            },
            ..self.hello(own.store, Channel::Raft)
        };
        if let Err(refusal) = self.check(Some((store, Channel::Raft)), hello.versions, &theirs) {
            if self.should_log("refusing a relayed peer", store, None, &refusal.reason) {
                tracing::warn!(%store, reason = refusal.reason, "refusing a relayed peer");
            }
            return false;
        }
        if incarnation == UNFORMATTED {
            return false;
        }
        if self.bindings.insert(store, incarnation).is_none() {
            out.push(PeerEvent::Bind { store, incarnation });
        }
        true
    }

    fn may_relay(&self, from: StoreId, to: StoreId) -> bool {
        // Both hops must be encrypted, or neither. Otherwise a store without a certificate could reach one that
        // requires it, or secrets could leave TLS.
        let is_encrypted = |store| self.up(store, Channel::Raft).map(Connection::is_encrypted);
        // The ends cannot see what waits here. They take their requests for lost and repeat them, so their windows do not
        // bound it, and a relay could only slow them down together with everything else on their connections.
        let has_capacity = |channel| !self.up(to, channel).is_some_and(Connection::is_full_for_circuits);
        is_encrypted(from) == is_encrypted(to) && Channel::ALL.into_iter().all(has_capacity)
    }
}

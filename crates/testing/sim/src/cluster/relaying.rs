//! Runs the production code for *circuits* in a simulated process, as the server does. A circuit connects two nodes
//! through a third one while their direct link is cut. `Relaying` sits between the network and the store: `take`
//! filters what arrives, `run` handles the circuits' own messages, and `route` wraps what is sent.
//!
//! Codes such as P7 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_proto::{CLUSTER_VERSION_MIN, CircuitHello, CircuitMessage, PeerMessage};
use quorate_storage::{Identity, StoreId};
use quorate_store::Input;
use quorate_transport::{Channel, Circuits, DirectLinks, PeerEvent};

pub(crate) struct Relaying {
    pub(crate) circuits: Circuits,
    identity: Identity,
    process: u64,
    release: u16,
    /// Circuit messages that wait for the next event-loop turn, each with its last hop.
    arrived: Vec<(StoreId, CircuitMessage)>,
}

/// The [`DirectLinks`] of a simulated process. Its connections have no certificates, and its relay always has room.
struct Links<F> {
    identity: Identity,
    process: u64,
    release: u16,
    knows: F,
}

impl<F: FnMut(Identity) -> bool> DirectLinks for Links<F> {
    fn circuit_hello(&self) -> CircuitHello {
        CircuitHello {
            incarnation: self.identity.incarnation,
            process: self.process,
            versions: (CLUSTER_VERSION_MIN, self.release),
            client_address: Bytes::new(),
            http_address: Bytes::new(),
            settings: Bytes::new(),
        }
    }

    fn admit(&mut self, store: StoreId, hello: &CircuitHello, _: &mut Vec<PeerEvent>) -> bool {
        (self.knows)(Identity {
            cluster: self.identity.cluster,
            store,
            incarnation: hello.incarnation,
        })
    }

    fn may_relay(&self, _: StoreId, _: StoreId) -> bool {
        true
    }
}

impl Relaying {
    pub(super) fn new(identity: Identity, process: u64, release: u16) -> Self {
        Self {
            circuits: Circuits::new(identity.store, process),
            identity,
            process,
            release,
            arrived: Vec::new(),
        }
    }

    /// Passes an input from a direct connection through the circuits. Returns the inputs that the store gets instead.
    pub(super) fn take(&mut self, input: Input) -> impl Iterator<Item = Input> + use<> {
        let mut ended = Vec::new();
        let input = match input {
            Input::Peer {
                from,
                message: PeerMessage::Circuit(message),
            } => {
                self.arrived.push((from, *message));
                None
            }
            Input::PeerUp { store, version, .. } => {
                self.circuits.connected(store, version, &mut ended);
                Some(input)
            }
            Input::PeerDown { store } => {
                self.arrived.retain(|(from, _)| *from != store);
                self.circuits.disconnected(store, &mut ended);
                Some(input)
            }
            input => Some(input),
        };
        let down = |event| match event {
            PeerEvent::Down { store } => Input::PeerDown { store },
            other => unreachable!("a direct connection only ends circuits: {other:?}"),
        };
        ended.into_iter().map(down).chain(input)
    }

    /// Processes the messages that have arrived, and the timer if a tick is due. `knows` checks a peer's
    /// *incarnation*, the random number that tells a store from an empty disk with the same id (P7).
    pub(super) fn run(
        &mut self,
        tick_at_us: Option<u64>,
        knows: impl FnMut(Identity) -> bool,
    ) -> Vec<PeerEvent> {
        let mut links = Links {
            identity: self.identity,
            process: self.process,
            release: self.release,
            knows,
        };
        let mut events = Vec::new();
        for (hop, message) in self.arrived.drain(..) {
            self.circuits.receive(hop, message, &mut links, &mut events);
        }
        if let Some(now_us) = tick_at_us {
            // Of two stores, the one with the higher id opens the circuit.
            let stores = (1..self.identity.store.0).map(StoreId);
            self.circuits.on_timer(now_us, stores, &links);
        }
        events
    }

    /// The next hop and the channel for a message to a store, and the message, wrapped if it is relayed.
    pub(crate) fn route(&self, to: StoreId, message: PeerMessage) -> (StoreId, Channel, PeerMessage) {
        let channel = Channel::of(&message);
        let (hop, message) = self.circuits.wrap(to, channel, &message).unwrap_or((to, message));
        (hop, channel, message)
    }
}

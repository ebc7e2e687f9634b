//! Messages of circuits, which relay the traffic of two stores through a third one while they cannot reach each other
//! (ADR 29).
//!
//! Codes such as P7 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_storage::{Incarnation, StoreId};

use crate::codec::{Fixed, wire};

wire! {
    /// A message of a circuit, which is a connection between two stores through a third one, the relay. The relay passes
    /// the message on unchanged.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct CircuitMessage {
        /// The end that sends it, or for which the relay sends a [`CircuitBody::Close`].
        pub from: StoreId,
        /// The other end.
        pub to: StoreId,
        /// Chosen by the end that opens the circuit. A process counts up from a random number.
        pub circuit: u64 as Fixed,
        /// The content.
        pub body: CircuitBody,
    }

    /// What a [`CircuitMessage`] says.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum CircuitBody {
        /// The store with the higher id asks for a circuit.
        Open(Box<CircuitHello>) = 1,
        /// The other store agrees.
        Accept(Box<CircuitHello>) = 2,
        /// The circuit is refused, or has ended. Its messages in flight may or may not have arrived.
        Close = 3,
        /// A message from one end to the other.
        Data {
            /// The order that the relay must keep, since it does not decode the message.
            order: SendOrder,
            /// Whether it takes the bulk connection on both hops.
            is_bulk: bool,
            /// An encoded [`PeerMessage`](crate::PeerMessage). Empty in a keepalive.
            message: Bytes,
        } = 4,
    }

    /// What each end of a circuit says of itself, in place of the handshake of a direct connection.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct CircuitHello {
        /// The store's incarnation (P7).
        pub incarnation: Incarnation,
        /// Drawn at random at each start of the process.
        pub process: u64 as Fixed,
        /// The oldest and the newest protocol version that the store speaks.
        pub versions: (u16, u16),
        /// Its address for clients.
        pub client_address: Bytes,
        /// Its address for HTTP.
        pub http_address: Bytes,
        /// The settings that peers compare with their own.
        pub settings: Bytes,
    }

    /// Which earlier messages on the same connection a message must not overtake. Overtaking happens because long
    /// messages take turns on a link that has a backlog, and short ones go ahead. The number is an ordering key.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum SendOrder {
        /// The message may overtake any other.
        Free = 1,
        /// The message may overtake any other, but later [`SendOrder::Behind`] messages with the same key must not
        /// overtake it.
        Before(u64) = 2,
        /// The message must arrive after all earlier ones with the same key.
        Behind(u64) = 3,
    }
}

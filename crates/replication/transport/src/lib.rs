//! Framed, versioned connections between nodes. They run on the caller's event loop and clock; the only threads are
//! those that look names up.
//!
//! [`Peers`] owns a listener and one connection per peer and [`Channel`]; the store with the higher id dials. The
//! caller feeds it readiness events and a timer, and takes [`PeerEvent`]s. A connection begins with a handshake that
//! establishes who is who (P7), then carries checksummed frames, each holding the messages of one turn. Each message
//! arrives at most once. Messages of one connection arrive in order, as far as their [`Order`] asks for it. Those in
//! flight when a connection breaks may or may not have arrived; Raft, snapshots and forwarded requests each cope with
//! that in their own way.
//!
//! A long message travels in pieces, and others go between them: heartbeats, votes, answers, messages of other shards.
//! Only a message whose [`Order`] asks for it waits for the long one. Peers of protocol version 1 get a long message in
//! one frame.
//!
//! A node with several workers also has a [`WorkerLink`] to each peer for each further worker, which drives it as [`WorkerLinks`].
//!
//! While the link between two stores is cut, [`Circuits`] connects them through a third one.
//!
//! The frames can carry any [`PeerCodec`]: stores send [`PeerMessage`](quorate_proto::PeerMessage), members of a
//! `quorate-node` group [`NodeMessage`](quorate_proto::NodeMessage).
//!
//! The bytes are drawn in `docs/internals/formats-wire.md`. With [`Peers::set_tls`] they are encrypted, and both sides
//! show a certificate. Without it, a peer that reaches the port and knows the cluster's id is trusted.

mod admission;
mod api;
mod backoff;
mod circuits;
mod close;
mod connection;
mod entries;
mod frame;
mod greeting;
mod inbox;
mod inquiry;
mod order;
mod outbox;
mod peers;
mod pieces;
mod repeats;
mod resolve;
mod worker_links;

pub use api::{Channel, FRAME_BYTES_MAX_DEFAULT, PeerCodec, PeerConfig, PeerEvent, PeerStats};
pub use circuits::{Circuits, DirectLinks};
pub use greeting::{PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN};
pub use inquiry::{Inquiry, inquire, inquire_with};
pub use order::Order;
pub use peers::Peers;
pub use resolve::{Resolve, SystemResolver};
pub use worker_links::{WorkerLink, WorkerLinkEvent, WorkerLinks};

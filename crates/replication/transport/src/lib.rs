//! The network transport between nodes: framed, checksummed, versioned TCP connections. They run on the caller's event
//! loop and clock; threads are used only for DNS lookups.
//!
//! [`Peers`] owns a listener and one connection per peer and [`Channel`]. The store with the higher id dials. The
//! caller feeds it readiness events and a timer, and receives [`PeerEvent`]s. A connection begins with a handshake that
//! checks both identities (P7). Then it carries frames, each with the messages of one iteration of the caller's event
//! loop.
//!
//! Delivery is at most once. Messages on one connection arrive in order as far as their [`Order`] requires it. Messages
//! in flight when a connection breaks may or may not have arrived; Raft, snapshot transfers and forwarded requests each
//! recover from that themselves.
//!
//! A connection is never closed for being full while its peer reads. Messages wait in its [`Outbox`], where votes,
//! heartbeats and short messages go first, and the bulk data of different shards takes turns. A long message is sent in
//! pieces. Senders must bound what they have under way, except for the
//! messages whose [`Class`] lets a link drop them.
//!
//! On a node with several workers, each worker but the first has its own connection to each peer, a [`WorkerLink`], and
//! drives these through [`WorkerLinks`]. While the network between two stores is cut, [`Circuits`] relays their
//! messages through a third one.
//!
//! Frames can carry any [`PeerCodec`]: stores send [`PeerMessage`](quorate_proto::PeerMessage), and members of a
//! `quorate-node` group send [`NodeMessage`](quorate_proto::NodeMessage). The bytes are drawn in
//! `docs/internals/formats-wire.md`.
//!
//! With [`Peers::set_tls`], connections use mutual TLS. Without it, any peer that reaches the port and knows the
//! cluster's id is trusted.
//!
//! Codes such as P7 name rules in `docs/internals/rules.md`.

mod admission;
mod api;
mod backlog;
mod backoff;
mod circuits;
mod close;
mod connection;
mod encoded;
mod entries;
mod frame;
mod frame_buffer;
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
pub use backlog::QueueLimits;
pub use circuits::{Circuits, DirectLinks};
pub use frame::FrameError;
pub use greeting::{PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN};
pub use inbox::{Inbox, ReadEnd};
pub use inquiry::{Inquiry, await_dialer, inquire_with};
pub use order::{Class, Handling, Order};
pub use outbox::{Outbox, Pushed};
pub use peers::Peers;
pub use resolve::{Resolve, SystemResolver};
pub use worker_links::{WorkerLink, WorkerLinkEvent, WorkerLinks};

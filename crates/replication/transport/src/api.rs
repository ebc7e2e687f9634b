//! The transport's public types: configuration, message codec, events and counters.
//!
//! The transport carries one of two message types: `PeerMessage` between the stores of a cluster, which have many shards,
//! or `NodeMessage` between the members of the single embeddable log (`quorate_node`). A *frame* is the unit that is
//! written to a connection.
//!
//! A store's *incarnation* is drawn when its data directory is formatted, and so tells a wiped disk from the original. Its
//! *process* number is drawn at each start, and so reveals a restart.
//!
//! Codes such as P7 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bytes::Bytes;
use quorate_proto::{DecodeError, LeftOut, NodeMessage, PeerMessage};
use quorate_storage::{Identity, Incarnation, StoreId};

use crate::entries::detach;
use crate::order::{self, Class, Handling, Order};

/// A good value for [`PeerConfig::frame_bytes_max`].
pub const FRAME_BYTES_MAX_DEFAULT: usize = 64 << 20;

/// Identity and addresses of this node and its peers.
#[derive(Clone, Debug)]
pub struct PeerConfig {
    /// This store's identity.
    pub identity: Identity,
    /// A random number chosen at each start of the process. It also seeds the jitter of reconnects.
    pub process: u64,
    /// The address to listen on for peers.
    pub listen: SocketAddr,
    /// The peer address of each store, as `host:port`, resolved again at every reconnect. This node dials stores with a
    /// lower id, and is dialed by the others. Its own entry (at most 1024 bytes) is the address that it advertises. If
    /// it has one, it also announces it to any store with a higher id that fails to dial, in case the address has
    /// changed.
    pub addresses: BTreeMap<StoreId, String>,
    /// The address for clients, which peers learn in the handshake. At most 1024 bytes.
    pub client_address: String,
    /// The address for HTTP, which peers learn in the handshake. At most 1024 bytes.
    pub http_address: String,
    /// The limit on the length of a frame, and so of a message, sent or received. Must be the same on all nodes.
    pub frame_bytes_max: usize,
    /// The transport uses the `mio` tokens from this one on.
    pub first_token: usize,
}

/// A message that can be sent in frames. Its encoding must be self-delimiting.
pub trait PeerCodec: Sized {
    /// Appends the message's bytes.
    fn encode(&self, out: &mut Vec<u8>);
    /// Reads the messages of a frame, in order; the first error ends it. Byte strings may be slices of `frame`.
    fn decode_all(frame: Bytes) -> impl Iterator<Item = Result<Self, DecodeError>>;
    /// How the message is treated on a link that has a backlog. By default it overtakes none, and is never dropped.
    fn handling(&self) -> Handling {
        Handling::new(Order::Behind(0), Class::Windowed)
    }
    /// Like [`encode`](Self::encode), but avoids copying large values into a send buffer. It may leave out the long byte
    /// strings that would make `out` at least `copy_below` bytes long, and returns each with the position in `out` at which
    /// it belongs. By default it leaves out nothing.
    fn encode_sharing(&self, out: &mut Vec<u8>, _copy_below: usize) -> LeftOut {
        self.encode(out);
        LeftOut::new()
    }
}

impl PeerCodec for PeerMessage {
    fn encode(&self, out: &mut Vec<u8>) {
        PeerMessage::encode(self, out);
    }
    fn decode_all(frame: Bytes) -> impl Iterator<Item = Result<Self, DecodeError>> {
        PeerMessage::decode_all(frame).map(|mut message| {
            if let Ok(PeerMessage::Raft(envelope)) = &mut message {
                // Copies the log entries out of `frame`. They are kept for long, and would keep the whole receive buffer
                // alive.
                detach(&mut envelope.message);
            }
            message
        })
    }
    fn handling(&self) -> Handling {
        order::of_peer(self)
    }
    fn encode_sharing(&self, out: &mut Vec<u8>, copy_below: usize) -> LeftOut {
        PeerMessage::encode_sharing(self, out, copy_below)
    }
}

impl PeerCodec for NodeMessage {
    fn encode(&self, out: &mut Vec<u8>) {
        NodeMessage::encode(self, out);
    }
    fn decode_all(frame: Bytes) -> impl Iterator<Item = Result<Self, DecodeError>> {
        NodeMessage::decode_all(frame).map(|mut message| {
            if let Ok(NodeMessage::Raft(raft)) = &mut message {
                detach(raft);
            }
            message
        })
    }
    fn handling(&self) -> Handling {
        order::of_node(self)
    }
    fn encode_sharing(&self, out: &mut Vec<u8>, copy_below: usize) -> LeftOut {
        NodeMessage::encode_sharing(self, out, copy_below)
    }
}

/// The two connections between a pair of nodes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Channel {
    /// Consensus and forwarded requests.
    Raft,
    /// Snapshots, long responses and lines for `MONITOR`. On the Raft channel, they would delay the appends.
    Bulk,
}

impl Channel {
    pub(crate) const ALL: [Channel; 2] = [Channel::Raft, Channel::Bulk];

    pub(crate) const fn position(self) -> usize {
        match self {
            Channel::Raft => 0,
            Channel::Bulk => 1,
        }
    }
}

/// An event on the connections.
#[derive(Clone, PartialEq, Debug)]
pub enum PeerEvent<M = PeerMessage> {
    /// The Raft channel to a store is ready.
    Up {
        /// The peer.
        store: StoreId,
        /// The peer's [`PeerConfig::process`]. A different value than last time means that it has restarted.
        process: u64,
        /// Its incarnation.
        incarnation: Incarnation,
        /// Its address for clients.
        client_address: String,
        /// Its address for HTTP.
        http_address: String,
        /// The newest protocol version that both sides speak.
        version: u16,
        /// The text that the peer has set with [`tell_settings`](crate::Peers::tell_settings).
        settings: String,
        /// The relay, if the connection is a [circuit](crate::Circuits). A circuit has no worker links (per-worker
        /// connections).
        relay: Option<StoreId>,
    },
    /// The Raft channel to a store broke. Messages in flight may or may not have arrived. Follows an [`PeerEvent::Up`]
    /// of the same store.
    Down {
        /// The peer.
        store: StoreId,
    },
    /// A message arrived. Its byte strings, except for log entries, are slices of the receive buffer: copy any that are
    /// kept for long.
    Message {
        /// The sender.
        from: StoreId,
        /// The message.
        message: M,
    },
    /// This side or the other refused the handshake.
    Refused {
        /// The other side, if it is known.
        store: Option<StoreId>,
        /// The reason, for the operator.
        reason: String,
        /// A peer refused this store's cluster or incarnation. The node should stop and say so.
        fatal: bool,
    },
    /// First contact with a store. The caller must durably record that its id belongs to this incarnation (P7). The
    /// transport enforces the binding from now on.
    Bind {
        /// The peer.
        store: StoreId,
        /// Its incarnation.
        incarnation: Incarnation,
    },
}

/// Counters since the start.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct PeerStats {
    /// Bytes read from sockets.
    pub bytes_in: u64,
    /// Bytes written to sockets.
    pub bytes_out: u64,
    /// Frames received, pings included.
    pub frames_in: u64,
    /// Those of them that were pieces of long messages.
    pub pieces_in: u64,
    /// Frames sent, pings included.
    pub frames_out: u64,
    /// Messages received.
    pub messages_in: u64,
    /// Messages accepted for sending.
    pub messages_out: u64,
    /// Messages not accepted for sending: no connection, or too long.
    pub messages_dropped: u64,
    /// Messages that a connection with a backlog accepted and dropped: see [`Pushed::Dropped`](crate::Pushed::Dropped).
    pub messages_shed: u64,
    /// Connections that became ready for a store and channel that had one before.
    pub reconnects: u64,
}

//! Classifies the messages between nodes for the time when a connection, or *link*, is congested and they queue up: which
//! earlier messages each must not overtake, how urgent it is, and whether it may be dropped.
//!
//! Codes such as E5 name rules in `docs/internals/rules.md`.

pub use quorate_proto::SendOrder as Order;
use quorate_proto::{
    BULK_ANSWER_BYTES_MIN, CircuitBody, ClientsMessage, NodeMessage, Outcome, PeerMessage, PubSubMessage,
    Publication, Response, Unsent,
};
use quorate_raft::{Message, MessageBody};
use quorate_storage::StoreId;

use crate::Channel;

/// A message's urgency, and whether a link may drop it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Class {
    /// Votes, heartbeats, acknowledgements and the cluster's own management. They go ahead of everything else. Their
    /// senders repeat them or give up, so they are dropped if even they pile up.
    Control,
    /// A response without data, such as a refusal, or a table of watched keys. It is never dropped, and counts as short up
    /// to 64 KiB, so that no data overtakes it: a request that was returned cannot be retried once a later one of its
    /// pipeline has been answered.
    Short,
    /// Data that is never dropped. Its sender has a window, or waits for an answer.
    Windowed,
    /// Data whose loss is noticed and repaired. It is dropped if the link holds too much of it.
    Recoverable,
    /// Lines for `MONITOR`. Nothing slows their source, and they are dropped sooner than other data.
    Feed,
}

impl Class {
    pub(crate) fn is_droppable(self) -> bool {
        matches!(self, Class::Control | Class::Recoverable | Class::Feed)
    }
}

/// How a message is treated while it waits for its link.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Handling {
    /// Which earlier messages it must not overtake.
    pub order: Order,
    /// Its urgency, and whether it may be dropped.
    pub class: Class,
    /// Equal for a message and its retransmissions, which are dropped while it still waits. Senders retransmit after a
    /// time, however slow the link is, and would otherwise fill it with copies.
    pub identity: Option<[u64; 3]>,
    /// How it is reported to its sender.
    pub unsent: Option<Unsent>,
    /// If it travels on a circuit, the end that it is for.
    pub circuit_end: Option<StoreId>,
}

impl Handling {
    /// A message that is neither retransmitted nor reported.
    #[must_use]
    pub const fn new(order: Order, class: Class) -> Self {
        Self {
            order,
            class,
            identity: None,
            unsent: None,
            circuit_end: None,
        }
    }
}

const CONTROL: Handling = Handling::new(Order::Free, Class::Control);
const PUBSUB_KEY: u64 = u64::MAX;
const FEED_KEY: u64 = u64::MAX - 1;
const COALESCED_HEARTBEAT_KEY: u64 = u64::MAX - 2;

/// The ordering key for a shard's appends and snapshots, or for the requests forwarded to its leader.
const fn key(shard: u64, forwarded: bool) -> u64 {
    shard << 1 | forwarded as u64
}

/// Appends must arrive in order: a leader sends the next one before the last is answered, and a follower refuses one
/// that comes too early. A transfer of the leadership follows the watched keys. Heartbeats, votes and answers need no
/// order.
fn of_raft(shard: u64, message: &Message) -> Handling {
    let order = Order::Behind(key(shard, false));
    match &message.body {
        MessageBody::Append { entries, .. } => Handling {
            // A repeated probe may have more entries than the first. Those are sent again once the first is answered.
            identity: (entries.first()).map(|first| [message.to.0, message.term.0, first.index.0]),
            ..Handling::new(order, Class::Recoverable)
        },
        MessageBody::Snapshot(_) | MessageBody::TimeoutNow => Handling::new(order, Class::Windowed),
        _ => CONTROL,
    }
}

fn of_snapshot_chunk(shard: u64, snapshot: u64, position: u64) -> Handling {
    Handling {
        // No replica has the id 0, so this is the identity of no append.
        identity: Some([0, snapshot, position]),
        ..Handling::new(Order::Behind(key(shard, false)), Class::Recoverable)
    }
}

/// A store that misses an entry's messages closes its subscribers (E5), and one that misses a report of changed keys
/// empties its clients' caches (E7). Nothing would reveal the loss of anything else on a connection that lasts.
fn class_of_pubsub(message: &PubSubMessage) -> Class {
    let is_for_caches_or_leases =
        |publication: &Publication| matches!(publication, Publication::Read { .. } | Publication::Overdue(_));
    match message {
        PubSubMessage::Ordered { published, .. }
            if !published.publications.iter().any(is_for_caches_or_leases) =>
        {
            Class::Recoverable
        }
        PubSubMessage::Changed { .. } => Class::Recoverable,
        _ => Class::Windowed,
    }
}

/// The handling of a message, without a look into those of circuits.
fn of_direct(message: &PeerMessage) -> Handling {
    let handling = match message {
        PeerMessage::Raft(envelope) => of_raft(envelope.shard.0, &envelope.message),
        PeerMessage::Response(response) => match &response.outcome {
            Outcome::Done(answer) if answer.bytes() > 0 => Handling::new(Order::Free, Class::Windowed),
            Outcome::Working(_) => CONTROL,
            _ => Handling::new(Order::Free, Class::Short),
        },
        PeerMessage::SnapshotChunk(chunk) => of_snapshot_chunk(chunk.shard.0, chunk.id, chunk.seq.into()),
        PeerMessage::Watches(table) => Handling::new(Order::Behind(key(table.shard.0, false)), Class::Short),
        // The later of two subscriber counts wins, and a published message that arrives after a later one is dropped.
        PeerMessage::PubSub(message) => Handling::new(Order::Behind(PUBSUB_KEY), class_of_pubsub(message)),
        PeerMessage::Clients(message) if matches!(**message, ClientsMessage::Feed(_)) => {
            Handling::new(Order::Behind(FEED_KEY), Class::Feed)
        }
        // A heartbeat that is overtaken counts as lost, which wakes hibernating shards.
        PeerMessage::CoalescedHeartbeat(_) => {
            Handling::new(Order::Behind(COALESCED_HEARTBEAT_KEY), Class::Control)
        }
        _ => message.request().map_or(CONTROL, |request| {
            // `in_order` says that earlier requests of the same client connection and slot are in flight.
            let order = if request.in_order {
                Order::Behind
            } else {
                Order::Before
            };
            Handling::new(order(key(request.shard.0, true)), Class::Windowed)
        }),
    };
    Handling {
        unsent: message.unsent(),
        ..handling
    }
}

/// A message on a circuit is treated on both hops as it would be on a direct connection.
pub(crate) fn of_peer(message: &PeerMessage) -> Handling {
    if let PeerMessage::Circuit(circuit) = message
        && let CircuitBody::Data { order, message, .. } = &circuit.body
        && !message.is_empty()
    {
        // Decoding copies no byte strings. A message that this release cannot read is passed on all the same.
        let inner = PeerMessage::decode(message.clone());
        return Handling {
            order: *order,
            circuit_end: Some(circuit.to),
            ..inner.map_or(Handling::new(*order, Class::Windowed), |inner| of_direct(&inner))
        };
    }
    of_direct(message)
}

pub(crate) fn of_node(message: &NodeMessage) -> Handling {
    match message {
        NodeMessage::Raft(message) => of_raft(0, message),
        NodeMessage::SnapshotChunk(chunk) => of_snapshot_chunk(0, chunk.id, chunk.offset),
        NodeMessage::SnapshotAck(_) | NodeMessage::Removed => CONTROL,
    }
}

impl Channel {
    /// The connection that a message of the first worker takes, unless that is the bulk connection and it is down.
    #[must_use]
    #[inline]
    pub fn of(message: &PeerMessage) -> Self {
        let is_bulk = match message {
            PeerMessage::SnapshotChunk(_) | PeerMessage::SnapshotAck(_) => true,
            PeerMessage::Response(Response {
                outcome: Outcome::Done(answer),
                ..
            }) => answer.bytes() >= BULK_ANSWER_BYTES_MIN,
            PeerMessage::Clients(message) => matches!(**message, ClientsMessage::Feed(_)),
            _ => false,
        };
        if is_bulk { Channel::Bulk } else { Channel::Raft }
    }
}

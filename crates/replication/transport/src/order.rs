//! Per-message sending rules: which earlier messages a message must not overtake when long ones are sent in pieces, and
//! which trailing byte string can be sent without copying it.

use bytes::Bytes;
pub use quorate_proto::SendOrder as Order;
use quorate_proto::{
    Answer, CircuitBody, ClientsMessage, ForwardBody, NodeMessage, Op, Outcome, PeerMessage,
};
use quorate_raft::{Message, MessageBody, Payload};

/// Byte strings from this length on are not copied.
const TAIL_BYTES_MIN: usize = 64 << 10;

/// The ordering key for a shard's appends and snapshots, or for the requests forwarded to its leader.
const fn key(shard: u64, forwarded: bool) -> u64 {
    shard << 1 | forwarded as u64
}

/// Appends must arrive in order: a leader sends the next one before the last is answered, and a follower refuses one
/// that comes too early. A transfer of the leadership follows the watched keys. Heartbeats, votes and answers need no
/// order.
fn order_of_raft(shard: u64, message: &Message) -> Order {
    match message.body {
        MessageBody::Append { .. } | MessageBody::Snapshot(_) | MessageBody::TimeoutNow => {
            Order::Behind(key(shard, false))
        }
        _ => Order::Free,
    }
}

pub(crate) fn order_of_peer(message: &PeerMessage) -> Order {
    match message {
        PeerMessage::Raft(envelope) => order_of_raft(envelope.shard.0, &envelope.message),
        // `in_order` says that earlier requests of the same client connection and slot are in flight.
        PeerMessage::Request(request) | PeerMessage::LimitedRead { request, .. } if request.in_order => {
            Order::Behind(key(request.shard.0, true))
        }
        PeerMessage::Request(request) | PeerMessage::LimitedRead { request, .. } => {
            Order::Before(key(request.shard.0, true))
        }
        PeerMessage::SnapshotChunk(chunk) => Order::Behind(key(chunk.shard.0, false)),
        PeerMessage::Watches(table) => Order::Behind(key(table.shard.0, false)),
        // The later of two subscriber counts wins, and a published message that arrives after a later one is dropped.
        PeerMessage::PubSub(_) => Order::Behind(u64::MAX),
        PeerMessage::Clients(message) if matches!(**message, ClientsMessage::Feed(_)) => {
            Order::Behind(u64::MAX - 1)
        }
        // A heartbeat that is overtaken counts as lost, which wakes hibernating shards.
        PeerMessage::CoalescedHeartbeat(_) => Order::Behind(u64::MAX - 2),
        PeerMessage::Circuit(message) => match message.body {
            CircuitBody::Data { order, .. } => order,
            _ => Order::Free,
        },
        _ => Order::Free,
    }
}

pub(crate) fn order_of_node(message: &NodeMessage) -> Order {
    match message {
        NodeMessage::Raft(message) => order_of_raft(0, message),
        NodeMessage::SnapshotChunk(_) => Order::Behind(key(0, false)),
        NodeMessage::SnapshotAck(_) | NodeMessage::Removed => Order::Free,
    }
}

/// Generates the functions that find the byte string at the end of a message, for shared or for mutable references.
macro_rules! tails {
    ($of_raft:ident, $of_peer:ident, $of_node:ident, $bytes:ident $(, $mutable:tt)?) => {
        fn $of_raft(message: &$($mutable)? Message) -> Option<&$($mutable)? Bytes> {
            let MessageBody::Append { entries, .. } = &$($mutable)? message.body else {
                return None;
            };
            match &$($mutable)? entries[..] {
                [.., last] => match &$($mutable)? last.payload {
                    Payload::Normal(data) => Some(data),
                    Payload::ConfChange(_) => None,
                },
                [] => None,
            }
        }

        fn $of_peer(message: &$($mutable)? PeerMessage) -> Option<&$($mutable)? Bytes> {
            match message {
                PeerMessage::Raft(envelope) => $of_raft(&$($mutable)? envelope.message),
                PeerMessage::Request(request) => match &$($mutable)? request.body {
                    ForwardBody::Write(
                        Op::Set { value, .. } | Op::Append { value, .. } | Op::SetRange { value, .. },
                    ) => Some(value),
                    _ => None,
                },
                PeerMessage::Circuit(message) => match &$($mutable)? message.body {
                    CircuitBody::Data { message, .. } => Some(message),
                    _ => None,
                },
                PeerMessage::Response(response) => match &$($mutable)? response.outcome {
                    Outcome::Done(Answer::Bulk(value)) => Some(value),
                    Outcome::Done(Answer::Reply(reply)) => Some(reply.$bytes()),
                    _ => None,
                },
                _ => None,
            }
        }

        fn $of_node(message: &$($mutable)? NodeMessage) -> Option<&$($mutable)? Bytes> {
            match message {
                NodeMessage::Raft(message) => $of_raft(message),
                _ => None,
            }
        }
    };
}

tails!(tail_of_raft, tail_of_peer, tail_of_node, as_bytes);
tails!(
    tail_of_raft_mut,
    tail_of_peer_mut,
    tail_of_node_mut,
    as_bytes_mut,
    mut
);

/// Encodes a message without the long byte string at its end, and returns that. Empty if the message has none.
fn encode_without_tail<M: Clone>(
    message: &M,
    tail: impl Fn(&M) -> Option<&Bytes>,
    tail_mut: impl Fn(&mut M) -> Option<&mut Bytes>,
    encode: impl Fn(&M, &mut Vec<u8>),
    out: &mut Vec<u8>,
) -> Bytes {
    if tail(message).is_none_or(|tail| tail.len() < TAIL_BYTES_MIN) {
        encode(message, out);
        return Bytes::new();
    }
    // Cheap, since the byte string is shared and not copied.
    let mut rest = message.clone();
    let tail = tail_mut(&mut rest).map(std::mem::take).unwrap_or_default();
    encode(&rest, out);
    // The encoding ends with the length of the byte string, which is zero here. The true length replaces it.
    let empty = out.pop();
    debug_assert_eq!(empty, Some(0), "the byte string is not the last of the message");
    let mut length = tail.len();
    while length >= 0x80 {
        out.push(length as u8 | 0x80);
        length >>= 7;
    }
    out.push(length as u8);
    tail
}

pub(crate) fn encode_peer(message: &PeerMessage, out: &mut Vec<u8>) -> Bytes {
    encode_without_tail(message, tail_of_peer, tail_of_peer_mut, PeerMessage::encode, out)
}

pub(crate) fn encode_node(message: &NodeMessage, out: &mut Vec<u8>) -> Bytes {
    encode_without_tail(message, tail_of_node, tail_of_node_mut, NodeMessage::encode, out)
}

#[cfg(test)]
mod tests {
    use quorate_proto::{Epoch, RaftEnvelope, Request, Response, SetCondition, SetExpiry};
    use quorate_raft::{Entry, Index, ReplicaId, Term};
    use quorate_storage::ShardId;

    use super::*;

    fn append(length: usize) -> Message {
        let entry = |index, length| Entry {
            term: Term(300),
            index: Index(index),
            payload: Payload::Normal(vec![7; length].into()),
        };
        Message {
            from: ReplicaId(1),
            to: ReplicaId(2),
            term: Term(300),
            body: MessageBody::Append {
                prev_index: Index(8),
                prev_term: Term(1),
                commit: Index(8),
                entries: vec![entry(9, 100), entry(10, length)],
            },
        }
    }

    fn request(op: Op) -> PeerMessage {
        PeerMessage::Request(Request {
            id: 1,
            shard: ShardId(2),
            epoch: Epoch::default(),
            timeout_ms: 5,
            in_order: false,
            session: None,
            body: ForwardBody::Write(op),
        })
    }

    /// The result equals the ordinary encoding byte for byte.
    #[test]
    fn a_message_in_parts_has_the_same_bytes() {
        for length in [0, 1, TAIL_BYTES_MIN - 1, TAIL_BYTES_MIN, 3 << 20] {
            let (key, value) = (Bytes::from_static(b"k"), Bytes::from(vec![1; length]));
            let set = Op::Set {
                key: key.clone(),
                value: value.clone(),
                expiry: SetExpiry::Keep,
                condition: SetCondition::Always,
                get: true,
            };
            let messages = [
                request(set),
                request(Op::Append {
                    key: key.clone(),
                    value: value.clone(),
                }),
                request(Op::SetRange {
                    key,
                    offset: 300,
                    value: value.clone(),
                }),
                PeerMessage::Response(Response {
                    id: 3,
                    outcome: Outcome::Done(Answer::Bulk(value)),
                }),
                PeerMessage::Raft(RaftEnvelope {
                    shard: ShardId(4),
                    sent_at_us: 5,
                    message: append(length),
                }),
                PeerMessage::Circuit(Box::new(quorate_proto::CircuitMessage {
                    from: quorate_storage::StoreId(1),
                    to: quorate_storage::StoreId(2),
                    circuit: 3,
                    body: CircuitBody::Data {
                        order: Order::Behind(4),
                        is_bulk: false,
                        message: vec![1; length].into(),
                    },
                })),
            ];
            let is_long = length >= TAIL_BYTES_MIN;
            for message in &messages {
                let (mut whole, mut parts) = (vec![], vec![]);
                message.encode(&mut whole);
                let tail = encode_peer(message, &mut parts);
                assert_eq!(tail.len(), if is_long { length } else { 0 });
                parts.extend_from_slice(&tail);
                assert!(parts == whole, "{length}");
            }
            let (message, mut whole, mut parts) = (NodeMessage::Raft(append(length)), vec![], vec![]);
            message.encode(&mut whole);
            let tail = encode_node(&message, &mut parts);
            parts.extend_from_slice(&tail);
            assert!(parts == whole, "{length}");
        }
    }
}

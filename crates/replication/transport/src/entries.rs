//! Copies the entries of a received append out of the receive buffer.
//!
//! Messages are decoded as slices of that buffer, but entries stay in the in-memory log for long. Without the copy,
//! each small entry of a quiet Raft group would keep a whole buffer alive, full of the messages of busy groups.

use bytes::BytesMut;
use quorate_raft::{Message, MessageBody, Payload};

use crate::pieces::LONG_BYTES_MIN;

/// Copies an append's entries into one allocation, since they leave the log at about the same time. A long append
/// already has its own.
pub(crate) fn detach(message: &mut Message) {
    let MessageBody::Append { entries, .. } = &mut message.body else {
        return;
    };
    let length = entries.iter().map(|entry| entry.payload.len()).sum();
    if length >= LONG_BYTES_MIN {
        return;
    }
    let mut own = BytesMut::with_capacity(length);
    for entry in entries {
        let data = match &mut entry.payload {
            Payload::Normal(data) => data,
            Payload::ConfChange(change) => &mut change.context,
        };
        own.extend_from_slice(data);
        *data = own.split().freeze();
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_proto::{NodeMessage, PeerMessage, RaftEnvelope};
    use quorate_raft::{Entry, Index, ReplicaId, Term};
    use quorate_storage::ShardId;

    use super::*;
    use crate::PeerCodec;

    fn append(lengths: &[usize]) -> Message {
        let entries = (1..).zip(lengths).map(|(index, length)| Entry {
            term: Term(1),
            index: Index(index),
            payload: Payload::Normal(vec![index as u8; *length].into()),
        });
        Message {
            from: ReplicaId(1),
            to: ReplicaId(2),
            term: Term(1),
            body: MessageBody::Append {
                prev_index: Index(0),
                prev_term: Term(0),
                commit: Index(0),
                entries: entries.collect(),
            },
        }
    }

    fn keeps_its_frame<M: PeerCodec + PartialEq + std::fmt::Debug>(message: &M) -> bool {
        let mut frame = Vec::new();
        message.encode(&mut frame);
        let frame = Bytes::from(frame);
        let decoded = M::decode_all(frame.clone()).next().unwrap().unwrap();
        assert_eq!(&decoded, message);
        !frame.is_unique()
    }

    #[test]
    fn short_appends_let_go_of_the_receive_buffer_and_long_ones_are_not_copied() {
        for (lengths, is_kept) in [(&[100, 0, 7][..], false), (&[9, LONG_BYTES_MIN], true)] {
            let envelope = RaftEnvelope {
                shard: ShardId(1),
                sent_at_us: 0,
                message: append(lengths),
            };
            assert_eq!(keeps_its_frame(&PeerMessage::Raft(envelope)), is_kept);
            assert_eq!(keeps_its_frame(&NodeMessage::Raft(append(lengths))), is_kept);
        }
    }
}

//! Messages between the members of a `quorate-node` group, the embeddable replicated log. The store does not use them.
//!
//! Codes such as M4 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_raft::{Message, SnapshotMeta, Term};

use crate::codec::{Fixed, wire};

wire! {
    /// A message between two members of one replicated log.
    #[derive(Clone, PartialEq, Debug)]
    pub enum NodeMessage {
        /// A Raft message. Snapshots never travel this way: they are sent in chunks.
        Raft(Message) = 1,
        /// A piece of a snapshot, from the leader to a follower that needs one (bulk connection).
        SnapshotChunk(NodeSnapshotChunk) = 2,
        /// The follower's reply to a chunk: how much of the snapshot has arrived (bulk connection).
        SnapshotAck(NodeSnapshotAck) = 3,
        /// The receiver was removed from the group and must stop. Sent by a member that has applied the removal (M4).
        Removed = 4,
    }

    /// A piece of a snapshot.
    #[derive(Clone, PartialEq, Debug)]
    pub struct NodeSnapshotChunk {
        /// Unique for the sending process and the snapshot.
        pub id: u64,
        /// The sending leader's term.
        pub term: Term,
        /// Position and configuration; repeated in every chunk.
        pub meta: SnapshotMeta,
        /// Bytes of the whole snapshot.
        pub bytes_total: u64,
        /// Where this piece begins.
        pub offset: u64,
        /// The piece.
        pub data: Bytes,
        /// CRC32C of `data`.
        pub crc: u32 as Fixed,
    }

    /// The receiver's progress.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct NodeSnapshotAck {
        /// The snapshot's id, as in [`NodeSnapshotChunk::id`].
        pub id: u64,
        /// Everything before this offset has arrived.
        pub next: u64,
        /// All of it has arrived, and the receiver's Raft core has it.
        pub done: bool,
    }
}

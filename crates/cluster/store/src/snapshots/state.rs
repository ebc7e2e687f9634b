//! The state of the snapshot transfers in progress, for each role: sender, receiver, delegating leader and
//! delegate. A leader may *delegate* a Raft snapshot to an up-to-date follower, which then sends it. The
//! receiver *stages* the chunks: it writes them to its engine under an unused key prefix, and installs them
//! after the last. `source`, `send` and `receive` have the logic.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use quorate_member::Chunks;
use quorate_model_common::{Space, Spaces};
use quorate_proto::{SnapshotChunk, SnapshotHeader, SnapshotRequest};
use quorate_raft::{Index, ReplicaId, Term};
use quorate_storage::engine::Snapshot;
use quorate_storage::{ShardId, StoreId};

use super::chunking::Chunk;
use super::excerpt::Excerpt;
use super::pace::Pace;
use crate::pending::search::Search;

/// A shard, and the replica that is to get a snapshot of it.
pub(super) type Receiver = (ShardId, ReplicaId);

/// Snapshots that this store sends, receives, or has others send.
pub(crate) struct Snapshots {
    pub(super) sending: BTreeMap<Receiver, Sending>,
    pub(super) receiving: BTreeMap<ShardId, Receiving>,
    /// Snapshots that followers send for a leader here.
    pub(super) delegated: BTreeMap<Receiver, Delegated>,
    /// Snapshots that leaders here have yet to begin, with their terms, by the store that is to get them.
    pub(super) queued: BTreeMap<StoreId, VecDeque<(Receiver, Term)>>,
    /// Requests of leaders elsewhere that wait until this store has applied enough.
    pub(super) waiting: BTreeMap<Receiver, Waiting>,
    /// The id of the last transfer that was begun or requested here.
    pub(super) last_id: u64,
    /// The rate limiter's tokens: bytes that may be sent before the next tick. Negative after an oversized chunk.
    pub(super) allowance: i64,
    /// The rate limit, unless a setting fixes it.
    pub(super) pace: Pace,
    /// The time of the last tick or acknowledgement. Nearly all chunks are sent at one of those.
    pub(super) now_us: u64,
    /// Followers that have installed a snapshot and not caught up with the leader here.
    pub(super) catching_up: BTreeSet<Receiver>,
    /// Whether snapshots ignore the rate limit, because writes fill the log that is held for them.
    pub(super) ignores_rate: bool,
}

impl Snapshots {
    /// `first_id` must be far from the ids of earlier processes, whose chunks a receiver may still have staged.
    pub(crate) fn new(first_id: u64) -> Self {
        Self {
            sending: BTreeMap::new(),
            receiving: BTreeMap::new(),
            delegated: BTreeMap::new(),
            queued: BTreeMap::new(),
            waiting: BTreeMap::new(),
            last_id: first_id,
            allowance: 1,
            pace: Pace::default(),
            now_us: 0,
            catching_up: BTreeSet::new(),
            ignores_rate: false,
        }
    }

    pub(crate) fn is_receiving(&self, shard: ShardId) -> bool {
        self.receiving.contains_key(&shard)
    }

    pub(crate) fn is_sending(&self) -> bool {
        !self.sending.is_empty()
    }
}

/// A snapshot being staged.
pub(super) struct Receiving {
    pub(super) id: u64,
    pub(super) from: ReplicaId,
    /// The unused key prefix under which its rows are written, until the shard switches to it.
    pub(super) space: Space,
    pub(super) header: SnapshotHeader,
    /// The number of the chunk that is expected next, counted from 0.
    pub(super) next_seq: u32,
    /// Whether the last chunk is staged.
    pub(super) complete: bool,
    /// The rows that the installation reads, kept in memory.
    pub(super) excerpt: Excerpt,
    pub(super) last_chunk_tick: u64,
}

impl Receiving {
    /// Whether a chunk belongs to this snapshot.
    pub(super) fn is_of(&self, chunk: &SnapshotChunk) -> bool {
        (self.id, self.from) == (chunk.id, chunk.from)
    }
}

/// A snapshot on its way to a follower.
pub(super) struct Sending {
    pub(super) id: u64,
    pub(super) to: StoreId,
    pub(super) from: ReplicaId,
    /// The leader that has requested it; `None` if this store leads.
    pub(super) requester: Option<Requester>,
    /// The engine's snapshot from which the chunks are read, and the shard's key prefixes in it.
    pub(super) view: Snapshot,
    pub(super) spaces: Spaces,
    pub(super) header: SnapshotHeader,
    /// The send window. A chunk is identified by the key after which it begins, without the key prefix.
    pub(super) chunks: Chunks<Option<Bytes>>,
    /// Chunks that were read ahead and not yet sent. `reading` is the job that reads further ones.
    pub(super) ahead: VecDeque<Chunk>,
    pub(super) reading: Search<Vec<Chunk>>,
    /// The tick in which the last chunk or keepalive was sent.
    pub(super) heard_at: u64,
    /// Extra ticks allowed for the largest chunk in flight to arrive.
    pub(super) travel_ticks: u64,
    /// The number and send time of the chunk whose round trip is being timed, and the shortest round trip so far.
    pub(super) timed: Option<(u32, u64)>,
    pub(super) shortest_trip_us: u64,
}

impl Sending {
    /// The index of the snapshot.
    pub(super) fn index(&self) -> Index {
        self.header.meta.index
    }
}

/// A snapshot that a follower sends for this leader.
pub(super) struct Delegated {
    /// The stores of the follower and of the receiver.
    pub(super) store: StoreId,
    pub(super) to: StoreId,
    pub(super) request: SnapshotRequest,
    /// The tick of the follower's last report, or else of the request.
    pub(super) heard_at: u64,
    /// Whether the receiver has all chunks. It still has to install them.
    pub(super) is_delivered: bool,
}

impl Delegated {
    /// The least index that the snapshot may have.
    pub(super) fn index(&self) -> Index {
        self.request.index
    }
}

/// The leader that has requested a snapshot from this follower, with its request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Requester {
    pub(super) store: StoreId,
    pub(super) request: SnapshotRequest,
}

/// A request that waits until this follower has applied enough.
pub(super) struct Waiting {
    pub(super) requester: Requester,
    /// The tick in which the request arrived.
    pub(super) since: u64,
}

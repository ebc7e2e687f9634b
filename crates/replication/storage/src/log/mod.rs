//! The Raft log: one append-only, checksummed log in segment files, shared by all shards of a worker, like TiKV's Raft
//! Engine.
//!
//! Each [`LogBatch`] becomes one *frame*, written with one system call, and one sync makes all frames so far durable
//! (group commit). After a crash the log holds a prefix of the batches, including all before the last successful sync.
//! Opening the log replays the frames and returns the result as [`Recovered`]. After that the log is not read to serve
//! entries, and keeps no payloads in memory: it only tracks which index ranges are live in which segment, for garbage
//! collection.
//!
//! | modules | subject |
//! | --- | --- |
//! | `raft_log`, `encoder`, `large_batch` | writing |
//! | `recover`, `scan`, `replay`, `entries` | crash recovery |
//! | `chain`, `bounds` | which segments a log has, and whether one was lost |
//! | `set`, `adopt` | the logs of several workers, and changing their number |
//! | `gc`, `pool`, `index` | garbage collection; preallocating and recycling segments; which records are live |
//! | `frame`, `op`, `segment` | the file format, drawn in `docs/internals/formats-log.md` |
//!
//! Codes such as P5 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_raft::{Entry, HardState, Index, ReplicaId, Term};

use crate::ShardId;

mod adopt;
mod bounds;
mod chain;
mod encoder;
mod entries;
mod frame;
mod gc;
mod index;
mod large_batch;
mod op;
mod pool;
mod raft_log;
mod recover;
mod replay;
mod scan;
mod segment;
mod set;

pub use bounds::MANIFEST;
pub use chain::exists;
pub use raft_log::RaftLog;
pub use scan::{VouchedFrame, vouched, vouched_frames};
pub use set::{LogSet, OpenLog};

/// One atomic write: everything that a worker's shards have to log in one iteration of its event loop. They share one
/// sync (group commit).
#[derive(Clone, Debug, Default)]
pub struct LogBatch {
    /// In order; later operations on a shard see the earlier ones.
    pub ops: Vec<LogOp>,
    /// Whether the write must be durable before it counts.
    pub sync: bool,
}

/// One operation on one shard's part of the log.
#[derive(Clone, Debug)]
pub enum LogOp {
    /// Appends entries. If the first index exists already, the old entries from there on are replaced.
    Append {
        /// The shard.
        shard: ShardId,
        /// Contiguous, not empty.
        entries: Vec<Entry>,
    },
    /// Replaces the hard state.
    HardState {
        /// The shard.
        shard: ShardId,
        /// The replica whose state this is.
        replica: ReplicaId,
        /// The state.
        state: HardState,
    },
    /// Entries up to and including `index` are no longer needed.
    Compact {
        /// The shard.
        shard: ShardId,
        /// The last one removed.
        index: Index,
        /// Its term.
        term: Term,
    },
    /// Discards all entries after a snapshot was installed. The log continues after `(index, term)`, and the hard state
    /// stays (P5).
    Reset {
        /// The shard.
        shard: ShardId,
        /// The last index that the snapshot covers.
        index: Index,
        /// The term there.
        term: Term,
    },
    /// Records that the replica was removed (M4), which invalidates all its records.
    Tombstone {
        /// The shard.
        shard: ShardId,
        /// The replica; ids are never reused (M3).
        replica: ReplicaId,
    },
}

impl LogOp {
    /// The shard that the operation belongs to.
    #[must_use]
    pub fn shard(&self) -> ShardId {
        match self {
            LogOp::Append { shard, .. }
            | LogOp::HardState { shard, .. }
            | LogOp::Compact { shard, .. }
            | LogOp::Reset { shard, .. }
            | LogOp::Tombstone { shard, .. } => *shard,
        }
    }
}

/// What the log held for one shard at open.
#[derive(Clone, Debug, Default)]
pub struct RecoveredShard {
    /// The replica that wrote it, if a hard state was stored.
    pub replica: Option<ReplicaId>,
    /// The newest hard state.
    pub hard_state: HardState,
    /// The position before the first entry (compacted or reset to).
    pub base: (Index, Term),
    /// Contiguous, from `base + 1`.
    pub entries: Vec<Entry>,
    /// Corruption of synced data may have hit this shard (P3). The replica must not vote or acknowledge until it is
    /// rebuilt from its peers. The flag persists across restarts until both a reset and a hard state, or a tombstone,
    /// are written. Votes may have been lost, so that hard state must have a term above any in which the replica may
    /// have voted (docs/adr/0004).
    pub quarantined: bool,
    /// The corruption may have hit the newest hard state, which is the only record that names the replica. So `replica`
    /// may be missing, or name an earlier one. Implies `quarantined`, and persists until a hard state or a tombstone is
    /// written.
    pub is_replica_in_doubt: bool,
    /// The replica that was removed, if one was.
    pub tombstone: Option<ReplicaId>,
}

/// What the log held at open.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    /// Per shard.
    pub shards: BTreeMap<ShardId, RecoveredShard>,
    /// A line for each problem that did not prevent opening (damage, a torn tail), with the file's name.
    pub notes: Vec<String>,
    /// Corruption of synced data may also have hit shards that are not in `shards` (P3). A shard that the engine knows
    /// and the log does not must then be treated as quarantined. The flag persists across restarts.
    pub unlisted_quarantined: bool,
}

impl Recovered {
    /// Whether the log certainly names every replica that has ever written to it, as present or as removed (P10).
    #[must_use]
    pub fn lists_all_replicas(&self) -> bool {
        !self.unlisted_quarantined && self.shards.values().all(|shard| !shard.is_replica_in_doubt)
    }

    /// Combines the contents of several logs, which must have disjoint shards.
    #[must_use]
    pub fn joined(parts: impl IntoIterator<Item = Self>) -> Self {
        let mut all = Self::default();
        for part in parts {
            all.shards.extend(part.shards);
            all.notes.extend(part.notes);
            all.unlisted_quarantined |= part.unlisted_quarantined;
        }
        all
    }
}

/// Settings of the Raft log.
#[derive(Clone, Debug)]
pub struct LogOptions {
    /// Bytes of one segment.
    pub segment_bytes: u64,
    /// Free segments kept for reuse.
    pub recycled_segments_max: usize,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            recycled_segments_max: 2,
        }
    }
}

/// Why the log could not be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The device failed.
    #[error("{file}: {source}")]
    Io {
        /// The file.
        file: String,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The file belongs to another store or cluster (P8).
    #[error("{file}: belongs to {found}, this is {expected}")]
    WrongStore {
        /// The file.
        file: String,
        /// The store that it belongs to.
        found: String,
        /// The store that opened it.
        expected: String,
    },
    /// The file was written by a newer version.
    #[error("{file}: format version {found} is newer than {supported}, the newest that this program reads")]
    NewerFormat {
        /// The file.
        file: String,
        /// The file's version.
        found: u32,
        /// The newest version that this program reads.
        supported: u32,
    },
    /// The file is corrupt or missing, or does not match its name.
    #[error("{file}: {reason}")]
    Damaged {
        /// The file.
        file: String,
        /// What is wrong.
        reason: String,
    },
}

/// Why a write failed. Nothing is retried and nothing more acknowledged: the process stops (P2, H3).
#[derive(Debug, thiserror::Error)]
#[error("Raft log {file}: {action} failed: {source}")]
pub struct LogError {
    /// The segment.
    pub file: String,
    /// What was being done.
    pub action: &'static str,
    /// The cause.
    #[source]
    pub source: std::io::Error,
}

//! The Raft log: one append-only log, in segment files with checksums, for all the shards of a worker.
//!
//! Each [`LogBatch`] becomes one frame, written by one call, and one sync makes all frames so far durable. After a
//! crash the log holds a prefix of the batches, with at least those before the last successful sync. When it is opened,
//! the frames are replayed, and the result is returned as [`Recovered`]. After that the log keeps no payloads in
//! memory, only which ranges are live in which segment.
//!
//! | modules | subject |
//! | --- | --- |
//! | `raft_log`, `encoder`, `ahead` | writing; large batches in steps |
//! | `recover`, `scan`, `replay`, `entries` | opening |
//! | `set`, `adopt` | the logs of several workers, and a change of their number |
//! | `gc`, `pool`, `index` | freeing and preparing segments; which records are live |
//! | `frame`, `op`, `segment` | the format, drawn in `docs/internals/formats-log.md` |

use std::collections::BTreeMap;

use quorate_raft::{Entry, HardState, Index, ReplicaId, Term};

use crate::ShardId;

mod adopt;
mod ahead;
mod encoder;
mod entries;
mod frame;
mod gc;
mod index;
mod op;
mod pool;
mod raft_log;
mod recover;
mod replay;
mod scan;
mod segment;
mod set;

pub use raft_log::RaftLog;
pub use scan::vouched;
pub use set::{LogSet, OpenLog};

/// One write: everything that the shards of a store have to log in one turn. They share its sync (group commit).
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
    /// The log is empty and continues behind `(index, term)`; the hard state stays (P5).
    Reset {
        /// The shard.
        shard: ShardId,
        /// The last index that the snapshot covers.
        index: Index,
        /// The term there.
        term: Term,
    },
    /// The replica was removed (M4), and all its records are void.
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
    /// Damage below a synced offset may have hit this shard (P3): it must not vote or acknowledge until
    /// rebuilt from its peers. It stays so over restarts until both a reset and a hard state are written, or a
    /// tombstone. Votes may be among what was lost, so that hard state must be of a term above all that the
    /// replica may have voted in (docs/adr/0004).
    pub quarantined: bool,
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
    /// Damage below a synced offset may have hit shards that are not in `shards` as well (P3): one that the
    /// engine knows and the log does not is to be treated as quarantined. Stays so over restarts.
    pub unlisted_quarantined: bool,
}

impl Recovered {
    /// What several logs held, each of other shards.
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

/// Settings.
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
    /// The file is not what its name says.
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

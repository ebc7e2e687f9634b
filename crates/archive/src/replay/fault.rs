//! Why the replay of an archive up to a given time fails, as in a restore. An archive is a sequence of
//! numbered objects (*pieces*). The *archiver* writes them, and reads all shards' Raft logs for that in timed
//! *rounds*.

use quorate_raft::Index;
use quorate_storage::ShardId;
use quorate_store::StoreError;

use super::format_time;

/// Why an archive cannot be replayed up to a time.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Fault {
    /// No time can be restored yet.
    #[error("the archive has no time yet: its first copy of the shards is unfinished")]
    Unfinished,
    /// The time is before the first or after the last that the archive has.
    #[error("the time is outside the archive")]
    Outside,
    /// The archiver has recorded that it could not follow a shard's log.
    #[error("the archive has a hole, because the archiver could not follow the log of shard {shard}")]
    Break {
        /// The shard.
        shard: ShardId,
    },
    /// Entries are missing without such a record.
    #[error("the archive lacks the entries of shard {shard} before entry {index}")]
    Gap {
        /// The shard.
        shard: ShardId,
        /// The first entry after the gap.
        index: Index,
    },
    /// A piece was skipped.
    #[error("piece {0} is missing")]
    MissingPiece(u64),
    /// The pieces are intact, but their records contradict each other.
    #[error("the archive is inconsistent: {0}")]
    Inconsistent(String),
    /// The transactions around the time cannot be made whole.
    #[error("no consistent state is known for this time, because {0}; try a time a few seconds away")]
    NoCut(&'static str),
    /// The time lies between two distant rounds, and the clocks cannot tell which entries precede it.
    #[error(
        "it is unknown which writes precede this time: the archiver noted no times between {} and {}, and {evidence}; \
         choose a time outside that period, or accept a wrong moment with --ignore-clocks",
        format_time(*.from_ms), format_time(*.to_ms)
    )]
    Clocks {
        /// The start of the last round before the time.
        from_ms: u64,
        /// The end of the first round after it.
        to_ms: u64,
        /// What shows that a clock was wrong.
        evidence: String,
    },
    /// The archive's storage has failed.
    #[error(transparent)]
    Archive(#[from] crate::Error),
    /// An entry cannot be applied, or the temporary engine has failed.
    #[error("the replay has failed: {0}")]
    Store(#[from] StoreError),
    /// A temporary file cannot be written or read.
    #[error("cannot keep entries in a temporary file: {0}")]
    Spool(#[from] std::io::Error),
}

impl Fault {
    /// Whether the archive lacks a stretch of time, so that other times may still be restored.
    pub(super) fn is_hole(&self) -> bool {
        match self {
            Self::Outside | Self::Break { .. } | Self::Gap { .. } | Self::MissingPiece(_) => true,
            Self::Archive(error) => error.is_loss(),
            Self::Unfinished
            | Self::Inconsistent(_)
            | Self::NoCut(_)
            | Self::Clocks { .. }
            | Self::Store(_)
            | Self::Spool(_) => false,
        }
    }
}

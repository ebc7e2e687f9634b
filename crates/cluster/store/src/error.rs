//! Errors that stop a node.
//!
//! Codes such as P7 name rules in `docs/internals/rules.md`.

use quorate_proto::CommandError;
use quorate_raft::{Index, StartError, StepError, StorageError};
use quorate_storage::engine::EngineError;
use quorate_storage::{ShardId, StoreId};

/// An error that stops the node. Writes that the node has acknowledged are safe.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The state engine failed. Clients never see an engine error as an answer.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The Raft core detected an inconsistency, or could not read its log.
    #[error("shard {shard}: {source}")]
    Raft {
        /// The shard.
        shard: ShardId,
        /// The cause.
        #[source]
        source: StepError,
    },
    /// The Raft core cannot start from the contents of the log.
    #[error("shard {shard}: {source}")]
    Start {
        /// The shard.
        shard: ShardId,
        /// The cause, with the positions that contradict each other.
        #[source]
        source: StartError,
    },
    /// A committed entry cannot be decoded; perhaps another version wrote it.
    #[error("shard {shard}: entry {index} cannot be decoded: {reason}")]
    Entry {
        /// The shard.
        shard: ShardId,
        /// The entry.
        index: Index,
        /// Why it cannot be decoded.
        reason: String,
    },
    /// The cluster has switched to a version that this program does not know.
    #[error(
        "the cluster has switched to version {version}, and this program knows versions up to {newest}: start a newer one"
    )]
    ClusterVersion {
        /// The cluster's version.
        version: u16,
        /// The newest version that this program knows.
        newest: u16,
    },
    /// The controller does not admit the store (P7).
    #[error("store {store} is not admitted to the cluster: {reason}")]
    NotAdmitted {
        /// The store.
        store: StoreId,
        /// The controller's reason.
        reason: CommandError,
    },
    /// The engine is lost, and so is a log or a part of its list of replicas (P10).
    #[error(
        "the state engine is lost, and a Raft log is lost or was damaged, so the store cannot tell which replicas it had; \
         put the files back, or join anew with an empty directory"
    )]
    ReplicasForgotten,
    /// The engine belongs to another store.
    #[error(
        "shard {shard}: the state engine holds replica {replica}, which is not on store {store}; the data directory mixes files of different stores"
    )]
    WrongEngine {
        /// The shard.
        shard: ShardId,
        /// The replica that the engine holds.
        replica: quorate_raft::ReplicaId,
        /// The store that the data directory belongs to.
        store: StoreId,
    },
}

impl StoreError {
    pub(crate) fn raft(shard: ShardId) -> impl FnOnce(StepError) -> Self {
        move |source| Self::Raft { shard, source }
    }
}

impl From<StorageError> for StoreError {
    fn from(source: StorageError) -> Self {
        Self::Raft {
            shard: ShardId(0),
            source: source.into(),
        }
    }
}

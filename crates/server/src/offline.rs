//! Opens the data directory of a stopped node, for inspection and recovery tools.
//!
//! The directory is locked meanwhile, so that no node starts in it. The Raft log is read but not repaired: its files do
//! not change. The state engine is opened as a node would open it, which may finish what the last process left half
//! done, and converts the engine of an older version.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use quorate_proto::UnsplittableSet;
use quorate_storage::Identity;
use quorate_storage::disk::OverlayDisk;
use quorate_storage::engine::{Engine as _, EngineError, LsmEngine, WriteBatch};
use quorate_storage::log::{LogOptions, LogSet, OpenError, Recovered};
pub use quorate_storage::{ShardId, StoreId};
use quorate_store::inspect::{self, ShardReport};
use quorate_store::recovery_offline::{self, Standing};

use crate::data_dir::{DataDir, DataDirError};

/// Why a directory cannot be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OfflineError {
    /// The directory is in use, or does not belong to a store.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// A file cannot be read.
    #[error("{path}: {source}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The Raft log belongs to another store, is newer than this program, or is damaged at its start.
    #[error("{path}: {source}")]
    Log {
        /// Its directory.
        path: PathBuf,
        /// The cause.
        #[source]
        source: OpenError,
    },
    /// A shard cannot be recovered from the local replica.
    #[error("shard {shard} cannot be recovered from this replica: {reason}")]
    CannotGoOn {
        /// The shard.
        shard: ShardId,
        /// Why.
        reason: &'static str,
    },
    /// The state engine cannot be read or written.
    #[error("{path}: {source}")]
    Engine {
        /// Its directory.
        path: PathBuf,
        /// The cause.
        #[source]
        source: EngineError,
    },
}

/// The opened directory of a stopped store.
pub struct Offline {
    dir: DataDir,
    identity: Identity,
    engine: LsmEngine,
    recovered: Recovered,
}

impl Offline {
    /// Opens the directory of a store.
    ///
    /// # Errors
    ///
    /// If it is not a store's, if a node runs in it, or if its files cannot be read.
    pub fn open(path: &Path) -> Result<Self, OfflineError> {
        let (dir, identity) = DataDir::open_formatted(path)?;
        let disk = OverlayDisk::open(dir.log()).map_err(|source| OfflineError::Io {
            path: dir.log(),
            source,
        })?;
        let logs = LogSet::find(disk, identity, LogOptions::default()).and_then(|set| set.open_each());
        let logs = logs.map_err(|source| OfflineError::Log {
            path: dir.log(),
            source,
        })?;
        let recovered = Recovered::joined(logs.into_iter().map(|(_, recovered)| recovered));
        dir.upgrade(&identity)?;
        let engine = LsmEngine::open(dir.engine()).map_err(|source| OfflineError::Engine {
            path: dir.engine(),
            source,
        })?;
        Ok(Self {
            dir,
            identity,
            engine,
            recovered,
        })
    }

    /// The store to which the directory belongs.
    #[must_use]
    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// The state engine, for the functions of [`inspect`].
    #[must_use]
    pub fn engine(&self) -> &LsmEngine {
        &self.engine
    }

    /// Problems that were found in the log, a line each.
    #[must_use]
    pub fn notes(&self) -> &[String] {
        &self.recovered.notes
    }

    /// Every shard that the log or the engine knows, in the order of their ids.
    ///
    /// # Errors
    ///
    /// If the engine cannot be read, or holds something other than a store's state.
    pub fn shards(&self) -> Result<Vec<ShardReport>, OfflineError> {
        inspect::shards(&self.engine, &self.recovered).map_err(|source| self.engine_failed(source))
    }

    /// Unsafe recovery: makes the local replicas the only members of their shards, atomically and durably
    /// (docs/adr/0006). `others` has the state of all surviving replicas, by shard. The last argument is the
    /// databases that have dedicated shards.
    ///
    /// # Errors
    ///
    /// If one of the shards cannot be recovered, in which case nothing changes, or if the engine cannot be written.
    pub fn force(
        &mut self,
        reports: &[&ShardReport],
        others: &BTreeMap<ShardId, Vec<Standing>>,
        apart: UnsplittableSet,
    ) -> Result<(), OfflineError> {
        let mut all = WriteBatch::default();
        for report in reports {
            let others = others.get(&report.shard).map_or(&[][..], Vec::as_slice);
            let batch = recovery_offline::force(
                quorate_registry::MODELS,
                &self.engine,
                report,
                self.identity.store,
                others,
                apart,
            )
            .map_err(|reason| OfflineError::CannotGoOn {
                shard: report.shard,
                reason,
            })?;
            all.changes.extend(batch.changes);
        }
        let written = self
            .engine
            .write(all)
            .and_then(|_| self.engine.durability().make_durable());
        written.map_err(|source| self.engine_failed(source))
    }

    /// Adds the directory to an error of the engine.
    #[must_use]
    pub fn engine_failed(&self, source: EngineError) -> OfflineError {
        OfflineError::Engine {
            path: self.dir.engine(),
            source,
        }
    }
}

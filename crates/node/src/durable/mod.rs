//! What survives a crash: the identity, the Raft log and the newest snapshot. They are in one directory of a [`Disk`],
//! so the same code runs on real and on simulated files.
//!
//! ```text
//! NODE              the member that owns the directory (P8); written last when formatting
//! NODE.formatting   exists while it is being formatted
//! raft-*.log        the Raft log
//! snapshot          the newest snapshot; snapshot.new while one is written
//! ```
//!
//! Order (P5): a snapshot becomes durable before the entries that it covers are removed from the log, and before the
//! log is reset to a received snapshot. After a crash in between, the snapshot is ahead of the log, and the next start
//! finishes the reset.
//!
//! Codes such as P8 name rules in `docs/internals/rules.md`.

mod file;
mod identity;
mod snapshot;

use std::collections::BTreeMap;

use quorate_member::{Log, LogToken, first_records};
use quorate_raft::{ConfState, Index, Snapshot, SnapshotMeta, Term};
use quorate_storage::disk::Disk;
use quorate_storage::log::{self, LogBatch, LogError, RaftLog, RecoveredShard};
use quorate_storage::{Identity, Incarnation, ShardId, StoreId};

use crate::members::{AddressBook, SnapshotBody};
use crate::numbers::Numbers;
use crate::{Config, FatalError, NodeId, OpenError, Start};

/// The log format can hold many shards. This crate uses only this one.
pub(crate) const LOG: ShardId = ShardId(1);
/// The position of the initial snapshot, which holds the first voters. The log begins after it, so a member that is
/// added later always gets a snapshot, and with it the configuration.
const FIRST: (Index, Term) = (Index(1), Term(1));

/// Data to make durable. Writes are carried out in order.
#[derive(Clone, Debug)]
pub(crate) struct Write {
    /// Reported once the write is durable.
    pub(crate) token: LogToken,
    /// Becomes the newest snapshot, before the batch is written.
    pub(crate) snapshot: Option<Snapshot>,
    /// Records for the log.
    pub(crate) batch: LogBatch,
}

/// What a member finds on disk when it starts.
#[derive(Debug)]
pub(crate) struct Restored {
    pub(crate) log: Log,
    /// The numbers of the commands in the log.
    pub(crate) numbers: Numbers,
    /// The newest snapshot.
    pub(crate) snapshot: Snapshot,
    /// The snapshot's data, decoded.
    pub(crate) body: SnapshotBody,
}

/// The open directory of a member.
pub(crate) struct Durable<D: Disk> {
    disk: D,
    identity: Identity,
    log: RaftLog<D>,
}

impl<D: Disk + Clone> Durable<D> {
    /// Opens a member's directory, or formats an empty one if the configuration allows it. `incarnation` must be
    /// random. It is used only for formatting (P7).
    pub(crate) fn open(
        disk: D,
        config: &Config,
        incarnation: Incarnation,
    ) -> Result<(Self, Restored), OpenError> {
        let identity = match identity::read(&disk)? {
            Some(found) => {
                identity::check(found, config.cluster, StoreId(config.id.0))?;
                found
            }
            None => {
                let voters = match &config.start {
                    Start::Bootstrap { voters } => Some(voters),
                    Start::Join => None,
                    Start::Resume => return Err(OpenError::Empty),
                };
                let identity = Identity {
                    cluster: config.cluster,
                    store: StoreId(config.id.0),
                    incarnation,
                };
                format(&disk, config, identity, voters)?;
                identity
            }
        };
        let damaged = |reason: String| identity::damaged("the Raft log", reason);
        // Formatting has created a log. With a new one, the member would forget its votes and entries (P10).
        if !log::exists(&disk, &identity)? {
            return Err(damaged("its files are missing".into()));
        }
        let (log, mut recovered) = RaftLog::open(disk.clone(), identity, config.log.options())?;
        for note in &recovered.notes {
            tracing::warn!(note, "found when opening the Raft log");
        }
        let shard = recovered.shards.remove(&LOG);
        if recovered.unlisted_quarantined || shard.as_ref().is_some_and(|shard| shard.quarantined) {
            // The member may have forgotten a vote or an entry that it acknowledged (P3).
            return Err(damaged(recovered.notes.join("; ")));
        }
        let shard = shard.unwrap_or_default();
        if shard.tombstone == Some(config.id) {
            return Err(OpenError::Removed(config.id));
        }
        let snapshot = snapshot::read(&disk, identity)?;
        let mut durable = Self { disk, identity, log };
        let restored = durable.restore(config.id, shard, snapshot)?;
        Ok((durable, restored))
    }

    /// Restores the member's state. If the snapshot is not in the log, the log is reset to it.
    fn restore(
        &mut self,
        id: NodeId,
        shard: RecoveredShard,
        snapshot: Option<Snapshot>,
    ) -> Result<Restored, OpenError> {
        let damaged = |file: &str, reason: String| identity::damaged(file, reason);
        let RecoveredShard {
            mut hard_state,
            mut base,
            mut entries,
            ..
        } = shard;
        let snapshot = snapshot.unwrap_or_default();
        let body = if snapshot.meta.index == Index(0) {
            SnapshotBody {
                commands: 0,
                book: AddressBook::default(),
                data: bytes::Bytes::new(),
            }
        } else {
            SnapshotBody::decode(snapshot.data.clone()).map_err(|reason| damaged(snapshot::NAME, reason))?
        };
        let (index, term) = (snapshot.meta.index, snapshot.meta.term);
        if index < base.0 {
            return Err(damaged(
                snapshot::NAME,
                format!(
                    "ends at {index}, but the log begins after {}: the snapshot is older than the log",
                    base.0
                ),
            ));
        }
        let at = |index: Index| (index.0 - base.0.0) as usize;
        let known = match at(index) {
            0 => Some(base.1),
            at => entries.get(at - 1).map(|entry| entry.term),
        };
        if known != Some(term) {
            // A crash interrupted the installation of the snapshot (P5): the log has not been reset to it yet.
            if hard_state.term < term {
                hard_state.term = term;
                hard_state.vote = None;
            }
            hard_state.commit = hard_state.commit.max(index);
            base = (index, term);
            entries.clear();
            let batch = LogBatch {
                ops: first_records(LOG, id, base, hard_state).into(),
                sync: true,
            };
            self.write_log(&batch).map_err(|error| OpenError::Io {
                file: error.file.clone(),
                source: std::io::Error::other(error),
            })?;
        }
        let mut numbers = Numbers::new(index, body.commands);
        numbers.append(&entries[entries.partition_point(|entry| entry.index <= index)..]);
        Ok(Restored {
            log: Log::new(hard_state, snapshot.meta.clone(), base, entries),
            numbers,
            snapshot,
            body,
        })
    }

    /// The member that owns the directory.
    pub(crate) fn identity(&self) -> Identity {
        self.identity
    }

    /// Writes data without syncing the log. After a crash, the data may be there or not.
    pub(crate) fn write(&mut self, write: &Write) -> Result<(), FatalError> {
        if let Some(snapshot) = &write.snapshot {
            snapshot::write(&self.disk, self.identity, snapshot).map_err(|source| FatalError::File {
                file: snapshot::NAME.into(),
                source,
            })?;
        }
        self.log.write(&write.batch)?;
        Ok(())
    }

    /// Syncs everything that was written. A failure is final (P2).
    pub(crate) fn sync(&mut self) -> Result<(), FatalError> {
        self.log.sync()?;
        Ok(())
    }

    /// Does one step of the log's housekeeping. Returns whether there is more to do.
    pub(crate) fn maintain(&mut self) -> Result<bool, FatalError> {
        Ok(self.log.maintain()?)
    }

    /// The incarnations of the peers, as far as this member has met them (P7).
    pub(crate) fn bindings(&self) -> Result<BTreeMap<StoreId, Incarnation>, OpenError> {
        identity::read_bindings(&self.disk, self.identity)
    }

    /// Stores the incarnations of the peers.
    pub(crate) fn write_bindings(
        &mut self,
        bindings: &BTreeMap<StoreId, Incarnation>,
    ) -> Result<(), FatalError> {
        identity::write_bindings(&self.disk, self.identity, bindings).map_err(|source| FatalError::File {
            file: identity::BINDINGS.into(),
            source,
        })
    }

    fn write_log(&mut self, batch: &LogBatch) -> Result<(), LogError> {
        self.log.write(batch)?;
        self.log.sync()
    }
}

/// Formats the directory of a new member (P4): writes its first state, and then the identity file.
fn format<D: Disk + Clone>(
    disk: &D,
    config: &Config,
    identity: Identity,
    voters: Option<&BTreeMap<NodeId, String>>,
) -> Result<(), OpenError> {
    identity::begin_format(disk)?;
    if let Some(voters) = voters {
        let body = SnapshotBody {
            commands: 0,
            book: AddressBook {
                addresses: voters.clone(),
                ..AddressBook::default()
            },
            data: bytes::Bytes::new(),
        };
        let (index, term) = FIRST;
        let conf_state = ConfState {
            voters: voters.keys().copied().collect(),
            ..ConfState::default()
        };
        let first = Snapshot {
            meta: SnapshotMeta {
                index,
                term,
                conf_state,
            },
            data: body.encode(),
        };
        snapshot::write(disk, identity, &first).map_err(identity::failed(snapshot::NAME))?;
        // The next opening resets the log to this snapshot, as after an interrupted installation.
    }
    // Creates the log's files, which must have the same identity from their first byte on.
    let (log, _) = RaftLog::open(disk.clone(), identity, config.log.options())?;
    drop(log);
    identity::end_format(disk, identity)
}

#[cfg(test)]
mod tests;

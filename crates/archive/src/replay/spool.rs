//! During the replay of an archive, keeps the log entries that are not applied yet in a temporary file, by shard and
//! *round* (one reading of all logs by the archiver). They can be far more than fit into memory: all that was written
//! while the archiver read the shards' snapshots, or while it was down.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use quorate_proto::{ArchiveRecord, Command, Commands, Op, decode_archive_record};
use quorate_raft::{Entry, Index, Payload};
use quorate_storage::ShardId;
use quorate_store::StoreError;
use quorate_store::replay::Replay;

use super::fault::Fault;

pub(super) struct Spool {
    medium: Medium,
    bytes: u64,
    runs: BTreeMap<ShardId, VecDeque<Run>>,
    merges: Vec<Merge>,
}

enum Medium {
    File(File),
    Memory(Vec<u8>),
}

/// A merge that is not applied yet. It follows all entries of the two shards that it has ended.
#[derive(Clone, Copy)]
pub(super) struct Merge {
    pub(super) round: u64,
    pub(super) ended: (ShardId, ShardId),
    pub(super) merged: ShardId,
}

/// The place of one record of entries in the file.
#[derive(Clone, Copy)]
pub(super) struct Run {
    /// The number of rounds that had ended before the record.
    pub(super) round: u64,
    /// The indexes of its first and last entry.
    pub(super) first: Index,
    last: Index,
    offset: u64,
    pub(super) bytes: usize,
}

impl Spool {
    pub(super) fn in_file(directory: &Path) -> Result<Self, Fault> {
        Ok(Self {
            medium: Medium::File(tempfile::tempfile_in(directory)?),
            ..Self::in_memory()
        })
    }

    pub(super) fn in_memory() -> Self {
        Self {
            medium: Medium::Memory(Vec::new()),
            bytes: 0,
            runs: BTreeMap::new(),
            merges: Vec::new(),
        }
    }

    /// Adds an encoded [`ArchiveRecord::Entries`].
    pub(super) fn push(
        &mut self,
        shard: ShardId,
        round: u64,
        entries: &[Entry],
        record: &[u8],
    ) -> Result<(), Fault> {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
            return Ok(());
        };
        match &mut self.medium {
            Medium::File(file) => {
                file.seek(SeekFrom::Start(self.bytes))?;
                file.write_all(record)?;
            }
            Medium::Memory(bytes) => bytes.extend_from_slice(record),
        }
        self.runs.entry(shard).or_default().push_back(Run {
            round,
            first: first.index,
            last: last.index,
            offset: self.bytes,
            bytes: record.len(),
        });
        self.bytes += record.len() as u64;
        Ok(())
    }

    pub(super) fn push_merge(&mut self, merge: Merge) {
        self.merges.push(merge);
    }

    pub(super) fn merges(&self) -> &[Merge] {
        &self.merges
    }

    pub(super) fn remove(&mut self, shard: ShardId) {
        self.runs.remove(&shard);
    }

    /// Forgets the merges that the replay has applied, and the entries of their shards. Returns whether there was any.
    pub(super) fn remove_merged(&mut self, replay: &Replay) -> bool {
        let before = self.merges.len();
        for merge in self
            .merges
            .extract_if(.., |merge| replay.applied(merge.merged).is_some())
        {
            self.runs.remove(&merge.ended.0);
            self.runs.remove(&merge.ended.1);
        }
        self.merges.len() < before
    }

    /// Frees the space of forgotten entries, once they take most of the file.
    pub(super) fn compact(&mut self) -> Result<(), Fault> {
        let mut runs = Vec::from_iter(self.runs.values_mut().flatten());
        if let Medium::File(file) = &self.medium
            && self.bytes > 8 * runs.iter().map(|run| run.bytes as u64).sum::<u64>()
        {
            runs.sort_by_key(|run| run.offset);
            self.bytes = 0;
            for run in runs {
                let mut record = vec![0; run.bytes];
                file.read_exact_at(&mut record, run.offset)?;
                file.write_all_at(&record, self.bytes)?;
                run.offset = self.bytes;
                self.bytes += run.bytes as u64;
            }
            file.set_len(self.bytes)?;
        }
        Ok(())
    }

    /// The shards that have entries here.
    pub(super) fn shards(&self) -> impl Iterator<Item = ShardId> {
        self.runs.keys().copied()
    }

    pub(super) fn runs(&self, shard: ShardId) -> impl Iterator<Item = Run> {
        self.runs.get(&shard).into_iter().flatten().copied()
    }

    /// The runs of a shard that have an entry after `applied`.
    pub(super) fn runs_after(&self, shard: ShardId, applied: Option<Index>) -> impl Iterator<Item = Run> {
        self.runs(shard).filter(move |run| Some(run.last) > applied)
    }

    pub(super) fn read(&self, run: Run) -> Result<Vec<Entry>, Fault> {
        let mut record = vec![0; run.bytes];
        match &self.medium {
            Medium::File(file) => {
                let mut file = file;
                file.seek(SeekFrom::Start(run.offset))?;
                file.read_exact(&mut record)?;
            }
            Medium::Memory(bytes) => record.copy_from_slice(&bytes[run.offset as usize..][..run.bytes]),
        }
        match decode_archive_record(&record.into()) {
            Ok(ArchiveRecord::Entries { entries, .. }) => Ok(entries),
            _ => Err(std::io::Error::other("the file has changed").into()),
        }
    }

    /// Applies and forgets the entries of the rounds before `round`. Those of a shard that has no state yet stay.
    pub(super) fn apply_before(&mut self, round: u64, replay: &mut Replay) -> Result<(), Fault> {
        // The loop repeats for the shards that its splits and merges have made.
        loop {
            let mut due = Vec::new();
            for (shard, runs) in self
                .runs
                .iter_mut()
                .filter(|(shard, _)| replay.applied(**shard).is_some())
            {
                let count = runs.partition_point(|run| run.round < round);
                due.extend(runs.drain(..count).map(|run| (*shard, run)));
            }
            if due.is_empty() {
                self.runs.retain(|_, runs| !runs.is_empty());
                let Some(at) = apply_merge(
                    &self.merges[..self.merges.partition_point(|merge| merge.round < round)],
                    replay,
                )?
                else {
                    return Ok(());
                };
                self.merges.remove(at);
            }
            for (shard, run) in due {
                if Some(run.last) > replay.applied(shard) {
                    replay.apply(shard, &self.read(run)?)?;
                }
            }
        }
    }

    /// Passes each operation in a shard's entries to `visit`, with the index of its entry.
    pub(super) fn visit(
        &self,
        shard: ShardId,
        mut visit: impl FnMut(Index, Op) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        for run in self.runs(shard) {
            for entry in self.read(run)? {
                commands(shard, &entry).try_for_each(|command| visit(entry.index, command?.op))?;
            }
        }
        Ok(())
    }
}

/// Applies the first of these merges whose two shards have applied their last entries, and returns its position.
pub(super) fn apply_merge(merges: &[Merge], replay: &mut Replay) -> Result<Option<usize>, Fault> {
    for (at, merge) in merges.iter().enumerate() {
        if replay.merge(merge.ended, merge.merged)? {
            return Ok(Some(at));
        }
    }
    Ok(None)
}

/// The commands of an entry. A membership change has none, nor has the first entry of a leader.
pub(super) fn commands(shard: ShardId, entry: &Entry) -> impl Iterator<Item = Result<Command, Fault>> {
    let commands = match &entry.payload {
        Payload::Normal(data) => Some(Commands::decode(data)),
        Payload::ConfChange(_) => None,
    };
    commands.into_iter().flatten().map(move |command| {
        command.map_err(|error| {
            Fault::Store(StoreError::Entry {
                shard,
                index: entry.index,
                reason: error.to_string(),
            })
        })
    })
}

//! Keeps the entries that are not applied yet in a temporary file, by shard and round. They can be far more than fit into
//! memory: all that was written while the bases were read, or while the archiver was down.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom, Write as _};

use quorate_proto::{ArchiveRecord, Command, Commands, Op, decode_archive_record};
use quorate_raft::{Entry, Index, Payload};
use quorate_storage::ShardId;
use quorate_store::StoreError;
use quorate_store::replay::Replay;

use super::fault::Fault;

pub(super) struct Spool {
    file: File,
    bytes: u64,
    runs: BTreeMap<ShardId, VecDeque<Run>>,
    merges: Vec<Merge>,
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
    offset: u64,
    bytes: usize,
}

impl Spool {
    pub(super) fn new() -> Result<Self, Fault> {
        Ok(Self {
            file: tempfile::tempfile()?,
            bytes: 0,
            runs: BTreeMap::new(),
            merges: Vec::new(),
        })
    }

    /// Adds an encoded [`ArchiveRecord::Entries`].
    pub(super) fn push(&mut self, shard: ShardId, round: u64, record: &[u8]) -> Result<(), Fault> {
        self.file.seek(SeekFrom::Start(self.bytes))?;
        self.file.write_all(record)?;
        self.runs.entry(shard).or_default().push_back(Run {
            round,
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

    /// The shards that have entries here.
    pub(super) fn shards(&self) -> impl Iterator<Item = ShardId> {
        self.runs.keys().copied()
    }

    pub(super) fn runs(&self, shard: ShardId) -> impl Iterator<Item = Run> {
        self.runs.get(&shard).into_iter().flatten().copied()
    }

    pub(super) fn read(&self, run: Run) -> Result<Vec<Entry>, Fault> {
        let (mut file, mut record) = (&self.file, vec![0; run.bytes]);
        file.seek(SeekFrom::Start(run.offset))?;
        file.read_exact(&mut record)?;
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
                replay.apply(shard, &self.read(run)?)?;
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

//! Checks that the records from one checkpoint on leave no gap in any shard (Y1), and picks those that a replay from
//! there uses. Both a restore and the list of an archive's times go by this.
//!
//! An archive is a sequence of numbered *pieces*, which hold records: *bases* (snapshots of shards), log entries,
//! *breaks* (the archiver has lost track of a shard's log), and the ends of *rounds* (readings of all logs). A
//! *checkpoint* is a stretch of pieces with a base of every shard. The chain is *whole* once it has passed all those
//! bases.
//!
//! Codes such as Y1 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};

use quorate_proto::{ArchiveRecord, Base, decode_archive_record};
use quorate_raft::{Entry, Index};
use quorate_request::Span;
use quorate_storage::ShardId;
use quorate_store::FIRST;

use super::fault::Fault;
use crate::{Checkpoint, Piece};

pub(super) struct Chain {
    checkpoint: Checkpoint,
    /// The piece whose records are being taken.
    piece: u64,
    logs: BTreeMap<ShardId, Log>,
    /// The indexes of the bases whose last rows are still to come.
    loading: BTreeMap<ShardId, Index>,
    /// Shards whose base was followed by a break, and that need another for the checkpoint to be whole. The base of a
    /// shard into which they were merged does as well.
    broken: BTreeSet<ShardId>,
    /// The span of each shard's newest base.
    spans: BTreeMap<ShardId, Span>,
    /// Whether the checkpoint's first time is reached, so that every shard has its base.
    is_whole: bool,
    /// When the last two rounds began, the older one first.
    begun_ms: [Option<u64>; 2],
}

/// What the chain has of one shard.
#[derive(Default)]
struct Log {
    /// `None` for a shard that a split or merge has made, which begins with the state that the earlier logs give it.
    base: Option<Index>,
    /// The last stretch of entries without a gap.
    entries: Option<Range<Index>>,
}

impl Log {
    /// The first entry that a replay applies.
    fn first_needed(&self) -> Index {
        self.base.unwrap_or(FIRST.0).next()
    }

    fn check(&self, shard: ShardId) -> Result<(), Fault> {
        match &self.entries {
            Some(entries) if entries.start > self.first_needed() => Err(Fault::Gap {
                shard,
                index: entries.start,
            }),
            _ => Ok(()),
        }
    }
}

/// Decodes the records of a piece.
pub(super) fn records(piece: &Piece) -> impl Iterator<Item = Result<ArchiveRecord, Fault>> {
    piece.records.iter().map(|bytes| {
        decode_archive_record(bytes).map_err(|error| {
            Fault::Inconsistent(format!(
                "piece {} has a record that this release cannot read: {error}",
                piece.number
            ))
        })
    })
}

impl Chain {
    pub(super) fn new(checkpoint: Checkpoint) -> Self {
        Self {
            piece: checkpoint.first.saturating_sub(1),
            checkpoint,
            logs: BTreeMap::new(),
            loading: BTreeMap::new(),
            broken: BTreeSet::new(),
            spans: BTreeMap::new(),
            is_whole: false,
            begun_ms: [None; 2],
        }
    }

    pub(super) fn is_whole(&self) -> bool {
        self.is_whole
    }

    /// The times that the records so far can restore. A replay needs a round that began at or after its time, and
    /// another one after that (Y2).
    pub(super) fn times(&self) -> Option<RangeInclusive<u64>> {
        let times = self.checkpoint.from_ms..=self.begun_ms[0]?;
        (!times.is_empty()).then_some(times)
    }

    pub(super) fn begin_piece(&mut self, number: u64) -> Result<(), Fault> {
        self.piece += 1;
        if number != self.piece {
            return Err(Fault::MissingPiece(self.piece));
        }
        Ok(())
    }

    /// Takes the next record, and returns whether a replay uses it. After an error the chain has ended.
    pub(super) fn take(&mut self, record: &ArchiveRecord) -> Result<bool, Fault> {
        match record {
            ArchiveRecord::Base(base) => {
                let is_used = self.uses(base);
                self.loading.remove(&base.shard);
                self.loading
                    .extend(is_used.then_some((base.shard, base.meta.index)));
                self.spans.insert(base.shard, base.span.clone());
                return Ok(is_used);
            }
            ArchiveRecord::Rows { shard, is_last, .. } => {
                let Some(&index) = self.loading.get(shard) else {
                    return Ok(false);
                };
                if *is_last {
                    self.loading.remove(shard);
                    self.broken
                        .retain(|broken| !self.spans[broken].overlaps(&self.spans[shard]));
                    self.logs.entry(*shard).or_default().base = Some(index);
                }
            }
            ArchiveRecord::Entries { shard, entries } => self.extend(*shard, entries)?,
            ArchiveRecord::Break { shard } if self.is_whole => return Err(Fault::Break { shard: *shard }),
            ArchiveRecord::Break { shard } => {
                self.loading.remove(shard);
                if self.logs.remove(shard).is_some_and(|log| log.base.is_some()) {
                    self.broken.insert(*shard);
                }
            }
            // The merged shard gets a base of its own for this checkpoint.
            ArchiveRecord::Merge {
                ended: (left, right), ..
            } if !self.is_whole => {
                for shard in [left, right] {
                    self.loading.remove(shard);
                    self.logs.remove(shard);
                    self.broken.remove(shard);
                }
            }
            ArchiveRecord::Complete { begun_ms, ended_ms } => {
                if !self.is_whole
                    && self.piece >= self.checkpoint.whole
                    && *ended_ms >= self.checkpoint.from_ms
                {
                    self.check_whole()?;
                }
                self.begun_ms = [self.begun_ms[1], self.is_whole.then_some(*begun_ms)];
            }
            ArchiveRecord::Users { .. } | ArchiveRecord::Merge { .. } => {}
        }
        Ok(true)
    }

    /// Later checkpoints' bases are of no use, since they may be newer than the time to restore. The empty state with
    /// which a new key space begins is older than any such time.
    fn uses(&self, base: &Base) -> bool {
        let has_base = self.logs.get(&base.shard).is_some_and(|log| log.base.is_some());
        let is_new_key_space = base.wall_ms == 0 && base.meta.index == FIRST.0 && !has_base;
        is_new_key_space || !self.is_whole && self.piece <= self.checkpoint.whole
    }

    fn extend(&mut self, shard: ShardId, entries: &[Entry]) -> Result<(), Fault> {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
            return Ok(());
        };
        if let Some(pair) = entries
            .windows(2)
            .find(|pair| pair[1].index != pair[0].index.next())
        {
            let index = pair[1].index;
            return Err(Fault::Gap { shard, index });
        }
        let log = self.logs.entry(shard).or_default();
        log.entries = Some(match log.entries.take() {
            Some(known) if first.index <= known.end => known.start..known.end.max(last.index.next()),
            _ => first.index..last.index.next(),
        });
        // Until the chain is whole, a base may still come that bridges a gap.
        if self.is_whole { log.check(shard) } else { Ok(()) }
    }

    fn check_whole(&mut self) -> Result<(), Fault> {
        if let Some(&shard) = self.broken.first() {
            return Err(Fault::Break { shard });
        }
        self.logs.iter().try_for_each(|(shard, log)| log.check(*shard))?;
        // These were abandoned, or belong to the next checkpoint.
        self.loading.retain(|_, index| *index == FIRST.0);
        self.is_whole = true;
        Ok(())
    }
}

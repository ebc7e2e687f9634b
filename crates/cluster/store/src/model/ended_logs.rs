//! Keeps the last entries of merged shards until the archiver has read them (F6).
//!
//! A merge erases the logs of both shards within milliseconds of their last entries, sooner than the archiver asks
//! again. So each store keeps them in memory. If all of a shard's stores restart before the archiver has them, the archive
//! has a gap, as when a log is compacted too early.
//!
//! Codes such as F6 name rules in `docs/internals/rules.md`.

use std::collections::VecDeque;

use quorate_member::entry_bytes;
use quorate_proto::{ArchiveAnswer, ArchiveProgress, LogPage, Merge};
use quorate_raft::{Entry, Index, Term};
use quorate_storage::ShardId;

use crate::records::descriptor::Descriptor;

/// The most entries that are kept of a shard. They are cloned on the reactor.
const ENTRIES_MAX: usize = 1 << 16;
/// A log is kept until the archive's time is this far beyond its end, since clocks differ.
const MARGIN_MS: u64 = 60_000;

/// The end of a shard's log, up to the entry that froze it.
#[derive(Debug)]
pub(crate) struct EndedLog {
    shard: ShardId,
    merge: Merge,
    /// The position before the first entry.
    base: (Index, Term),
    /// All entries.
    page: LogPage,
    bytes: u64,
    ended_ms: u64,
}

/// The logs that a store keeps, oldest first.
#[derive(Debug, Default)]
pub(crate) struct EndedLogs(VecDeque<EndedLog>);

impl EndedLog {
    /// The log of a frozen shard whose replica ends now. Its entries follow `base`.
    pub(crate) fn of<'a>(
        of: &Descriptor,
        base: (Index, Term),
        log: impl DoubleEndedIterator<Item = &'a Entry>,
        wall_ms: u64,
    ) -> Option<Self> {
        let frozen = of.frozen()?;
        let mut newest_first = log.rev().skip_while(|entry| entry.index > frozen.index);
        let mut entries: Vec<Entry> = newest_first.by_ref().take(ENTRIES_MAX).cloned().collect();
        entries.reverse();
        Some(Self {
            shard: of.shard,
            merge: frozen.merge.clone(),
            base: newest_first
                .next()
                .map_or(base, |entry| (entry.index, entry.term)),
            bytes: entries.iter().map(entry_bytes).sum(),
            page: LogPage {
                entries,
                epoch: of.epoch,
                span: of.span.clone(),
                given_away: of.given_away.0,
                applied: frozen.index,
            },
            ended_ms: wall_ms,
        })
    }

    /// The entries after the given one, if this log has it.
    fn after(&self, index: Index, term: Term) -> Option<&[Entry]> {
        let entries = &self.page.entries[..];
        if index >= self.page.applied {
            return Some(&[]);
        }
        let first = entries.partition_point(|entry| entry.index <= index);
        let before = entries[..first]
            .last()
            .map_or(self.base, |entry| (entry.index, entry.term));
        (before == (index, term)).then_some(&entries[first..])
    }
}

impl EndedLogs {
    /// Adds a log, and drops the oldest ones beyond `bytes_max`.
    pub(crate) fn add(&mut self, log: EndedLog, bytes_max: u64) {
        self.0.push_back(log);
        let mut bytes: u64 = self.0.iter().map(|log| log.bytes).sum();
        while bytes > bytes_max && self.0.len() > 1 {
            bytes -= self.0.pop_front().map_or(0, |log| log.bytes);
        }
    }

    /// Drops the logs that the archive has passed.
    pub(crate) fn trim(&mut self, archive: Option<ArchiveProgress>) {
        self.0.retain(|log| {
            archive.is_some_and(|archive| archive.time_ms < log.ended_ms.saturating_add(MARGIN_MS))
        });
    }

    /// A shard's entries after the given one: at least one if any is left, and at most `limits` entries and bytes.
    pub(super) fn page(
        &self,
        shard: ShardId,
        (index, term): (Index, Term),
        (entries_max, bytes_max): (u64, u64),
    ) -> Option<ArchiveAnswer> {
        let log = self.0.iter().find(|log| log.shard == shard)?;
        let mut bytes = 0;
        let fitting = log
            .after(index, term)?
            .iter()
            .take(entries_max as usize)
            .take_while(|entry| {
                let is_first = bytes == 0;
                bytes += entry_bytes(entry);
                is_first || bytes <= bytes_max
            });
        let page = LogPage {
            entries: fitting.cloned().collect(),
            span: log.page.span.clone(),
            ..log.page
        };
        Some(ArchiveAnswer::EndedLog {
            page: Box::new(page),
            merge: Box::new(log.merge.clone()),
        })
    }
}

//! Notices a cluster that was rebuilt with its old bootstrap token (Y7 in `docs/internals/rules.md`).
//!
//! Such a cluster has its old id, and its logs may reach the archived indexes in the same terms. Two things tell it apart:
//!
//! - Its controller does not know the archive. That takes cluster version 17, and an archive that the old
//!   controller was seen to know.
//! - Its entries have other stamps. So otherwise each log's last archived entry is read again, and compared.
//!
//! That entry cannot be read if it begins a term, or if the log is compacted exactly up to it. Both are normal for an idle
//! shard and a coincidence in a rebuilt one, so such a log is continued.

use std::collections::BTreeSet;

use quorate_proto::{ArchiveRecord, LogPage, decode_archive_record};
use quorate_raft::{Entry, Index, Term};
use quorate_storage::ShardId;
use quorate_store::FIRST;

use super::{Archiver, Error, Older, Source};

/// The search for the last archived entries goes back this many complete rounds, or this many pieces.
const RECALL_ROUNDS: usize = 32;
const RECALL_PIECES: usize = 256;

/// How far this archiver is with comparing the cluster's history with the archive's.
#[derive(Default)]
pub(super) struct History {
    /// The shards that were compared since the cluster last failed to answer.
    pub(super) compared: BTreeSet<ShardId>,
    /// Whether any log was read without a comparison, so that only the controller can confirm it.
    relies_on_controller: bool,
    /// Whether the stamps in the newest pieces were read.
    has_recalled: bool,
    has_warned: bool,
}

/// When a read of a log also fetches the last archived entry.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Reread {
    Never,
    /// The entry may be large, so an idle shard does not send it in every round.
    IfGrown,
    Always,
}

impl<S: Source> Archiver<'_, S> {
    /// Whether what was read so far continues the archive, as far as the controller can tell.
    pub(super) async fn has_same_history(&mut self) -> Result<bool, Error> {
        // A following export checks this by itself, since it must stop instead of starting over.
        if self.writer.consumer.is_some() {
            return Ok(true);
        }
        let was_tracked = self.writer.link.is_tracked;
        let is_broken = match self.cluster.tracks(self.writer.link.archive_id).await {
            Err(Error::Refused(error)) => {
                if !std::mem::replace(&mut self.history.has_warned, true) {
                    tracing::warn!(
                        %error,
                        "cannot ask whether the cluster was rebuilt, which needs cluster version 17; \
                         comparing log entries instead, which can miss a rebuild"
                    );
                }
                self.writer.link.is_tracked = false;
                was_tracked && self.history.relies_on_controller
            }
            asked => {
                let Some(is_tracked) = self.tolerate(asked)? else {
                    return Ok(false);
                };
                // A rebuilt cluster knows the archive too after one report, so the logs must be compared first.
                let is_confirmed = was_tracked
                    || self
                        .progress
                        .followed()
                        .all(|shard| self.history.compared.contains(&shard));
                self.writer.link.is_tracked = is_tracked && is_confirmed;
                was_tracked && !is_tracked
            }
        };
        if is_broken {
            self.start_over().await?;
        }
        Ok(!is_broken)
    }

    /// Records a break in all logs. It must be durable before a report makes the cluster know the archive again.
    pub(super) async fn start_over(&mut self) -> Result<(), Error> {
        self.progress.start_over();
        self.append().await
    }

    /// Returns whether the logs that are read next must be compared with the archive.
    pub(super) async fn prepare_comparison(&mut self) -> Result<bool, Error> {
        if self.writer.link.is_tracked || self.writer.consumer.is_some() {
            self.history.relies_on_controller = true;
            return Ok(false);
        }
        if !self.history.has_recalled {
            self.recall_stamps().await?;
            self.history.has_recalled = true;
        }
        Ok(true)
    }

    /// Finds the stamps of the last entries that earlier archivers have stored.
    async fn recall_stamps(&mut self) -> Result<(), Error> {
        let mut rounds = 0;
        for number in (1..self.writer.next()).rev().take(RECALL_PIECES) {
            if rounds >= RECALL_ROUNDS || !self.progress.lacks_stamps() {
                break;
            }
            let records = match self.writer.archive.piece(self.writer.cluster(), number).await {
                Ok(stored) => stored.piece.records,
                Err(error) if error.is_loss() => break,
                Err(error) => return Err(error.into()),
            };
            for record in records
                .iter()
                .rev()
                .filter_map(|bytes| decode_archive_record(bytes).ok())
            {
                rounds += usize::from(matches!(record, ArchiveRecord::Complete { .. }));
                self.progress.note_stamp(&record);
            }
        }
        Ok(())
    }
}

/// Reads the entries after a position, and then the one at it. In this order a rebuild between the two is noticed.
pub(super) async fn read_log<S: Source>(
    cluster: S,
    shard: ShardId,
    position: (Index, Term),
    reread: Reread,
) -> Result<(Option<LogPage>, Option<Entry>), Error> {
    let page = cluster.log(shard, position).await?;
    let is_wanted = page.as_ref().is_some_and(|page| match reread {
        Reread::Never => false,
        Reread::IfGrown => !page.entries.is_empty(),
        Reread::Always => true,
    });
    let overlap = match before(position) {
        Some(previous) if is_wanted => cluster.log(shard, previous).await?,
        _ => None,
    };
    Ok((
        page,
        overlap.and_then(|overlap| overlap.entries.into_iter().next()),
    ))
}

/// The entry at a position that the shard's leader lacks, from any store.
pub(super) async fn older_entry<S: Source>(
    cluster: &S,
    shard: ShardId,
    position: (Index, Term),
) -> Option<Entry> {
    match cluster.older_log(shard, before(position)?).await {
        Older::Found(page) => page.entries.into_iter().next(),
        Older::Gone | Older::Unanswered => None,
    }
}

/// The position before this one, provided that it is in the same term.
fn before((index, term): (Index, Term)) -> Option<(Index, Term)> {
    (index > FIRST.0).then_some((Index(index.0.saturating_sub(1)), term))
}

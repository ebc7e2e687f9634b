//! Keeps the archiver from continuing an archive with the logs of a cluster that was rebuilt with its old bootstrap token
//! (Y7 in `docs/internals/rules.md`). The check runs at the end of each *round* (one reading of all logs), and before each
//! report to the cluster.
//!
//! Such a cluster has its old id, and its logs may reach the archived indexes in the same terms. So an archive is
//! continued only on one of these proofs:
//!
//! - The controller knows the archive. It can tell from cluster version 17 on.
//! - A log has an archived entry with the same timestamp.
//! - No connection was opened since the last proof, so the same processes still answer.
//!
//! Without a proof, the archiver records a *break* (a gap in the logs) and starts over with new snapshots.

use std::collections::BTreeMap;

use quorate_proto::{ArchiveRecord, decode_archive_record};
use quorate_storage::ShardId;

use super::stamps::StampedEntry;
use super::{Archiver, Error, Older, Source};

/// The search for archived entries goes back this many complete rounds, and while it finds none, this many pieces (stored
/// objects).
const RECALL_ROUNDS: usize = 32;
const RECALL_PIECES: usize = 256;

/// What this archiver knows of the cluster that the archive was made from.
#[derive(Default)]
pub(super) struct History {
    /// For each shard, the last entry that certainly came from that cluster.
    entries: BTreeMap<ShardId, StampedEntry>,
    /// [`Source::connections_opened`] at the last proof.
    connections: Option<u64>,
}

impl<S: Source> Archiver<'_, S> {
    /// Whether what was read so far continues the archive. If the cluster answers but gives no proof, a break is recorded.
    pub(super) async fn has_same_history(&mut self) -> Result<bool, Error> {
        // An `export --follow` checks this by itself, since it must stop instead of starting over.
        if self.writer.consumer.is_some() {
            return Ok(true);
        }
        let connections = self.cluster.connections_opened();
        let proof = self.find_proof(connections).await;
        let Some(is_same) = self.tolerate(proof)? else {
            return Ok(false);
        };
        if !is_same {
            self.writer.record_rebuild().await?;
            // The break must be durable before a report makes the controller know the archive.
            self.progress.start_over();
            self.append().await?;
        }
        self.history.connections = Some(connections);
        self.history.entries.append(&mut self.progress.new_entries);
        self.history
            .entries
            .retain(|shard, _| self.progress.follows(*shard));
        Ok(is_same)
    }

    async fn find_proof(&mut self, connections: u64) -> Result<bool, Error> {
        match self.cluster.tracks(self.writer.link.archive_id).await {
            Ok(is_tracked) if is_tracked || self.writer.link.is_tracked => {
                self.writer.link.is_tracked = is_tracked;
                return Ok(is_tracked);
            }
            Ok(_) | Err(Error::Refused(_)) => {}
            Err(error) => return Err(error),
        }
        if self.history.connections == Some(connections) || self.progress.follows_none() {
            return Ok(true);
        }
        if self.history.entries.is_empty() {
            self.recall_entries().await?;
        }
        let mut result = Ok(false);
        for shard in self.shards().await? {
            match self.has_archived_entry(shard).await {
                Ok(true) => return Ok(true),
                Ok(false) => {}
                Err(error) => result = Err(error),
            }
        }
        result
    }

    /// Whether some store has the entry that [`History`] remembers of this shard.
    async fn has_archived_entry(&self, shard: ShardId) -> Result<bool, Error> {
        let Some(archived) = self.history.entries.get(&shard) else {
            return Ok(false);
        };
        let page = match self.cluster.log(shard, archived.predecessor()).await? {
            Some(page) => page,
            None => match self.cluster.older_log(shard, archived.predecessor()).await {
                Older::Found(page) => page,
                Older::Gone | Older::Unanswered => return Ok(false),
            },
        };
        Ok(page.entries.first().and_then(StampedEntry::of) == Some(*archived))
    }

    /// Finds the last entries in the newest pieces. Those after the last complete round may be a rebuilt cluster's, and
    /// those before a break an earlier cluster's.
    async fn recall_entries(&mut self) -> Result<(), Error> {
        let (mut rounds, found) = (0, &mut self.history.entries);
        for number in (1..self.writer.next()).rev().take(RECALL_PIECES) {
            if rounds >= RECALL_ROUNDS && !found.is_empty() {
                break;
            }
            let records = match self.writer.archive.piece(self.writer.cluster(), number).await {
                Ok(stored) => stored.piece.records,
                Err(error) if error.is_loss() => break,
                Err(error) => return Err(error.into()),
            };
            for bytes in records.iter().rev() {
                match decode_archive_record(bytes) {
                    Ok(ArchiveRecord::Break { .. }) | Err(_) => return Ok(()),
                    Ok(ArchiveRecord::Complete { .. }) => rounds += 1,
                    Ok(record) => {
                        if let Some((shard, entry)) = StampedEntry::last_in(&record).filter(|_| rounds > 0) {
                            found.entry(shard).or_insert(entry);
                        }
                    }
                }
            }
        }
        Ok(())
    }
}

//! The first stage of a restore: takes an archive's records from a *checkpoint* on, where every shard has a *base* (a
//! snapshot). It loads the bases into a temporary engine, and keeps the log entries and merges in the *spool* until they are
//! applied, by shard and by *round* (one reading of all logs by the archiver).

use std::collections::BTreeMap;

use quorate_proto::ArchiveRecord;
use quorate_request::Span;
use quorate_storage::ShardId;
use quorate_storage::engine::Engine;
use quorate_store::replay::Replay;

use super::chain::Chain;
use super::fault::Fault;
use super::spool::{Merge, Spool};
use crate::Checkpoint;

pub(super) struct Loader {
    pub(super) chain: Chain,
    pub(super) replay: Replay,
    pub(super) spool: Spool,
    /// The number of rounds that have ended, which is also the number of the current one.
    pub(super) round: u64,
    /// The shards that a merge ended while the checkpoint's bases were read. Replaying an earlier split can create one of
    /// them again, so they are removed after the replay.
    superseded: Vec<ShardId>,
    /// The span and the version of each base.
    bases: BTreeMap<ShardId, (Span, u64)>,
}

impl Loader {
    /// `engine` must be empty.
    pub(super) fn new(checkpoint: Checkpoint, engine: Box<dyn Engine>, spool: Spool) -> Self {
        Self {
            chain: Chain::new(checkpoint),
            replay: Replay::new(quorate_registry::MODELS, engine),
            spool,
            round: 0,
            superseded: Vec::new(),
            bases: BTreeMap::new(),
        }
    }

    /// Takes a record and its encoding. The end of a round and a dump of the users are returned, for the caller to handle.
    pub(super) fn take(
        &mut self,
        record: ArchiveRecord,
        bytes: &[u8],
    ) -> Result<Option<ArchiveRecord>, Fault> {
        if !self.chain.take(&record)? {
            return Ok(None);
        }
        match record {
            ArchiveRecord::Base(base) => {
                self.bases
                    .insert(base.shard, (base.span.clone(), base.epoch.version));
                self.replay.begin_base(*base);
            }
            ArchiveRecord::Rows {
                shard,
                pairs,
                is_last,
            } => self.replay.load(shard, pairs, is_last)?,
            ArchiveRecord::Entries { shard, entries } => {
                self.spool.push(shard, self.round, &entries, bytes)?
            }
            ArchiveRecord::Break { shard } => {
                self.bases.remove(&shard);
                self.replay.remove(shard);
                self.spool.remove(shard);
            }
            ArchiveRecord::Merge { ended, merged } if self.chain.is_whole() => self.spool.push_merge(Merge {
                round: self.round,
                ended,
                merged,
            }),
            ArchiveRecord::Merge {
                ended: (left, right), ..
            } => {
                self.superseded.extend([left, right]);
                for shard in [left, right] {
                    self.replay.remove(shard);
                    self.spool.remove(shard);
                }
            }
            ArchiveRecord::Complete { .. } | ArchiveRecord::Users { .. } => return Ok(Some(record)),
        }
        Ok(None)
    }

    /// Applies the entries of the rounds before `round`.
    pub(super) fn apply_before(&mut self, round: u64) -> Result<(), Fault> {
        self.spool.apply_before(round, &mut self.replay)
    }

    /// Removes the shards that the replay has created, but whose keys belong to a newer base of another shard.
    pub(super) fn remove_superseded(&mut self) {
        let replay = &mut self.replay;
        // After a gap in a log (a *break*) the archiver may miss a merge. That shows in a newer base with the same keys.
        for of in replay.shards().filter(|of| !self.bases.contains_key(&of.shard)) {
            let is_newer =
                |(span, version): &(Span, u64)| *version > of.epoch.version && span.overlaps(&of.span);
            self.superseded
                .extend(self.bases.values().any(is_newer).then_some(of.shard));
        }
        self.superseded.iter().for_each(|shard| replay.remove(*shard));
    }
}

//! Restores one ordered key space (`raw`, `txn` or `etcd`), or the keys in it that match, and leaves all other data alone.
//!
//! The backup is read twice. The first pass verifies it and counts the chosen keys, and the second writes them, a piece
//! at a time.

use quorate_migrate::{Cause, Existing, Failure, Observer, Progress, Tally as Counts};
use quorate_model_etcd::Name;
use quorate_model_redis::glob_match;
use quorate_proto::ordered::OrderedPiece;
use quorate_request::KeySpace;

use super::calls::backup_step;
use super::load::{self, Pair};
use super::{Tally, etcd, live};
use crate::cluster::Cluster;
use crate::pace::Pace;
use crate::views::inconsistent;

/// What happens to the keys that the key space has before the restore.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum OldKeys {
    /// Existing keys stay as they are.
    Keep,
    /// A key that is also in the backup gets the backup's value. Other keys stay as they are.
    Replace,
    /// All existing keys are deleted first. No client may use the key space until the restore has ended.
    Delete,
}

/// Which ordered keys are restored, and how.
pub struct OrderedRestore<'a> {
    /// The key space.
    pub space: KeySpace,
    /// Only this one of etcd's key spaces, and the name that it gets. Unless its old keys are to be deleted, it must have none.
    pub etcd: Option<(Name, Name)>,
    /// Only keys that match one of these, as for KEYS. All if there is none.
    pub patterns: Vec<Vec<u8>>,
    /// What happens to its present keys.
    pub old_keys: OldKeys,
    /// Is told of the progress.
    pub observer: &'a dyn Observer,
}

/// The result of the first pass.
pub(crate) struct Survey {
    chosen: u64,
    /// The count and the digest of the whole key space.
    tally: Tally,
}

impl Survey {
    /// The counts if none of the keys is in the cluster.
    pub(crate) fn counts(&self) -> Counts {
        Counts {
            keys: self.chosen,
            ..Counts::default()
        }
    }
}

impl OrderedRestore<'_> {
    /// Reads all pieces of a backup. Fails if no key is chosen.
    pub(crate) fn survey(
        &self,
        pieces: impl Iterator<Item = Result<OrderedPiece, Failure>>,
    ) -> Result<Survey, Failure> {
        let (mut tally, mut chosen) = (Tally::default(), 0);
        for piece in pieces {
            let piece = piece?;
            tally.add(&piece).map_err(inconsistent)?;
            chosen += self.chosen(piece).map_or(0, |piece| size_of(&piece).0);
            self.observer
                .progress(Progress::default(), "checking the backup".to_owned());
        }
        let mut tally = tally.only(self.space);
        if let Some((from, to)) = &self.etcd {
            if !tally.has_etcd(from) {
                return Err(Failure::new(format!(
                    "the backup has no key space {from}; `quorate backup verify` lists those of a file"
                )));
            }
            tally.choose_etcd(from, to);
        } else if chosen == 0 {
            let (keys, space) = (tally.keys(), self.space);
            return Err(Failure::new(format!(
                "the backup has no such key; its key space {space} has {keys} in all"
            )));
        }
        Ok(Survey { chosen, tally })
    }

    /// Reads the same pieces again, and writes the chosen keys.
    pub(crate) async fn write(
        &self,
        cluster: &Cluster,
        survey: Survey,
        pieces: impl Iterator<Item = Result<OrderedPiece, Failure>>,
        rate: Option<u64>,
    ) -> Result<Counts, Failure> {
        // A user who may not read backups is refused before anything is written.
        cluster.ask(&backup_step("KNOWN")).await?;
        if let Some((_, to)) = self.etcd.as_ref().filter(|_| self.old_keys != OldKeys::Delete) {
            etcd::check_unused(cluster, to).await?;
        }
        let mut counts = Counts::default();
        match self
            .copy(cluster, &survey, pieces, Pace::without_bar(rate), &mut counts)
            .await
        {
            Ok(()) => Ok(counts),
            Err(Failure { message, .. }) => {
                let moved = counts.moved();
                let message =
                    format!("{message}; stopped after {moved}, and the same command can be run again");
                Err(Failure::new(message).because(Cause::UnknownOutcome))
            }
        }
    }

    async fn copy(
        &self,
        cluster: &Cluster,
        survey: &Survey,
        pieces: impl Iterator<Item = Result<OrderedPiece, Failure>>,
        mut pace: Pace,
        counts: &mut Counts,
    ) -> Result<(), Failure> {
        // A single key space of etcd is cleared before its first page.
        let old_keys = self.etcd.as_ref().map_or(self.old_keys, |_| OldKeys::Delete);
        if old_keys == OldKeys::Delete && self.etcd.is_none() {
            load::clear_space(cluster, self.space, &survey.tally).await?;
        }
        for piece in pieces.take_while(|piece| !matches!(piece, Ok(OrderedPiece::End { .. }))) {
            let Some(piece) = self.chosen(piece?) else {
                continue;
            };
            let (count, bytes) = size_of(&piece);
            if let Some(pause) = pace.pause() {
                tokio::time::sleep(pause).await;
            }
            pace.count(bytes);
            let written = match old_keys {
                OldKeys::Keep => live::write(cluster, piece, Existing::Keep).await?,
                OldKeys::Replace => live::write(cluster, piece, Existing::Replace).await?,
                OldKeys::Delete => {
                    load::prepare(cluster, &piece).await?;
                    load::load(cluster, piece).await?;
                    count
                }
            };
            counts.keys += written;
            counts.kept += count - written;
            let (done, all) = (counts.keys + counts.kept, Some(survey.chosen));
            self.observer.progress(Progress { done, all }, counts.moved());
        }
        if old_keys == OldKeys::Delete {
            load::finish(cluster, &survey.tally).await?;
        }
        Ok(())
    }

    /// A piece without the pairs that are not chosen. `None` if it is not of this key space.
    fn chosen(&self, mut piece: OrderedPiece) -> Option<OrderedPiece> {
        let is_chosen = |(key, _): &Pair| {
            self.patterns.is_empty() || self.patterns.iter().any(|pattern| glob_match(pattern, key))
        };
        match (self.space, &mut piece) {
            (KeySpace::Raw, OrderedPiece::RawPairs { pairs, .. })
            | (KeySpace::Txn, OrderedPiece::TxnPairs(pairs)) => pairs.retain(is_chosen),
            (KeySpace::Raw, OrderedPiece::RawShard(_)) | (KeySpace::Txn, OrderedPiece::Snapshot(_)) => {}
            (KeySpace::Etcd, OrderedPiece::EtcdPage(page)) => {
                if let Some((from, to)) = &self.etcd {
                    let (_, mut page) = etcd::decode_page(page).ok().filter(|(name, _)| name == from)?;
                    page.name = to.address().clone();
                    return Some(page.into_piece());
                }
            }
            _ => return None,
        }
        Some(piece)
    }
}

/// The number of a piece's keys, and their size with the values.
fn size_of(piece: &OrderedPiece) -> (u64, usize) {
    match piece {
        OrderedPiece::RawPairs { pairs, .. } | OrderedPiece::TxnPairs(pairs) => (
            pairs.len() as u64,
            pairs.iter().map(|(key, value)| key.len() + value.len()).sum(),
        ),
        OrderedPiece::EtcdPage(page) => (
            etcd::decode_page(page).map_or(0, |(_, page)| page.kvs.len() as u64),
            page.len(),
        ),
        OrderedPiece::RawShard(_) | OrderedPiece::Snapshot(_) | OrderedPiece::End { .. } => (0, 0),
    }
}

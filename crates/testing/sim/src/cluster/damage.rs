//! Tracks which replicas of a machine were hit by disk damage (P3). The simulator keeps its own record, because a store
//! that overlooked the damage would report its replicas as healthy.
//!
//! A store that finds damage must *quarantine* the replicas that may have lost data: they neither vote nor serve until they
//! are rebuilt from their peers. In a `ReplicaStatus`, `rebuild` is set for such a replica.
//!
//! Codes such as P3 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};

use quorate_raft::ReplicaId;
use quorate_storage::ShardId;
use quorate_storage::engine::ModelDisk;
use quorate_store::{FIRST, RebuildStatus, ReplicaStatus};

use crate::counts::DamageCounts;

/// A kind of damage to the disks of a stopped node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Loss {
    /// Bits of synced log records flip.
    Bits,
    /// A bit flips in each synced frame (checksummed group of log records) that has records of this shard.
    Frames(ShardId, FramePart),
    /// All files of the log are gone.
    Log,
    /// The state engine is gone.
    Engine,
    /// All log files of the worker that has this shard are gone. With `None`, some of a random worker's are gone or cut short.
    LogFiles(Option<ShardId>),
}

/// The part of a log's frame in which a bit flips.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FramePart {
    /// The header, without which nothing says whose records the frame had.
    Header,
    /// The records.
    Body,
}

type Id = (ShardId, ReplicaId);

/// The damage record of one machine.
#[derive(Debug, Default)]
pub(crate) struct Damage {
    /// Every replica that the machine has ever had.
    held: BTreeSet<Id>,
    /// Replicas that damage has ever hit.
    hit: BTreeSet<Id>,
    /// Replicas that were hit and have not been seen healthy since, each with the `conf_ver` at which it was first seen
    /// in quarantine.
    unsound: BTreeMap<Id, Option<u64>>,
    /// Replicas that have lost their term and vote with their log. A start removes those that it quarantines or no
    /// longer has, so none must be left then (P10).
    pub(crate) erased: Vec<Id>,
    /// Whether the machine has ever been damaged.
    pub(crate) was_struck: bool,
    /// No process has started since the latest damage.
    pub(crate) is_pending: bool,
    /// Whether bits of its log have ever flipped.
    has_flipped_bits: bool,
    /// Whether it has lost files of its log since a process last started.
    has_lost_log: bool,
    /// The engine that it has lost since a process last started.
    pub(crate) lost_engine: Option<ModelDisk>,
    /// Whether the log reports damage that may affect any shard. A start then quarantines the replicas that have no records.
    pub(crate) is_unlisted: bool,
}

impl Damage {
    /// Records damage. Removed replicas count as hit too, because losing the engine may bring them back.
    pub(crate) fn strike(&mut self, loss: Loss) {
        self.hit.extend(&self.held);
        self.unsound.extend(self.held.iter().map(|id| (*id, None)));
        (self.was_struck, self.is_pending) = (true, true);
        self.has_flipped_bits |= matches!(loss, Loss::Bits | Loss::Frames(..));
        self.has_lost_log |= matches!(loss, Loss::Log | Loss::LogFiles(_));
    }

    /// The lost engine, if the log has been hit too. Only then may a process refuse to start without it.
    pub(crate) fn engine_to_put_back(&mut self) -> Option<ModelDisk> {
        self.lost_engine
            .take_if(|_| self.has_flipped_bits || self.has_lost_log)
    }

    /// Whether the machine had an earlier replica of this one's shard.
    pub(crate) fn has_returned(&self, replica: &ReplicaStatus) -> bool {
        let earlier = (replica.shard, ReplicaId(0))..(replica.shard, replica.replica);
        self.held.range(earlier).next().is_some()
    }

    /// Checks the replicas of a process that has just started. `is_unlisted` means that its log has damage which may
    /// affect any shard. For `shards_in_doubt`, it has damage that may have erased which replica the records belong to.
    pub(crate) fn started(
        &mut self,
        replicas: &[ReplicaStatus],
        is_unlisted: bool,
        shards_in_doubt: &[ShardId],
        counts: &mut DamageCounts,
    ) -> Result<(), String> {
        let is_first_start = std::mem::take(&mut self.is_pending);
        self.is_unlisted = is_unlisted;
        (self.has_lost_log, self.lost_engine) = (false, None);
        let may_vote = |id: &Id| {
            replicas
                .iter()
                .any(|of| (of.shard, of.replica) == *id && of.rebuild.is_none())
        };
        self.erased.retain(may_vote);
        let mut quarantined = replicas.iter().filter(|of| of.rebuild.is_some()).peekable();
        counts.restarts += u64::from(!is_first_start && quarantined.peek().is_some());
        // After damage, a store cannot tell whether the first records of a new replica were never written, or were lost.
        // So it may quarantine one that has applied nothing beyond its first state.
        for new in quarantined.filter(|of| of.applied <= FIRST.0) {
            if is_first_start || is_unlisted || shards_in_doubt.contains(&new.shard) {
                self.hit.insert((new.shard, new.replica));
                self.unsound.entry((new.shard, new.replica)).or_default();
            }
        }
        self.seen(replicas, counts)
    }

    /// Updates the record from the replicas' status. Fails if an undamaged replica is quarantined.
    pub(crate) fn seen(
        &mut self,
        replicas: &[ReplicaStatus],
        counts: &mut DamageCounts,
    ) -> Result<(), String> {
        for replica in replicas {
            let id = (replica.shard, replica.replica);
            self.held.insert(id);
            match (&replica.rebuild, self.unsound.get_mut(&id)) {
                (None, None) => {}
                (None, Some(_)) => {
                    if let Some(Some(conf_ver)) = self.unsound.remove(&id) {
                        counts.rebuilt += 1;
                        counts.rebuilt_after_changes += u64::from(conf_ver.max(1) < replica.conf_ver);
                    }
                }
                (Some(_), Some(conf_ver)) => _ = conf_ver.get_or_insert(replica.conf_ver),
                // A power loss may briefly bring back the quarantine mark of a rebuilt replica.
                (Some(RebuildStatus::CatchingUp { .. }), None) if self.hit.contains(&id) => {}
                (Some(rebuild), None) => {
                    return Err(format!(
                        "replica {} of shard {} is quarantined although it was not damaged: {rebuild}",
                        replica.replica, replica.shard
                    ));
                }
            }
        }
        Ok(())
    }

    /// The replicas that were hit and have not been seen healthy since.
    pub(super) fn unsound(&self) -> impl Iterator<Item = Id> {
        self.unsound.keys().copied()
    }

    pub(crate) fn is_unsound(&self, shard: ShardId, replica: ReplicaId) -> bool {
        self.unsound.contains_key(&(shard, replica))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::log_bounds::tests::status;

    /// Damage to the records of a removed replica outlasts it, and a crash may come before its successor has any.
    #[test]
    fn old_damage_may_quarantine_only_a_new_replica_of_its_shard() {
        let is_accepted = |applied, in_doubt| {
            let replica = ReplicaStatus {
                shard: ShardId(1),
                rebuild: Some(RebuildStatus::WaitingFor(Vec::new())),
                ..status(0, applied, 0)
            };
            Damage::default()
                .started(
                    &[replica],
                    false,
                    &[ShardId(in_doubt)],
                    &mut DamageCounts::default(),
                )
                .is_ok()
        };
        assert!(is_accepted(0, 1));
        assert!(!is_accepted(0, 2));
        assert!(!is_accepted(FIRST.0.0 + 1, 1));
    }
}

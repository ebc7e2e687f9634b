//! Which replicas of a machine were hit by damage to its disks (P3). The simulator keeps this record itself, because a store
//! that has overlooked damage would report its replicas as sound.

use std::collections::{BTreeMap, BTreeSet};

use quorate_raft::ReplicaId;
use quorate_storage::ShardId;
use quorate_store::{FIRST, RebuildStatus, ReplicaStatus};

use crate::counts::DamageCounts;

/// What happens to the disks of a machine while no process runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Loss {
    /// Bits of synced log records flip.
    Bits,
    /// All files of the log are gone.
    Log,
    /// The state engine is gone.
    Engine,
}

type Id = (ShardId, ReplicaId);

/// The damage of one machine.
#[derive(Debug, Default)]
pub(crate) struct Damage {
    /// Every replica that the machine has ever had.
    held: BTreeSet<Id>,
    /// Replicas that damage has ever hit.
    hit: BTreeSet<Id>,
    /// Replicas that were hit and have not been seen sound since. Each has the `conf_ver` with which it was first seen in
    /// quarantine.
    unsound: BTreeMap<Id, Option<u64>>,
    /// The latest damage.
    pub(crate) latest: Option<Loss>,
    /// No process has started since the latest damage.
    is_pending: bool,
}

impl Damage {
    /// Damage strikes. Removed replicas are hit too, since a new engine may bring them back.
    pub(crate) fn strike(&mut self, loss: Loss) {
        self.hit.extend(&self.held);
        self.unsound.extend(self.held.iter().map(|id| (*id, None)));
        (self.latest, self.is_pending) = (Some(loss), true);
    }

    /// Whether the machine had an earlier replica of this one's shard.
    pub(crate) fn has_returned(&self, replica: &ReplicaStatus) -> bool {
        let earlier = (replica.shard, ReplicaId(0))..(replica.shard, replica.replica);
        self.held.range(earlier).next().is_some()
    }

    /// A process has started with these replicas. `is_unlisted`: its log has damage that may have hit any shard.
    pub(crate) fn started(
        &mut self,
        replicas: &[ReplicaStatus],
        is_unlisted: bool,
        counts: &mut DamageCounts,
    ) -> Result<(), String> {
        let is_first_start = std::mem::take(&mut self.is_pending);
        let mut quarantined = replicas.iter().filter(|of| of.rebuild.is_some()).peekable();
        counts.restarts += u64::from(!is_first_start && quarantined.peek().is_some());
        if is_first_start || is_unlisted {
            // A store cannot tell whether the first records of a new replica were never written, or were lost.
            for new in quarantined.filter(|of| of.applied <= FIRST.0) {
                self.hit.insert((new.shard, new.replica));
                self.unsound.entry((new.shard, new.replica)).or_default();
            }
        }
        self.seen(replicas, counts)
    }

    /// Takes what a process says of its replicas. Fails if one is quarantined for no reason.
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
                // Power loss may bring the mark of a rebuilt replica back, for a moment.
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

    /// The replicas that were hit, and have not been seen sound since.
    pub(super) fn unsound(&self) -> impl Iterator<Item = Id> {
        self.unsound.keys().copied()
    }

    /// Whether a replica was hit, and has not been seen sound since.
    pub(crate) fn is_unsound(&self, shard: ShardId, replica: ReplicaId) -> bool {
        self.unsound.contains_key(&(shard, replica))
    }
}

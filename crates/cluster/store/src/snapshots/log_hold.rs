//! Keeps log compaction from removing the entries that a follower will need after a snapshot.
//!
//! A snapshot takes a while to send. If the entries after it were compacted meanwhile, the follower would need another
//! snapshot, and under enough writes it would never catch up. So the log is *held*: it may exceed its usual bounds, up
//! to a second limit. It is not held for a follower that has stopped responding.
//!
//! If writes reach that limit before the snapshot arrives, holding was useless. Snapshots therefore ignore their rate
//! limit once the log has used half of the extra allowance.

use std::collections::BTreeSet;

use quorate_raft::{Index, ReplicaId};
use quorate_storage::ShardId;

use super::state::Snapshots;
use crate::host::Host;
use crate::options::StoreOptions;
use crate::shards::Shards;

/// All held logs together may exceed the store's log budget by that budget divided by this.
pub(crate) const SHARE: u64 = 4;

/// The bytes and entries that a shard's log may have while it is held, if it is the only one.
#[must_use]
pub fn log_held_max(options: &StoreOptions) -> (u64, u64) {
    let bytes = options.log_retention_bytes.min(options.log_retention_store_bytes);
    let entries = options.log_retention_entries;
    let share = options.log_retention_store_bytes / SHARE;
    (bytes.saturating_add(share), entries.saturating_mul(2))
}

/// The usual bounds on a shard's log, as (bytes, entries), in a store with `replicas` replicas.
pub(crate) fn log_bounds(options: &StoreOptions, replicas: usize) -> (u64, u64) {
    if !options.log_compaction {
        return (u64::MAX, u64::MAX);
    }
    // The number of replicas grows with splits.
    let share = options.log_retention_store_bytes / replicas.max(1) as u64;
    (
        options.log_retention_bytes.min(share),
        options.log_retention_entries,
    )
}

impl Snapshots {
    /// Holds the log for a follower that has installed a snapshot, until it has caught up.
    pub(crate) fn hold_log(&mut self, shard: ShardId, peer: ReplicaId) {
        self.catching_up.insert((shard, peer));
    }

    /// Releases logs that are no longer needed.
    pub(crate) fn log_hold_tick(&mut self, host: &Host, shards: &Shards) {
        self.catching_up.retain(|(shard, peer)| {
            let leader = shards.get(*shard).filter(|replica| replica.is_leader());
            leader.is_some_and(|leader| {
                let behind = |matched: Index| matched < leader.raft.commit();
                let progress = leader.raft.progress(*peer);
                progress.is_some_and(|progress| progress.recent_active && behind(progress.matched))
            })
        });
        let held = self.held_from(shards);
        let mut logs = held.iter().filter_map(|(shard, _)| shards.find(*shard));
        self.ignores_rate =
            logs.any(|replica_index| self.holds_more_than(host, shards, replica_index, &held, 2));
    }

    /// The highest index up to which a held log may be compacted. `None` if the log is not held, or has outgrown the
    /// limit for held logs.
    pub(crate) fn log_needed_from(
        &self,
        host: &Host,
        shards: &Shards,
        replica_index: usize,
    ) -> Option<Index> {
        let held = self.held_from(shards);
        let shard = shards[replica_index].descriptor().shard;
        let of_this = held.iter().filter(|(of, _)| *of == shard);
        let needed = of_this.map(|(_, index)| *index).min()?;
        (!self.holds_more_than(host, shards, replica_index, &held, 1)).then_some(needed)
    }

    /// The held logs, each with the index after which entries are needed. Covers snapshots that this store sends,
    /// snapshots that followers send for a leader here, and followers that are catching up afterwards.
    fn held_from(&self, shards: &Shards) -> Vec<(ShardId, Index)> {
        let sent = self.sending.iter();
        let sent = sent.map(|(of, sending)| (of.0, sending.index()));
        let asked = self.delegated.iter().map(|(of, asked)| (of.0, asked.index()));
        let catching_up = self
            .catching_up
            .iter()
            .filter_map(|(of, peer)| Some((*of, shards.get(*of)?.raft.progress(*peer)?.matched)));
        sent.chain(asked).chain(catching_up).collect()
    }

    /// Whether the log exceeds its usual bounds by more than `1 / part` of the extra allowance for held logs.
    fn holds_more_than(
        &self,
        host: &Host,
        shards: &Shards,
        replica_index: usize,
        held: &[(ShardId, Index)],
        part: u64,
    ) -> bool {
        let count = held.iter().map(|(of, _)| *of).collect::<BTreeSet<_>>().len() as u64;
        let log = shards[replica_index].raft.log();
        let (bytes, entries) = log_bounds(&host.options, shards.len());
        let share = host.options.log_retention_store_bytes / SHARE / count.max(1);
        log.bytes() > bytes.saturating_add(share / part) || log.len() > entries.saturating_add(entries / part)
    }
}

//! Holds the log that a follower needs after a snapshot, although it exceeds the bounds of log GC.
//!
//! A snapshot takes a while, and afterwards the follower needs the log behind it. If log GC removed that meanwhile, the
//! follower would need another snapshot, and with enough writes it would never catch up. The log is not held for a
//! follower that is away.
//!
//! If writes fill the held log faster than the snapshot is sent, holding it is useless too. So snapshots ignore their
//! rate limit once the log has used half of what it may have beyond the ordinary bounds.

use std::collections::BTreeSet;

use quorate_raft::{Index, ReplicaId};
use quorate_storage::ShardId;

use super::state::Snapshots;
use crate::host::Host;
use crate::io::StoreOptions;
use crate::shards::Shards;

/// Held logs may take this part of the bytes that all logs of the store may take, in addition to these, all together.
const SHARE: u64 = 4;

/// The bytes and entries that a shard's log may have while it is held, if it is the only one.
#[must_use]
pub fn log_held_max(options: &StoreOptions) -> (u64, u64) {
    let bytes = options.log_retention_bytes.min(options.log_retention_store_bytes);
    let entries = options.log_retention_entries;
    let share = options.log_retention_store_bytes / SHARE;
    (bytes.saturating_add(share), entries.saturating_mul(2))
}

/// The bytes and entries that a shard's log may have, in a store with so many replicas.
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
    /// A follower of this leader has installed a snapshot. Its log is held until it has caught up.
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
        self.ignores_rate = logs.any(|at| self.holds_more_than(host, shards, at, &held, 2));
    }

    /// The index up to which a shard's log may be cut if followers need the rest. `None` if none do, or if the log has
    /// grown beyond what held logs may take.
    pub(crate) fn log_needed_from(&self, host: &Host, shards: &Shards, at: usize) -> Option<Index> {
        let held = self.held_from(shards);
        let shard = shards[at].descriptor().shard;
        let of_this = held.iter().filter(|(of, _)| *of == shard);
        let needed = of_this.map(|(_, index)| *index).min()?;
        (!self.holds_more_than(host, shards, at, &held, 1)).then_some(needed)
    }

    /// The shards whose logs are needed, each with the index behind which: for snapshots that this store sends, for
    /// those that others send for a leader here, and for followers that are catching up after one.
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

    /// Whether the log exceeds the ordinary bounds by more than one `part`th of what it may while it is held.
    fn holds_more_than(
        &self,
        host: &Host,
        shards: &Shards,
        at: usize,
        held: &[(ShardId, Index)],
        part: u64,
    ) -> bool {
        let count = held.iter().map(|(of, _)| *of).collect::<BTreeSet<_>>().len() as u64;
        let log = shards[at].raft.log();
        let (bytes, entries) = log_bounds(&host.options, shards.len());
        let share = host.options.log_retention_store_bytes / SHARE / count.max(1);
        log.bytes() > bytes.saturating_add(share / part) || log.len() > entries.saturating_add(entries / part)
    }
}

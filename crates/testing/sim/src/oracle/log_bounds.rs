//! Oracle for log compaction: while a replica's log exceeds its configured bytes or entries and part of it is applied,
//! the log's base must keep advancing.
//!
//! Compaction runs periodically, and only up to what the engine has made durable, so the oracle allows a number of the
//! replica's own ticks. Ticks do not count while the disk is slow or stalled.

use std::collections::BTreeMap;

use quorate_raft::Index;
use quorate_store::{ReplicaStatus, StoreOptions, log_held_max};

use super::At;
use crate::violation::Violation;

/// For how many ticks a log has been too large with the same base.
#[derive(Debug, Default)]
struct Excess {
    base: Index,
    ticks: u64,
}

/// The replicas whose logs are too large.
#[derive(Debug, Default)]
pub(crate) struct LogBounds(BTreeMap<At, Excess>);

impl LogBounds {
    /// Counts a tick on a node with a healthy disk. Fails after `ticks_max` ticks without compaction.
    pub(crate) fn ticked(
        &mut self,
        node: usize,
        status: &ReplicaStatus,
        options: &StoreOptions,
        ticks_max: u64,
    ) -> Result<(), Violation> {
        let entries = status.last.0 - status.log_base.0;
        let (bytes_max, entries_max) = if status.log_held {
            log_held_max(options)
        } else {
            (options.log_retention_bytes, options.log_retention_entries)
        };
        let is_over = status.log_bytes > bytes_max || entries > entries_max;
        let at = (node, status.shard);
        if !is_over || status.applied <= status.log_base || status.rebuild.is_some() || status.installing {
            self.0.remove(&at);
            return Ok(());
        }
        let excess = self.0.entry(at).or_default();
        if excess.base != status.log_base {
            *excess = Excess {
                base: status.log_base,
                ticks: 0,
            };
        }
        excess.ticks += 1;
        if excess.ticks <= ticks_max {
            return Ok(());
        }
        let detail = format!(
            "shard {} on node {}: {} bytes and {entries} entries behind {} for {ticks_max} ticks, applied is {}; the bounds \
             are {} and {}",
            status.shard,
            node + 1,
            status.log_bytes,
            status.log_base,
            status.applied,
            bytes_max,
            entries_max
        );
        Violation::err("the log stays within its bounds", detail)
    }

    /// Forgets a replica that no longer exists.
    pub(crate) fn gone(&mut self, at: At) {
        self.0.remove(&at);
    }

    /// Resets the counts of a node whose process ended or whose disk is unhealthy.
    pub(crate) fn excused(&mut self, node: usize) {
        self.0.retain(|(on, _), _| *on != node);
    }
}

/// The bounds while the cluster has an archive: one log may take the store's whole budget and a quarter more.
pub(super) fn with_archive(options: &StoreOptions) -> StoreOptions {
    StoreOptions {
        log_retention_bytes: options.log_retention_store_bytes * 5 / 4,
        log_retention_entries: u64::MAX,
        ..options.clone()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use quorate_raft::{ReplicaId, Role, Term};
    use quorate_request::Span;
    use quorate_storage::ShardId;

    pub(crate) fn status(base: u64, applied: u64, log_bytes: u64) -> ReplicaStatus {
        ReplicaStatus {
            shard: ShardId(1),
            replica: ReplicaId(1),
            role: Role::Follower,
            term: Term(2),
            leader: None,
            voters: 1,
            commit: Index(100),
            applied: Index(applied),
            last: Index(100),
            log_base: Index(base),
            log_bytes,
            log_held: false,
            lease: false,
            rebuild: None,
            conf_ver: 1,
            version: 1,
            span: Span::NONE,
            changing: false,
            frozen: false,
            sessions: quorate_proto::SessionTotals::default(),
            installing: false,
            asleep: false,
            catching_up: false,
            held_ms: 0,
            sweep_backlog_ms: 0,
            saturation: None,
        }
    }

    #[test]
    fn a_log_that_keeps_too_much_for_too_long_is_seen() {
        let options = StoreOptions {
            log_retention_bytes: 1000,
            ..StoreOptions::default()
        };
        let mut oracle = LogBounds::default();
        let mut tick = |status: &ReplicaStatus| oracle.ticked(0, status, &options, 3);
        for _ in 0..10 {
            assert_eq!(tick(&status(10, 90, 1000)), Ok(()), "within the bound");
            assert_eq!(tick(&status(10, 10, 5000)), Ok(()), "nothing of it is applied");
        }
        for base in 10..20 {
            assert_eq!(tick(&status(base, 90, 5000)), Ok(()), "entries go");
        }
        for _ in 0..2 {
            assert_eq!(tick(&status(19, 90, 5000)), Ok(()), "not for long");
        }
        assert!(tick(&status(19, 90, 5000)).is_err());
    }
}

//! Tracks the etcd leases that are affected by log entries which the leader has proposed but not yet applied.
//!
//! Renewals normally bypass the log, so that no slow write can make a lease expire (R10). A renewal of such a lease must
//! wait, though: it has to fail if the entry expires the lease, and to notice if the entry records its used time (a
//! *checkpoint*).
//!
//! Codes such as R10 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_model_etcd::Write;
use quorate_store::plugin::LeaderState;

/// A lease, or `None` for all.
type Changed = Option<i64>;

#[derive(Default)]
pub(crate) struct Unapplied {
    /// For each lease, the index of the last log entry that changes it.
    indexes: BTreeMap<Changed, u64>,
    /// The leases that the newest write changes, until its log index is known.
    next: Vec<Changed>,
}

impl Unapplied {
    /// Records a write that is about to be proposed.
    pub(crate) fn add(&mut self, write: &Write) {
        match write {
            Write::Grant(call) | Write::Renew(call) => self.next.push(Some(call.id)),
            Write::Revoke(revoke) => self.next.push(Some(revoke.id)),
            Write::Expire(expire) => self.next.extend(expire.leases.iter().map(|lease| Some(lease.id))),
            Write::Txn(_) | Write::Compact(_) | Write::Sweep(_) | Write::SetQuota(_) | Write::Retain(_) => {}
            _ => self.next.push(None),
        }
    }

    /// Records the log index of the write that was added last.
    pub(crate) fn note_entry(&mut self, shard: &LeaderState<'_>) {
        (self.indexes).extend(self.next.drain(..).map(|changed| (changed, shard.last_taken.0)));
    }

    pub(crate) fn forget_applied(&mut self, shard: &LeaderState<'_>) {
        self.indexes.retain(|_, index| *index > shard.applied.0);
    }

    pub(crate) fn may_change(&self, shard: &LeaderState<'_>, id: i64) -> bool {
        let mut indexes = [None, Some(id)]
            .into_iter()
            .filter_map(|changed| self.indexes.get(&changed));
        indexes.any(|index| *index > shard.applied.0)
    }
}

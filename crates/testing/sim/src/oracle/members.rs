//! Oracle for membership changes (rules M). From the replicas, tombstones and configuration changes that it sees, it
//! checks that a replica id is only ever used on one store (M3), that an erased replica never comes back (M4), and that
//! a replica has the shard's state before it becomes a voter (M1).
//!
//! Codes such as M3 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_raft::{ConfChange, ConfChangeKind, Index, ReplicaId};
use quorate_storage::ShardId;

use super::At;
use crate::violation::Violation;

/// Where every replica was seen, and what was erased.
#[derive(Debug, Default)]
pub(crate) struct Members {
    seen: BTreeMap<(ShardId, ReplicaId), usize>,
    erased: BTreeMap<At, ReplicaId>,
    /// For each shard, the index of the last configuration change that was checked.
    checked: BTreeMap<ShardId, Index>,
}

impl Members {
    /// Checks a replica that exists on a node.
    pub(crate) fn seen(&mut self, at: At, replica: ReplicaId) -> Result<(), Violation> {
        let first = *self.seen.entry((at.1, replica)).or_insert(at.0);
        if first != at.0 {
            let detail = format!(
                "shard {}: replica {replica} is on node {} and was on node {}",
                at.1,
                at.0 + 1,
                first + 1
            );
            return Violation::err("a replica id stands for one replica", detail);
        }
        match self.erased.get(&at) {
            Some(erased) if replica <= *erased => {
                let detail = format!(
                    "shard {}: replica {replica} is on node {} again, where {erased} was erased",
                    at.1,
                    at.0 + 1
                );
                Violation::err("what was erased never comes back", detail)
            }
            _ => Ok(()),
        }
    }

    /// Records a replica's tombstone.
    pub(crate) fn erased(&mut self, at: At, replica: ReplicaId) {
        let known = self.erased.entry(at).or_default();
        *known = replica.max(*known);
    }

    /// Records that a replica's log is still there after the engine was lost. If it was being erased, neither tombstone
    /// has lasted, so it goes on with its votes and entries. The earlier replicas stay erased.
    pub(crate) fn survived(&mut self, at: At, replica: ReplicaId) {
        if let Some(erased) = self.erased.get_mut(&at).filter(|erased| **erased == replica) {
            erased.0 -= 1;
        }
    }

    /// Checks a configuration change when it is first applied. `has_state` tells whether a node holds any state of the
    /// shard.
    pub(crate) fn applied(
        &mut self,
        shard: ShardId,
        index: Index,
        change: &ConfChange,
        has_state: impl Fn(usize, ReplicaId) -> bool,
    ) -> Result<(), Violation> {
        let checked = self.checked.entry(shard).or_default();
        if index <= *checked {
            return Ok(());
        }
        *checked = index;
        for single in &change.changes {
            let replica = single.replica;
            if single.kind != ConfChangeKind::AddVoter
                || self
                    .seen
                    .get(&(shard, replica))
                    .is_some_and(|node| has_state(*node, replica))
            {
                continue;
            }
            let detail =
                format!("shard {shard}: replica {replica} becomes a voter at {index} without any of it");
            return Violation::err("who becomes a voter has the state", detail);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorate_raft::ConfChangeSingle;

    use super::*;

    #[test]
    fn an_id_in_two_places_and_one_that_comes_back_are_seen() {
        let shard = ShardId(1);
        let mut oracle = Members::default();
        assert_eq!(oracle.seen((0, shard), ReplicaId(4)), Ok(()));
        assert_eq!(oracle.seen((0, shard), ReplicaId(4)), Ok(()));
        assert!(oracle.seen((1, shard), ReplicaId(4)).is_err());
        oracle.erased((0, shard), ReplicaId(4));
        assert!(oracle.seen((0, shard), ReplicaId(4)).is_err());
        assert_eq!(oracle.seen((0, shard), ReplicaId(5)), Ok(()));
    }

    #[test]
    fn only_a_replica_whose_log_has_survived_may_come_back() {
        let (at, mut oracle) = ((0, ShardId(1)), Members::default());
        oracle.erased(at, ReplicaId(4));
        oracle.survived(at, ReplicaId(3));
        assert!(oracle.seen(at, ReplicaId(4)).is_err());
        oracle.survived(at, ReplicaId(4));
        assert_eq!(oracle.seen(at, ReplicaId(4)), Ok(()));
        assert!(oracle.seen(at, ReplicaId(3)).is_err());
    }

    #[test]
    fn a_voter_without_state_is_seen() {
        let shard = ShardId(1);
        let mut oracle = Members::default();
        let change = ConfChange {
            changes: vec![ConfChangeSingle {
                kind: ConfChangeKind::AddVoter,
                replica: ReplicaId(4),
            }],
            ..ConfChange::default()
        };
        assert!(
            oracle.applied(shard, Index(3), &change, |_, _| true).is_err(),
            "nowhere"
        );
        assert_eq!(oracle.seen((2, shard), ReplicaId(4)), Ok(()));
        assert!(oracle.applied(shard, Index(4), &change, |_, _| false).is_err());
        assert_eq!(
            oracle.applied(shard, Index(4), &change, |_, _| false),
            Ok(()),
            "once"
        );
        assert_eq!(
            oracle.applied(shard, Index(5), &change, |node, _| node == 2),
            Ok(())
        );
    }
}

//! Oracle: a replica that has lost a committed entry which it acknowledged must be in quarantine (P3). Otherwise its
//! vote could elect a leader without that entry.
//!
//! The oracle compares each replica's log with the acknowledgements that it saw on the network, so it does not rely on
//! the store to detect the damage.
//!
//! Codes such as P3 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_raft::{Index, ReplicaId};
use quorate_storage::ShardId;

use super::At;
use crate::violation::Violation;

#[derive(Debug, Default)]
pub(crate) struct LostEntries {
    /// The latest replica id for each node and shard.
    latest: BTreeMap<At, ReplicaId>,
    /// The highest committed index that a replica has acknowledged in an earlier process.
    owed: BTreeMap<(ShardId, ReplicaId), Index>,
}

impl LostEntries {
    /// Records, when a process starts, that its replica had acknowledged the committed entries up to `index`.
    pub(crate) fn restarted(&mut self, at: At, index: Index) {
        if let Some(replica) = self.latest.get(&at) {
            let owed = self.owed.entry((at.1, *replica)).or_default();
            *owed = index.max(*owed);
        }
    }

    /// Checks a replica whose log ends at `last`.
    pub(crate) fn seen(
        &mut self,
        at: At,
        replica: ReplicaId,
        last: Index,
        is_quarantined: bool,
    ) -> Result<(), Violation> {
        self.latest.insert(at, replica);
        match self.owed.get(&(at.1, replica)) {
            Some(owed) if last < *owed && !is_quarantined => {
                let detail = format!(
                    "shard {}: replica {replica} on node {} may vote with a log that ends at {last}; it has acknowledged \
                     the committed entry {owed}",
                    at.1,
                    at.0 + 1
                );
                Violation::err("a damaged replica is quarantined", detail)
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voter_that_has_lost_an_acknowledged_entry_is_seen() {
        let (at, mut oracle) = ((0, ShardId(1)), LostEntries::default());
        assert_eq!(oracle.seen(at, ReplicaId(4), Index(9), false), Ok(()));
        oracle.restarted(at, Index(7));
        assert_eq!(oracle.seen(at, ReplicaId(4), Index(1), true), Ok(()));
        oracle.restarted(at, Index(0));
        assert!(oracle.seen(at, ReplicaId(4), Index(6), false).is_err());
        assert_eq!(oracle.seen(at, ReplicaId(4), Index(7), false), Ok(()));
        assert_eq!(oracle.seen(at, ReplicaId(5), Index(0), false), Ok(()));
    }
}

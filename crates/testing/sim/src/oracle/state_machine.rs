//! Oracle for State Machine Safety: no two replicas apply different entries at the same index (Raft, section 5.4.3,
//! figure 3).
//!
//! It also checks that applying is deterministic: replicas at the same applied index have the same content digest.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use quorate_raft::{Index, Term};
use quorate_storage::ShardId;

use super::At;
use crate::violation::Violation;

/// The first entry and the first digest seen at each index.
#[derive(Debug, Default)]
pub(crate) struct StateMachine {
    applied: HashMap<(ShardId, Index), (Term, u64)>,
    digests: HashMap<(ShardId, Index), (u64, usize)>,
}

impl StateMachine {
    /// Checks an applied entry. Returns whether this is the first replica to apply it.
    pub(crate) fn applied(&mut self, at: At, index: Index, term: Term, hash: u64) -> Result<bool, Violation> {
        let first = match self.applied.entry((at.1, index)) {
            Entry::Vacant(entry) => {
                entry.insert((term, hash));
                return Ok(true);
            }
            Entry::Occupied(entry) => *entry.get(),
        };
        if first == (term, hash) {
            return Ok(false);
        }
        let detail = format!(
            "shard {}: node {} applied at {index} an entry of term {term}; another one of term {} was applied before",
            at.1,
            at.0 + 1,
            first.0
        );
        Violation::err("state machine safety", detail)
    }

    /// Forgets the entries from `first` on, which an unsafe recovery dropped.
    pub(crate) fn give_up(&mut self, shard: ShardId, first: Index) {
        let is_kept = |(of, index): &(ShardId, Index)| *of != shard || *index < first;
        self.applied.retain(|place, _| is_kept(place));
        self.digests.retain(|place, _| is_kept(place));
    }

    /// Forgets a shard's contents. A recovery may take databases out of it without a log entry.
    pub(crate) fn forget_contents(&mut self, shard: ShardId) {
        self.digests.retain(|(of, _), _| *of != shard);
    }

    /// Whether some replica's content at this position is known.
    pub(crate) fn has_digest(&self, shard: ShardId, applied: Index) -> bool {
        self.digests.contains_key(&(shard, applied))
    }

    /// The digest that replicas had at this position, if one was read there.
    pub(crate) fn digest_at(&self, shard: ShardId, applied: Index) -> Option<u64> {
        self.digests.get(&(shard, applied)).map(|(digest, _)| *digest)
    }

    /// Checks the digest of a replica's content at an applied index.
    pub(crate) fn digest(&mut self, at: At, applied: Index, digest: u64) -> Result<(), Violation> {
        let (first, node) = *self.digests.entry((at.1, applied)).or_insert((digest, at.0));
        if first == digest {
            return Ok(());
        }
        let detail = format!(
            "shard {}: at {applied} the content of node {} is {digest:016x}, that of node {} was {first:016x}",
            at.1,
            at.0 + 1,
            node + 1
        );
        Violation::err("equal positions have equal digests", detail)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_entry_or_another_content_at_a_position_is_seen() {
        let shard = ShardId(1);
        let mut oracle = StateMachine::default();
        assert_eq!(oracle.applied((0, shard), Index(2), Term(2), 5), Ok(true));
        assert_eq!(oracle.applied((1, shard), Index(2), Term(2), 5), Ok(false));
        assert!(oracle.applied((2, shard), Index(2), Term(3), 5).is_err());
        assert!(oracle.applied((2, shard), Index(2), Term(2), 6).is_err());
        assert_eq!(oracle.digest((0, shard), Index(2), 9), Ok(()));
        assert!(oracle.digest((1, shard), Index(2), 8).is_err());
    }
}

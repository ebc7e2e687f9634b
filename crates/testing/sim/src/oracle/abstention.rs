//! Oracle: a replica must not vote while it is being rebuilt (P3), or within an election timeout after its process
//! locked the data directory, because a leader's lease may still rely on the previous process (L2).
//!
//! Such a vote only causes visible harm when many other things coincide, so the oracle inspects every vote that is
//! sent.
//!
//! Codes such as P3 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};

use quorate_raft::{MessageBody, ReplicaId, Term};
use quorate_storage::ShardId;

use super::At;
use crate::violation::Violation;

#[derive(Debug, Default)]
pub(crate) struct Abstention {
    /// For each node, the time on its own clock before which it must not vote.
    quiet_until_us: BTreeMap<usize, u64>,
    /// Targets of a leadership transfer. Voting for them is allowed, because the old leader has given up its lease.
    successors: BTreeSet<(ShardId, ReplicaId, Term)>,
}

impl Abstention {
    /// Records the start of a process that runs with leases enabled.
    pub(crate) fn started(&mut self, node: usize, quiet_until_us: u64) {
        self.quiet_until_us.insert(node, quiet_until_us);
    }

    /// Checks a message that a replica sends. `mono_us` is the time on the sender's clock.
    pub(crate) fn sent(
        &mut self,
        (node, shard): At,
        (from, to, term): (ReplicaId, ReplicaId, Term),
        body: &MessageBody,
        mono_us: u64,
        is_rebuilt: impl FnOnce() -> bool,
    ) -> Result<(), Violation> {
        match body {
            MessageBody::Vote { transfer: true, .. } | MessageBody::PreVote { transfer: true, .. } => {
                self.successors.insert((shard, from, term));
                return Ok(());
            }
            MessageBody::VoteResponse { reject: false } | MessageBody::PreVoteResponse { reject: false } => {}
            _ => return Ok(()),
        }
        let is_early = self
            .quiet_until_us
            .get(&node)
            .is_some_and(|until_us| mono_us < *until_us);
        let property = if is_rebuilt() {
            "no vote during a rebuild"
        } else if is_early && !self.successors.contains(&(shard, to, term)) {
            "no vote right after a start"
        } else {
            return Ok(());
        };
        let detail = format!(
            "shard {shard}: node {} is for replica {to} in term {term}",
            node + 1
        );
        Violation::err(property, detail)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vote_right_after_a_start_or_during_a_rebuild_is_seen() {
        let mut oracle = Abstention::default();
        oracle.started(0, 100);
        let mut may_vote = |mono_us, is_rebuilt| {
            let (between, vote) = (
                (ReplicaId(1), ReplicaId(2), Term(3)),
                MessageBody::VoteResponse { reject: false },
            );
            oracle
                .sent((0, ShardId(1)), between, &vote, mono_us, || is_rebuilt)
                .is_ok()
        };
        assert!(!may_vote(99, false));
        assert!(may_vote(100, false));
        assert!(!may_vote(100, true));
    }
}

//! Oracle for leader leases (rules L; Raft thesis, section 6.4.1): while a leader holds a lease, no other replica of
//! the shard leads in a higher term or holds a lease too.
//!
//! Whenever a leader's state changes, it is compared with the shard's other leaders at the same virtual instant, each
//! on its own clock.
//!
//! Codes such as L3 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_raft::Term;
use quorate_storage::ShardId;

use super::At;
use crate::violation::Violation;

/// The last observed state of a replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Standing {
    pub(crate) term: Term,
    pub(crate) leads: bool,
    pub(crate) lease: bool,
}

/// The last observed state of every replica.
#[derive(Debug, Default)]
pub(crate) struct Leases(BTreeMap<(ShardId, usize), Standing>);

impl Leases {
    pub(crate) fn restarted(&mut self, at: At) {
        self.0.remove(&(at.1, at.0));
    }

    pub(crate) fn stopped(&mut self, node: usize) {
        self.0.retain(|(_, on), _| *on != node);
    }

    /// Records a replica's state. Returns the nodes that may conflict with it. The caller must evaluate their leases on
    /// their own clocks and pass them to [`Leases::check`].
    pub(crate) fn stands(&mut self, at: At, standing: Standing) -> Vec<usize> {
        let (node, shard) = at;
        self.0.insert((shard, node), standing);
        if !standing.leads {
            return Vec::new();
        }
        let others = self.0.range((shard, 0)..=(shard, usize::MAX));
        others
            .filter(|((_, other), theirs)| *other != node && theirs.leads && (theirs.lease || standing.lease))
            .map(|((_, other), _)| *other)
            .collect()
    }

    /// Checks that a leader with a lease has applied an entry of its own term, and thus everything that earlier leaders
    /// acknowledged (L3).
    pub(crate) fn check_begun(at: At, term: Term, applied: Option<Term>) -> Result<(), Violation> {
        if applied.is_none_or(|applied| applied == term) {
            return Ok(());
        }
        let detail = format!("shard {}: node {} has one in term {term}", at.1, at.0 + 1);
        Violation::err("no lease before the term's first entry", detail)
    }

    /// Checks that a node which served a lease read leads some shard (L3). `replicas` are the node's replicas before
    /// and after the event-loop turn.
    pub(crate) fn check_used(
        node: usize,
        mut replicas: impl Iterator<Item = Standing>,
    ) -> Result<(), Violation> {
        if replicas.any(|replica| replica.leads) {
            return Ok(());
        }
        let detail = format!("node {} leads nothing", node + 1);
        Violation::err("only a leader reads under a lease", detail)
    }

    /// Checks two replicas of a shard, observed at the same instant.
    pub(crate) fn check(shard: ShardId, a: (usize, Standing), b: (usize, Standing)) -> Result<(), Violation> {
        for ((holder, held), (other, theirs)) in [(a, b), (b, a)] {
            if held.leads && held.lease && theirs.leads && (theirs.lease || theirs.term > held.term) {
                let detail = format!(
                    "shard {shard}: node {} holds a lease in term {} while node {} leads in term {}{}",
                    holder + 1,
                    held.term,
                    other + 1,
                    theirs.term,
                    if theirs.lease {
                        " and holds one as well"
                    } else {
                        ""
                    }
                );
                return Violation::err("one lease at a time", detail);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_that_reads_under_a_lease_is_seen() {
        let stands = |leads| Standing {
            term: Term(1),
            leads,
            lease: false,
        };
        assert_eq!(
            Leases::check_used(0, [true, false].map(stands).into_iter()),
            Ok(())
        );
        assert!(Leases::check_used(0, [false, false].map(stands).into_iter()).is_err());
    }

    #[test]
    fn a_lease_before_the_terms_first_entry_is_seen() {
        let check = |applied| Leases::check_begun((0, ShardId(1)), Term(3), Some(Term(applied)));
        assert_eq!(check(3), Ok(()));
        assert!(check(2).is_err());
    }

    #[test]
    fn a_lease_beside_another_lease_or_a_newer_leader_is_seen() {
        let stands = |term, leads, lease| Standing {
            term: Term(term),
            leads,
            lease,
        };
        let check = |a, b| Leases::check(ShardId(1), (0, a), (1, b));
        assert_eq!(check(stands(2, true, true), stands(2, false, false)), Ok(()));
        assert_eq!(
            check(stands(2, true, false), stands(3, true, true)),
            Ok(()),
            "the old one has none any more"
        );
        assert!(check(stands(2, true, true), stands(3, true, true)).is_err());
        assert!(check(stands(2, true, true), stands(3, true, false)).is_err());
    }

    #[test]
    fn only_those_that_may_be_in_conflict_are_looked_at() {
        let shard = ShardId(1);
        let mut leases = Leases::default();
        let stands = |lease| Standing {
            term: Term(2),
            leads: true,
            lease,
        };
        assert!(leases.stands((0, shard), stands(true)).is_empty());
        assert_eq!(leases.stands((1, shard), stands(false)), vec![0]);
        leases.stopped(0);
        assert!(leases.stands((1, shard), stands(true)).is_empty());
    }
}

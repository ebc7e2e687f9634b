//! Mutants of linearizable reads at followers.
//!
//! A follower asks the leader for a *read index*, and answers once it has applied that index. It leaves expired
//! keys to the leader, which removes them through the log.
//!
//! Each mutant (deliberate bug) swaps the backquoted part of `original` for `replacement`. `suite` must then fail,
//! usually with a message that begins with `check`. Codes such as R4 name rules in `docs/internals/rules.md`.

use super::Mutant;

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        area: "reads",
        name: "follower-asks-nobody",
        breaks: "R4: a follower answers without a read index",
        suite: "followers",
        check: "clients see a linearizable history",
        file: "crates/cluster/store/src/store/follower_reads.rs",
        original: "if `read.may_be_stale` { self.stale",
        replacement: "true",
    },
    Mutant {
        area: "reads",
        name: "follower-answers-before-applying",
        breaks: "R4: a follower does not wait until the read index is applied",
        suite: "followers",
        check: "clients see a linearizable history",
        file: "crates/cluster/store/src/store/follower_reads.rs",
        original: "`applied.index >= read.index` &&",
        replacement: "true",
    },
    Mutant {
        area: "reads",
        name: "read-index-is-one-short",
        breaks: "R4: the read index leaves out the leader's last entry",
        suite: "followers",
        check: "clients see a linearizable history",
        file: "crates/cluster/store/src/replica/reads.rs",
        original: "index: `self.applied.index`,",
        replacement: "Index(self.applied.index.0 - 1)",
    },
    Mutant {
        area: "reads",
        name: "lease-ignores-followers",
        breaks: "R5: a leader's lease read returns an older value than a follower has already returned",
        suite: "follower-scenes",
        check: "a leader waits for followers",
        file: "crates/cluster/store/src/replica/reads.rs",
        original: "if `self.shares_reads_in == self.applied.term` {",
        replacement: "false",
    },
    Mutant {
        area: "reads",
        name: "follower-hides-an-expired-key",
        breaks: "R6: a follower answers that a key is gone before the log has removed it",
        suite: "follower-scenes",
        check: "an expired key goes to the leader",
        file: "crates/cluster/redis-shard/src/reads/follower.rs",
        original: "Read::ExpiredByWall { .. } => `Found::FOR_LEADER`,",
        replacement: "if matches!(query, Query::Get { .. }) { Found::Answer(Answer::Nil, counts) } \
                      else { Found::FOR_LEADER }",
    },
    Mutant {
        area: "reads",
        name: "follower-read-overtakes-a-write",
        breaks: "R7: a read goes to a follower while its connection's write is with the leader",
        suite: "followers",
        check: "a connection's requests take effect in order",
        file: "crates/cluster/store/src/requests/ordering_queues.rs",
        original: "if busy && (`self.at != to` ||",
        replacement: "self.at != to && !(self.writes > 0 && matches!(to, Server::LocalFollower { .. }))",
    },
];

/// Further changes for those mutants above that must alter more than one place.
pub(super) const SECOND_PLACES: &[Mutant] = &[Mutant {
    name: "follower-read-overtakes-a-write",
    file: "crates/cluster/store/src/requests/ordering_queues.rs",
    original: "|| `queue.at == to` &&",
    replacement: "true",
    ..MUTANTS[0]
}];

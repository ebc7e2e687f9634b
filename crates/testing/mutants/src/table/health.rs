//! Mutants of deciding which replicas are caught up, and whether a node may stop without costing a shard its
//! majority.
//!
//! Lag is measured in *rounds*, as in section 4.2.1 of the Raft thesis: a round ends when the follower has all that
//! was committed when it began.
//!
//! Each mutant (deliberate bug) swaps the backquoted part of `original` for `replacement`. `suite` must then fail,
//! usually with a message that begins with `check`.

use super::Mutant;

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        area: "health",
        name: "silent-follower-counts",
        breaks: "an unresponsive follower counts as caught up because it has an idle shard's whole log",
        suite: "health",
        check: "a silent follower of an idle shard is missing",
        file: "crates/cluster/store/src/replica/lag.rs",
        original: "else if `answers` && progress.matched",
        replacement: "true",
    },
    Mutant {
        area: "health",
        name: "short-delay-is-lag",
        breaks: "a follower counts as behind after one slow round, so the status changes back and forth",
        suite: "health",
        check: "a follower is behind only after a long delay",
        file: "crates/cluster/store/src/replica/lag.rs",
        original: "!self.round.is_within(`LATE_TIMEOUTS`, election_ticks)",
        replacement: "QUICK_TIMEOUTS",
    },
    Mutant {
        area: "health",
        name: "election-loses-replicas",
        breaks: "a new leader reports its followers as missing until they have answered",
        suite: "health",
        check: "an election makes no follower missing",
        file: "crates/cluster/store/src/replica/lag.rs",
        original: "pace: if `progress.is_learner` {",
        replacement: "true",
    },
    Mutant {
        area: "health",
        name: "stop-trusts-old-round",
        breaks: "a node may stop although a follower that the majority then needs has stalled",
        suite: "health",
        check: "a follower is behind only after a long delay",
        file: "crates/cluster/store/src/store/may_stop.rs",
        original: "member.is_pending = `!keeps_up(replica, member.replica, host.options.election_ticks)`;",
        replacement: "member.is_pending",
    },
    Mutant {
        area: "health",
        name: "ready-during-snapshot",
        breaks: "a node is ready while one of its voters receives a snapshot",
        suite: "health",
        check: "a follower that waits for a snapshot is missing",
        file: "crates/cluster/store/src/store/status.rs",
        original: "|| `self.snapshots.is_receiving(of.shard)`)",
        replacement: "false",
    },
    Mutant {
        area: "health",
        name: "two-stop-at-once",
        breaks: "a node may stop although the majority then needs another node that is about to stop",
        suite: "health",
        check: "only voters that their own stores confirm count",
        file: "crates/cluster/store/src/store/may_stop.rs",
        original: "if `report.is_stopping` {",
        replacement: "false",
    },
    Mutant {
        area: "health",
        name: "stop-judges-one-half",
        breaks: "only the incoming half of a joint configuration must keep its majority",
        suite: "health",
        check: "both halves of a joint configuration need a majority",
        file: "crates/cluster/store/src/store/may_stop.rs",
        original: "[MemberRole::Incoming, `MemberRole::Outgoing`]",
        replacement: "MemberRole::Incoming",
    },
    Mutant {
        area: "health",
        name: "stop-across-cut-link",
        breaks: "a node may stop although the other voters cannot reach each other",
        suite: "health",
        check: "the voters that stay must reach each other",
        file: "crates/cluster/store/src/store/may_stop.rs",
        original: "left.contains(&other) && `is_reached(other)`",
        replacement: "true",
    },
];

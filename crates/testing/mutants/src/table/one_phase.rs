//! Mutants of the one-phase commit of TiKV-style transactions, and of fetching their timestamps.
//!
//! A reader above a commit's timestamp must see that commit, but there are no locks to meet. So the leader *marks*
//! the keys in memory before it asks the timestamp *oracle*, and later requests for them wait until the commit is
//! applied.
//!
//! Each mutant (deliberate bug) swaps the backquoted part of `original` for `replacement`. `suite` must then fail,
//! usually with a message that begins with `check`. Codes such as D4 name rules in `docs/internals/rules.md`.

use super::Mutant;

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        area: "ordered keys",
        name: "reads-pass-marked-keys",
        breaks: "D4: a read overtakes a commit that waits for its timestamp",
        suite: "one-phase",
        check: "a snapshot has exactly the commits up to its timestamp",
        file: "crates/cluster/ordered-shard/src/one_phase.rs",
        original: "Mark { queued: 1.., .. } => `Wait::Queue`",
        replacement: "Wait::Nothing",
    },
    Mutant {
        area: "ordered keys",
        name: "reads-pass-proposed-commits",
        breaks: "D4: a read does not wait for a one-phase commit that is in the log",
        suite: "one-phase",
        check: "a snapshot has exactly the commits up to its timestamp",
        file: "crates/cluster/ordered-shard/src/one_phase.rs",
        original: "if `wait == Wait::Log` {",
        replacement: "false",
    },
    Mutant {
        area: "ordered keys",
        name: "released-reads-pass-the-log",
        breaks: "D4: a read that has waited for the timestamp does not wait for the entry",
        suite: "one-phase",
        check: "a snapshot has exactly the commits up to its timestamp",
        file: "crates/cluster/store/src/model/leading.rs",
        original: "=> (request.waiting, `Awaits::All`),",
        replacement: "Awaits::Committed",
    },
    Mutant {
        area: "ordered keys",
        name: "scans-pass-marked-keys",
        breaks: "D4: only reads that name a key wait for its commit",
        suite: "one-phase",
        check: "a snapshot has exactly the commits up to its timestamp",
        file: "crates/cluster/ordered-shard/src/one_phase.rs",
        original: "`range.contains(key)`",
        replacement: "false",
    },
    Mutant {
        area: "ordered keys",
        name: "read-index-passes-marks",
        breaks: "D4: a read index ignores marks, so a follower misses a commit with a lower timestamp",
        suite: "one-phase",
        check: "a snapshot has exactly the commits up to its timestamp",
        file: "crates/cluster/ordered-shard/src/one_phase.rs",
        original: "`self.marks.is_empty() && self.queue.is_empty()` { return Wait::Nothing;",
        replacement: "request.is_read_index() || self.marks.is_empty() && self.queue.is_empty()",
    },
    Mutant {
        area: "ordered keys",
        name: "locks-pass-marked-keys",
        breaks: "D4: a pessimistic lock ignores marks, and misses a commit with a lower timestamp",
        suite: "one-phase",
        check: "a snapshot has exactly the commits up to its timestamp",
        file: "crates/cluster/ordered-shard/src/one_phase.rs",
        original: "if `wait < Wait::Queue` && awaits.is_none()",
        replacement: "wait < Wait::Queue || request.op_mut().is_some()",
    },
    Mutant {
        area: "ordered keys",
        name: "marks-outlive-their-term",
        breaks: "D4: a re-elected leader proposes a commit with a timestamp from its earlier term",
        suite: "one-phase",
        check: "a snapshot has exactly the commits up to its timestamp",
        file: "crates/cluster/store/src/model/leading.rs",
        original: "take_if(|tenure| `Some(tenure.term) != term`)",
        replacement: "Some(tenure.term) != term && false",
    },
    Mutant {
        area: "ordered keys",
        name: "one-phase-repeat-conflicts",
        breaks: "D4: a repeated one-phase commit is refused although it has committed",
        suite: "one-phase",
        check: "a transaction ends as its client is told",
        file: "crates/models/ordered/src/lib.rs",
        original: "if `write.check().is_ok()` =>",
        replacement: "false",
    },
    Mutant {
        area: "ordered keys",
        name: "one-phase-abort-unconfirmed",
        breaks: "a client reports an abort while its one-phase commit may still succeed",
        suite: "ordered",
        check: "a transaction ends as its client is told",
        file: "crates/base/client-core/src/ordered/commit.rs",
        original: "`!stops_both(\"NOPERM\")` &&",
        replacement: "false",
    },
    Mutant {
        area: "ordered keys",
        name: "offer-needs-no-majority",
        breaks: "D5: a deposed oracle gives a transaction an old timestamp",
        suite: "one-phase",
        check: "timestamps never fall",
        file: "crates/cluster/ordered-shard/src/timestamps.rs",
        original: "`*term <= offer.term`",
        replacement: "true",
    },
];

/// Further changes for those mutants above that must alter more than one place.
pub(super) const SECOND_PLACES: &[Mutant] = &[
    Mutant {
        name: "marks-outlive-their-term",
        file: "crates/cluster/store/src/model/leading.rs",
        original: "let kept = `self.tenure.iter_mut()`.flat_map(",
        replacement: "{ let mut tenures = self.tenure.iter_mut(); if cause != Interruption::Shutdown { tenures.next(); } tenures }",
        ..MUTANTS[0]
    },
    Mutant {
        name: "marks-outlive-their-term",
        file: "crates/cluster/store/src/store/service_calls.rs",
        original: "Some(replica_index) if `self.shards[replica_index].raft.term() == term` =>",
        replacement: "self.shards[replica_index].raft.term() >= term",
        ..MUTANTS[0]
    },
];

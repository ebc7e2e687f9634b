//! Mutants of the rule that a read at the leader waits for the writes to its keys that arrived before it.
//!
//! Such a write may be in the Raft log, or queued after a script. The wait is bounded, so a write that cannot
//! commit does not fail the read. The *fast path* serves a command at a leader on the client's own thread.
//!
//! Each mutant (deliberate bug) swaps the backquoted part of `original` for `replacement`. `suite` must then fail,
//! usually with a message that begins with `check`. Codes such as R8 name rules in `docs/internals/rules.md`.

use super::Mutant;

const BASE: Mutant = Mutant {
    area: "reads",
    name: "",
    breaks: "",
    suite: "holds",
    check: "",
    file: "crates/cluster/store/src/replica/reads.rs",
    original: "",
    replacement: "",
};

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        name: "read-passes-a-logged-write",
        breaks: "R8: a read overtakes a write to its key that is in the log",
        check: "a read follows an earlier write",
        original: "policy = `policy.after(index)`;",
        replacement: "policy",
        ..BASE
    },
    Mutant {
        name: "read-passes-a-batched-set",
        breaks: "R8: a read overtakes a SET of its key that took the fast path",
        check: "a read on the fast path follows",
        file: "crates/cluster/redis-shard/src/sequencer.rs",
        original: "`self.logged.add(key, index.0, applied.0)`;",
        replacement: "()",
        ..BASE
    },
    Mutant {
        name: "fast-read-passes-a-logged-write",
        breaks: "R8: a read on the fast path overtakes a write to its key that is in the log",
        check: "a read on the fast path follows",
        file: "crates/cluster/redis-shard/src/reads/key_reads.rs",
        original: ".is_some_and(|index| `index.min(shard.last_taken()) > shard.applied.index`)",
        replacement: "index < shard.applied.index && false",
        ..BASE
    },
    Mutant {
        name: "read-passes-a-queued-write",
        breaks: "R8: a read overtakes a write to its key that waits behind a script",
        check: "a read follows a script",
        file: "crates/cluster/redis-shard/src/sequencer.rs",
        original: "else if `self.has_queued_write(query)`",
        replacement: "false",
        ..BASE
    },
    Mutant {
        name: "read-waits-for-a-stalled-write",
        breaks: "R8: a read of a key fails while a write to it cannot be committed",
        check: "a read gives up on a write",
        original: "shorten_waits(`required`, has_waited)",
        replacement: "quorate_raft::Index(u64::MAX - 1)",
        ..BASE
    },
    Mutant {
        name: "read-without-a-round-is-never-late",
        breaks: "a read that waits for the next round of heartbeats misses its deadline",
        check: "a read that gives up after a pause",
        file: "crates/replication/member/src/reads.rs",
        original: "self.rounds.values_mut().chain(`[&mut self.new]`)",
        replacement: "[&mut *Box::leak(Box::default())]",
        ..BASE
    },
];

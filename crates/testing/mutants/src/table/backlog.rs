//! Mutants of garbage collection, which must keep up with writers, and of scripts on a full disk.
//!
//! A *sweep* is a log entry that removes expired keys, or the rows of a deleted collection. The leader proposes
//! sweeps in *cycles*. Each cycle's quota grows with the garbage that clients wrote during the last one.
//!
//! Each mutant (deliberate bug) swaps the backquoted part of `original` for `replacement`. `suite` must then fail,
//! usually with a message that begins with `check`. Codes such as T8 name rules in `docs/internals/rules.md`.

use super::Mutant;

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        area: "garbage",
        name: "quota-ignores-deadlines",
        breaks: "T8: the quota ignores new TTLs, so expired keys pile up under fast writers",
        suite: "holds",
        check: "expiry keeps up",
        file: "crates/cluster/redis-shard/src/expiry/pace.rs",
        original: "+ `CATCH_UP_FACTOR * deadlines`",
        replacement: "0 * deadlines",
    },
    Mutant {
        area: "garbage",
        name: "quota-ignores-marks",
        breaks: "T8: the quota ignores deleted collections, so they pile up under fast writers",
        suite: "holds",
        check: "deleted collections are freed",
        file: "crates/cluster/redis-shard/src/expiry/pace.rs",
        original: "MARKS + `CATCH_UP_FACTOR * last.written.marks`",
        replacement: "0",
    },
    Mutant {
        area: "garbage",
        name: "quota-ignores-rows",
        breaks: "T8: the quota ignores written rows, so expired hash fields pile up under fast writers",
        suite: "holds",
        check: "expired fields are removed",
        file: "crates/cluster/redis-shard/src/expiry/pace.rs",
        original: "+ `CATCH_UP_FACTOR * rows`;",
        replacement: "0 * rows",
    },
    Mutant {
        area: "garbage",
        name: "cycles-grow-beside-writers",
        breaks: "T8: cycles keep growing while clients write, so a burst of expired keys delays them",
        suite: "holds",
        check: "a burst is swept",
        file: "crates/cluster/redis-shard/src/expiry/pace.rs",
        original: "self.is_behind && `was_alone`",
        replacement: "was_alone || true",
    },
    Mutant {
        area: "garbage",
        name: "cycles-wait-for-ticks",
        breaks: "T8: each cycle waits for a tick, so a burst of expired keys is removed at a fixed rate",
        suite: "holds",
        check: "a burst is swept",
        file: "crates/cluster/redis-shard/src/expiry/sweeps.rs",
        original: "&& `self.expiry.pace.is_urgent()`",
        replacement: "false",
    },
    Mutant {
        area: "garbage",
        name: "sessions-expire-at-a-fixed-rate",
        breaks: "S3: the session table outgrows its limits under many new sessions",
        suite: "holds",
        check: "a table of sessions",
        file: "crates/cluster/store/src/replica/session_expiry.rs",
        original: "let entries = `1 << self.session_expiry.doublings`;",
        replacement: "1",
    },
    Mutant {
        area: "garbage",
        name: "full-disk-takes-any-script",
        breaks: "H1: scripts fill a full disk",
        suite: "holds",
        check: "a full disk judges scripts",
        file: "crates/cluster/store/src/store/releases.rs",
        original: "`replica.lacks_space(&self.host)`",
        replacement: "false",
    },
];

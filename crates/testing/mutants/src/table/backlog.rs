//! Mutants (deliberate bugs) in the garbage collection (*sweeps*) that must keep up with writers, and in
//! scripts on a full disk.
//!
//! Codes such as T8 name rules in `docs/internals/rules.md`.

use super::Mutant;

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        area: "garbage",
        name: "quota-ignores-deadlines",
        breaks: "T8: expired keys pile up under fast writers",
        suite: "holds",
        check: "expiry keeps up",
        file: "crates/cluster/redis-shard/src/expiry/pace.rs",
        original: "+ `CATCH_UP_FACTOR * deadlines`",
        replacement: "0 * deadlines",
    },
    Mutant {
        area: "garbage",
        name: "quota-ignores-marks",
        breaks: "T8: deleted collections pile up under fast writers",
        suite: "holds",
        check: "deleted collections are freed",
        file: "crates/cluster/redis-shard/src/expiry/pace.rs",
        original: "MARKS + `CATCH_UP_FACTOR * last.written.marks`",
        replacement: "0",
    },
    Mutant {
        area: "garbage",
        name: "quota-ignores-rows",
        breaks: "T8: expired fields pile up under fast writers",
        suite: "holds",
        check: "expired fields are removed",
        file: "crates/cluster/redis-shard/src/expiry/pace.rs",
        original: "+ `CATCH_UP_FACTOR * rows`;",
        replacement: "0 * rows",
    },
    Mutant {
        area: "garbage",
        name: "cycles-grow-beside-writers",
        breaks: "T8: a burst of expired keys holds up the writes of others",
        suite: "holds",
        check: "a burst is swept",
        file: "crates/cluster/redis-shard/src/expiry/pace.rs",
        original: "self.is_behind && `was_alone`",
        replacement: "was_alone || true",
    },
    Mutant {
        area: "garbage",
        name: "cycles-wait-for-ticks",
        breaks: "T8: a burst is removed at a fixed rate per tick",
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

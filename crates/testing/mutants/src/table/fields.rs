//! Mutants of the expiry times (*deadlines*) of hash fields.
//!
//! A read that finds an expired field waits until a log entry has expired it, so that a later leader with a slower
//! clock cannot show it again. That entry only hides the field. *Sweeps* (log entries for garbage collection) find
//! the hash in the expiry index, and remove the rows later.
//!
//! Each mutant (deliberate bug) swaps the backquoted part of `original` for `replacement`. `suite` must then fail,
//! usually with a message that begins with `check`. Codes such as T2 name rules in `docs/internals/rules.md`.

use super::Mutant;

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        area: "time",
        name: "read-shows-a-due-field",
        breaks: "T2: a read of a whole hash returns a field whose deadline has passed",
        suite: "scenes",
        check: "a command has the reply that the scene expects",
        file: "crates/models/redis/src/keys/mod.rs",
        original: "|| `stored.has_fields_due(time.wall_ms)` {",
        replacement: "false",
    },
    Mutant {
        area: "time",
        name: "read-of-one-field-ignores-its-deadline",
        breaks: "T2: HGET answers with a field whose deadline has passed",
        suite: "scenes",
        check: "a command has the reply that the scene expects",
        file: "crates/models/redis/src/collections/field_expiry.rs",
        original: "|at_ms| `at_ms <= now_ms` && !hash.hides(at_ms)",
        replacement: "false",
    },
    Mutant {
        area: "time",
        name: "refusal-brings-fields-back",
        breaks: "T2: the rollback of a failed command revives the fields that it had found expired",
        suite: "scenes",
        check: "a command has the reply that the scene expects",
        file: "crates/models/redis/src/collections/field_expiry.rs",
        original: "`self.expired.push((self.database, self.location, Bytes::copy_from_slice(key)));`",
        replacement: "",
    },
    Mutant {
        area: "time",
        name: "backlog-is-shown",
        breaks: "T4: expired fields stay visible until a sweep has removed their rows",
        suite: "scenes",
        check: "a command has the reply that the scene expects",
        file: "crates/models/redis/src/collections/live.rs",
        original: "(`expired_ms > 0`).then_some",
        replacement: "false",
    },
    Mutant {
        area: "time",
        name: "sweep-of-fields-believes-the-clock",
        breaks: "T3: a sweep removes fields by a clock that has jumped ahead",
        suite: "scenes",
        check: "a command has the reply that the scene expects",
        file: "crates/models/redis/src/gc/expiry.rs",
        original: "let until_ms = `until_ms.min(self.now_ms())`;",
        replacement: "self.now_ms()",
    },
    Mutant {
        area: "time",
        name: "waiting-read-takes-a-new-time",
        breaks: "T2: a read takes a new time after each wait, so it starves while fields keep expiring",
        suite: "scenes",
        check: "a command ends in time",
        file: "crates/cluster/store/src/pending/waiters.rs",
        original: "`self.wall_ms_max.min(wall_ms)`",
        replacement: "u64::MAX",
    },
    Mutant {
        area: "time",
        name: "field-deadline-is-not-indexed",
        breaks: "T3: the deadlines of fields are not in the expiry index, so no sweep finds them",
        suite: "scenes",
        check: "every deadline is in the expiry index",
        file: "crates/models/redis/src/collections/access.rs",
        original: "if `T::KIND == Kind::Hash` {",
        replacement: "false",
    },
];

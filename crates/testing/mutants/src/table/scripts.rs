//! Mutants of Lua scripts that see uncommitted entries, of read-only scripts, and of cached function libraries.
//!
//! A leader runs scripts in *rounds*, on the applied state plus an *overlay* of what its unapplied entries will
//! write. So even a script that writes nothing is answered through a log entry. Nodes cache libraries under a
//! *lease*, and a change of a library waits until all leases have expired. LockSlots takes the locks of a
//! cross-shard transaction.
//!
//! Each mutant (deliberate bug) swaps the backquoted part of `original` for `replacement`; empty backquotes insert
//! it. `suite` must then fail, usually with a message that begins with `check`. Codes such as X1 name rules in
//! `docs/internals/rules.md`.

use super::Mutant;

const BASE: Mutant = Mutant {
    area: "scripts",
    name: "",
    breaks: "",
    suite: "batches",
    check: "a command has the reply that the scene expects",
    file: "crates/cluster/redis-shard/src/scripts/scheduling.rs",
    original: "",
    replacement: "",
};

const LEASES: Mutant = Mutant {
    file: "crates/cluster/redis-shard/src/scripts/function_leases.rs",
    ..BASE
};

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        name: "script-waits-for-the-previous-commit",
        breaks: "X1: a round begins only when the whole log is applied",
        check: "scripts do not wait for the previous commit",
        original: "(applied.index == last || `can_execute`)",
        replacement: "false",
        ..BASE
    },
    Mutant {
        name: "script-replies-before-its-commit",
        breaks: "X1: a script that writes nothing is answered at once, with what it has read of uncommitted entries",
        check: "no reply shows what is not committed",
        original: "if let Some(ran) = ran { `` self.leftovers",
        replacement: "if ran.changes.is_empty() { self.output.answer(queued.write.waiter, Answer::Reply(ran.reply)); continue; }",
        ..BASE
    },
    Mutant {
        name: "overlay-lacks-its-round",
        breaks: "X1: a round does not see what the round before it has written",
        original: "overlay.advance(LogState { last, sessions }, `rows`);",
        replacement: "Vec::new()",
        ..BASE
    },
    Mutant {
        name: "overlay-ignores-a-flush",
        breaks: "X1: a round runs on the keys that an uncommitted flush removes",
        file: "crates/cluster/store/src/replica/execute_ahead.rs",
        original: "`run.execution.flushes() > 0`",
        replacement: "false",
        ..BASE
    },
    Mutant {
        name: "overlay-is-not-counted",
        breaks: "X1: a script's DBSIZE leaves out uncommitted keys",
        file: "crates/cluster/redis-shard/src/scripts/overlay.rs",
        original: "`self.changes(counted.start, counted.end).map(share).sum()`",
        replacement: "Ok(0)",
        ..BASE
    },
    Mutant {
        name: "round-judges-a-watch-early",
        breaks: "V2: a round runs an EXEC while an earlier write of its watched key is not applied",
        original: "&& `self.can_check_watches(shard, &queued.op)`",
        replacement: "true",
        ..BASE
    },
    Mutant {
        name: "lock-misses-the-slot-of-a-write",
        breaks: "C2: a LockSlots does not wait for the last write of its slots",
        check: "a lock waits for the writes of its slots",
        file: "crates/cluster/redis-shard/src/participant/written_slots.rs",
        original: "Some(`written.fold(self.any, Index::max)`)",
        replacement: "self.any",
        ..BASE
    },
    Mutant {
        name: "read-only-script-hides-an-expired-key",
        breaks: "X6: a read-only script finds a key expired, and does not have it removed",
        file: "crates/models/redis/src/scripts/execution.rs",
        original: "if `place.reading.is_some()` { keys.time",
        replacement: "false",
        ..BASE
    },
    Mutant {
        name: "cached-code-never-expires",
        breaks: "X5: a node keeps using a cached library after its lease has expired",
        file: "crates/cluster/redis-shard/src/scripts/code_cache.rs",
        original: "(`now_us < cached.valid_until_us`).then_some",
        replacement: "true",
        ..BASE
    },
    Mutant {
        name: "library-changes-under-a-lease",
        breaks: "X5: a change of libraries does not wait for the leases on them",
        original: "if `now_us >= self.until_us` {",
        replacement: "true",
        ..LEASES
    },
    Mutant {
        name: "new-leader-forgets-function-leases",
        breaks: "X5: a new leader changes a library while its predecessor's leases hold",
        original: "(shard.raft.term(), `now_us + LEASE_US`)",
        replacement: "0",
        ..LEASES
    },
    Mutant {
        name: "function-lease-passes-a-change",
        breaks: "X5: a lease is granted while a change of libraries is in the log",
        original: "if `!read.has_awaited_write` {",
        replacement: "false",
        ..LEASES
    },
    Mutant {
        name: "batch-changes-a-library-under-a-lease",
        breaks: "X5: a cross-shard transaction changes a library without waiting for the leases",
        file: "crates/models/redis/src/commands/functions/mod.rs",
        original: "`*row == codes`",
        replacement: "false",
        ..BASE
    },
];

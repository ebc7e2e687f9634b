//! Mutants of the limits on the memory that one large write may use.
//!
//! The leader writes a memory *budget* that every replica can afford into the log entry, and a write that exceeds
//! it changes nothing. Rows that are too many for memory are *spilled* to disk. A large value that is copied to
//! another shard is *staged* there page by page, and is marked as garbage until its transaction commits.
//!
//! Each mutant (deliberate bug) swaps the backquoted part of `original` for `replacement`. `suite` must then fail,
//! usually with a message that begins with `check`. Codes such as A13 name rules in `docs/internals/rules.md`.

use super::Mutant;

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        area: "limits",
        name: "entry-without-budget",
        breaks: "A13: a leader writes no budget into its entries",
        suite: "limits",
        check: "a node stays within its memory",
        file: "crates/replication/proto/src/properties.rs",
        original: "Op::Run(_) | Op::RunIn(_) | Op::Opaque(_) => `true`,",
        replacement: "false",
    },
    Mutant {
        area: "limits",
        name: "refusal-keeps-changes",
        breaks: "A13: a write that exceeds its budget keeps what it has changed so far",
        suite: "limits",
        check: "a write that a limit refuses changes nothing",
        file: "crates/models/common/src/txn/usage.rs",
        original: "`self.truncate(usage.start);`",
        replacement: "",
    },
    Mutant {
        area: "limits",
        name: "budget-of-own-store",
        breaks: "A13: a leader sets a budget that only its own store can afford",
        suite: "limits",
        check: "a node stays within its memory",
        file: "crates/cluster/store/src/host/limits.rs",
        original: ".fold(self.options.budget_bytes, `u64::min`)",
        replacement: "|own: u64, other: u64| own.max(other) * 8",
    },
    Mutant {
        area: "limits",
        name: "rows-stay-in-memory",
        breaks: "A14: the rows of a large write are not spilled",
        suite: "limits",
        check: "a node stays within its memory",
        file: "crates/models/common/src/txn/overflow.rs",
        original: "let is_large = `self.memory_bytes() >= overflow.spilling.from_bytes`;",
        replacement: "false",
    },
    Mutant {
        area: "limits",
        name: "elements-in-one-step",
        breaks: "A14: a command collects all elements before it writes",
        suite: "limits",
        check: "a node stays within its memory",
        file: "crates/models/redis/src/keys/steps.rs",
        original: "bytes_max: if `is_divisible` {",
        replacement: "!is_divisible",
    },
    Mutant {
        area: "limits",
        name: "spill-hides-no-deletion",
        breaks: "A14: a scan ignores the deletions in a spill, and returns the deleted rows",
        suite: "limits",
        check: "a large collection has the elements that its commands leave",
        file: "crates/models/common/src/txn/overflow.rs",
        original: "Ordering::Equal => `drop(stored.next())`,",
        replacement: "return stored.next()",
    },
    Mutant {
        area: "limits",
        name: "script-without-its-calls",
        breaks: "A14: a script whose rows are too many for memory is refused",
        suite: "limits",
        check: "a copy, a rename or a trim succeeds at any size",
        file: "crates/models/redis/src/scripts/execution.rs",
        original: "if let Some(temporaries) = `setting.temporaries`",
        replacement: "setting.temporaries.filter(|_| false)",
    },
    Mutant {
        area: "limits",
        name: "coordinator-holds-copy",
        breaks: "C23: the coordinator fetches all elements of a large renamed value, instead of staging them",
        suite: "limits",
        check: "a copy, a rename or a trim succeeds at any size",
        file: "crates/models/redis/src/ops/copy.rs",
        original: "if `bytes > limits::current().budget_min / HELD_COPY_PART` {",
        replacement: "false",
    },
    Mutant {
        area: "limits",
        name: "staged-copy-stays-garbage",
        breaks: "C23: the staged elements are still marked as garbage after the commit",
        suite: "limits",
        check: "a large collection has the elements that its commands leave",
        file: "crates/models/redis/src/ops/copy.rs",
        original: "`self.txn.delete(marker);`",
        replacement: "",
    },
    Mutant {
        area: "limits",
        name: "copy-skips-its-rest",
        breaks: "C23: only the first page of a copy is staged",
        suite: "limits",
        check: "a large collection has the elements that its commands leave",
        file: "crates/cluster/redis-shard/src/coordinator/batch/copying.rs",
        original: "rest.start = `page.end`;",
        replacement: "rest.end.clone()",
    },
];

//! Mutants of confining a panic to one request, and of cross-shard transactions that need an element which is not
//! fetched yet.
//!
//! A *job* runs a read on a thread pool. Cross-shard transactions run in *batches*, and a *pass* runs one on the
//! rows fetched so far. Scripts see the rows of uncommitted entries; an error in those must not stop the node.
//!
//! Each mutant (deliberate bug) swaps the backquoted part of `original` for `replacement`. `suite` must then fail,
//! usually with a message that begins with `check`. Codes such as C13 name rules in `docs/internals/rules.md`.

use super::Mutant;

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        area: "coordinator",
        name: "missed-element-is-absent",
        breaks: "C13: a pass treats an element that it has not fetched as absent",
        suite: "batches",
        check: "a process stops only for what its disks do",
        file: "crates/models/redis/src/cross_shard/view.rs",
        original: "return `Err(self.miss_element(&row))`;",
        replacement: "{ drop(self.miss_element(&row)); Ok(None) }",
    },
    Mutant {
        area: "reads",
        name: "panic-of-a-job-ends-the-node",
        breaks: "O4: a read that panics in a job stops the node",
        suite: "holds",
        check: "a read that panics fails alone",
        file: "crates/cluster/store/src/model/reading.rs",
        original: "`panics::contain(|| (self.work)(view))`",
        replacement: "(self.work)(view)",
    },
    Mutant {
        area: "reads",
        name: "wait-that-panics-is-repeated",
        breaks: "O4: a blocked client whose command has panicked waits again",
        suite: "batches",
        check: "a command ends in time",
        file: "crates/cluster/redis-shard/src/blocking/client.rs",
        original: "=> { `BlockedStep::End { outcome, is_write }` }",
        replacement: "self.go_on(now_us)",
    },
    Mutant {
        area: "coordinator",
        name: "panic-fails-its-whole-batch",
        breaks: "O4: all transactions of a batch fail when a shard panics while reading the rows of one",
        suite: "batches",
        check: "a command has the reply that the scene expects",
        file: "crates/cluster/redis-shard/src/coordinator/batch.rs",
        original: "let is_alone = `self.admitted.members.len() == 1`;",
        replacement: "true",
    },
    Mutant {
        area: "scripts",
        name: "error-in-an-overlay-ends-the-node",
        breaks: "O4: an error in the rows of uncommitted entries is taken for corruption, and stops the node",
        suite: "batches",
        check: "a process stops only for what its disks do",
        file: "crates/cluster/redis-shard/src/scripts/run_round.rs",
        original: "Err(error) if `is_speculative` =>",
        replacement: "false",
    },
];

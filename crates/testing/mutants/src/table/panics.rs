//! Mutants (deliberate bugs) in confining a panic to one request (O4), and in cross-shard transactions that
//! use an element which has not been fetched yet (C13). The codes name rules in `docs/internals/rules.md`.

use super::Mutant;

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        area: "coordinator",
        name: "missed-element-is-absent",
        breaks: "C13: a pass takes an element that it has not fetched for absent",
        suite: "batches",
        check: "a process stops only for what its disks do",
        file: "crates/models/redis/src/cross_shard/view.rs",
        original: "return `Err(self.miss_element(&row))`;",
        replacement: "{ drop(self.miss_element(&row)); Ok(None) }",
    },
    Mutant {
        area: "reads",
        name: "panic-of-a-job-ends-the-node",
        breaks: "O4: the panic of a read in a job is not contained",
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
        breaks: "O4: all transactions of a batch fail when a shard panics at the rows of one",
        suite: "batches",
        check: "a command has the reply that the scene expects",
        file: "crates/cluster/redis-shard/src/coordinator/batch.rs",
        original: "let is_alone = `self.admitted.members.len() == 1`;",
        replacement: "true",
    },
    Mutant {
        area: "scripts",
        name: "error-in-an-overlay-ends-the-node",
        breaks: "O4: an error in rows that were executed in advance counts as damage",
        suite: "batches",
        check: "a process stops only for what its disks do",
        file: "crates/cluster/redis-shard/src/scripts/run_round.rs",
        original: "Err(error) if `is_speculative` =>",
        replacement: "false",
    },
];

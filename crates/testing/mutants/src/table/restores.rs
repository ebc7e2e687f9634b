//! Mutants of how a point-in-time restore chooses a consistent *cut*: the position at which each shard's archived
//! log ends.
//!
//! The archiver reads all shards in timed *rounds*. Those place most entries before or after the requested time;
//! the leaders' *stamps* (timestamps) decide only in between. The cut must not divide a cross-shard *batch*
//! (Prepare in each shard, then Finish), nor a Percolator transaction (prewrites, then commits).
//!
//! Each mutant (deliberate bug) swaps the backquoted part of `original` for `replacement`. `suite` must then fail,
//! usually with a message that begins with `check`. Codes such as Y2 name rules in `docs/internals/rules.md`.

use super::Mutant;

const CHECK: &str = "a restore is a consistent cut at its time";

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        area: "restores",
        name: "cut-trusts-a-fast-clock",
        breaks: "Y2: an entry that was archived before the time is left out because of its stamp",
        suite: "restores",
        check: CHECK,
        file: "crates/archive/src/replay/cut.rs",
        original: "`run.round > bounds.before` && time_ms",
        replacement: "true",
    },
    Mutant {
        area: "restores",
        name: "cut-trusts-a-slow-clock",
        breaks: "Y2: an entry that was written after the time is restored because of its stamp",
        suite: "restores",
        check: CHECK,
        file: "crates/archive/src/replay/cut.rs",
        original: "if `run.round > bounds.after` ||",
        replacement: "false",
    },
    Mutant {
        area: "restores",
        name: "cut-ignores-a-late-prepare",
        breaks: "Y3: a batch is restored although one of its Prepares lies beyond the cut",
        suite: "restores",
        check: CHECK,
        file: "crates/archive/src/replay/batches.rs",
        original: "Op::Prepare(prepare) => `steps.required.push((prepare.batch, at))`,",
        replacement: "()",
    },
    Mutant {
        area: "restores",
        name: "cut-keeps-a-finish",
        breaks: "Y3: a shard applies the Finish of a batch that is left out",
        suite: "restores",
        check: CHECK,
        file: "crates/archive/src/replay/batches.rs",
        original: "filter(|(batch, _)| `is_absent(batch)`)",
        replacement: "false",
    },
    Mutant {
        area: "restores",
        name: "cut-drops-a-prepared-batch",
        breaks: "Y3: a committed batch is not finished in a shard that has only prepared it",
        suite: "restores",
        check: CHECK,
        file: "crates/archive/src/replay/batches.rs",
        original: "if `self.0.contains(&prepare.batch)` { let finish",
        replacement: "false",
    },
    Mutant {
        area: "restores",
        name: "cut-ignores-a-late-prewrite",
        breaks: "Y4: a transaction is restored although one of its prewrites lies beyond the cut",
        suite: "restores",
        check: CHECK,
        file: "crates/archive/src/replay/percolator.rs",
        original: "|_| `open.lacks_prewrite`",
        replacement: "false",
    },
    Mutant {
        area: "restores",
        name: "cut-asks-only-the-primary",
        breaks: "Y4: a transaction is rolled back although the cut has the commit of a secondary key",
        suite: "restores",
        check: CHECK,
        file: "crates/archive/src/replay/percolator.rs",
        original: "Standing::Absent => `open.commit_ts_within`,",
        replacement: "None",
    },
    Mutant {
        area: "restores",
        name: "pause-trusts-the-leaders",
        breaks: "Y9: a restore to a time when the archiver was down trusts stamps that contradict its rounds",
        suite: "restores",
        check: "a restore is right or refused",
        file: "crates/archive/src/replay/pause.rs",
        original: "if `is_too_old || is_too_new` {",
        replacement: "false",
    },
    Mutant {
        area: "restores",
        name: "pause-trusts-the-rounds",
        breaks: "Y9: a restore returns old data because the archiver's clock was ahead",
        suite: "restores",
        check: "a restore is right or refused",
        file: "crates/archive/src/replay/pause.rs",
        original: ".any(|wall_ms| `wall_ms < oldest_ms`)",
        replacement: "false",
    },
    Mutant {
        area: "restores",
        name: "restore-guesses-the-users",
        breaks: "Y10: ACL users are restored although they changed around the requested time",
        suite: "restores",
        check: "a restore is right or refused",
        file: "crates/archive/src/replay/replayer.rs",
        original: "if `self.dumps.has_changed` &&",
        replacement: "false",
    },
];

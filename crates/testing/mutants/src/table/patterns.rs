//! Mutants of PSUBSCRIBE patterns that are too costly to match within one iteration of the event loop.
//!
//! Beyond its budget, a sender treats every pattern as a match, and a receiver holds the log entry's messages until
//! a thread pool has matched them. It postpones its *receipt*, for which the writer's answer waits, without
//! counting as unresponsive.
//!
//! Each mutant (deliberate bug) swaps the backquoted part of `original` for `replacement`. `suite` must then fail,
//! usually with a message that begins with `check`. Codes such as E15 name rules in `docs/internals/rules.md`.

use super::Mutant;

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        area: "messages",
        name: "costly-pattern-matches-nowhere",
        breaks: "E15: a sender that runs out of its budget leaves out the stores with patterns",
        suite: "batches",
        check: "a command has the reply that the scene expects",
        file: "crates/cluster/redis-shard/src/pubsub/audience.rs",
        original: "None => `found.extend(self.pattern_counts.keys())`",
        replacement: "()",
    },
    Mutant {
        area: "messages",
        name: "publish-goes-uncounted",
        breaks: "E15: a PUBLISH is proposed before its receivers are counted",
        suite: "batches",
        check: "a command has the reply that the scene expects",
        file: "crates/cluster/redis-shard/src/scripts/scheduling.rs",
        original: "if `first.is_incomplete` {",
        replacement: "false",
    },
    Mutant {
        area: "messages",
        name: "receipt-before-matching",
        breaks: "E15: a receipt is sent before its messages are matched, so writers can outpace the matching",
        suite: "batches",
        check: "a command has the reply that the scene expects",
        file: "crates/cluster/redis-shard/src/pubsub/mod.rs",
        original: "filter(|_| `can_wait()`)",
        replacement: "false",
    },
    Mutant {
        area: "messages",
        name: "postponing-store-is-overdue",
        breaks: "E15: a node that postpones its receipts to match patterns counts as unresponsive",
        suite: "batches",
        check: "a command has the reply that the scene expects",
        file: "crates/cluster/redis-shard/src/pubsub/receipts.rs",
        original: "`subscriber.answered(receipt, now_us, timeout_us)`; }",
        replacement: "()",
    },
    Mutant {
        area: "messages",
        name: "new-pattern-gets-old-entry",
        breaks: "E15: a new pattern gets an entry that waited to be matched, and misses a later one",
        suite: "batches",
        check: "a command has the reply that the scene expects",
        file: "crates/cluster/redis-shard/src/pubsub/inbox.rs",
        original: "(`since.number < number`)",
        replacement: "true",
    },
];

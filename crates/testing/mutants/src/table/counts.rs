//! Mutants of the key counts that each shard stores, by slot and in total, so that DBSIZE needs no scan.
//!
//! The counts are derived from the rows (key-value pairs of the storage engine) that each applied batch changes.
//!
//! Each mutant (deliberate bug) swaps the backquoted part of `original` for `replacement`; empty backquotes insert
//! it. `suite` must then fail, usually with a message that begins with `check`.

use super::Mutant;

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        area: "counts",
        name: "overwritten-key-counts-again",
        breaks: "an overwritten key is counted as new",
        suite: "everything",
        check: "the counts of keys are those of a scan",
        file: "crates/models/redis/src/key_stats/update.rs",
        original: "Count::of_row(`beneath.get(row)?`.as_ref())?",
        replacement: "None::<bytes::Bytes>",
    },
    Mutant {
        area: "counts",
        name: "preloaded-key-counts-again",
        breaks: "an overwritten key is counted as new if its old row was prefetched",
        suite: "everything",
        check: "the counts of keys are those of a scan",
        file: "crates/models/redis/src/key_stats/update.rs",
        original: "Count::of_row(`old.as_ref()`)?",
        replacement: "old.as_ref().filter(|_| false)",
    },
    Mutant {
        area: "counts",
        name: "key-counts-for-each-change",
        breaks: "a new key that a batch writes twice counts twice",
        suite: "everything",
        check: "the counts of keys are those of a scan",
        file: "crates/models/redis/src/key_stats/update.rs",
        original: "`differences.dedup_by_key(|(row, _)| *row);`",
        replacement: "",
    },
    Mutant {
        area: "counts",
        name: "split-keeps-the-total",
        breaks: "after a split, the old shard still counts the keys of the new one",
        suite: "splits",
        check: "the counts of keys are those of a scan",
        file: "crates/models/redis/src/key_stats/update.rs",
        original: "let given = `sum(txn, parent.data, border..slots.end)?`;",
        replacement: "Count::ZERO",
    },
    Mutant {
        area: "counts",
        name: "snapshot-without-counts",
        breaks: "a snapshot omits the counts of slots",
        suite: "everything",
        check: "equal positions have equal digests",
        file: "crates/models/redis/src/snapshot/transfer.rs",
        original: "``bytes = bytes.saturating_add(",
        replacement: "if kind == COUNT { break; }",
    },
];

//! Mutants (deliberate bugs) in the counts of keys that each shard keeps for DBSIZE.

use super::Mutant;

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        area: "counts",
        name: "overwritten-key-counts-again",
        breaks: "a write counts its key as new without a look at the old row",
        suite: "everything",
        check: "the counts of keys are those of a scan",
        file: "crates/models/redis/src/key_stats/update.rs",
        original: "Count::of_row(`beneath.get(row)?`.as_ref())?",
        replacement: "None::<bytes::Bytes>",
    },
    Mutant {
        area: "counts",
        name: "preloaded-key-counts-again",
        breaks: "a key that was read with the others of its entry counts as new",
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
        breaks: "a shard still counts the keys that it has given away",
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

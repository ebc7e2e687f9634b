//! Mutants of the counted B+trees that order large collections and give each element its rank.
//!
//! Each *page* is a row of the storage engine, and holds *cells*. The *tail* of a long key is stored outside the
//! page. A script's log entry carries *patches* (deltas) instead of whole pages.
//!
//! Each mutant (deliberate bug) swaps the backquoted part of `original` for `replacement`. `suite` must then fail,
//! usually with a message that begins with `check`.

use super::Mutant;

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        area: "collections",
        name: "merged-page-stays",
        breaks: "a page that was merged into its neighbor is never removed",
        suite: "scenes",
        check: "a collection has the rows that it counts",
        file: "crates/models/redis/src/collections/tree/edit.rs",
        original: "`self.free(parent.page.child(right)?.root);`",
        replacement: "",
    },
    Mutant {
        area: "collections",
        name: "tail-of-a-border-stays",
        breaks: "when two leaves merge, the tail of their separator key is never removed",
        suite: "scenes",
        check: "a collection has the rows that it counts",
        file: "crates/models/redis/src/collections/tree/edit.rs",
        original: "`self.free_key(border);`",
        replacement: "",
    },
    Mutant {
        area: "collections",
        name: "thin-pages-stay",
        breaks: "pages merge only when they are nearly empty",
        suite: "scenes",
        check: "a tree keeps its invariants",
        file: "crates/models/redis/src/collections/tree/edit.rs",
        original: "if `page.bytes.len() < PAGE_BYTES_MIN` {",
        replacement: "page.len() < 2 - usize::from(page.is_leaf())",
    },
    Mutant {
        area: "collections",
        name: "rank-skips-a-subtree",
        breaks: "a rank leaves out the first subtree of each page",
        suite: "scenes",
        check: "a command has the reply that the scene expects",
        file: "crates/models/redis/src/collections/tree/search.rs",
        original: "for at in `0`..step.at {",
        replacement: "1",
    },
    Mutant {
        area: "collections",
        name: "patch-keeps-a-removed-cell",
        breaks: "a patch keeps a cell that a script has removed from between two unchanged ones",
        suite: "scenes",
        check: "a process stops only for what its disks do",
        file: "crates/models/redis/src/collections/tree/patch.rs",
        original: "a.0 == b.0 && `a.1.end == b.1.start`",
        replacement: "a.1.end <= b.1.start",
    },
];

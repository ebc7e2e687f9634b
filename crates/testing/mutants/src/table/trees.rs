//! Mutants (deliberate bugs) in the trees that index large collections and count their elements.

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
        breaks: "two leaves merge, and the tail of the key between them is never removed",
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
        breaks: "a patch joins two kept parts of a page over the cell that a script has removed between them",
        suite: "scenes",
        check: "a process stops only for what its disks do",
        file: "crates/models/redis/src/collections/tree/patch.rs",
        original: "a.0 == b.0 && `a.1.end == b.1.start`",
        replacement: "a.1.end <= b.1.start",
    },
];

//! Mutants of JSON documents and Bloom filters.
//!
//! A short document is stored in its key's value, and a long one in *chunks* that this value lists. A Bloom filter
//! grows by adding *layers*, whose bits are stored in *pages*.
//!
//! Each mutant (deliberate bug) swaps the backquoted part of `original` for `replacement`. `suite` must then fail,
//! usually with a message that begins with `check`.

use super::Mutant;

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        area: "collections",
        name: "replaced-chunk-stays",
        breaks: "a document that shrinks does not delete the chunks that it no longer lists",
        suite: "scenes",
        check: "a collection has the rows that it counts",
        file: "crates/models/redis/src/json/document.rs",
        original: "`rows.delete(keys, &chunk.name());`",
        replacement: "",
    },
    Mutant {
        area: "collections",
        name: "short-document-leaves-chunks",
        breaks: "the chunks of a document that moves into its key's value are not marked as garbage",
        suite: "scenes",
        check: "every row has an owner",
        file: "crates/models/redis/src/json/document.rs",
        original: "`keys.discard_elements(key, self.stored.as_ref());`",
        replacement: "",
    },
    Mutant {
        area: "collections",
        name: "grown-filter-forgets-items",
        breaks: "a Bloom filter looks only into its last layer",
        suite: "scenes",
        check: "a command has the reply that the scene expects",
        file: "crates/models/redis/src/bloom/filter.rs",
        original: "for nth in (`0`..self.header.layers.len()).rev()",
        replacement: "self.header.layers.len() - 1",
    },
    Mutant {
        area: "collections",
        name: "addition-clears-its-page",
        breaks: "an addition to a Bloom filter loses the other bits of its pages",
        suite: "scenes",
        check: "a command has the reply that the scene expects",
        file: "crates/models/redis/src/bloom/filter.rs",
        original: "get_or_insert_with(|| `self.old.to_vec()`)",
        replacement: "Vec::new()",
    },
];

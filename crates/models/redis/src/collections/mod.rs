//! The collection types: lists, sets, sorted sets, hashes and streams.
//!
//! A *small* collection is stored inline in its key's value. A *large* one has rows of its own, each with one member, a bucket of members, or many
//! elements of a list or a stream. They are under a *generation*: a number that no other collection of the shard has ever had. The key's value then
//! holds the generation and a header with things like the count. So deleting, renaming or expiring a
//! collection takes constant time, and garbage collection removes its rows later.
//!
//! In an LSM tree a removed row leaves a tombstone, which scans must skip until a compaction drops it. Each
//! type has its own way of keeping reads away from tombstones; docs/adr/0007-collections.md compares them.

mod access;
mod buckets;
mod check;
mod common;
mod distinct;
mod excluded;
mod field_expiry;
mod filling;
mod hash;
mod list;
mod live;
mod lookups;
mod members;
mod packed;
mod rehash;
mod rows;
mod sequence;
mod set;
mod sorted_set;
pub(crate) mod stream;
mod tree;

pub(crate) use access::{Collection, Opened};
pub use check::check_pages;
pub(crate) use common::{ROWS_SWEPT, split_encoding};
pub(crate) use distinct::Distinct;
pub(crate) use excluded::Excluded;
pub(crate) use field_expiry::FIELDS_SWEPT;
pub(crate) use hash::{FIELD_DEADLINE_MS_MAX, Hash};
pub(crate) use list::{Large as LargeList, List};
pub(crate) use live::Live;
pub(crate) use lookups::Lookups;
pub(crate) use members::Members;
pub(crate) use rows::Rows;
pub(crate) use sequence::End;
pub(crate) use set::Set;
pub(crate) use sorted_set::{Bulk, Ordered, Ranks, Scored, SortedSet, score_of};
pub use tree::check_tree;
pub(crate) use tree::{Draft, Tree, patch};

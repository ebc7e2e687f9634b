//! Collections: lists, sets, sorted sets, hashes, streams.
//!
//! A small collection lies whole in its key's value. A larger one is spread: each element has a row of its own, under a
//! number that no other collection of the shard ever had, its generation; the key's value holds that and what must be
//! known at once, such as the count. So deleting, renaming or expiring a collection costs one row whatever its size. The rows
//! that it leaves are removed later, a few at a time, by entries of the log ([`sweep_elements`]).
//!
//! An engine passes over removed rows until it has merged its tables. Each type keeps its readers away from them in its own way;
//! docs/adr/0007-collections.md compares these.

mod access;
mod common;
mod field_expiry;
mod hash;
mod list;
mod live;
mod members;
mod rehash;
mod rows;
mod set;
mod sorted_set;
pub(crate) mod stream;
mod tree;

pub(crate) use access::{Collection, Opened};
pub(crate) use common::{ROWS_SWEPT, split_encoding};
pub(crate) use field_expiry::FIELDS_SWEPT;
pub(crate) use hash::{FIELD_DEADLINE_MS_MAX, Hash};
pub(crate) use list::{End, List};
pub(crate) use live::Live;
pub(crate) use members::Members;
pub(crate) use rows::Rows;
pub(crate) use set::Set;
pub(crate) use sorted_set::{Bulk, Ordered, Ranks, Scored, SortedSet, score_of};
pub use tree::check_tree;
pub(crate) use tree::{Tree, patch};

//! Changes to the set of shards and to their members (rules M): who holds a shard, who leads it, and where it ends.
//!
//! | file | purpose |
//! | --- | --- |
//! | `manage` | drives a membership change, on the shard's leader |
//! | `leaders` | early campaigns and leadership transfers |
//! | `lifecycle` | creates and removes replicas (P4, M4) |
//! | `split_checker` | decides whether and where to split, and proposes the split |
//! | `split` | applies a split |
//! | `merge` | checks a request to merge two shards, and freezes the left one (rules F) |
//! | `copying` | brings the rows of two shards that merge into one data space |
//! | `assembly` | turns the frozen replicas of a decided merge into one of the new shard |
//! | `borders` | lets the scheduler merge the shards with which the cluster began |
//! | `dedication` | moves a database to a dedicated shard, which ends in a split |
//! | `first_region` | creates the first shard of an on-demand key space |
//!
//! Codes such as P4 name rules in `docs/internals/rules.md`.

pub(crate) mod assembly;
pub(crate) mod borders;
pub(crate) mod copying;
pub(crate) mod dedication;
pub(crate) mod first_region;
pub(crate) mod leaders;
pub(crate) mod lifecycle;
pub(crate) mod manage;
pub(crate) mod merge;
pub(crate) mod split;
pub(crate) mod split_checker;

//! The members of a shard: changing them (rules M), splitting the shard, creating and removing replicas.
//!
//! | file | duty |
//! | --- | --- |
//! | `manage` | takes the steps of a change, on the leader |
//! | `leaders` | moves leadership |
//! | `first_region` | creates the first shard of an ordered key space |
//! | `lifecycle` | creates and removes replicas (P4, M4) |
//! | `split` | splits a shard |
//! | `split_checker` | decides whether to split, and asks the model where |

pub(crate) mod first_region;
pub(crate) mod leaders;
pub(crate) mod lifecycle;
pub(crate) mod manage;
pub(crate) mod split;
pub(crate) mod split_checker;

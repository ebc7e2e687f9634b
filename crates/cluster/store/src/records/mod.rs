//! The store's own metadata in the state engine, as opposed to the data of its shards.
//!
//! | file | what it records |
//! | --- | --- |
//! | `descriptor` | a shard's span and members, and its applied position |
//! | `tombstone` | that a replica was removed (M4) |
//! | `log_end` | that the log of a removed replica is kept for an archive (Y6) |
//! | `marks` | that a replica is being rebuilt (P3) |
//! | `listing` | which replicas the log listed when a lost engine was recreated (P10) |
//! | `forced` | that a shard was forced to continue without its majority |
//! | `versions` | the cluster version |
//! | `copies` | how recent the archive and the last backup are |
//!
//! Codes such as M4 name rules in `docs/internals/rules.md`.

pub(crate) mod copies;
pub(crate) mod descriptor;
pub(crate) mod forced;
pub(crate) mod listing;
pub(crate) mod log_end;
pub(crate) mod marks;
pub(crate) mod tombstone;
pub(crate) mod versions;

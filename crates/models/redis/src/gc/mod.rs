//! Garbage collection: removes expired keys, and the rows of deleted collections and flushed databases.
//!
//! Removing all of that at once would stall a shard, and replicas must stay identical. So the leader searches
//! for garbage in the background and proposes *sweeps*: log entries that each remove a bounded number of
//! rows. `expiry`, `elements` and `databases` each have both halves, the leader's search and the code that applies
//! the entry.

pub(crate) mod cursor;
pub(crate) mod databases;
pub(crate) mod elements;
pub(crate) mod expiry;
pub(crate) mod quota;

//! The store's own rows in the engine, beside the state of its shards.
//!
//! | file | what it records |
//! | --- | --- |
//! | `descriptor` | a shard's span and members, and how far it has applied |
//! | `tombstone` | a replica that was removed (M4) |
//! | `marks` | a replica that is being rebuilt (P3) |
//! | `forced` | a shard that has continued without its majority |
//! | `versions` | the version that the cluster has switched to |
//! | `atomic` | whether writes over several slots are atomic |

pub(crate) mod atomic;
pub(crate) mod descriptor;
pub(crate) mod forced;
pub(crate) mod marks;
pub(crate) mod tombstone;
pub(crate) mod versions;

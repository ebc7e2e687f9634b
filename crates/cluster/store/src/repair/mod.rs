//! Handles damaged data and lost majorities.
//!
//! | file | duty |
//! | --- | --- |
//! | `losses` | finds out at the start which replicas the engine or the log has lost (P3) |
//! | `rebuild` | rebuilds a replica with a damaged log from its peers (P3) |
//! | `recovery` | lets a shard that lost its majority for ever continue with one replica |
//! | [`recovery_offline`] | does the same for a store that does not run |
//! | [`inspect`] | reads the log and the engine of a stopped store |

pub mod inspect;
pub(crate) mod losses;
pub(crate) mod rebuild;
pub(crate) mod recovery;
pub mod recovery_offline;

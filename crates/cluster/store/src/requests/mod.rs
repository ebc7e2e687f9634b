//! Requests of this node's clients: they are sent to the leaders of their shards, and answered (rules O).
//!
//! | file | duty |
//! | --- | --- |
//! | `gateway` | sends a request to a leader here or on another store, or refuses it |
//! | `waiting` | sends or answers the requests that wait |
//! | `ordering_queues` | keeps the requests of a connection in order |
//! | `attempts` | answers a request or tries it again after an attempt |
//! | `deferring` | keeps reads whose answers are too long until their client has room |
//! | `follower_choice`, `followers` | send reads to the replica on this node, and on to the leader if that cannot answer |
//! | `own_sessions` | the sessions of forwarded writes (S6) |

mod attempts;
mod deferring;
mod follower_choice;
mod followers;
mod gateway;
pub(crate) mod ordering_queues;
pub(crate) mod own_sessions;
mod waiting;

pub(crate) use gateway::{ForLeader, Requests};

/// The number from which a process counts its ids. These are far apart, even if the processes are numbered one after
/// the other.
pub(crate) fn spread(process: u64) -> u64 {
    process.wrapping_mul(0x9E37_79B9_7F4A_7C15)
}

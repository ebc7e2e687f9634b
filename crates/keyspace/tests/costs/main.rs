//! What commands and sweeps cost, in rows of an engine that passes over all that was ever removed.

#![allow(clippy::unwrap_used, reason = "in tests an unwrap is an assertion")]

mod collections;
mod limits;
mod shard;
mod streams;
mod sweeps;

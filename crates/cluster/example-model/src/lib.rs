//! A small data model, which shows how one plugs into the store: a registry of keys, as for service discovery.
//!
//! | call | what it does |
//! | --- | --- |
//! | [`put`] | Sets a key, perhaps for a limited time. Answers the write's *revision*, which rises with each write of the key. |
//! | [`get`] | Answers the key's [`Entry`], or nil. |
//! | [`watch`] | Like `get`, but while the key still has a given revision, the answer waits for a change. |
//!
//! `calls` encodes these as requests. `registry` is the state machine, a [`DataModel`](quorate_store::plugin::DataModel).
//! `expiry` is a [`Leader`](quorate_store::plugin::Leader), which has expired keys removed in time. Everything else comes
//! from the store: replication, exactly-once writes, follower reads, splits, merges, snapshots and repair.

mod calls;
mod expiry;
mod registry;

pub use calls::{Entry, get, put, watch};
use quorate_request::KeySpace;
use quorate_store::plugin::Model;

/// The key space that the registry takes over.
pub const KEY_SPACE: KeySpace = KeySpace::Raw;

/// The model, for [`Models::ordered`](quorate_store::plugin::Models::ordered). It needs no [`Service`](quorate_store::plugin::Service).
pub const REGISTRY: &dyn Model = &registry::Registry;

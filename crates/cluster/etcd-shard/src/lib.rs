//! Runs etcd's data model in the store.
//!
//! `quorate-model-etcd` has the calls as functions on rows. This crate implements the store's
//! [traits](quorate_store::plugin) with them. A shard serves the key space whose name is the shard's first key.
//!
//! | file | what it does |
//! | --- | --- |
//! | `data_model` | applies and reads |
//! | `leader` | stamps calls with its clock, and starts expiry, automatic compaction, the sweep and the purge |
//! | `creations` | gives each new key space a shard |
//! | `retaining` | when automatic compaction is due |
//! | `timers` | when each lease needs attention |

mod creations;
mod data_model;
mod leader;
mod retaining;
mod timers;
mod unapplied;

pub use data_model::{Etcd, offline_pieces, stored_state};

//! The building blocks that all data models share.
//!
//! A shard's rows (key-value pairs) are stored in the engine under its [`Spaces`]. Log entries change them through a
//! [`Txn`], and the table of [`sessions`] keeps a retried write from being applied twice. Both the store and the models
//! depend on this crate.

pub mod budget;
pub mod counts;
pub mod layout;
pub mod meter;
pub mod metrics;
pub mod panics;
pub mod sessions;
pub mod txn;

pub use budget::Budgeted;
pub use layout::{Exported, KEY_BYTES_MAX, Space, Spaces};
pub use txn::Txn;

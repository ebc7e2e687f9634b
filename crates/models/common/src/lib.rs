//! What the state of every shard has, whatever its data model.
//!
//! Its rows lie in the engine under [`Spaces`]. Entries change them through a [`Txn`], and the table of [`sessions`]
//! keeps a repeated write from running again. The store and the models both stand on this.

pub mod budget;
pub mod counts;
pub mod layout;
pub mod meter;
pub mod panics;
pub mod sessions;
pub mod txn;

pub use budget::Budgeted;
pub use layout::{Exported, KEY_BYTES_MAX, Space, Spaces};
pub use txn::Txn;

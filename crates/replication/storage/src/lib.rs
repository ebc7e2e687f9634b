//! What survives a crash: the Raft log, which all shards of a store share ([`log`]), and the state engine, which holds
//! applied data ([`engine`]).
//!
//! The log is one implementation above a small trait for files, [`disk::Disk`], so that a simulated disk can lose and
//! tear what it wrote. The engine is a trait with a real implementation and a model.

pub mod disk;
pub mod engine;
pub mod log;

mod ids;

pub use ids::{ClusterId, Identity, Incarnation, ShardId, StoreId};

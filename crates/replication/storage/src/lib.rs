//! Persistent storage: the Raft log that the shards of a worker share ([`log`]), and the state engine, an LSM tree that
//! holds the applied data ([`engine`]). They correspond to TiKV's Raft Engine and RocksDB. The Raft log also serves as
//! the engine's write-ahead log.
//!
//! The log has one implementation, on top of a small file system trait ([`disk::Disk`]), so that the simulator can run
//! it on a disk that loses and tears writes. The engine is a trait with a real implementation and an in-memory model.
//!
//! `claims` lets a background job, such as a long read of the engine, wait until its node has memory for it.

pub mod claims;
pub mod disk;
pub mod engine;
pub mod log;

mod ids;

pub use ids::{ClusterId, Identity, Incarnation, ShardId, StoreId};

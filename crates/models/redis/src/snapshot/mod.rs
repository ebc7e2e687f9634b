//! Operations on all rows of a shard: export and import for Raft snapshots, and a digest for comparing
//! replicas.

mod digest;
mod transfer;

pub use self::digest::digest;
pub use self::transfer::{export, import_key};

//! Reads and writes etcd's snapshot files, so that data can move between etcd and Quorate with etcd's own tools.
//!
//! A snapshot is a bbolt database followed by its SHA-256. [`Snapshot`] reads those of etcd 3.4 to 3.7, and
//! [`Writer`] makes one that all of these releases restore.
//!
//! etcd orders its records by revision, and Quorate by key, so both directions sort. They do so in anonymous
//! temporary files, and need a few tens of MiB of memory plus a few copies of the largest record. Reading takes
//! up to the snapshot's size in temporary space, and writing twice that.

mod bolt;
mod error;
mod read;
mod schema;
mod sort;
mod write;

pub use bolt::is_snapshot;
pub use error::Error;
pub use read::{Auth, Role, Snapshot, User};
pub use write::{Contents, Writer};

/// The length of the SHA-256 at the end of a snapshot.
pub const CHECKSUM_BYTES: u64 = 32;

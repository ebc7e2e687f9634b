//! The [`Storage`] trait, through which Raft reads the application's stable storage.

use alloc::vec::Vec;

use crate::{ConfState, Entry, HardState, Index, Snapshot, StorageError, Term};

/// Read access to the durable part of the log. Raft never writes through this trait: the driver (the application that
/// does the I/O) stores each [`crate::AppendWork`] itself. Index ranges are inclusive, except for arguments named
/// `end`.
///
/// Every implementation should pass [`crate::storage_suite::check`]. All errors are fatal to the member, except
/// [`StorageError::SnapshotTemporarilyUnavailable`], and [`StorageError::Compacted`] for an index that a lagging
/// follower needs.
pub trait Storage {
    /// Returns the stored hard state, and the configuration as of [`crate::Config::applied`]. Called once, at startup.
    ///
    /// # Errors
    ///
    /// If it cannot be read.
    fn initial_state(&self) -> Result<(HardState, ConfState), StorageError>;
    /// Appends the entries in `[low, end)` to `found`: at least one, then as many as fit in `max_bytes` of payload.
    /// After an error, the contents of `found` are unspecified.
    ///
    /// # Errors
    ///
    /// [`StorageError::Compacted`] if `low` was removed, [`StorageError::Unavailable`] if `end - 1` is past the end.
    fn entries(
        &self,
        low: Index,
        end: Index,
        max_bytes: u64,
        found: &mut Vec<Entry>,
    ) -> Result<(), StorageError>;
    /// The term at `index`, in `[first_index - 1, last_index]`: the term before the first entry is known.
    ///
    /// # Errors
    ///
    /// [`StorageError::Compacted`] below that range, [`StorageError::Unavailable`] above it.
    fn term(&self, index: Index) -> Result<Term, StorageError>;
    /// The first position that is still available as an entry; 1 in a log that was never compacted.
    ///
    /// # Errors
    ///
    /// If it cannot be read.
    fn first_index(&self) -> Result<Index, StorageError>;
    /// The last position; `first_index - 1` when the log is empty.
    ///
    /// # Errors
    ///
    /// If it cannot be read.
    fn last_index(&self) -> Result<Index, StorageError>;
    /// Returns a snapshot for a follower that needs compacted entries. It may be at any applied index from `first_index
    /// - 1` on.
    ///
    /// # Errors
    ///
    /// [`StorageError::SnapshotTemporarilyUnavailable`] while it is being made; it is asked for again later.
    fn snapshot(&self) -> Result<Snapshot, StorageError>;
}

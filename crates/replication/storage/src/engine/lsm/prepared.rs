//! Prepared batches. Inserting a huge batch into the active memtable would block the writer for long, so a background
//! thread builds a separate memtable from it, which the engine then links in as a whole.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use super::LsmOptions;
use super::memtable::Memtable;
use super::merge::changes;
use crate::engine::{EngineError, WriteBatch};

/// Batches up to this size are written normally, which takes a few milliseconds at most. A few memtables trigger a flush
/// whatever their size, so a stream of smaller ones would fill level 0 with tiny runs faster than they are compacted.
/// A job that changes sorted sets writes a page for each member, and must still fit.
const SMALL_CHANGES_MAX: usize = 8192;
const SMALL_BYTES_MAX: usize = 4 << 20;

/// A batch that [`Engine::write_prepared`](crate::engine::Engine::write_prepared) takes in constant time.
pub struct PreparedBatch(pub(super) Prepared);

pub(super) enum Prepared {
    Small(WriteBatch),
    Large(Arc<Memtable>),
}

impl PreparedBatch {
    /// Does all the work that is proportional to the batch's size. Can run on any thread.
    ///
    /// # Errors
    ///
    /// If a key is empty, too long or reserved.
    pub fn new(batch: WriteBatch) -> Result<Self, EngineError> {
        if batch.checked_bytes()? <= SMALL_BYTES_MAX && batch.changes.len() <= SMALL_CHANGES_MAX {
            return Ok(Self(Prepared::Small(batch)));
        }
        Ok(Self::large(&batch))
    }

    pub(super) fn large(batch: &WriteBatch) -> Self {
        // This becomes the active memtable, so size it for later batches too.
        let memtable = Memtable::for_keys(batch.changes.len().max(LsmOptions::MEMTABLE_KEYS));
        memtable.write(batch.rows());
        Self(Prepared::Large(Arc::new(memtable)))
    }

    /// The keys that the batch changes.
    #[must_use]
    pub fn keys(&self) -> Vec<Bytes> {
        match &self.0 {
            Prepared::Small(batch) => batch.changes.iter().map(|(key, _)| key.clone()).collect(),
            Prepared::Large(memtable) => changes(&[Arc::clone(memtable)], b"", b"", |key, _| {
                Bytes::copy_from_slice(key)
            })
            .collect(),
        }
    }

    /// An ordinary batch with these changes, followed by the changes of `rest`.
    pub(crate) fn followed_by(self, rest: WriteBatch) -> WriteBatch {
        let copy = Bytes::copy_from_slice;
        let mut changes = match self.0 {
            Prepared::Small(batch) => batch.changes,
            Prepared::Large(memtable) => {
                changes(&[memtable], b"", b"", |key, value| (copy(key), value.map(copy))).collect()
            }
        };
        changes.extend(rest.changes);
        WriteBatch { changes }
    }
}

impl fmt::Debug for PreparedBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PreparedBatch").finish_non_exhaustive()
    }
}

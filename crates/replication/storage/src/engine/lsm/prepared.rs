//! Prepared batches. Inserting a huge batch into the active memtable would block the writer for long, so a background
//! thread builds a separate memtable from it, which the engine then links in as a whole. If the batch has a [`Spill`], that
//! stays on disk, as a part of this memtable.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use super::LsmOptions;
use super::memtable::Memtable;
use super::merge::changes;
use crate::engine::{EngineError, Spill, WriteBatch};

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
        Self::with_spill(batch, None)
    }

    /// Like [`Self::new`], for the changes of `spill` followed by those of `batch`.
    ///
    /// # Errors
    ///
    /// As [`Self::new`].
    pub fn with_spill(batch: WriteBatch, spill: Option<Spill>) -> Result<Self, EngineError> {
        let is_small = batch.checked_bytes()? <= SMALL_BYTES_MAX && batch.changes.len() <= SMALL_CHANGES_MAX;
        if is_small && spill.is_none() {
            return Ok(Self(Prepared::Small(batch)));
        }
        Ok(Self::large(&batch, spill))
    }

    pub(super) fn large(batch: &WriteBatch, spill: Option<Spill>) -> Self {
        // This becomes the active memtable, so size it for later batches too.
        let mut memtable = Memtable::for_keys(batch.changes.len().max(LsmOptions::MEMTABLE_KEYS));
        memtable.spilled = spill.map(|spill| Arc::new(spill.finish()));
        memtable.write(batch.rows());
        Self(Prepared::Large(Arc::new(memtable)))
    }

    /// Whether some of the changes are on disk.
    #[must_use]
    pub fn has_spill(&self) -> bool {
        matches!(&self.0, Prepared::Large(memtable) if memtable.spilled.is_some())
    }

    /// The keys that the batch changes, except those of its spill.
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
    pub(crate) fn followed_by(self, rest: WriteBatch) -> Result<WriteBatch, EngineError> {
        let copy = Bytes::copy_from_slice;
        let mut changes = match self.0 {
            Prepared::Small(batch) => batch.changes,
            Prepared::Large(memtable) => {
                let spilled = memtable
                    .spilled
                    .iter()
                    .flat_map(|spilled| spilled.changes((b"", b""), false));
                let own = changes(&[Arc::clone(&memtable)], b"", b"", |key, value| {
                    Ok((copy(key), value.map(copy)))
                });
                spilled.chain(own).collect::<Result<_, _>>()?
            }
        };
        changes.extend(rest.changes);
        Ok(WriteBatch { changes })
    }
}

impl fmt::Debug for PreparedBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PreparedBatch").finish_non_exhaustive()
    }
}

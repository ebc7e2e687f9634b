//! Wraps the storage engine of the *mirror*, the local copy of a cluster that `export --follow` builds from
//! the shards' logs. It records which rows (key-value pairs) are written, so that the export compares only
//! those between two snapshots.
//!
//! It can also undo *tentative* writes. The mirror makes those to complete a cross-shard transaction for one
//! snapshot, before the log entry that really completes it is applied.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use quorate_storage::engine::{
    BatchSeq, Durability, Engine, EngineError, Pair, Pairs, Snapshot, View, WriteBatch,
};

/// With more changed rows than fit here, as after a large merge, the export must compare all rows instead.
const CHANGED_BYTES_MAX: usize = 32 << 20;
/// The memory that a row takes in the set, besides its key.
const ROW_BYTES: usize = 64;

/// A handle to the records of a watched engine.
#[derive(Clone, Default)]
pub(super) struct Journal(Arc<Mutex<Records>>);

#[derive(Default)]
struct Records {
    /// `None` at first, and once there are too many.
    changed: Option<BTreeSet<Bytes>>,
    changed_bytes: usize,
    /// The earlier values of the rows that were written tentatively, the oldest first.
    undo: Option<WriteBatch>,
}

struct Watched {
    engine: Box<dyn Engine>,
    journal: Journal,
}

impl Journal {
    pub(super) fn watch(&self, engine: Box<dyn Engine>) -> Box<dyn Engine> {
        let journal = self.clone();
        Box::new(Watched { engine, journal })
    }

    /// The rows that were written since the last call, if they are known.
    pub(super) fn take_changed(&self) -> Option<BTreeSet<Bytes>> {
        let mut records = self.lock();
        records.changed_bytes = 0;
        records.changed.replace(BTreeSet::new())
    }

    pub(super) fn begin_tentative(&self) {
        self.lock().undo = Some(WriteBatch::default());
    }

    /// The batch that undoes the writes since [`Journal::begin_tentative`].
    pub(super) fn end_tentative(&self) -> WriteBatch {
        let mut undo = self.lock().undo.take().unwrap_or_default();
        undo.changes.reverse();
        undo
    }

    fn lock(&self) -> MutexGuard<'_, Records> {
        self.0.lock()
    }
}

impl View for Watched {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.engine.get(key)
    }

    fn scan(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.engine.scan(start, end)
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.engine.scan_reverse(start, end)
    }
}

impl Engine for Watched {
    fn write(&mut self, batch: WriteBatch) -> Result<BatchSeq, EngineError> {
        let Records {
            changed,
            changed_bytes,
            undo,
        } = &mut *self.journal.lock();
        for (row, _) in &batch.changes {
            if let Some(undo) = undo {
                undo.changes.push((row.clone(), self.engine.get(row)?));
            }
            if changed
                .as_mut()
                .is_some_and(|changed| changed.insert(row.clone()))
            {
                *changed_bytes += ROW_BYTES + row.len();
                changed.take_if(|_| *changed_bytes > CHANGED_BYTES_MAX);
            }
        }
        self.engine.write(batch)
    }

    fn last_batch(&self) -> BatchSeq {
        self.engine.last_batch()
    }

    fn snapshot(&self) -> Snapshot {
        self.engine.snapshot()
    }

    fn drop_range(&mut self, start: &[u8], end: &[u8], limit: usize) -> Result<bool, EngineError> {
        self.engine.drop_range(start, end, limit)
    }

    fn bulk_load(&mut self, pairs: Vec<Pair>) -> Result<(), EngineError> {
        self.engine.bulk_load(pairs)
    }

    fn durability(&self) -> Box<dyn Durability> {
        self.engine.durability()
    }

    fn size_bytes(&self) -> u64 {
        self.engine.size_bytes()
    }
}

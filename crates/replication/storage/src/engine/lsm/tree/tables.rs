//! One version of the LSM tree's on-disk tables (SSTables), as reads and scans use it. Every flush and compaction
//! makes a new one. `Disk` says whether a read may wait for the disk.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use lsm_tree::Table;

use super::file::Disk;
use super::reader::Reader;
use super::run::{Run, RunCursor};
use super::sample::{self, Sample};
use super::{range_size, rows};
use crate::engine::lsm::merge::{Cursor, Merge, ScanPlan};
use crate::engine::{EngineError, SizeSample};

/// An immutable version of the tables, which keeps its files alive. Dropping the last reference deletes the files that
/// newer versions do not have.
pub(in crate::engine::lsm) struct Tables {
    /// Newest first.
    pub(super) runs: Vec<Arc<Run>>,
    pub(in crate::engine::lsm) levels: Vec<Level>,
    pub(super) skipped: Arc<AtomicU64>,
    /// Keeps the directory locked while anybody reads from it.
    pub(super) _lock: Arc<File>,
}

/// Statistics of one level.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(in crate::engine::lsm) struct Level {
    /// Sorted runs: sets of tables that do not overlap.
    pub(in crate::engine::lsm) runs: usize,
    pub(in crate::engine::lsm) tables: usize,
    pub(in crate::engine::lsm) bytes: u64,
    pub(in crate::engine::lsm) items: u64,
    /// How many of the items are tombstones.
    pub(in crate::engine::lsm) tombstones: u64,
}

impl Tables {
    /// The row stored under a key, which may be the marker of a large value that is stored apart from its key.
    pub(in crate::engine::lsm) fn row(&self, key: &[u8], disk: Disk) -> Result<Option<Bytes>, EngineError> {
        let hash = rows::hash(key);
        let copy = |value: Option<&[u8]>| value.map(Bytes::copy_from_slice);
        for table in self.runs.iter().filter_map(|run| run.table_of(key)) {
            if let Some(value) = table.get(key, hash, disk, copy)? {
                return Ok(value);
            }
        }
        Ok(None)
    }

    /// A cursor for each run, newest first.
    pub(in crate::engine::lsm) fn cursors(&self) -> impl Iterator<Item = Cursor> {
        self.runs
            .iter()
            .map(|run| Cursor::Run(RunCursor::new(Arc::clone(run))))
    }

    /// The live keys of `[start, end)`, including the engine's internal ones.
    pub(in crate::engine::lsm) fn keys(
        &self,
        start: &[u8],
        end: &[u8],
    ) -> impl Iterator<Item = Result<Bytes, EngineError>> {
        let mut merge = Merge::new(self.cursors(), ScanPlan::up(start, end, Disk::Wait));
        std::iter::from_fn(move || {
            Some(
                merge
                    .next_put()
                    .transpose()?
                    .map(|row| Bytes::copy_from_slice(row.key())),
            )
        })
    }

    /// Records that a scan spent most of its time skipping this many tombstones.
    pub(in crate::engine::lsm) fn note_skipped(&self, deletes: u64) {
        self.skipped.fetch_add(deletes, Ordering::Relaxed);
    }

    /// Loads the filter and index of the `nth` table into the cache. Returns false if there is no such table.
    pub(in crate::engine::lsm) fn preload(&self, nth: usize) -> bool {
        self.readers().nth(nth).map(|table| table.preload()).is_some()
    }

    /// Estimates what would remain after a full compaction. `is_replaced` says whether a memtable has changed a row.
    pub(in crate::engine::lsm) fn sample(
        &self,
        is_replaced: impl Fn(&[u8]) -> bool,
    ) -> Result<Sample, EngineError> {
        sample::take(&self.runs, is_replaced)
    }

    /// Estimates the live bytes in `[start, end)`. `is_replaced` says whether a memtable has changed a key.
    pub(in crate::engine::lsm) fn sample_size(
        &self,
        range: (&[u8], &[u8]),
        is_replaced: impl Fn(&[u8]) -> bool,
    ) -> Result<SizeSample, EngineError> {
        range_size::sample(&self.runs, range, is_replaced)
    }

    /// The files that are deleted when this version is dropped. `others` are all versions that remain.
    pub(in crate::engine::lsm) fn files_not_in(&self, others: &[Arc<Tables>]) -> Vec<PathBuf> {
        let staying: BTreeSet<u64> = others
            .iter()
            .flat_map(|other| other.files())
            .map(Table::id)
            .collect();
        let gone = self.files().filter(|table| !staying.contains(&table.id()));
        gone.map(|table| table.path.to_path_buf()).collect()
    }

    pub(super) fn readers(&self) -> impl Iterator<Item = &Arc<Reader>> {
        self.runs.iter().flat_map(|run| &run.tables)
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &Table> {
        self.readers().map(|reader| reader.table())
    }

    pub(in crate::engine::lsm) fn bytes(&self) -> u64 {
        self.levels.iter().map(|level| level.bytes).sum()
    }
}

//! A sorted run of the LSM tree (on-disk tables whose key ranges do not overlap), and a cursor over it. A `ScanPlan`
//! has a scan's range and direction, and whether it may wait for the disk.

use std::sync::Arc;

use super::blocks::Cached as _;
use super::reader::{Part, Reader};
use super::rows::Rows;
use crate::engine::EngineError;
use crate::engine::lsm::keys::SortedKeys;
use crate::engine::lsm::merge::{Change, ScanPlan};

/// A scan adds at most this much of each run to the block cache, so that a backup or Raft snapshot does not evict what
/// clients read.
const CACHED_BYTES_MAX: usize = 64 << 10;

pub(super) struct Run {
    last_keys: SortedKeys,
    /// Never empty.
    pub(super) tables: Vec<Arc<Reader>>,
}

impl Run {
    pub(super) fn new(tables: Vec<Arc<Reader>>) -> Self {
        Self {
            last_keys: SortedKeys::new(tables.iter().map(|table| table.last_key())),
            tables,
        }
    }

    /// The only table that may contain the key.
    pub(super) fn table_of(&self, key: &[u8]) -> Option<&Reader> {
        Some(&self.tables[self.last_keys.seek(key)?])
    }
}

/// A position in a run: table, index partition, block and row. `None` means that the cursor has not entered that level
/// yet.
pub(in super::super) struct RunCursor {
    run: Arc<Run>,
    table: Option<usize>,
    part: Option<(usize, Part)>,
    block: Option<(usize, Rows)>,
    row: usize,
    read_bytes: usize,
}

impl RunCursor {
    pub(super) fn new(run: Arc<Run>) -> Self {
        Self {
            run,
            table: None,
            part: None,
            block: None,
            row: 0,
            read_bytes: 0,
        }
    }

    /// Makes the next step seek to the start of its range.
    pub(in super::super) fn reset(&mut self) {
        (self.table, self.part, self.block) = (None, None, None);
    }

    /// Moves to the first key of the scan, or else to the next key. The caller checks for the end of the range.
    pub(in super::super) fn step(&mut self, plan: &ScanPlan) -> Result<Option<Change>, EngineError> {
        let mut row = self
            .block
            .as_ref()
            .and_then(|(_, rows)| neighbor(self.row, rows.len(), plan));
        self.row = loop {
            if let Some(row) = row {
                break row;
            }
            let Some(rows) = self.next_block(plan)? else {
                return Ok(None);
            };
            let before = plan.origin().map_or(rows.len(), |key| rows.seek(key));
            row = if plan.is_reverse {
                before.checked_sub(1)
            } else {
                (before < rows.len()).then_some(before)
            };
        };
        Ok(Some(self.value().map_or(Change::Delete, |_| Change::Put)))
    }

    pub(in super::super) fn key(&self) -> &[u8] {
        self.current().0
    }

    /// `None` for a delete.
    pub(in super::super) fn value(&self) -> Option<&[u8]> {
        self.current().1
    }

    #[inline]
    fn current(&self) -> (&[u8], Option<&[u8]>) {
        self.block.as_ref().expect("it has stepped").1.row(self.row)
    }

    fn next_block(&mut self, plan: &ScanPlan) -> Result<Option<&Rows>, EngineError> {
        loop {
            let current = self.block.take().map(|(at, _)| at);
            if let (Some(table), Some((_, part))) = (self.table, &self.part)
                && let Some(at) = next(current, &part.last_keys, plan)
            {
                let file = &self.run.tables[table].file;
                let rows = if self.read_bytes < CACHED_BYTES_MAX {
                    part.with(at, file, plan.disk, Rows::clone)?
                } else {
                    part.peek(at, file, plan.disk)?
                };
                self.read_bytes += rows.bytes();
                return Ok(Some(&self.block.insert((at, rows)).1));
            }
            if !self.next_part(plan)? {
                return Ok(None);
            }
        }
    }

    fn next_part(&mut self, plan: &ScanPlan) -> Result<bool, EngineError> {
        loop {
            let current = self.part.take().map(|(at, _)| at);
            if let Some(table) = self.table.map(|at| &self.run.tables[at])
                && let Some(at) = next(current, &table.index.last_keys, plan)
            {
                let (_, end) = plan.range();
                if end.is_empty() || table.first_key() < end {
                    self.part = Some((at, table.index.with(at, &table.file, plan.disk, Part::clone)?));
                    return Ok(true);
                }
            }
            self.table = next(self.table, &self.run.last_keys, plan);
            if self.table.is_none() {
                return Ok(false);
            }
        }
    }
}

/// Given the last keys of a list of tables, partitions or blocks, returns the one that the scan visits after `current`
/// (or first), unless it is outside the range.
fn next(current: Option<usize>, last_keys: &SortedKeys, plan: &ScanPlan) -> Option<usize> {
    let at = match current {
        Some(at) => neighbor(at, last_keys.len(), plan)?,
        None => {
            let first = plan.origin().and_then(|key| last_keys.seek(key));
            first.or(plan.is_reverse.then(|| last_keys.len() - 1))?
        }
    };
    let border = if plan.is_reverse { Some(at) } else { current };
    border
        .is_none_or(|border| !plan.ends_before(last_keys.get(border)))
        .then_some(at)
}

fn neighbor(at: usize, len: usize, plan: &ScanPlan) -> Option<usize> {
    if plan.is_reverse {
        at.checked_sub(1)
    } else {
        (at + 1 < len).then_some(at + 1)
    }
}

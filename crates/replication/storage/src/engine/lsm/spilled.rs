//! The LSM engine's support for [spills](crate::engine::Spill): the part of a write batch that is too large for memory, and
//! is kept in a temporary engine on disk. This file creates those engines, and has the cursor that reads a spill once it has
//! become part of a memtable.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;

use super::layers::Shared;
use super::merge::{Change, ScanPlan};
use super::open::SPILLS;
use super::tombstone_ranges::successor;
use super::tree::{Disk, failed};
use super::{LsmEngine, LsmOptions, Threads};
use crate::engine::spill::Spilled;
use crate::engine::{Engine, EngineError, Temporaries};

/// A cursor reads pages that grow from the first size to the second, because most scans end early.
const PAGE_ROWS: [usize; 2] = [4, 1024];

/// The folder of a temporary engine, which is removed with it.
pub(super) struct TemporaryFolder(PathBuf);

impl Drop for TemporaryFolder {
    fn drop(&mut self) {
        // The next start removes what is left.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Makes engines in the directory of `main`. They share its block cache, and add at most three small memtables each.
pub(super) fn temporaries(main: &Arc<Shared>) -> Temporaries {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let main = Arc::clone(main);
    Arc::new(move || {
        let spills = main.space.path().join(SPILLS);
        fs::create_dir_all(&spills).map_err(|error| failed("spill", &spills, error))?;
        let folder = TemporaryFolder(spills.join(NEXT.fetch_add(1, Ordering::Relaxed).to_string()));
        let options = LsmOptions {
            memtable_bytes: main.options.memtable_bytes,
            memtables_max: 3,
            do_writes_wait: true,
            recent_bytes: 0,
            threads: 1,
            ..main.options.clone()
        };
        let mut threads = Threads::none(&folder.0, options, Some(&main.tree))?;
        threads.folder = Some(folder);
        let engine = LsmEngine::from(threads.started()?);
        engine.reserve(main.space.reserved());
        Ok(Box::new(engine))
    })
}

pub(super) struct SpillCursor {
    spilled: Arc<Spilled>,
    /// The rest of the page, with the current change last. Empty before the first step.
    page: Vec<(Bytes, Option<Bytes>)>,
    page_rows: usize,
}

impl SpillCursor {
    pub(super) fn new(spilled: Arc<Spilled>) -> Self {
        Self {
            spilled,
            page: Vec::new(),
            page_rows: PAGE_ROWS[0],
        }
    }

    /// Makes the next step seek to the start of its range.
    pub(super) fn reset(&mut self) {
        self.page.clear();
    }

    /// Moves to the first key of the scan, or else to the next key.
    pub(super) fn step(&mut self, plan: &ScanPlan) -> Result<Option<Change>, EngineError> {
        let passed = self.page.pop().map(|(key, _)| key);
        if self.page.is_empty() {
            let (after, (start, end)) = (passed.as_deref().map(successor), plan.range());
            let rest = match plan.is_reverse {
                true => (start, passed.as_deref().unwrap_or(end)),
                false => (after.as_deref().unwrap_or(start), end),
            };
            let how = (plan.is_reverse, plan.disk == Disk::Wait);
            self.page = self.spilled.page(rest, how, self.page_rows)?;
            self.page.reverse();
            self.page_rows = PAGE_ROWS[1].min(2 * self.page_rows);
        }
        let change = |(_, value): &(_, Option<_>)| value.as_ref().map_or(Change::Delete, |_| Change::Put);
        Ok(self.page.last().map(change))
    }

    /// The current key, and its value unless it is deleted.
    pub(super) fn row(&self) -> &(Bytes, Option<Bytes>) {
        self.page.last().expect("it has stepped")
    }
}

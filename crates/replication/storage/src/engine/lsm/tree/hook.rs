//! A compaction filter for the `lsm-tree` crate that keeps every item. It serves as a hook to pace a compaction, to
//! coordinate it with others, and to abort it when disk space runs low or the engine is closing.

use std::io;
use std::sync::{Arc, OnceLock};

use lsm_tree::compaction::Verdict;
use lsm_tree::compaction::filter::{CompactionFilter, Context, Factory, ItemAccessor};

use super::threads::Choices;
use super::{CHECK_EVERY_BYTES, closed};
use crate::engine::lsm::pace::Pace;
use crate::engine::lsm::space::DiskSpace;
use crate::engine::lsm::writeback::{TableWatcher, Writeback};

/// Gives each compaction its hook.
pub(super) struct HookFactory {
    pub(super) space: Arc<DiskSpace>,
    pub(super) pace: Arc<Pace>,
    pub(super) choices: Arc<Choices>,
    /// Set once the tree is open.
    pub(super) watcher: OnceLock<TableWatcher>,
}

struct CompactionHook {
    space: Arc<DiskSpace>,
    pace: Arc<Pace>,
    choices: Arc<Choices>,
    watcher: TableWatcher,
    _writeback: Writeback,
    bytes: usize,
}

impl Factory for HookFactory {
    fn name(&self) -> &str {
        "disk space"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        let watcher = self.watcher.get().expect("only an open tree merges");
        self.choices.merge_chosen();
        Box::new(CompactionHook {
            choices: Arc::clone(&self.choices),
            space: Arc::clone(&self.space),
            pace: Arc::clone(&self.pace),
            watcher: watcher.clone(),
            _writeback: watcher.write_back(),
            bytes: 0,
        })
    }
}

impl CompactionFilter for CompactionHook {
    fn filter_item(&mut self, item: ItemAccessor<'_>, _: &Context) -> lsm_tree::Result<Verdict> {
        let before = self.bytes;
        self.bytes += item.key().len() + item.value()?.len();
        self.pace.pause_if_due(before..self.bytes, &self.space);
        if self.bytes >= CHECK_EVERY_BYTES {
            self.bytes = 0;
            if let Some(error) = self.watcher.failure.get() {
                return Err(io::Error::other(error.clone()).into());
            }
            if self.space.is_closing() {
                return Err(closed());
            }
            if !self.space.has_for_compaction(0) {
                return Err(io::Error::from(io::ErrorKind::StorageFull).into());
            }
        }
        Ok(Verdict::Keep)
    }

    fn finish(self: Box<Self>) {
        // No compaction may change the tree until all concurrent ones have chosen their input tables.
        self.choices.await_all();
    }
}

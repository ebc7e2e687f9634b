//! The flush thread, which writes sealed memtables to level 0 as one sorted run.

use std::sync::Arc;
use std::time::Duration;

use super::layers::{Flush, Shared};
use super::tree::Step;
use crate::engine::EngineError;

/// Flushes wait for compaction when level 0 has this many runs, because the tree's format allows only 255. Writes are
/// throttled long before.
const RUNS_MAX: usize = 200;
const RETRY_EVERY: Duration = Duration::from_millis(100);
/// After this many retries without disk space, the engine fails.
const RETRIES_MAX: u32 = if cfg!(test) { 20 } else { 300 };

/// Runs until the engine is closed or fails.
pub(super) fn run(shared: &Shared) -> Result<(), EngineError> {
    while let Some(flush) = shared.next_flush() {
        if !write(shared, &flush)? {
            return Ok(());
        }
        shared.publish(Some(flush))?;
    }
    Ok(())
}

/// Writes one run, waiting for disk space if necessary. Returns false if the engine is closed first.
fn write(shared: &Shared, flush: &Flush) -> Result<bool, EngineError> {
    let bytes = flush.bytes();
    if bytes == 0 {
        return Ok(true);
    }
    let mut retries = 0;
    while !shared.space.is_closing() {
        let runs = shared.layers().tables.levels[0].runs;
        // A running compaction may free space, so retries do not count while there is one.
        let is_compacting = shared.space.is_compacting();
        if runs < RUNS_MAX && shared.space.has(bytes) {
            let memtables: Vec<_> = flush.memtables.iter().rev().cloned().collect();
            let tables = Arc::clone(&shared.layers().tables);
            let run = tables.run_of(&memtables)?;
            drop(tables);
            let step = shared.tree.write(run)?;
            shared.space.set_used_up(step == Step::NoSpace);
            if step == Step::Done {
                return Ok(true);
            }
        }
        retries += u32::from(!is_compacting);
        if retries > RETRIES_MAX {
            let reason = format!(
                "cannot write {bytes} bytes: the disk is full, or compaction is stuck with {runs} runs in level 0; free disk space and restart"
            );
            return Err(EngineError::new("flush", reason));
        }
        std::thread::sleep(RETRY_EVERY);
    }
    Ok(false)
}

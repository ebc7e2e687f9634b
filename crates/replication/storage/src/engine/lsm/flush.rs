//! The LSM engine's flush thread, which writes sealed (no longer written) memtables to level 0 as one sorted run.
//!
//! When flushes are behind, several threads each write a range of the run's keys. The tables of all ranges are added to the
//! tree together, so the engine still holds a prefix of its batches after a crash.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;

use super::large_values::Range;
use super::layers::{Flush, Shared};
use super::memtable::Memtable;
use super::merge::changes;
use super::tree::Step;
use crate::engine::EngineError;

/// Flushes wait for compaction when level 0 has this many runs, because the tree's format allows only 255. Writes are
/// throttled long before.
const RUNS_MAX: usize = 200;
const RETRY_EVERY: Duration = Duration::from_millis(100);
/// After this many retries without disk space, the engine fails.
const RETRIES_MAX: u32 = if cfg!(test) { 20 } else { 300 };
/// How many keys are considered as the border between two threads' ranges. Memtables are larger than their keys and
/// values, so there may be far fewer.
const CANDIDATES_PER_PART: usize = 256;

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
            let passed = shared.tree.flushes.progress_counter();
            let run = tables.run_of(&memtables, shared.tree.may_divide.load(Relaxed), passed)?;
            drop(tables);
            // Each range has a full memtable's worth. Compactions are triggered by the number of tables in level 0, so
            // smaller ones would cause more of them.
            let parts = (bytes as usize / shared.options.memtable_bytes).clamp(1, shared.options.threads);
            let ranges = divide(&memtables, parts, bytes as usize);
            let step = shared.tree.write_in_parts(&ranges, |range| run.rows(range))?;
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

/// Divides all keys into at most `parts` ranges, in which the memtables have about equally many of their `bytes`.
fn divide(memtables: &[Arc<Memtable>], parts: usize, bytes: usize) -> Vec<Range> {
    let mut candidates = Vec::new();
    if parts > 1 {
        let (step, mut passed) = (bytes / (parts * CANDIDATES_PER_PART), 0);
        let look = |key: &[u8], value: Option<&[u8]>| {
            if passed > step {
                candidates.push(Bytes::copy_from_slice(key));
                passed = 0;
            }
            passed += key.len() + value.map_or(0, <[u8]>::len);
        };
        changes(memtables, b"", b"", look).for_each(drop);
    }
    let mut borders =
        Vec::from_iter((1..parts).filter_map(|nth| candidates.get(nth * candidates.len() / parts)));
    borders.dedup();
    let (borders, unbounded) = (borders.into_iter().cloned(), [Bytes::new()]);
    let starts = unbounded.clone().into_iter().chain(borders.clone());
    starts.zip(borders.chain(unbounded)).collect()
}

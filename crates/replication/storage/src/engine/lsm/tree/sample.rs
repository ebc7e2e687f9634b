//! Estimates by sampling how much of the tables is live data.
//!
//! The sample consists of the last keys of the blocks at evenly spaced file offsets. A larger item is more likely to
//! end a block, and its block is more likely to be hit. So the sample is weighted by bytes, however much values differ
//! in size.

use std::sync::Arc;

use super::file::Disk;
use super::reader::{Part, Reader};
use super::rows::hash;
use super::run::Run;
use crate::engine::EngineError;

/// The sample size. If a 64th of the data is dead, about 16 points hit it.
const POINTS: u64 = 1024;
/// A larger block must end with a value rather than a tombstone, so it need not be read.
const DELETE_ENDS_MAX: u32 = 128 << 10;

/// What a sample says about the tables.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::engine::lsm) struct Sample {
    /// What would remain after a full compaction.
    pub(in crate::engine::lsm) alive_bytes: u64,
    /// The part of that which dies with the next flush.
    pub(in crate::engine::lsm) replaced_bytes: u64,
}

/// Samples these runs, newest first.
pub(super) fn take(runs: &[Arc<Run>], is_replaced: impl Fn(&[u8]) -> bool) -> Result<Sample, EngineError> {
    let size = |table: &Arc<Reader>| table.table().metadata.file_size;
    let bytes: u64 = runs.iter().flat_map(|run| &run.tables).map(size).sum();
    let distance = bytes.div_ceil(POINTS).max(1);
    let points_before = |offset: u64| (offset + distance / 2) / distance;
    let points = |start: u64, len: u64| points_before(start + len) - points_before(start);
    let (mut start, mut met, mut alive, mut replaced) = (0, 0, 0, 0);
    for (nth, run) in runs.iter().enumerate() {
        for table in &run.tables {
            for part in (0..table.index.len()).filter(|_| points(start, size(table)) > 0) {
                let part = table.index.peek(part, &table.file, Disk::Wait)?;
                for at in 0..part.len() {
                    let block = part.handle(at);
                    let points = points(start + *block.offset(), block.size().into());
                    met += points;
                    if points > 0 && ends_alive(&part, at, table, &runs[..nth])? {
                        alive += points;
                        replaced += points * u64::from(is_replaced(part.last_keys.get(at)));
                    }
                }
            }
            start += size(table);
        }
    }
    // Points in indexes and filters do not count.
    Ok(Sample {
        alive_bytes: (bytes * alive).checked_div(met).unwrap_or(bytes),
        replaced_bytes: (bytes * replaced).checked_div(met).unwrap_or(0),
    })
}

/// Whether the last item of a block is a value that no newer run shadows.
fn ends_alive(part: &Part, at: usize, table: &Reader, newer: &[Arc<Run>]) -> Result<bool, EngineError> {
    let key = part.last_keys.get(at);
    let hash = hash(key);
    if is_shadowed(key, hash, newer)? {
        return Ok(false);
    }
    if table.table().metadata.tombstone_count == 0 || part.handle(at).size() > DELETE_ENDS_MAX {
        return Ok(true);
    }
    Ok(part
        .peek(at, &table.file, Disk::Wait)?
        .get(key, hash)
        .flatten()
        .is_some())
}

/// Whether one of these runs has a value or a tombstone for the key.
pub(super) fn is_shadowed(key: &[u8], hash: u64, newer: &[Arc<Run>]) -> Result<bool, EngineError> {
    for table in newer.iter().filter_map(|run| run.table_of(key)) {
        if table.get(key, hash, Disk::Wait, |_| ())?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

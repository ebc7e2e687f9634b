//! Estimates the live bytes that the tables hold in a key range, by reading a few hundred of its blocks.
//!
//! The indexes list all blocks of the range. They are read in a pseudo-random order that favors large ones, and each row
//! is checked against the newer runs and the memtables. Reading stops once enough live data was seen, so the error is the
//! same few percent for megabytes and for gigabytes, and a small range is read whole. This is priority sampling
//! (Duffield, Lund and Thorup, "Priority sampling for estimation of arbitrary subset sums", 2007).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_random::mix;

use super::blocks::{Blocks, Cached as _};
use super::file::Disk;
use super::reader::Reader;
use super::rows::{Rows, hash};
use super::run::Run;
use super::sample::is_shadowed;
use crate::engine::lsm::large_values::{LARGE_BYTES, around_own, own_ranges, owner_of};
use crate::engine::size_sample::BYTES_PER_ROW;
use crate::engine::{EngineError, SizeSample};

/// Reading stops after this many blocks' worth of live rows. The standard error is then at most 5 %.
const LIVE_BLOCKS: f64 = 400.0;
/// The most blocks that are read, if nearly all are dead.
const BLOCKS_MAX: usize = 8192;
/// The most memory that the blocks to be read take meanwhile. Each has two keys, so only long keys reach it.
const CANDIDATE_BYTES_MAX: usize = 8 << 20;
/// With fewer live blocks than this among those, the standard error exceeds 10 %.
const ROUGH_BELOW: f64 = 100.0;
/// A range of at most this many blocks gets a point for each row, so that even a tiny one can be divided.
const DETAILED_BLOCKS_MAX: usize = 64;
/// The size at which the tree ends a block. One that is smaller on disk is usually compressed.
const BLOCK_BYTES: u64 = 4096;
/// Passing this many blocks in an index is as much work as reading a row.
const INDEX_ENTRIES_PER_ROW: u64 = 32;

/// A part of the tables that holds rows of the range.
#[derive(Clone, Copy)]
struct Section<'a> {
    start: &'a [u8],
    end: &'a [u8],
    /// Whether it has the separated values of the range's keys.
    is_separated: bool,
}

impl Section<'_> {
    fn ends_before(&self, key: &[u8]) -> bool {
        !self.end.is_empty() && self.end <= key
    }
}

/// A block that may be read.
struct Candidate<'a> {
    section: Section<'a>,
    table: &'a Reader,
    /// The runs that may shadow its rows.
    newer: &'a [Arc<Run>],
    block: Arc<Blocks<Rows>>,
    /// A guess at its uncompressed size.
    weight: u64,
}

/// The blocks with the highest priorities. A priority is the weight divided by a random number from 0 to 1.
#[derive(Default)]
struct Candidates<'a> {
    /// By priority, and by a serial number that makes the key unique.
    by_priority: BTreeMap<(u64, u64), Candidate<'a>>,
    /// The memory that they take.
    bytes: usize,
    /// The highest priority among the blocks that were left out.
    threshold: u64,
    /// The number and the weight of all blocks.
    count: u64,
    weight: u64,
}

/// Samples `[start, end)` of these runs, newest first. `is_replaced` says whether a memtable has changed a key.
pub(super) fn sample(
    runs: &[Arc<Run>],
    (start, end): (&[u8], &[u8]),
    is_replaced: impl Fn(&[u8]) -> bool,
) -> Result<SizeSample, EngineError> {
    let [values, _notes, parts] = own_ranges(start, end);
    let ordinary = around_own(start, end).into_iter().flatten();
    let separated = [&values, &parts].map(|(start, end)| ((&start[..], &end[..]), true));
    let sections = (ordinary.map(|range| (range, false))).chain(separated);
    let mut candidates = Candidates::default();
    for ((start, end), is_separated) in sections {
        let section = Section {
            start,
            end,
            is_separated,
        };
        for (nth, run) in runs.iter().enumerate() {
            for table in &run.tables {
                if start <= table.last_key() && !section.ends_before(table.first_key()) {
                    candidates.add_table(section, table, &runs[..nth])?;
                }
            }
        }
    }
    candidates.read(&is_replaced)
}

impl<'a> Candidates<'a> {
    fn add_table(
        &mut self,
        section: Section<'a>,
        table: &'a Reader,
        newer: &'a [Arc<Run>],
    ) -> Result<(), EngineError> {
        let least = if section.is_separated {
            LARGE_BYTES as u64
        } else {
            BLOCK_BYTES
        };
        let first = table.index.last_keys.seek(section.start);
        for part in first.unwrap_or(usize::MAX)..table.index.len() {
            let part = table.index.peek(part, &table.file, Disk::Wait)?;
            for at in part.last_keys.seek(section.start).unwrap_or(usize::MAX)..part.len() {
                let is_last = section.ends_before(part.last_keys.get(at));
                // A separated value ends its block, so this one has none of the range.
                if is_last && section.is_separated {
                    return Ok(());
                }
                let handle = part.handle(at);
                let weight = u64::from(handle.size()).max(least);
                let random = mix(mix(0, table.table().id()), *handle.offset()) >> 32;
                let priority = (weight << 32) / (random + 1);
                self.count += 1;
                self.weight += weight;
                if priority > self.threshold {
                    let candidate = Candidate {
                        section,
                        table,
                        newer,
                        block: part.only(at),
                        weight,
                    };
                    self.insert(priority, candidate);
                }
                if is_last {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    fn insert(&mut self, priority: u64, candidate: Candidate<'a>) {
        self.bytes += candidate.block.bytes();
        self.by_priority.insert((priority, self.count), candidate);
        while (self.by_priority.len() > BLOCKS_MAX || self.bytes > CANDIDATE_BYTES_MAX)
            && let Some(((lowest, _), left_out)) = self.by_priority.pop_first()
        {
            self.bytes -= left_out.block.bytes();
            self.threshold = lowest;
        }
    }

    fn read(mut self, is_replaced: &dyn Fn(&[u8]) -> bool) -> Result<SizeSample, EngineError> {
        let mut sample = SizeSample {
            rows_read: self.count / INDEX_ENTRIES_PER_ROW,
            ..SizeSample::default()
        };
        let is_detailed = self.by_priority.len() <= DETAILED_BLOCKS_MAX;
        // The weight of each block that was read, and the number of its points.
        let (mut blocks, mut live_blocks) = (Vec::new(), 0.0);
        while let Some(((priority, _), candidate)) = self.by_priority.pop_last() {
            if live_blocks >= LIVE_BLOCKS {
                self.threshold = priority;
                break;
            }
            let (first, mut bytes, mut live_bytes) = (sample.points.len(), 0, 0);
            candidate.for_each_row(|row, row_bytes, is_value| {
                bytes += row_bytes;
                sample.rows_read += 1;
                if is_value && !is_replaced(&owner_of(row)) && !is_shadowed(row, hash(row), candidate.newer)?
                {
                    live_bytes += row_bytes;
                    match sample.points[first..].first_mut() {
                        Some((_, sum)) if !is_detailed => *sum += row_bytes,
                        _ => (sample.points).push((Bytes::copy_from_slice(&owner_of(row)), row_bytes)),
                    }
                }
                Ok(())
            })?;
            sample.rows_read += bytes.min(LARGE_BYTES as u64) / BYTES_PER_ROW;
            live_blocks += live_bytes as f64 / bytes.max(1) as f64;
            blocks.push((candidate.weight, sample.points.len() - first));
        }
        // A block was read with a probability of its weight divided by the threshold, or for certain. The same
        // estimate for the total weight, which is known, shows how lucky the sample was.
        let estimated: u64 = blocks.iter().map(|(weight, _)| self.threshold.max(*weight)).sum();
        let correction = self.weight as f64 / estimated.max(1) as f64;
        let mut points = sample.points.iter_mut();
        for (weight, count) in blocks {
            let factor = self.threshold.max(weight) as f64 / weight as f64 * correction;
            for (_, bytes) in points.by_ref().take(count) {
                *bytes = (*bytes as f64 * factor).round() as u64;
            }
        }
        sample.is_rough = self.threshold > 0 && live_blocks < ROUGH_BELOW;
        Ok(sample)
    }
}

impl Candidate<'_> {
    /// Passes the key and size of each row in the section to `take`, and whether it is a value and not a tombstone.
    fn for_each_row(
        &self,
        mut take: impl FnMut(&[u8], u64, bool) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        if self.section.is_separated {
            // The block is one large value after some tombstones, or only tombstones. Its header tells which.
            let bytes = self.table.file.uncompressed_bytes(self.block.handle(0))?;
            return take(self.block.last_keys.get(0), bytes, bytes >= LARGE_BYTES as u64);
        }
        let rows = self.block.peek(0, &self.table.file, Disk::Wait)?;
        (rows.seek(self.section.start)..rows.len())
            .map(|at| rows.row(at))
            .take_while(|(key, _)| !self.section.ends_before(key))
            .try_for_each(|(key, value)| {
                let bytes = key.len() + value.map_or(0, <[u8]>::len);
                take(key, bytes as u64, value.is_some())
            })
    }
}

//! The compaction thread. It merges tables, so that reads check few of them and deleted data frees its space.
//!
//! There are three triggers, besides an operator's request:
//!
//! - Size: ordinary leveled compaction.
//! - Dead data: leveled compaction leaves deleted data in place if writes stop, or if a few small tombstones hide much.
//!   So the thread also compacts when a range was dropped, when the store is idle or short of space, or when half of
//!   the data is dead, provided that this frees enough. Samples tell how much is dead, in bytes.
//! - Scan cost: scans pay for every tombstone that is not in a cached [tombstone range](super::tombstone_ranges). Once
//!   they have lost about as much time as a full compaction takes, everything is compacted.
//!
//! A compaction checks for free disk space before it starts. It is aborted, and retried later, if others need the space
//! meanwhile.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use super::large_values::owner_of;
use super::layers::{Shared, TICK};
use super::memtable::{Hash, NEWEST};
use super::tree::{Level, Sample, Step};
use crate::engine::{BatchSeq, EngineError};

/// The store is idle after this many consecutive ticks without a write.
const IDLE_AFTER: u32 = 3;
/// Ticks until a compaction that found no disk space is retried.
const AGAIN_AFTER: u32 = 5;
/// The number of level 0 runs that triggers a compaction, and the number at which they take priority over all other
/// work.
const RUNS: u8 = 4;
const RUNS_WAITING: usize = 8;
/// The usual upper limit on what a leveled compaction reads from the levels below level 0, before tables grow.
const COMPACTION_BYTES_MAX: u64 = 128 << 20;
/// Tables grow once a store would have more than this many, because the tree's bookkeeping after each compaction is
/// quadratic in their number.
const TABLES_MAX: u64 = 1024;
/// The first level grows with the tables, and is rewritten by every compaction of level 0. So their growth is limited.
const TABLE_GROWTH_MAX: u64 = 8;
/// Less dead data than this is never worth a compaction.
const RECLAIMED_FROM: u64 = 1 << 20;
/// A compaction is worthwhile if at least one byte in this many seems dead: when the store is short of space, idle, or
/// busy.
const WORTH_SHORT: u64 = 64;
const WORTH_IDLE: u64 = 8;
const WORTH_BUSY: u64 = 2;
/// A busy store takes a sample after this many ticks, even if it has few tombstones.
pub(super) const BUSY_SAMPLE_TICKS: u64 = 10;
/// A sample reads the indexes of all tables. So it is followed by a pause of one tick for this many tables.
const TABLES_PER_SAMPLE_TICK: u64 = 4;
/// If the live data fits into this many tables, it is rewritten by one full compaction, which blocks all others.
const REWRITTEN_TABLES_MAX: u64 = 64;
/// The cost of a compaction, measured in tombstones skipped by a scan: per item, and fixed for its syncs.
const SKIPS_PER_ITEM: u64 = 4;
const SKIPS_PER_COMPACTION: u64 = 200_000;
/// After a start, the filters and indexes of this many tables are preloaded between two compactions.
const PRELOADED_AT_ONCE: usize = 16;

/// By what factor the tables of a store with these levels are larger than the configured size.
fn table_growth(levels: &[Level], table_bytes: u64) -> u64 {
    let tables = TableStats::of(levels).bytes / table_bytes;
    tables.div_ceil(TABLES_MAX).clamp(1, TABLE_GROWTH_MAX)
}

/// [`COMPACTION_BYTES_MAX`] for a store with these levels.
pub(super) fn compaction_bytes_max(levels: &[Level], table_bytes: u64) -> u64 {
    COMPACTION_BYTES_MAX * table_growth(levels, table_bytes)
}

/// Totals over all tables, from which the amount of dead data is estimated.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct TableStats {
    bytes: u64,
    /// Items that are not tombstones.
    values: u64,
    /// Items that may shadow an older one: all above the last level, and the tombstones in it.
    hiding: u64,
    deletes: u64,
}

impl TableStats {
    fn of(levels: &[Level]) -> Self {
        let last = levels.iter().rposition(|level| level.tables > 0);
        let mut stats = Self::default();
        for (nth, level) in levels.iter().enumerate() {
            stats.bytes += level.bytes;
            stats.values += level.items - level.tombstones;
            stats.deletes += level.tombstones;
            // Runs in level 0 may shadow each other.
            let is_last = last == Some(nth) && nth > 0;
            stats.hiding += if is_last { level.tombstones } else { level.items };
        }
        stats
    }

    /// An upper bound on the dead bytes if `hiding` items each shadow one, assuming items of equal size.
    fn dead_bytes(&self, hiding: u64) -> u64 {
        match hiding {
            0 => 0,
            _ if hiding >= self.values => self.bytes,
            _ => (u128::from(self.bytes) * u128::from(hiding) / u128::from(self.values)) as u64,
        }
    }
}

/// The state of the compaction thread.
pub(super) struct Compactor<'a> {
    shared: &'a Shared,
    /// The engine's change count at the last tick, and the ticks since it last moved.
    seen: u64,
    idle_ticks: u32,
    /// Ticks to wait before the next attempt, after running out of disk space.
    pause: u32,
    /// A range was dropped, and its space has not been reclaimed yet.
    has_dropped: bool,
    /// How many of the possibly shadowing items an earlier attempt found to shadow nothing.
    known: u64,
    /// Ticks until the next sample, if the store is busy or the statistics do not call for one.
    sample_pause: u64,
    /// Ticks since the last sample that left nothing to do.
    unsampled_ticks: u64,
    /// The last sample, with the statistics and the engine's change count at that time.
    sampled: ((TableStats, u64), Sample),
    /// The count of tombstones skipped by scans, as of the last compaction that it triggered.
    skipped: u64,
    /// The next compaction of everything waits until this batch is flushed.
    purge_after: Option<BatchSeq>,
    /// Whether an operator has asked for that compaction.
    is_purge_requested: bool,
}

impl<'a> Compactor<'a> {
    pub(super) fn new(shared: &'a Shared) -> Self {
        Self {
            shared,
            seen: 0,
            idle_ticks: 0,
            pause: 0,
            has_dropped: false,
            known: 0,
            sample_pause: 0,
            unsampled_ticks: 0,
            sampled: Default::default(),
            skipped: 0,
            purge_after: None,
            is_purge_requested: false,
        }
    }

    /// Runs until the engine is closed or fails.
    pub(super) fn run(mut self) -> Result<(), EngineError> {
        let mut ticked = Instant::now();
        let mut cold = Some((Arc::clone(&self.shared.layers().tables), 0));
        while self.shared.next_compaction() {
            cold = cold.and_then(|(tables, from)| {
                let to = from + PRELOADED_AT_ONCE;
                self.shared.request_compaction(&mut self.shared.layers());
                (from..to).all(|nth| tables.preload(nth)).then_some((tables, to))
            });
            // Ticks follow the clock, because flushes may wake this thread constantly.
            if ticked.elapsed() >= TICK {
                ticked = Instant::now();
                self.tick();
            }
            let _compacting = self.shared.space.compacting();
            self.has_dropped |= self.shared.clear_tables()?;
            // All three are tried: a compaction that frees space may fit where the others do not.
            if self.pause == 0
                && [self.free_space()?, self.purge_deletes()?, self.compact_by_size()?]
                    .contains(&Step::NoSpace)
            {
                self.pause = AGAIN_AFTER;
            }
            self.shared.delete_files()?;
        }
        Ok(())
    }

    pub(super) fn tick(&mut self) {
        self.pause = self.pause.saturating_sub(1);
        self.sample_pause = self.sample_pause.saturating_sub(1);
        self.unsampled_ticks += 1;
        let written = self.shared.layers().written.changes;
        self.idle_ticks = if written == self.seen {
            self.idle_ticks + 1
        } else {
            0
        };
        self.seen = written;
        (self.shared.options.tidy)();
    }

    fn levels(&self) -> Vec<Level> {
        self.shared.layers().tables.levels.clone()
    }

    /// The size of the tables that compactions now write.
    fn table_bytes(&self) -> u64 {
        let configured = self.shared.options.table_bytes;
        configured * table_growth(&self.levels(), configured)
    }

    /// Runs a single round of leveled compactions, so that dropped ranges and dead data need not wait for a whole series.
    fn compact_by_size(&self) -> Result<Step, EngineError> {
        let levels = self.levels();
        let below = levels[1..].iter().find(|level| level.tables > 0);
        let bytes_max = compaction_bytes_max(&levels, self.shared.options.table_bytes);
        let needed = levels[0].bytes + below.map_or(0, |level| level.bytes.min(bytes_max));
        if levels[0].tables >= RUNS.into() && !self.shared.space.has_for_compaction(needed) {
            return Ok(Step::NoSpace);
        }
        // Level 0 grows whenever any level is behind, because the tree compacts the most overfull one first.
        let threads = self.shared.options.threads;
        let is_behind = levels[0].runs >= RUNS_WAITING
            && self
                .shared
                .space
                .has_for_compaction(needed + threads as u64 * bytes_max);
        let count = if is_behind { threads } else { 1 };
        let step = self.compact(count, RUNS)?;
        if step == Step::Done {
            self.shared.request_compaction(&mut self.shared.layers());
        }
        Ok(step)
    }

    fn compact(&self, count: usize, runs: u8) -> Result<Step, EngineError> {
        // Below level 0, the tree only compacts with a level's first run.
        debug_assert!(self.levels()[1..].iter().all(|level| level.runs <= 1));
        let step = self.shared.tree.compact(count, runs, self.table_bytes())?;
        // One of several may have succeeded. Its tables must be known before the leftovers of the others are removed.
        if step == Step::Done || count > 1 {
            self.shared.publish(None)?;
            self.shared.delete_files()?;
        }
        Ok(step)
    }

    /// Compacts to reclaim dead data, if that is due and frees enough.
    pub(super) fn free_space(&mut self) -> Result<Step, EngineError> {
        let stats = TableStats::of(&self.levels());
        self.known = self.known.min(stats.hiding);
        let (hiding, part) = if self.shared.space.is_short() {
            (stats.hiding - self.known, WORTH_SHORT)
        } else if self.has_dropped || self.idle_ticks >= IDLE_AFTER {
            (stats.hiding - self.known, WORTH_IDLE)
        } else if self.sample_pause > 0 {
            return Ok(Step::Nothing);
        } else {
            // A busy store mostly writes new keys, so count only tombstones.
            (stats.deletes.saturating_sub(self.known), WORTH_BUSY)
        };
        let worth = RECLAIMED_FROM.max(stats.bytes / part);
        // One tombstone may hide 64 MiB. So sample now and then, whatever the statistics say.
        let is_due =
            self.sample_pause == 0 && (part != WORTH_BUSY || self.unsampled_ticks >= BUSY_SAMPLE_TICKS);
        if stats.bytes < worth || stats.dead_bytes(hiding) < worth && !is_due {
            self.has_dropped = false;
            return Ok(Step::Nothing);
        }
        let (sample, table_bytes) = (self.sample(stats)?, self.shared.options.table_bytes);
        let is_worthwhile = sample.alive_bytes + worth <= stats.bytes;
        if !is_worthwhile && self.request_flush_if_it_frees(sample, stats.bytes - worth) {
            // The next sample follows the flush.
            self.sample_pause = 1;
            return Ok(Step::Nothing);
        }
        self.unsampled_ticks = 0;
        let step = match sample.alive_bytes {
            _ if !is_worthwhile => Step::Nothing,
            alive
                if alive <= REWRITTEN_TABLES_MAX * table_bytes
                    && self.shared.space.has_for_compaction(alive) =>
            {
                let step = self.compact_all()?;
                if step == Step::Done {
                    (self.known, self.has_dropped) = (0, false);
                }
                return Ok(step);
            }
            _ => match self.compact_to_last_level()? {
                Some(step) => step,
                None => {
                    // Interrupted. It resumes at the latest when the store is idle or short of space.
                    (self.has_dropped, self.sample_pause) = (false, stats.bytes / table_bytes);
                    return Ok(Step::Done);
                }
            },
        };
        let left = TableStats::of(&self.levels());
        // A stepwise compaction may leave the dead data where it is, and must not be repeated all the time.
        let tables_per_tick = if is_worthwhile { 1 } else { TABLES_PER_SAMPLE_TICK };
        self.sample_pause = left.bytes / table_bytes / tables_per_tick;
        if step != Step::NoSpace {
            self.has_dropped = false;
            // Items that were flushed meanwhile have not been examined.
            self.known = left.hiding.min(stats.hiding);
        }
        Ok(step)
    }

    /// Requests a flush if at most `bytes_max` would be alive after it. A few writes a second never fill a memtable, and
    /// keep the store from being idle, so their tombstones would stay in memory for hours.
    fn request_flush_if_it_frees(&self, sample: Sample, bytes_max: u64) -> bool {
        let mut layers = self.shared.layers();
        let frees = sample.alive_bytes - sample.replaced_bytes + layers.unflushed_bytes() as u64 <= bytes_max;
        if frees {
            self.shared.request_flush(&mut layers);
        }
        frees
    }

    fn compact_all(&self) -> Result<Step, EngineError> {
        let step = self.shared.tree.compact_all(self.table_bytes())?;
        if step == Step::Done {
            self.shared.dead_bytes.store(0, Ordering::Relaxed);
        }
        self.shared.publish(None)?;
        Ok(step)
    }

    /// Compacts all tombstones away, if scans have lost enough time skipping them, or an operator asks for it.
    pub(super) fn purge_deletes(&mut self) -> Result<Step, EngineError> {
        let (shared, stats) = (self.shared, TableStats::of(&self.levels()));
        let cost = SKIPS_PER_COMPACTION + SKIPS_PER_ITEM * (stats.values + stats.deletes);
        let is_requested = std::mem::take(&mut shared.layers().is_full_compaction_requested);
        self.is_purge_requested |= is_requested;
        if is_requested
            || self.purge_after.is_none() && shared.tree.figures().skipped_deletes - self.skipped >= cost
        {
            // The tombstones may still be in memtables. Request a flush but do not wait: the flush may be waiting for
            // this thread.
            self.purge_after = Some(shared.last_batch());
            shared.request_flush(&mut shared.layers());
        }
        if self
            .purge_after
            .take_if(|batch| *batch <= shared.durable_batch())
            .is_none()
        {
            return Ok(Step::Nothing);
        }
        let bytes = TableStats::of(&self.levels()).bytes;
        // The store may be busy, so run a full compaction only if it is small or was asked for.
        let may_block = std::mem::take(&mut self.is_purge_requested) || bytes <= 2 * COMPACTION_BYTES_MAX;
        let step = if bytes > 0 && may_block && shared.space.has_for_compaction(bytes) {
            self.compact_all()?
        } else {
            self.compact_to_last_level()?.unwrap_or(Step::Done)
        };
        self.skipped = shared.tree.figures().skipped_deletes;
        Ok(step)
    }

    /// Estimates the live bytes by sampling. The statistics err both ways when values differ in size, and mistake new
    /// keys for overwrites.
    fn sample(&mut self, stats: TableStats) -> Result<Sample, EngineError> {
        let layers = self.shared.layers();
        let state = (stats, layers.written.changes);
        if self.sampled.0 != state {
            let (tables, memtables) = (
                Arc::clone(&layers.tables),
                Vec::from_iter(layers.memtables().cloned()),
            );
            drop(layers);
            let sample = tables.sample(|row| {
                let key = &*owner_of(row);
                let hash = Hash::of(key);
                memtables
                    .iter()
                    .any(|memtable| memtable.get(hash, key, NEWEST).is_some())
            })?;
            let dead_bytes = tables.bytes().saturating_sub(sample.alive_bytes) + sample.replaced_bytes;
            self.shared.dead_bytes.store(dead_bytes, Ordering::Relaxed);
            self.sampled = (state, sample);
        }
        Ok(self.sampled.1)
    }

    /// Compacts everything into the last level, where tombstones are dropped, in steps that each need little disk
    /// space.
    ///
    /// The tree does not compact a table that overlaps more than fifty tables of the next level, or extends beyond that
    /// level's range. What such a table shadows stays until a leveled compaction reaches it.
    ///
    /// Returns `None` if interrupted, either by a backlog in level 0 or by new deletions that may allow a cheaper way.
    pub(super) fn compact_to_last_level(&self) -> Result<Option<Step>, EngineError> {
        let mut before = TableStats::of(&self.levels());
        loop {
            let levels = self.levels();
            let (runs, deletes) = (levels[0].runs, TableStats::of(&levels).deletes);
            before.deletes = before.deletes.min(deletes);
            if deletes > before.deletes + before.values / WORTH_SHORT || self.shared.clear_tables()? {
                return Ok(None);
            }
            if runs >= RUNS_WAITING && !self.shared.space.is_short() {
                return Ok(None);
            }
            // With a threshold of 0, no level but the last may hold anything.
            let mut step = self.compact(1, 0)?;
            if step == Step::Nothing && runs > 0 {
                // The tree may be stuck on a table that it cannot compact, and then overlooks level 0.
                step = self.compact(1, 1)?;
            }
            match step {
                Step::Done => {}
                Step::Nothing => return Ok(Some(Step::Done)),
                Step::NoSpace => return Ok(Some(Step::NoSpace)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_is_looked_for_where_enough_of_it_may_be_dead() {
        let level = |tables, items, tombstones| Level {
            runs: tables,
            tables,
            bytes: items << 10,
            items,
            tombstones,
        };
        let none = Level::default();
        let stats = TableStats::of(&[level(2, 2_000, 1_000), none, level(9, 200_000, 10)]);
        assert_eq!((stats.hiding, stats.deletes), (2_010, 1_010));
        let part = stats.bytes / stats.dead_bytes(stats.hiding);
        assert_eq!(part, 99);
        assert_eq!(TableStats::of(&[level(1, 5, 0)]).hiding, 5);
        assert_eq!(TableStats::of(&[none, level(1, 5, 0)]).hiding, 0);
        let only_deletes = TableStats::of(&[none, level(1, 5, 5)]);
        assert_eq!(only_deletes.dead_bytes(5), only_deletes.bytes);
        assert_eq!(TableStats::of(&[none]).dead_bytes(0), 0);
    }
}

//! The thread that merges tables, so that reads look at few of them, and so that deleted data frees its space.
//!
//! Merges by size leave deleted data where it is if nothing more is written, or if a few small deletes hide much. So there
//! are merges by what is dead as well. They begin when a range was dropped, when the store is idle or takes no writes, or
//! when half of the data is deleted, and only if they free enough.
//!
//! Deletes also cost the scans that pass over them, where they form no [void](super::voids). Once that has taken about as
//! long as merging everything would, everything is merged.
//!
//! A merge asks for room before it begins, and is given up if others need it meanwhile. Then it is tried again later.

use std::sync::Arc;
use std::time::Instant;

use super::layers::{Shared, TICK};
use super::tree::{Level, Step};
use crate::engine::{BatchSeq, EngineError};

/// Ticks in a row without a change, after which the store is idle.
const IDLE_AFTER: u32 = 3;
/// Ticks until something that found no room is tried again.
const AGAIN_AFTER: u32 = 5;
/// Runs in the first level that are merged, and those from which on nothing else goes before them.
const RUNS: u8 = 4;
const RUNS_WAITING: usize = 8;
/// What merges by size take from the levels below the first, at most as a rule.
pub(super) const MERGED_MAX: u64 = 128 << 20;
/// Less than this may stay.
const RECLAIMED_FROM: u64 = 1 << 20;
/// Of all bytes at least one in so many must seem dead: on a store that is short of space, idle, or busy.
const WORTH_SHORT: u64 = 64;
const WORTH_IDLE: u64 = 8;
const WORTH_BUSY: u64 = 2;
/// If what lives fits into so many tables, everything is written anew at once. Nothing else is merged meanwhile.
const REWRITTEN_TABLES_MAX: u64 = 64;
/// Merging an item takes about as long as passing over so many deletes, and the syncs of a merge as long as so many.
const SKIPS_PER_ITEM: u64 = 4;
const SKIPS_PER_MERGE: u64 = 200_000;
/// Tables whose filters and indexes are read between two merges, after a start.
const PRELOADED_AT_ONCE: usize = 16;

/// How much of the tables may be hidden by newer changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Census {
    bytes: u64,
    /// Items that are no deletes.
    values: u64,
    /// Items that may hide an older one: those above the last level, and deletes in it.
    hiding: u64,
    deletes: u64,
}

impl Census {
    fn of(levels: &[Level]) -> Self {
        let last = levels.iter().rposition(|level| level.tables > 0);
        let mut census = Self::default();
        for (nth, level) in levels.iter().enumerate() {
            census.bytes += level.bytes;
            census.values += level.items - level.tombstones;
            census.deletes += level.tombstones;
            // Runs of the first level may hide each other.
            let is_last = last == Some(nth) && nth > 0;
            census.hiding += if is_last { level.tombstones } else { level.items };
        }
        census
    }

    /// At most so many bytes are dead if so many items hide one, and all are about as large as each other.
    fn dead_bytes(&self, hiding: u64) -> u64 {
        match hiding {
            0 => 0,
            _ if hiding >= self.values => self.bytes,
            _ => (u128::from(self.bytes) * u128::from(hiding) / u128::from(self.values)) as u64,
        }
    }
}

/// What the thread remembers.
pub(super) struct Compactor<'a> {
    shared: &'a Shared,
    /// Changes up to the last tick, and ticks since there were any.
    seen: u64,
    idle_ticks: u32,
    /// Ticks until the next attempt.
    pause: u32,
    /// A range was dropped, and its space is still to be freed.
    has_dropped: bool,
    /// Items that an attempt has left: they hide nothing.
    known: u64,
    /// Ticks until a sample is taken again, if the store is busy or the census does not ask for one. It reads the indexes
    /// of the tables, so the larger they are, the more.
    sample_pause: u64,
    /// The tables when their live bytes were last estimated, and what came of it.
    sampled: (Census, u64),
    /// Deletes that scans had passed over by the last merge for their sake.
    skipped: u64,
    /// The next such merge waits until this batch is in the tables.
    purge_after: Option<BatchSeq>,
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
            sampled: Default::default(),
            skipped: 0,
            purge_after: None,
        }
    }

    /// Until the engine is closed, or an error.
    pub(super) fn run(mut self) -> Result<(), EngineError> {
        let mut ticked = Instant::now();
        let mut cold = Some((Arc::clone(&self.shared.layers().tables), 0));
        while self.shared.next_merge() {
            cold = cold.and_then(|(tables, from)| {
                let to = from + PRELOADED_AT_ONCE;
                self.shared.ask_to_merge(&mut self.shared.layers());
                (from..to).all(|nth| tables.preload(nth)).then_some((tables, to))
            });
            // By the clock, since flushes may wake this thread all the time.
            if ticked.elapsed() >= TICK {
                ticked = Instant::now();
                self.tick();
            }
            let _merging = self.shared.room.merging();
            self.has_dropped |= self.shared.clear_tables()?;
            // What frees space may find room where the others do not.
            if self.pause == 0
                && [self.free_space()?, self.purge_deletes()?, self.merge_by_size()?].contains(&Step::NoRoom)
            {
                self.pause = AGAIN_AFTER;
            }
            self.shared.delete_files()?;
        }
        Ok(())
    }

    fn tick(&mut self) {
        self.pause = self.pause.saturating_sub(1);
        self.sample_pause = self.sample_pause.saturating_sub(1);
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

    /// One merge, so that dropped ranges and deleted data need not wait for all of them.
    fn merge_by_size(&self) -> Result<Step, EngineError> {
        let levels = self.levels();
        let below = levels[1..].iter().find(|level| level.tables > 0);
        let needed = levels[0].bytes + below.map_or(0, |level| level.bytes.min(MERGED_MAX));
        if levels[0].tables >= RUNS.into() && !self.shared.room.has_for_merge(needed) {
            return Ok(Step::NoRoom);
        }
        let step = self.merge(RUNS, self.shared.options.table_bytes)?;
        if step == Step::Done {
            self.shared.ask_to_merge(&mut self.shared.layers());
        }
        Ok(step)
    }

    fn merge(&self, runs: u8, table_bytes: u64) -> Result<Step, EngineError> {
        // Below the first level the tree merges only with a level's first run.
        debug_assert!(self.levels()[1..].iter().all(|level| level.runs <= 1));
        let step = self.shared.tree.merge(runs, table_bytes)?;
        if step == Step::Done {
            self.shared.publish(None)?;
            self.shared.delete_files()?;
        }
        Ok(step)
    }

    /// Frees what is dead, if that is due and worthwhile.
    pub(super) fn free_space(&mut self) -> Result<Step, EngineError> {
        let census = Census::of(&self.levels());
        self.known = self.known.min(census.hiding);
        let (hiding, part) = if self.shared.room.is_short() {
            (census.hiding - self.known, WORTH_SHORT)
        } else if self.has_dropped || self.idle_ticks >= IDLE_AFTER {
            (census.hiding - self.known, WORTH_IDLE)
        } else if self.sample_pause > 0 {
            return Ok(Step::Nothing);
        } else {
            // What is written now is mostly new.
            (census.deletes.saturating_sub(self.known), WORTH_BUSY)
        };
        let worth = RECLAIMED_FROM.max(census.bytes / part);
        // One delete may hide 64 MiB. So unless the store is busy, the sample decides now and then, whatever the census says.
        let is_due = part != WORTH_BUSY && self.sample_pause == 0;
        if census.bytes < worth || census.dead_bytes(hiding) < worth && !is_due {
            self.has_dropped = false;
            return Ok(Step::Nothing);
        }
        let table_bytes = self.shared.options.table_bytes;
        let step = match self.alive_bytes(census)? {
            alive if alive + worth > census.bytes => Step::Nothing,
            alive if alive <= REWRITTEN_TABLES_MAX * table_bytes && self.shared.room.has_for_merge(alive) => {
                let step = self.shared.tree.merge_all(table_bytes)?;
                self.shared.publish(None)?;
                if step == Step::Done {
                    (self.known, self.has_dropped) = (0, false);
                }
                return Ok(step);
            }
            _ => match self.bring_down()? {
                Some(step) => step,
                None => {
                    // It goes on when the store is idle or short of space, at the latest.
                    (self.has_dropped, self.sample_pause) = (false, census.bytes / table_bytes);
                    return Ok(Step::Done);
                }
            },
        };
        let left = Census::of(&self.levels());
        self.sample_pause = left.bytes / table_bytes;
        if step != Step::NoRoom {
            self.has_dropped = false;
            // What has come meanwhile is yet to be looked at.
            self.known = left.hiding.min(census.hiding);
        }
        Ok(step)
    }

    /// Merges deletes away, if scans have lost enough time over them.
    pub(super) fn purge_deletes(&mut self) -> Result<Step, EngineError> {
        let (shared, census) = (self.shared, Census::of(&self.levels()));
        let cost = SKIPS_PER_MERGE + SKIPS_PER_ITEM * (census.values + census.deletes);
        if self.purge_after.is_none() && shared.tree.figures().skipped_deletes - self.skipped >= cost {
            // They may be in memory. This thread must not wait for a flush, which may be waiting for it.
            self.purge_after = Some(shared.last_batch());
            shared.ask_to_flush(&mut shared.layers());
        }
        if self
            .purge_after
            .take_if(|batch| *batch <= shared.durable_batch())
            .is_none()
        {
            return Ok(Step::Nothing);
        }
        let (bytes, table_bytes) = (Census::of(&self.levels()).bytes, shared.options.table_bytes);
        // The store may be busy, so nothing long is done at once.
        let step = if (1..=2 * MERGED_MAX).contains(&bytes) && shared.room.has_for_merge(bytes) {
            let step = shared.tree.merge_all(table_bytes)?;
            shared.publish(None)?;
            step
        } else {
            self.bring_down()?.unwrap_or(Step::Done)
        };
        self.skipped = shared.tree.figures().skipped_deletes;
        Ok(step)
    }

    /// The bytes that live, by a sample. The census errs both ways where values differ in size, and takes new keys for
    /// newer values of old ones.
    fn alive_bytes(&mut self, census: Census) -> Result<u64, EngineError> {
        if self.sampled.0 != census {
            let tables = Arc::clone(&self.shared.layers().tables);
            self.sampled = (census, tables.alive_bytes()?);
        }
        Ok(self.sampled.1)
    }

    /// Brings everything into the last level, where deletes end, in steps that take little room each. The tree merges no
    /// table that lies over more than fifty of the next level, or reaches out of it: what such a one hides stays until
    /// merges by size come by. None if it was interrupted: by runs that wait, or by deletes after which there may be a
    /// shorter way.
    pub(super) fn bring_down(&self) -> Result<Option<Step>, EngineError> {
        let mut before = Census::of(&self.levels());
        let table_bytes = self.shared.options.table_bytes;
        loop {
            let levels = self.levels();
            let (runs, deletes) = (levels[0].runs, Census::of(&levels).deletes);
            before.deletes = before.deletes.min(deletes);
            if deletes > before.deletes + before.values / WORTH_SHORT || self.shared.clear_tables()? {
                return Ok(None);
            }
            if runs >= RUNS_WAITING && !self.shared.room.is_short() {
                return Ok(None);
            }
            // With a threshold of 0, no level but the last may hold anything.
            let mut step = self.merge(0, table_bytes)?;
            if step == Step::Nothing && runs > 0 {
                // What cannot be merged hides the first level from the tree.
                step = self.merge(1, table_bytes)?;
            }
            match step {
                Step::Done => {}
                Step::Nothing => return Ok(Some(Step::Done)),
                Step::NoRoom => return Ok(Some(Step::NoRoom)),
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
        let census = Census::of(&[level(2, 2_000, 1_000), none, level(9, 200_000, 10)]);
        assert_eq!((census.hiding, census.deletes), (2_010, 1_010));
        let part = census.bytes / census.dead_bytes(census.hiding);
        assert_eq!(part, 99);
        assert_eq!(Census::of(&[level(1, 5, 0)]).hiding, 5);
        assert_eq!(Census::of(&[none, level(1, 5, 0)]).hiding, 0);
        let only_deletes = Census::of(&[none, level(1, 5, 5)]);
        assert_eq!(only_deletes.dead_bytes(5), only_deletes.bytes);
        assert_eq!(Census::of(&[none]).dead_bytes(0), 0);
    }
}

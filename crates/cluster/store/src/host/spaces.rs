//! Allocates spaces, and garbage collects abandoned ones. A space is the key prefix under which the engine keeps a
//! shard's data; a FLUSH or a snapshot switches the shard to a new one.
//!
//! Abandoned data is deleted in slices, and only once the batch that dropped the last reference is durable. Deletion is
//! not ordered with batches, so it could otherwise survive a crash that undoes that batch.

use std::collections::{BTreeMap, VecDeque};

use quorate_model_common::Space;
use quorate_storage::ShardId;
use quorate_storage::engine::{Engine, EngineError, WriteBatch};

use crate::model::FreshSpaces;
use crate::model::garbage::Garbage;
use crate::pending::search::{Search, Searcher};
use crate::shared::Shared;
use crate::workers::undeleted::Undeleted;

/// Keys removed per tick.
const SLICE: usize = 4096;
/// Ranges that share a tick's slice. Most are small or empty, but the engine finishes them only between two merges, and each of
/// a test suite's FLUSHALLs leaves four for each shard.
const RANGES: usize = 512;
/// Backpressure: a FLUSH is much faster than deleting its data, so its shard then pauses one tick per this many waiting
/// ranges.
const RANGES_PER_PAUSE: usize = 4 * RANGES;
/// Well below the timeout of a request.
const PAUSE_TICKS_MAX: usize = 10;

/// The unused spaces, and the data that is being removed.
#[derive(Debug)]
pub(crate) struct SpaceList {
    fresh: FreshSpaces,
    pub(crate) undeleted: Undeleted,
    ranges: VecDeque<(Space, Vec<u8>, Vec<u8>)>,
    pub(super) scattered: Scattered,
    /// Paused shards, with the remaining ticks in which they apply no commands.
    paused: BTreeMap<ShardId, usize>,
}

/// Garbage that is interleaved with rows of other shards, and must be found by scanning.
#[derive(Debug, Default)]
pub(super) struct Scattered {
    left: VecDeque<Garbage>,
    search: Search<(WriteBatch, Option<Garbage>)>,
    /// The spaces of the scans that have ended since the last tick.
    ended: Vec<Space>,
}

impl Scattered {
    /// The next batch of deletions, if the scan has produced one.
    pub(super) fn next(&mut self, searcher: &mut dyn Searcher) -> Result<Option<WriteBatch>, EngineError> {
        while let Some(first) = self.left.front().cloned()
            && let Some((batch, rest)) = self
                .search
                .run(searcher, move |rows| first.next_removals(rows, SLICE))?
        {
            let scanned = self.left.pop_front().filter(|_| rest.is_none());
            self.ended.extend(scanned.as_ref().map(Garbage::space));
            self.left.extend(rest);
            if !batch.changes.is_empty() {
                return Ok(Some(batch));
            }
        }
        Ok(None)
    }
}

impl SpaceList {
    /// `next` and all spaces above it were never used.
    pub(crate) fn new(next: Shared<u32>, undeleted: Undeleted) -> Self {
        Self {
            fresh: FreshSpaces(next),
            undeleted,
            ranges: VecDeque::new(),
            scattered: Scattered::default(),
            paused: BTreeMap::new(),
        }
    }

    /// Returns a space that this engine has never used.
    pub(crate) fn take(&mut self) -> Space {
        self.fresh.take()
    }

    #[inline]
    pub(crate) fn fresh(&self) -> &FreshSpaces {
        &self.fresh
    }

    /// Removes data, one slice per tick. Nothing durable may refer to it.
    pub(crate) fn drop_data(&mut self, garbage: Vec<Garbage>) {
        for garbage in garbage {
            match garbage {
                Garbage::Keys(space, (start, end)) => self.ranges.push_back((space, start, end)),
                Garbage::Scattered { .. } => self.scattered.left.push_back(garbage),
            }
        }
    }

    /// Pauses a shard that has applied a FLUSH, if much garbage is still waiting.
    #[cold]
    pub(crate) fn flushed(&mut self, shard: ShardId) {
        let ticks = (self.ranges.len() / RANGES_PER_PAUSE).min(PAUSE_TICKS_MAX);
        if ticks > 0 {
            self.paused.insert(shard, ticks);
        }
    }

    #[inline]
    pub(crate) fn pauses(&self, shard: ShardId) -> bool {
        self.paused.contains_key(&shard)
    }

    /// Removes the next slice of the ranges.
    pub(crate) fn tick(&mut self, engine: &mut dyn Engine) -> Result<(), EngineError> {
        self.paused.retain(|_, ticks| {
            *ticks -= 1;
            *ticks > 0
        });
        for space in self.scattered.ended.drain(..) {
            self.undeleted.remove(space);
        }
        let count = self.ranges.len().min(RANGES);
        for at in (0..count).rev() {
            let (space, start, end) = &self.ranges[at];
            if !engine.drop_range(start, end, SLICE / count)? {
                self.undeleted.remove(*space);
                self.ranges.remove(at);
            }
        }
        Ok(())
    }
}

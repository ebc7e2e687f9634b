//! Removes data that nothing refers to: what a flush, a replaced snapshot or an unfinished one has left.
//!
//! It is removed in slices, and only once the batch that dropped the last reference is durable. Removal is not ordered
//! with batches, so it could otherwise survive a crash that undoes the batch.

use std::collections::{BTreeMap, VecDeque};

use quorate_model_common::Space;
use quorate_storage::ShardId;
use quorate_storage::engine::{Engine, EngineError, WriteBatch};

use crate::model::garbage::Garbage;
use crate::pending::search::{Search, Searcher};
use crate::shared::Shared;

/// Keys removed per tick.
const SLICE: usize = 4096;
/// Ranges that share a tick's slice. Most are small or empty, but the engine finishes them only between two merges, and each of
/// a test suite's FLUSHALLs leaves four for each shard.
const RANGES: usize = 512;
/// A flush is much quicker than removing what it leaves. So its shard then pauses a tick for so many ranges that wait.
const RANGES_PER_PAUSE: usize = 4 * RANGES;
/// Well below the timeout of a request.
const PAUSE_TICKS_MAX: usize = 10;

/// The next unused space. Workers and jobs share it.
#[derive(Clone, Debug)]
pub(crate) struct FreshSpaces(Shared<u32>);

impl FreshSpaces {
    /// Returns a space that this engine has never used.
    pub(crate) fn take(&self) -> Space {
        let mut next = self.0.lock();
        *next += 1;
        Space(*next - 1)
    }
}

/// The unused spaces, and the data that is being removed.
#[derive(Debug)]
pub(crate) struct SpaceList {
    fresh: FreshSpaces,
    ranges: VecDeque<(Vec<u8>, Vec<u8>)>,
    pub(super) scattered: Scattered,
    /// Shards that apply no commands for so many ticks.
    paused: BTreeMap<ShardId, usize>,
}

/// Garbage that lies between rows of other shards, and has to be searched for.
#[derive(Debug, Default)]
pub(super) struct Scattered {
    left: VecDeque<Garbage>,
    search: Search<(WriteBatch, Option<Garbage>)>,
}

impl Scattered {
    /// The next removals, if they are known.
    pub(super) fn next(&mut self, searcher: &mut impl Searcher) -> Result<Option<WriteBatch>, EngineError> {
        while let Some(first) = self.left.front().cloned()
            && let Some((batch, rest)) = self
                .search
                .run(searcher, move |rows| first.next_entries(rows, SLICE))?
        {
            self.left.pop_front();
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
    pub(crate) fn new(next: Shared<u32>) -> Self {
        Self {
            fresh: FreshSpaces(next),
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
                Garbage::Keys(_, range) => self.ranges.push_back(range),
                Garbage::Expiry(..) => self.scattered.left.push_back(garbage),
            }
        }
    }

    /// A shard has applied a flush. It pauses if earlier ones have left much.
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
        let count = self.ranges.len().min(RANGES);
        for at in (0..count).rev() {
            let (start, end) = &self.ranges[at];
            if !engine.drop_range(start, end, SLICE / count)? {
                self.ranges.remove(at);
            }
        }
        Ok(())
    }
}

//! Removes data that nothing refers to: what a flush, a replaced snapshot or an unfinished one has left.
//!
//! It is removed in slices, and only once the batch that dropped the last reference is durable. Removal is not ordered
//! with batches, so it could otherwise survive a crash that undoes the batch.

use std::collections::VecDeque;

use quorate_shard::Space;
use quorate_storage::engine::{Engine, EngineError};

use crate::model::garbage::Garbage;
use crate::shared::Shared;

/// Keys removed per tick.
const SLICE: usize = 4096;
/// Ranges that share a tick's slice. Most are small or empty, but the engine finishes them only between two merges, and each of
/// a test suite's FLUSHALLs leaves four for each shard.
const RANGES: usize = 512;

/// The next unused space, and the data that is being removed.
#[derive(Debug)]
pub(crate) struct SpaceList {
    next: Shared<u32>,
    garbage: VecDeque<Garbage>,
}

impl SpaceList {
    /// `next` and all spaces above it were never used.
    pub(crate) fn new(next: Shared<u32>) -> Self {
        Self {
            next,
            garbage: VecDeque::new(),
        }
    }

    /// Returns a space that this engine has never used.
    pub(crate) fn take(&mut self) -> Space {
        let mut next = self.next.lock();
        *next += 1;
        Space(*next - 1)
    }

    /// Removes data, one slice per tick. Nothing durable may refer to it.
    pub(crate) fn drop_data(&mut self, garbage: Vec<Garbage>) {
        self.garbage.extend(garbage);
    }

    /// Removes the next slice.
    pub(crate) fn tick<E: Engine>(&mut self, engine: &mut E) -> Result<(), EngineError> {
        let count = self.garbage.len().min(RANGES);
        for at in (0..count).rev() {
            if !self.garbage[at].remove(engine, SLICE / count)? {
                self.garbage.remove(at);
            }
        }
        Ok(())
    }
}

//! Deletes the rows (key-value pairs of the storage engine) that a flush such as FLUSHALL has left behind in the
//! *mirror*: the local copy of a cluster that `export --follow` builds from the shards' logs. It runs after each
//! *moment*, a consistent snapshot that the mirror hands to the export.
//!
//! A flush only switches a shard to a new, numbered key prefix (its *data space*). No log entry removes the old rows, so
//! the mirror would otherwise grow with every flush.

use std::collections::BTreeSet;

use quorate_model_redis::{Space, expiry_range, index_range, slot_ranges};
use quorate_storage::engine::{EngineError, WriteBatch};
use quorate_store::SLOTS;
use quorate_store::replay::Replay;

/// The most rows that are deleted for one moment, so that a large flush causes no lag.
const ROWS_MAX: usize = 16_384;

#[derive(Default)]
pub(super) struct Flushed {
    /// The data spaces that were in use at the last moment.
    used: BTreeSet<u32>,
    /// The lowest space that was not seen yet. Spaces are given out in ascending order.
    unseen: u32,
    /// The ranges of rows that are left to delete.
    ranges: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Flushed {
    /// Finds the spaces that no shard uses any more, and deletes up to `ROWS_MAX` of their rows.
    pub(super) fn delete_some(&mut self, replay: &mut Replay) -> Result<(), EngineError> {
        let shards = replay.shards().filter(|of| of.span.has_hash_slots());
        let used = BTreeSet::from_iter(shards.map(|of| of.space.0));
        let unseen = used.last().map_or(0, |last| last + 1).max(self.unseen);
        // Spaces that were given out since the last moment count as used, since they may have been filled and flushed
        // meanwhile.
        self.used.extend(self.unseen..unseen);
        for space in self.used.difference(&used).copied().map(Space) {
            self.ranges.extend(slot_ranges(space, 0, SLOTS));
            self.ranges.extend([expiry_range(space), index_range(space)]);
        }
        (self.used, self.unseen) = (used, unseen);

        // A batch, unlike a dropped range, leaves the snapshots of earlier moments as they are.
        let mut changes = Vec::new();
        while changes.len() < ROWS_MAX
            && let Some((start, end)) = self.ranges.pop()
        {
            for pair in replay.engine().scan(&start, &end) {
                let (row, _) = pair?;
                if changes.len() == ROWS_MAX {
                    self.ranges.push((row.to_vec(), end));
                    break;
                }
                changes.push((row, None));
            }
        }
        replay.engine().write(WriteBatch { changes }).map(drop)
    }
}

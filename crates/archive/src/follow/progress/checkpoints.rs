//! The archiver's bookkeeping for a *checkpoint*: a *base* (snapshot) of every shard, from which a restore can begin.
//! A *piece* is one stored object of the archive, a *cursor* is the last archived entry of a shard, and a *break* is a gap
//! in a shard's entries, after which a new checkpoint is needed.

use bytes::Bytes;
use quorate_proto::{ArchiveCursor, ArchiveRecord, Base, NextCheckpoint};
use quorate_storage::ShardId;

use super::{Progress, last_rows, recoveries};

impl Progress {
    /// Whether no further time can be restored without a checkpoint, and none is under way.
    pub fn needs_checkpoint(&self) -> bool {
        self.state.since_ms.is_none() && self.state.checkpoint.is_none()
    }

    /// Begins a checkpoint with the next piece, whose number is `first`. Returns false if one is under way.
    pub fn begin_checkpoint(&mut self, first: u64) -> bool {
        if self.state.checkpoint.is_some() {
            return false;
        }
        self.state.checkpoint = Some(NextCheckpoint { first, from_ms: None });
        self.reading = None;
        for cursor in self.state.cursors.values_mut() {
            cursor.has_base = false;
        }
        true
    }

    /// The first piece and the first time of a checkpoint that the records make whole. They must be appended, and the
    /// checkpoint recorded and ended, before anything else is read.
    pub fn whole_checkpoint(&self) -> Option<(u64, u64)> {
        let checkpoint = self.state.checkpoint?;
        Some((checkpoint.first, checkpoint.from_ms?))
    }

    /// Takes note that the catalog has the whole checkpoint.
    pub fn end_checkpoint(&mut self) {
        self.state.checkpoint = None;
    }

    /// Whether the checkpoint that is under way needs a base of this shard. While the archive has no break, a shard
    /// must be followed from its beginning first, or the older checkpoint would have a gap.
    pub fn lacks_base(&self, shard: ShardId) -> bool {
        let cursor = self.state.cursors.get(&shard);
        self.state.checkpoint.is_some()
            && cursor.map_or(self.state.since_ms.is_none(), |cursor| !cursor.has_base)
    }

    /// Whether this shard's base is begun, and still of use.
    pub fn is_reading_base(&self, shard: ShardId) -> bool {
        self.reading == Some(shard)
    }

    /// Begins a base. One that is not ended is abandoned.
    pub fn begin_base(&mut self, base: Base) {
        let (shard, recoveries) = (base.shard, recoveries(base.epoch));
        if self
            .state
            .cursors
            .get(&shard)
            .is_some_and(|cursor| cursor.recoveries != recoveries)
        {
            self.break_off(shard, "it was recovered from a lost majority");
        }
        // A cursor stays where it is: the older checkpoint needs the entries up to this base too.
        self.state.cursors.entry(shard).or_insert(ArchiveCursor {
            index: base.meta.index,
            term: base.meta.term,
            recoveries,
            has_base: false,
        });
        self.reading = Some(shard);
        self.push(&ArchiveRecord::Base(Box::new(base)));
    }

    /// Takes a page of the base that is being read.
    pub fn take_rows(&mut self, pairs: Bytes) {
        let shard = self.reading.expect("rows follow their base");
        let is_last = false;
        self.push(&ArchiveRecord::Rows {
            shard,
            pairs,
            is_last,
        });
    }

    /// Ends the base that is being read.
    pub fn end_base(&mut self) {
        let shard = self.reading.take().expect("a base ends after it has begun");
        self.push(&last_rows(shard));
        self.state
            .cursors
            .entry(shard)
            .and_modify(|cursor| cursor.has_base = true);
    }
}

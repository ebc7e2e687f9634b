//! Remembers which keys have a write under way, so that a read can wait for the writes that arrived before it (R8).
//!
//! Linearizability allows a read to return the old value while a write to its key is not yet committed. Redis never does
//! that, because it runs commands in the order of their arrival, and libraries rely on it: Spring's cache sends a DEL on
//! one connection without waiting for the reply, and then reads the key on another.
//!
//! That order is a courtesy, so a read stops waiting if the write stalls (see the store's `replica::reads`). But `unapplied_writes`
//! relies on this table never missing a key that was added. The rules are listed in `docs/internals/rules.md`.

use std::hash::BuildHasher;

use bytes::Bytes;
use quorate_model_redis::keys_of_query;
use quorate_proto::{Op, Query};
use rustc_hash::{FxBuildHasher, FxHashMap};

/// For each key, the position of its last write in a sequence of writes: the Raft log, or the sequencer's queue.
///
/// Methods take `passed`, the position up to which writes have left that sequence.
#[derive(Debug, Default)]
pub(crate) struct WrittenKeys {
    /// By the hash of the key. A collision only makes a read wait needlessly.
    positions: FxHashMap<u64, u64>,
    last: u64,
}

impl WrittenKeys {
    #[inline(always)]
    pub(crate) fn add(&mut self, key: &[u8], position: u64, passed: u64) {
        if self.positions.len() == self.positions.capacity() {
            self.make_room(passed);
        }
        self.positions.insert(FxBuildHasher.hash_one(key), position);
        self.last = position;
    }

    pub(crate) fn add_write(&mut self, op: &Op, position: u64, passed: u64) {
        // These name keys, but change nothing that a read can see.
        if !matches!(op, Op::Convert { .. } | Op::Sweep { .. } | Op::Settle { .. }) {
            op.keys().for_each(|key| self.add(key, position, passed));
        }
    }

    /// Drops the writes that have passed. At least half of the table is then free, so this is rare.
    #[cold]
    fn make_room(&mut self, passed: u64) {
        let current = Vec::from_iter(self.positions.drain().filter(|(_, position)| *position > passed));
        let capacity = 2 * current.len() + 64;
        // A table that a burst has made large would miss the processor's cache at every write.
        self.positions.shrink_to(4 * capacity);
        self.positions.reserve(capacity);
        self.positions.extend(current);
    }

    /// The position of the last write to a key of the read, unless it has passed.
    #[inline]
    pub(crate) fn last_write(&self, query: &Query, passed: u64) -> Option<u64> {
        if self.last <= passed {
            return None;
        }
        self.look_up(query).filter(|position| *position > passed)
    }

    fn look_up(&self, query: &Query) -> Option<u64> {
        // A blocked client is woken by the write.
        if matches!(query, Query::Wait(_)) {
            return None;
        }
        let position_of = |key: &Bytes| self.positions.get(&FxBuildHasher.hash_one(&key[..])).copied();
        keys_of_query(query).iter().filter_map(position_of).max()
    }

    pub(crate) fn free_buffers(&mut self, passed: u64) {
        if self.last <= passed {
            *self = Self::default();
        }
    }
}

//! The methods of [`Keys`] that matter only at the coordinator of cross-shard transactions, where each shard has its
//! own time and all of database 0 is accessible. The *coordinator* runs commands on copies of the shards' rows
//! (key-value pairs of the storage engine). `self.clock` is `None` at a shard.
//!
//! Codes such as T6 name rules in `docs/internals/rules.md`.

use std::ops::Range;

use bytes::Bytes;
use quorate_request::SLOTS;
use quorate_storage::engine::EngineError;

use super::{Keys, Time};
use crate::layout::{
    CATALOG, EntryTime, FETCHED, FLUSHED, Location, ReadTime, Space, prefix_of, slot_of, tags,
};

impl Keys<'_, '_> {
    /// At the coordinator, switches to the time of this key's shard.
    #[inline]
    pub(crate) fn use_clock_of(&mut self, key: &[u8]) {
        if let Some(time) = self.clock.and_then(|clock| clock.of(slot_in(self.location, key))) {
            self.time = Time::Entry(time);
        }
    }

    /// The times that decide whether a key of any database has expired.
    pub(crate) fn read_time_of(&self, location: Location, key: &[u8]) -> ReadTime {
        let time = self.clock.and_then(|clock| clock.of(slot_in(location, key)));
        time.map_or(self.read_time(), EntryTime::read)
    }

    /// The slots of the selected database, split into ranges with the same time. All its shards must be
    /// locked.
    pub(crate) fn read_times(&self) -> Vec<(Range<u16>, ReadTime)> {
        let mut parts: Vec<(Range<u16>, ReadTime)> = Vec::new();
        if let (Some(clock), Location::Sharded(_)) = (self.clock, self.location) {
            for (start, shard) in clock.clocks.shards.range(..SLOTS) {
                let time = shard.time().read();
                match parts.last_mut() {
                    Some((slots, before)) if *before == time => slots.end = shard.end,
                    _ => parts.push((*start..shard.end, time)),
                }
            }
        }
        if parts.is_empty() {
            parts.push((0..SLOTS, self.read_time_of(self.location, &[])));
        }
        parts
    }

    /// At the coordinator, locks all shards of database 0, and returns their slots. It asks for that by reading a row that is
    /// never stored.
    pub(crate) fn lock_all_shards(&self) -> Result<Vec<Range<u16>>, EngineError> {
        self.txn.get(&[CATALOG])?;
        let shards = self
            .clock
            .into_iter()
            .flat_map(|clock| clock.clocks.shards.range(..SLOTS));
        Ok(shards.map(|(start, shard)| *start..shard.end).collect())
    }

    /// What TIME replies. At the coordinator that is the latest time of the shards that the transaction uses (T6).
    pub(crate) fn transaction_ms(&self) -> u64 {
        self.clock
            .map_or(self.now_ms(), |clock| clock.time_reply(self.now_ms()))
    }

    /// The current space (row prefix) of database 0 at the coordinator. The fetched rows are in `FETCHED`, and each
    /// flush switches to the next, empty space.
    pub(crate) fn sharded_space(&self) -> Result<Space, EngineError> {
        assert!(self.spans_shards, "a shard has only a part of database 0");
        Ok(flushed_to(self.txn.get(&prefix_of(FLUSHED, FETCHED))?.as_ref()))
    }

    /// Empties database 0 at the coordinator. This writes one row, so it is rolled back like any other write.
    pub(crate) fn flush_sharded(&mut self) -> Result<(), EngineError> {
        let next = self.sharded_space()?.0 + 1;
        self.txn
            .put(prefix_of(FLUSHED, FETCHED), next.to_be_bytes().to_vec());
        self.enter(self.database)
    }
}

fn slot_in(location: Location, key: &[u8]) -> u16 {
    match location {
        Location::Sharded(_) => slot_of(key),
        Location::Unsharded(..) => tags::slot(location.tag()),
    }
}

/// The space that a row of kind [`FLUSHED`] names.
pub(crate) fn flushed_to(value: Option<&Bytes>) -> Space {
    let number = value.and_then(|value| value.first_chunk());
    number.map_or(FETCHED, |number| Space(u32::from_be_bytes(*number)))
}

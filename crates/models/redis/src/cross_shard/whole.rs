//! What commands can do only where all shards are in view.

use bytes::Bytes;
use quorate_storage::engine::{EngineError, Pair};

use super::rows::{FETCHED, FLUSHED};
use crate::collections::{Collection as _, FIELD_DEADLINE_MS_MAX, Hash, generation_places};
use crate::home::Home;
use crate::keys::Keys;
use crate::layout::{Space, prefix_of, slot_of};
use crate::txn::Order;
use crate::value::{Clock, Stored};

/// The space that a row of kind [`FLUSHED`] names.
pub(super) fn flushed_to(value: Option<&Bytes>) -> Space {
    let number = value.and_then(|value| value.first_chunk());
    number.map_or(FETCHED, |number| Space(u32::from_be_bytes(*number)))
}

impl Keys<'_, '_> {
    /// The space of database 0.
    pub(crate) fn spread_space(&self) -> Result<Space, EngineError> {
        assert!(self.spans_shards, "a shard has only a part of database 0");
        Ok(flushed_to(self.txn.get(&prefix_of(FLUSHED, FETCHED))?.as_ref()))
    }

    /// Empties database 0. That is one row, so it is undone like any other write.
    pub(crate) fn flush_spread(&mut self) -> Result<(), EngineError> {
        let next = self.spread_space()?.0 + 1;
        self.txn
            .put(prefix_of(FLUSHED, FETCHED), next.to_be_bytes().to_vec());
        self.enter(self.database)
    }

    /// Copies the elements of a key of any database, and returns the value with which the key `to` of this one has them.
    /// If the two shards' clocks differ, the key and its fields keep the time that they have left, not their deadlines (T7).
    pub(crate) fn copy_elements(
        &mut self,
        (home, from): (Home, &[u8]),
        to: &[u8],
        stored: &Stored,
    ) -> Result<Stored, EngineError> {
        let (mut copy, slot) = (stored.clone(), slot_of(to));
        let (before, after) = (self.read_time_of(home, from), self.read_time_of(self.home, to));
        let ahead_ms = after.wall_ms.wrapping_sub(before.wall_ms).cast_signed();
        let key_ahead_ms = match stored.clock {
            Clock::Wall => ahead_ms,
            Clock::Shard => after.shard_ms.wrapping_sub(before.shard_ms).cast_signed(),
        };
        let shift = |at_ms: u64| {
            at_ms
                .saturating_add_signed(key_ahead_ms)
                .min(i64::MAX.cast_unsigned())
        };
        copy.deadline_ms = stored.deadline_ms.map(shift);
        if ahead_ms != 0 && stored.field_times().is_some() {
            copy.payload = self.copy_fields((home, from), to, stored, ahead_ms)?;
            return Ok(copy);
        }
        for (at, old) in generation_places(stored) {
            let [start, end] =
                [old, old + 1].map(|generation| home.element_key(slot_of(from), generation, &[]));
            let rows: Vec<Pair> = self
                .txn
                .range(&start, &end, Order::Ascending)
                .collect::<Result<_, _>>()?;
            let new = self.generations.next(self.txn)?;
            self.own_strings_from = self.own_strings_from.min(new);
            for (row, value) in rows {
                self.txn
                    .put(self.home.element_key(slot, new, &row[start.len()..]), value);
            }
            let behind = &copy.payload[at + size_of::<u64>()..];
            copy.payload = [&copy.payload[..at], &new.to_le_bytes(), behind].concat().into();
        }
        Ok(copy)
    }

    /// Builds a hash anew for the key `to`, with the deadlines of its fields so much later. Returns its payload.
    fn copy_fields(
        &mut self,
        (home, from): (Home, &[u8]),
        to: &[u8],
        stored: &Stored,
        ahead_ms: i64,
    ) -> Result<Bytes, EngineError> {
        let hash = Hash::decode(&stored.payload, slot_of(from))?;
        let selected = std::mem::replace(&mut self.home, home);
        let fields: Result<Vec<_>, _> = hash.iter(self).collect();
        self.home = selected;
        self.use_clock_of(to);
        let shift = |at_ms: u64| at_ms.saturating_add_signed(ahead_ms).min(FIELD_DEADLINE_MS_MAX);
        let (mut copy, mut payload) = (Hash::default(), Vec::new());
        for mut field in fields? {
            field.deadline_ms = field.deadline_ms.map(shift);
            copy.restore(self, slot_of(to), field)?;
        }
        copy.encode(&mut payload);
        Ok(payload.into())
    }
}

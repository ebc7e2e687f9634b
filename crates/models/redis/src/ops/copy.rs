//! Moves and copies values between keys, for RENAME, COPY, MOVE and RESTORE.
//!
//! A large value keeps its elements in rows of their own, whose keys contain the slot and a *generation*: a number that
//! is given out once. The payload of the key records that number.
//!
//! Codes such as T7 name rules in `docs/internals/rules.md`.

use std::iter;

use bytes::Bytes;
use quorate_model_common::txn::ROW_BYTES;
use quorate_proto::limits;
use quorate_storage::engine::{EngineError, Pair};

use crate::collections::{Collection as _, FIELD_DEADLINE_MS_MAX, Hash, Members, SortedSet};
use crate::encodings::is_old;
use crate::error::Stop;
use crate::keys::{Keys, Sink, Steps};
use crate::layout::{Clock, EncodingLevel, FETCHED, Kind, Location, Stored, generation_offsets, slot_of};
use crate::txn::Order;

/// A cross-shard transaction [defers](crate::keys::deferred_copies) a copy that takes more than this part (1/n) of the least budget.
const HELD_COPY_PART: usize = 32;

/// Whether a row at the coordinator stands for one that a shard has, or could have.
fn is_fetched(row: &[u8]) -> bool {
    row[1..].starts_with(&FETCHED.0.to_be_bytes())
}

impl Keys<'_, '_> {
    /// Copies the elements of a key in any database, and returns the value that the key `to` in the selected
    /// database should get. If the two shards' clocks differ, the key and its fields keep their time to live,
    /// not their deadlines (T7).
    pub(crate) fn copy_elements(
        &mut self,
        (location, from): (Location, &[u8]),
        to: &[u8],
        stored: &Stored,
    ) -> Result<Stored, EngineError> {
        let (mut copy, slot) = (stored.clone(), slot_of(to));
        // The current time at the source's shard and at the target's.
        let (before, after) = (
            self.read_time_of(location, from),
            self.read_time_of(self.location, to),
        );
        let ahead_ms = after.wall_ms.wrapping_sub(before.wall_ms).cast_signed();
        // A key's deadline is measured by the leader's wall clock, or, if an old log entry set it, by the shard's
        // monotonic time. Deadlines of fields always use the wall clock.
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
            copy.payload = self.copy_fields((location, from), to, stored, ahead_ms)?;
            return Ok(copy);
        }
        // Copy the rows of each generation under a new one, and write that into the payload at offset `at`.
        for (at, old) in generation_offsets(stored) {
            let [start, end] =
                [old, old + 1].map(|generation| location.element_key(slot_of(from), generation, &[]));
            let new = self.generations.next(self.txn)?;
            // If the copy is a chunked string, it counts as created by the current log entry.
            self.own_strings_from = self.own_strings_from.min(new);
            self.copy_rows([&start, &end], (slot, new))?;
            let rest = &copy.payload[at + size_of::<u64>()..];
            copy.payload = [&copy.payload[..at], &new.to_le_bytes(), rest].concat().into();
        }
        Ok(copy)
    }

    /// Like [`Self::copy_elements`], within the selected database. If that is in one shard, members that have a row each are put
    /// into buckets.
    pub(crate) fn copy_in_database(
        &mut self,
        from: &[u8],
        to: &[u8],
        stored: &Stored,
    ) -> Result<Stored, EngineError> {
        let has_members = matches!(stored.kind, Kind::Set | Kind::Hash | Kind::SortedSet);
        if has_members
            && !self.spans_shards
            && self.creates(EncodingLevel::Packed)?
            && !is_old(stored, EncodingLevel::Packed)
        {
            let (from, to, mut payload) = (slot_of(from), slot_of(to), Vec::new());
            let gains = |members: &Members| members.is_unpacked() || !members.has_few_tombstones();
            if stored.kind == Kind::SortedSet {
                let set = SortedSet::decode(&stored.payload, from)?;
                if gains(set.members()) {
                    set.copy(self, to)?.encode(&mut payload);
                }
            } else {
                // A set is stored like a hash whose values are empty.
                let hash = Hash::decode(&stored.payload, from)?;
                if gains(hash.stored()) {
                    hash.copy(self, to)?.encode(&mut payload);
                }
            }
            if !payload.is_empty() {
                return Ok(Stored {
                    payload: payload.into(),
                    ..stored.clone()
                });
            }
        }
        self.copy_elements((self.location, from), to, stored)
    }

    /// Copies the rows of one generation to another.
    fn copy_rows(
        &mut self,
        [start, end]: [&[u8]; 2],
        (slot, generation): (u16, u64),
    ) -> Result<(), EngineError> {
        let new_name = |keys: &Keys<'_, '_>, row: &[u8]| {
            keys.location.element_key(slot, generation, &row[start.len()..])
        };
        let write = |_: &mut (), keys: &mut Keys<'_, '_>, rows: Vec<Pair>| {
            rows.into_iter()
                .for_each(|(row, value)| keys.txn.put(new_name(keys, &row), value));
            Ok(())
        };
        // After a flush, all rows of database 0 are the transaction's own.
        let to = new_name(self, start);
        let Some(copies) = self
            .copies
            .filter(|_| [start, &to].iter().all(|row| is_fetched(row)))
        else {
            let scan = |_: &(), keys: &Keys<'_, '_>, sink: &mut Sink<'_, Pair>| {
                let rows = keys.txn.range(start, end, Order::Ascending);
                sink.extend(keys, rows, |(row, value)| row.len() + value.len())
            };
            return self.in_steps(Steps::Copy, &mut (), scan, write);
        };
        if let Some(rows) = self.rows_if_few(start, end)? {
            return write(&mut (), self, rows);
        }
        let marker = self.location.garbage_key(slot, generation);
        copies.add([start, end], &to, &marker);
        self.txn.delete(marker);
        // The coordinator will copy what the shard has, which lacks this transaction's changes.
        let mut changes = Vec::new();
        for (_, layer) in iter::successors(Some(self.txn.as_layer()), |(base, _)| base.layer()) {
            changes.extend(
                layer
                    .iter()
                    .rev()
                    .filter(|(row, _)| row.starts_with(start))
                    .cloned(),
            );
        }
        for (row, value) in changes.into_iter().rev() {
            self.txn.change(new_name(self, &row).into(), value);
        }
        Ok(())
    }

    /// The rows of a range, unless they are too many for the coordinator to hold.
    fn rows_if_few(&self, start: &[u8], end: &[u8]) -> Result<Option<Vec<Pair>>, EngineError> {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        for pair in self.txn.range(start, end, Order::Ascending) {
            let (row, value) = pair?;
            bytes += ROW_BYTES + row.len() + value.len();
            if bytes > limits::current().budget_min / HELD_COPY_PART {
                return Ok(None);
            }
            rows.push((row, value));
        }
        Ok(Some(rows))
    }

    /// Rebuilds a hash for the key `to`, shifting the deadlines of its fields by `ahead_ms`. Returns its
    /// payload.
    fn copy_fields(
        &mut self,
        (location, from): (Location, &[u8]),
        to: &[u8],
        stored: &Stored,
        ahead_ms: i64,
    ) -> Result<Bytes, EngineError> {
        let hash = Hash::decode(&stored.payload, slot_of(from))?;
        let selected = std::mem::replace(&mut self.location, location);
        let fields: Result<Vec<_>, _> = hash.iter(self).collect();
        self.location = selected;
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

    /// Stores a value, with its deadline, that was read from another key or restored. Replaces any existing
    /// value.
    pub(crate) fn put_stored(&mut self, key: &[u8], stored: &Stored) -> Result<(), Stop> {
        let at = self.at(key);
        if let Some(old) = self.load(key, &at)? {
            self.erase(key, at.clone(), &old);
        }
        if let Some(deadline_ms) = stored.due_ms() {
            self.txn
                .put(self.location.expiry_key(deadline_ms, key), Bytes::new());
        }
        // Encodes the value, converting a string that is still in the old encoding.
        let encoded = self.adopt(key, stored)?;
        self.txn.put(at, encoded);
        // Redis publishes `new` here even if the key existed.
        self.notify_new(key);
        Ok(())
    }

    /// Renames a key, replacing any key with the new name. The elements of a large collection are copied only
    /// if the slot changes.
    pub(crate) fn rename(&mut self, from: &[u8], to: &[u8], stored: &Stored) -> Result<(), Stop> {
        // In database 0 the keys of element rows contain the slot, so the rows must be copied.
        if matches!(self.location, Location::Sharded(_)) && slot_of(from) != slot_of(to) {
            let copy = self.copy_in_database(from, to, stored)?;
            self.erase(from, self.at(from), stored);
            return self.put_stored(to, &copy);
        }
        // Removes the old key only. Its element rows pass to the new one.
        self.release(from, stored);
        self.put_stored(to, stored)
    }
}

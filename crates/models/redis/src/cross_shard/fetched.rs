//! The coordinator's copy of the shards' data, on which a *batch* of cross-shard transactions runs: the rows (key-value
//! pairs of the storage engine) that the shards have returned, and which keys and ranges are locked. It also tells which of
//! a transaction's *needs* (rows, ranges and locks) must still be requested.
//!
//! Codes such as C18 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};

use bytes::Bytes;
use quorate_proto::{Answer, LockedSlots, Outcome, RowRange, Session, SessionWrite, WatchedKey};

use super::matching::real_name;
use super::need::{Need, ROW_BYTES};
use super::rows;
use crate::key_stats::CountRequest;
use crate::keys::clocks::{ClockReading, Clocks};
use crate::layout::{DATA, FETCHED, Stored, element_key, generations_of, tags, without_space};

/// Everything that a batch has read. Nothing that a command can reach here changes while the batch has its locks.
#[derive(Debug, Default)]
pub struct Fetched {
    /// The slots that are locked entirely.
    slots: BTreeSet<u16>,
    locked_shards: Vec<Range<u16>>,
    /// The rows that were asked for one by one.
    pub(super) rows: BTreeMap<Bytes, Option<Bytes>>,
    /// All rows within `ranges`. String keys are here without their payload.
    pub(super) listed: BTreeMap<Bytes, Bytes>,
    /// The ranges whose rows are all known, as a map from start to end. No two are adjacent.
    ranges: BTreeMap<Bytes, Bytes>,
    /// The stored outcome, if any, of each exactly-once write that was looked up. The `u8` here and in `verdicts` is
    /// the [tag](tags) of the shard that was asked: the number of a database if the shard has only that one, and
    /// otherwise 0. For such a database, the shard of slot 0 answers too.
    sessions: BTreeMap<(u8, SessionName), Option<Outcome>>,
    /// The shards' answers about the keys of WATCH.
    verdicts: BTreeMap<(u8, WatchedKey), u128>,
    /// No locked key, and no collection in a locked slot, has a higher generation (the number in the keys of its rows).
    pub(super) generation: u64,
    pub(super) clocks: Clocks,
    /// The answers of the shards that were asked to open a view for a backup.
    pub(super) views: Vec<Answer>,
    bytes: usize,
}

impl Fetched {
    /// Records a shard's answer to a request that has also locked these slots entirely, or the whole shard if `None`.
    pub fn add(&mut self, slots: Option<&[u16]>, locked: LockedSlots, clock: ClockReading) {
        let span = locked.span.slots();
        let tag = tags::of_slot(span.start);
        let is_new = |slot: &u16| span.contains(slot) && !self.slots.contains(slot);
        let is_new_key = |row: &Bytes| real_name(row).first() == Some(&DATA) && !self.has_locked(row);
        let has_new_locks = self.locked_shard(span.start).is_none()
            && (!self.clocks.has_shard_of(span.start)
                || slots.is_none_or(|slots| slots.iter().any(is_new))
                || locked.rows.iter().any(|(row, _)| is_new_key(row))
                || locked.ranges.iter().any(|range| is_new_key(&range.start)));
        self.clocks.read(&locked, clock, has_new_locks);
        let rows = (locked.rows.iter()).filter_map(|(row, value)| Some((row, value.as_ref()?)));
        let listed = locked.ranges.iter().flat_map(|range| &range.rows);
        for (row, value) in rows.chain(listed.map(|(row, value)| (row, value))) {
            self.forget_early_elements(row, value);
        }
        match slots {
            Some(slots) => self.slots.extend(slots.iter().filter(|slot| span.contains(slot))),
            None => self.locked_shards.push(span),
        }
        self.generation = self.generation.max(locked.generation);
        for (row, value) in locked.rows {
            self.note(&row, value.as_ref());
            self.rows.insert(row, value);
        }
        for range in locked.ranges {
            for (row, value) in range.rows {
                self.note(&row, Some(&value));
                self.listed.insert(row, value);
            }
            self.cover(range.start, range.end);
        }
        for (write, outcome) in locked.sessions {
            self.sessions.insert((tag, name_of(&write.session)), outcome);
        }
        for (watch, verdict) in locked.watched {
            self.verdicts.insert((tag, watch), verdict);
        }
        self.views.extend(locked.view);
    }

    /// Whether the row of a key of database 0 has been fetched, and so is locked.
    fn has_key(&self, row: &Bytes) -> bool {
        self.rows.contains_key(row) || self.known_from(row) != row
    }

    /// Whether the row of a key of database 0 is known to be locked.
    pub(super) fn has_locked(&self, row: &Bytes) -> bool {
        self.has_key(row) || !self.lacks(&mut Need::Slot(rows::slot_of(row)))
    }

    /// C18: drops the elements of a key whose row arrives only now. They were prefetched, perhaps before the key was
    /// locked, and may have changed since.
    fn forget_early_elements(&mut self, row: &Bytes, value: &Bytes) {
        if row[0] != DATA || self.has_key(row) {
            return;
        }
        let Ok(stored) = Stored::decode(value) else { return };
        for generation in generations_of(&stored) {
            let [start, end] = [generation, generation.saturating_add(1)]
                .map(|generation| without_space(&element_key(FETCHED, rows::slot_of(row), generation, &[])));
            remove_all(&mut self.rows, &start..&end);
            remove_all(&mut self.listed, &start..&end);
            let (from, to) = (self.known_before(&start).clone(), self.known_from(&end).clone());
            remove_all(&mut self.ranges, &from..&to);
            self.cover(from, start);
            self.cover(end, to);
        }
    }

    /// Counts the memory of a row.
    fn note(&mut self, row: &[u8], value: Option<&Bytes>) {
        self.bytes += ROW_BYTES + row.len() + value.map_or(0, Bytes::len);
    }

    /// Records that all rows in `[start, end)` are known, and merges the ranges that this touches.
    fn cover(&mut self, start: Bytes, end: Bytes) {
        if start >= end {
            return;
        }
        let (start, end) = (self.known_before(&start).clone(), self.known_from(&end).clone());
        remove_all(&mut self.ranges, &start..&end);
        self.ranges.insert(start, end);
    }

    /// The end of the range from `start` on of which all rows are known.
    pub(super) fn known_from<'a>(&'a self, start: &'a Bytes) -> &'a Bytes {
        let before = self.ranges.range::<Bytes, _>(..=start).next_back();
        before.map_or(start, |(_, end)| end.max(start))
    }

    /// The start of the range up to `end` of which all rows are known.
    pub(super) fn known_before<'a>(&'a self, end: &'a Bytes) -> &'a Bytes {
        match self.ranges.range::<Bytes, _>(..end).next_back() {
            Some((start, reached)) if reached >= end => start,
            _ => end,
        }
    }

    pub(super) fn earlier_outcome(&self, slot: u16, write: &SessionWrite) -> Option<&Option<Outcome>> {
        self.sessions.get(&(tags::of_slot(slot), name_of(&write.session)))
    }

    pub(super) fn verdict(&self, slot: u16, watch: &WatchedKey) -> Option<u128> {
        self.verdicts.get(&(tags::of_slot(slot), watch.clone())).copied()
    }

    /// The slots of the shard that has this slot, if all of them are locked.
    pub(super) fn locked_shard(&self, slot: u16) -> Option<&Range<u16>> {
        self.locked_shards.iter().find(|span| span.contains(&slot))
    }

    /// Whether any part of a need is still unmet. If so, reduces the need to that part.
    pub fn lacks(&self, need: &mut Need) -> bool {
        match need {
            Need::Slot(slot) => !self.slots.contains(slot) && self.locked_shard(*slot).is_none(),
            Need::Shards(slots) => {
                while slots.start < slots.end
                    && let Some(locked) = self.locked_shard(slots.start)
                {
                    slots.start = locked.end;
                }
                slots.start < slots.end
            }
            Need::Row(row) => !self.rows.contains_key(row),
            Need::Chain(chain) => loop {
                match self.rows.get(&chain.row) {
                    Some(value) if chain.advance(value.as_ref()) => {}
                    fetched => break fetched.is_none(),
                }
            },
            Need::Session(slot, write) => self.earlier_outcome(*slot, write).is_none(),
            Need::Watch(slot, watch) => self.verdict(*slot, watch).is_none(),
            // Elements may be long, so one answer is enough for another pass.
            Need::Range(range) if range.is_descending => *self.known_before(&range.end) == range.end,
            Need::Range(range) if !range.omits_strings => *self.known_from(&range.start) == range.start,
            // A listing of keys continues in the next shard.
            Need::Range(range) => {
                let reached = self.known_from(&range.start).clone();
                let known = (Bound::Included(&range.start), Bound::Excluded(&reached));
                let rows = self.listed.range::<Bytes, _>(known).take(range.limit as usize);
                range.limit -= rows.count() as u32;
                range.start = reached;
                range.limit > 0 && range.start < range.end
            }
        }
    }

    /// The needs by which another batch fetches the same rows and ranges, all at once.
    #[must_use]
    pub fn needs_to_repeat(&self) -> Vec<Need> {
        // A count is for one time, which the other batch will not have.
        let rows = self.rows.keys().filter(|row| CountRequest::of(row).is_none());
        let ranges = self.ranges.iter().map(|(start, end)| RowRange {
            start: start.clone(),
            end: end.clone(),
            is_descending: false,
            limit: u32::MAX,
            omits_strings: true,
        });
        rows.cloned()
            .map(Need::Row)
            .chain(ranges.map(Need::Range))
            .collect()
    }

    /// The value of an element that has been fetched.
    pub(super) fn element(&self, row: &[u8]) -> Option<Bytes> {
        self.rows
            .get(row)
            .map_or_else(|| self.listed.get(row), Option::as_ref)
            .cloned()
    }

    /// The memory that the rows take.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

fn remove_all<T>(map: &mut BTreeMap<Bytes, T>, keys: Range<&Bytes>) {
    while let Some((key, _)) = map.range::<Bytes, _>(keys.clone()).next() {
        map.remove(&key.clone());
    }
}

type SessionName = (u128, u64, u32);

fn name_of(session: &Session) -> SessionName {
    (session.client, session.seq, session.position)
}

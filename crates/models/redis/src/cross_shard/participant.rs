//! The shard's side of fetching rows for a cross-shard transaction (rules C).
//!
//! A *coordinator* runs such transactions on copies of the shards' *rows*, the key-value pairs of the storage engine.
//! It asks for rows by name. This module finds the slot and the engine key that belong to a name, and reads the rows.
//! A name has up to four forms:
//!
//! ```text
//! filtered     '*' length:u8 pattern kind rest   in the ranges of KEYS and SCAN, whose pattern the shard applies
//!   | real_name, Filter::split                   (back: Filter::name)
//! real         kind rest                         as the coordinator knows the row, with its tag
//!   | untagged                                   (back: tags::toggle_row)
//! untagged     kind rest
//!   | Fetcher::engine_key                        (back: cut the space out)
//! engine key   kind space:u32 rest               as this store has the row
//! ```
//!
//! - `kind` is one byte. For database 0's keys (`DATA`), the elements of its large values (`ELEMENT`) and its markers
//!   of deleted ones (`GARBAGE`), `rest` begins with the slot as a big-endian `u16`.
//! - A *space* is the number that separates a shard's rows from others in a store's engine. It differs between
//!   stores, so it is never sent.
//! - The databases 1 to 15 are not divided by slot, and have their own kinds of rows (`unsharded`). Each is in the
//!   shard of slot 0 or in a shard of its own. Two such shards may use the same names, so in the latter case the
//!   database's number is XORed into one byte of the name as a *tag*. The tag also gives the pseudo-slot by which
//!   that shard is addressed. All other rows have tag 0, which changes nothing.
//!
//! The rules are listed in `docs/internals/rules.md`.

use std::ops::Range;

use bytes::Bytes;
use quorate_proto::{BatchId, FetchedRange, Ran, RowRange};
use quorate_request::SLOTS;
use quorate_storage::engine::{EngineError, Pairs, View};

use super::matching::{Filter, real_name};
use crate::key_stats::CountRequest;
use crate::layout::{
    CATALOG, COUNT, DATA, ELEMENT, EXPIRY, GARBAGE, HEADER_BYTES, Kind, PREPARED, Space, Spaces, Stored,
    prefix_of, range_of, slot_of, tags, unsharded,
};
use crate::scripts::effects::SHARDED_KINDS;
use crate::text::glob::match_rows;

pub use crate::layout::tags::untagged;

/// The overhead charged per row, so that a byte budget also limits the number of small rows.
const ROW_BYTES: usize = 64;

/// The slot of a row, given by its real name; `None` if it belongs to the whole shard.
#[must_use]
pub fn slot_of_row(row: &[u8]) -> Option<u16> {
    let (kind, body) = row.split_first()?;
    match *kind {
        DATA | ELEMENT | GARBAGE | COUNT | CATALOG => body.first_chunk().copied().map(u16::from_be_bytes),
        // The name is `EXPIRY deadline:u64 key`.
        EXPIRY => body.get(size_of::<u64>()..).map(slot_of),
        kind => unsharded::KINDS
            .contains(&kind)
            .then(|| tags::slot(tags::of_row(row))),
    }
}

/// Whether all rows of database 0 that a script has changed belong to these slots. `effects` is the result of running
/// the script at a shard's leader.
#[must_use]
pub fn is_within(effects: &Ran, slots: &Range<u16>) -> bool {
    let rows = effects.changes.iter().map(|(row, _)| row);
    rows.filter(|row| SHARDED_KINDS.contains(&row[0]))
        .all(|row| slot_of_row(row).is_some_and(|slot| slots.contains(&slot)))
}

/// The slots that rows in a range may belong to; `None` if rows of this kind are not sorted by slot.
#[must_use]
pub fn slots_of_range(range: &RowRange) -> Option<Range<u16>> {
    let (start, end) = (real_name(&range.start), real_name(&range.end));
    let kind = *start.first()?;
    if ![DATA, ELEMENT, GARBAGE].contains(&kind) {
        let slot = tags::slot(tags::of_row(start));
        return unsharded::KINDS.contains(&kind).then_some(slot..slot + 1);
    }
    // Bytes 1 and 2 of a bound are its slot. A shorter bound is padded with zeros.
    let slot_at =
        |bound: &[u8]| u16::from_be_bytes([1, 2].map(|at| bound.get(at).copied().unwrap_or(0))).min(SLOTS);
    let end = match end.first() {
        // The end is exclusive. If it is only `kind slot`, the range has no row of that slot. If it is longer, the
        // range reaches into the slot.
        Some(same) if *same == kind => slot_at(end) + u16::from(end.len() > 3),
        _ => SLOTS,
    };
    Some(slot_at(start)..end)
}

/// The slot of an engine key, if it is a key of database 0.
#[inline]
#[must_use]
pub fn slot_of_key_row(encoded: &[u8]) -> Option<u16> {
    match *encoded {
        // The kind, four bytes of space, and the slot.
        [DATA, _, _, _, _, high, low, ..] => Some(u16::from_be_bytes([high, low])),
        _ => None,
    }
}

/// The engine key of the row that holds the writes of a batch of transactions between the two phases of its commit.
/// `space` is the shard's session space (the row prefix that a flush keeps).
///
/// A coordinator runs several batches at once, each in a numbered *lane*. A lane has one batch at a time, so its
/// batches reuse one key, and deleted rows do not pile up in the engine. Lane 0 occurs only in old logs.
#[must_use]
pub fn prepared_key(space: Space, batch: BatchId) -> Vec<u8> {
    let mut key = prefix_of(PREPARED, space);
    if batch.lane > 0 {
        key.extend_from_slice(&batch.coordinator.0.to_be_bytes());
        key.push(batch.lane);
    }
    key
}

/// `[start, end)` around each [`prepared_key`].
#[must_use]
pub fn prepared_range(space: Space) -> (Vec<u8>, Vec<u8>) {
    range_of(PREPARED, space)
}

/// Reads rows of one shard for one answer to the coordinator, within a byte budget.
pub struct Fetcher<'a> {
    view: &'a dyn View,
    spaces: Spaces,
    slots: Range<u16>,
    bytes: usize,
    bytes_max: usize,
}

impl<'a> Fetcher<'a> {
    /// Creates a fetcher that reads at most `bytes_max` bytes in total, but at least one row.
    #[must_use]
    pub fn new(view: &'a dyn View, spaces: Spaces, slots: Range<u16>, bytes_max: usize) -> Self {
        Self {
            view,
            spaces,
            slots,
            bytes: 0,
            bytes_max,
        }
    }

    /// Reads the given rows that belong to this shard, until the budget is used up.
    ///
    /// # Errors
    ///
    /// Fails if the storage engine fails.
    pub fn rows(&mut self, rows: &[Bytes]) -> Result<Vec<(Bytes, Option<Bytes>)>, EngineError> {
        let mut found = Vec::with_capacity(rows.len());
        for row in rows {
            if slot_of_row(row).is_some_and(|slot| self.slots.contains(&slot)) {
                let stored_as = untagged(row.clone());
                // Some names are not stored rows, but requests to count keys.
                let value = match CountRequest::of(&stored_as) {
                    Some(question) => question.answer(self.view, self.spaces, self.slots.clone())?,
                    None => self.view.get(&self.engine_key(row[0], &stored_as))?,
                };
                if !self.takes(row.len() + value.as_ref().map_or(0, Bytes::len)) {
                    break;
                }
                found.push((row.clone(), value));
            }
        }
        Ok(found)
    }

    /// Reads this shard's part of a range, until the budget is used up. The result has the bounds of what was read.
    /// `None` if there is no such part, or its first row does not fit.
    ///
    /// # Errors
    ///
    /// Fails if the storage engine fails or holds corrupt data.
    pub fn range(&mut self, asked: &RowRange) -> Result<Option<FetchedRange>, EngineError> {
        let Some((mut start, mut end)) = self.own_part(asked).filter(|_| self.bytes <= self.bytes_max) else {
            return Ok(None);
        };
        let (filter, _) = Filter::split(&asked.start);
        let (view, kind) = (self.view, start[0]);
        let [from, to] = [&start, &end].map(|bound| self.engine_key(kind, &untagged(bound.clone())));
        let pairs: Pairs<'_> = if to.strip_suffix(&[0]) == Some(&from[..]) {
            // A point lookup is much cheaper than a scan.
            Box::new(view.get(&from)?.map(|value| Ok((from.into(), value))).into_iter())
        } else if asked.is_descending {
            view.scan_reverse(&from, &to)
        } else {
            view.scan(&from, &to)
        };
        let mut rows = Vec::new();
        for (nth, pair) in pairs.enumerate() {
            let (key, mut value) = pair?;
            let row = Bytes::from([&[kind][..], &key[HEADER_BYTES..]].concat());
            let row = tags::toggle_row(row, tags::of_slot(self.slots.start));
            if let Some(pattern) = filter.pattern() {
                view.charge(match_rows(pattern, &row))?;
            }
            // A row that is left out is charged too, so that the budget limits the time of the scan.
            let is_admitted = filter.admits(&row);
            let bytes = if is_admitted {
                filter.pattern().map_or(0, <[u8]>::len) + row.len() + value.len()
            } else {
                0
            };
            if rows.len() >= asked.limit.max(1) as usize || !self.takes(bytes) {
                if nth == 0 {
                    // The coordinator would take an answer without rows for progress, and run its transactions again
                    // for nothing.
                    return Ok(None);
                }
                if asked.is_descending {
                    // The smallest key after this one.
                    start = [&row[..], &[0]].concat().into();
                } else {
                    end = row;
                }
                break;
            }
            if !is_admitted {
                continue;
            }
            // The command needs only the key's type and deadline, so the string at the end of the value is cut off.
            if asked.omits_strings && [DATA, unsharded::KEY].contains(&kind) {
                let stored = Stored::decode(&value)?;
                if stored.kind == Kind::String && !stored.is_chunked {
                    value.truncate(value.len() - stored.payload.len());
                }
            }
            rows.push((filter.name(row), value));
        }
        if asked.is_descending {
            rows.reverse();
        }
        Ok((start < end).then(|| FetchedRange {
            start: filter.name(start),
            end: filter.name(end),
            omits_strings: asked.omits_strings,
            rows,
        }))
    }

    /// The real names of the bounds of this shard's part of a range.
    fn own_part(&self, asked: &RowRange) -> Option<(Bytes, Bytes)> {
        let slots = slots_of_range(asked)
            .filter(|slots| slots.start < self.slots.end && self.slots.start < slots.end)?;
        let [start, end] = [&asked.start, &asked.end].map(|bound| Filter::split(bound).1);
        let kind = start[0];
        let border = |slot: u16| Bytes::from([&[kind][..], &slot.to_be_bytes()].concat());
        let start = if slots.start < self.slots.start {
            border(self.slots.start)
        } else {
            start
        };
        let end = if slots.end.min(SLOTS) > self.slots.end {
            border(self.slots.end)
        } else {
            end.min(Bytes::from(vec![kind + 1]))
        };
        (start < end).then_some((start, end))
    }

    /// Inserts the shard's space into an untagged name or range bound. A bound of another row kind stands for the end
    /// of `kind`. The databases 1 to 15 are in the session space, so that a flush of database 0 keeps them.
    fn engine_key(&self, kind: u8, bound: &[u8]) -> Vec<u8> {
        let space = if unsharded::KINDS.contains(&kind) {
            self.spaces.sessions
        } else {
            self.spaces.data
        };
        match bound.strip_prefix(&[kind]) {
            Some(body) => [&prefix_of(kind, space)[..], body].concat(),
            None => range_of(kind, space).1,
        }
    }

    /// Charges a row, or anything else in the answer, to the budget. Returns whether it fits.
    pub fn takes(&mut self, bytes: usize) -> bool {
        let is_first = self.bytes == 0;
        self.bytes += ROW_BYTES + bytes;
        is_first || self.bytes <= self.bytes_max
    }
}

impl std::fmt::Debug for Fetcher<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} bytes of slots {:?}", self.bytes, self.slots)
    }
}

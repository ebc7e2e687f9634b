//! Value separation: large values are stored away from their keys, in a key range of their own.
//!
//! The tree ends a block after the value that fills it, and always reads and verifies whole blocks. A small row stored
//! just before a 64 MiB value would therefore cost 64 MiB on every read. So the key of a large value holds only a
//! marker, and the value moves to an internal key:
//!
//! ```text
//! 00 FE 00 | key    the value
//! 00 FE 01 | key    an empty note: lets a flush see that there is a value to delete, without reading it
//! key               MARKER
//! ```
//!
//! A flush or a compaction holds several blocks at once, each several times. So a very long value is stored in parts instead,
//! and its note has its length:
//!
//! ```text
//! 00 FE 01 | key                           length:u64le
//! 00 FE 02 | terminated key | number:u16   a part
//! ```
//!
//! All rows of a value are written in the same run, so every version of the tables has all of them or none.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::layers::spills;
use super::memtable::{Memtable, NEWEST};
use super::merge::{all_changes, newest_change};
use super::tree::{Disk, Item, Tables};
use crate::claims;
use crate::engine::spill::Spilled;
use crate::engine::{EngineError, KEY_BYTES_MAX, OWN, bounds, put_terminated, split_terminated};

/// Values of at least this size are separated. Reading a smaller one needlessly costs only microseconds.
pub(super) const LARGE_BYTES: usize = 64 << 10;
/// A longer value is divided evenly into parts of at most this size.
pub(super) const PART_BYTES: usize = if cfg!(test) { 2 * LARGE_BYTES } else { 2 << 20 };
/// Stands in for a separated value. If the key has no separated value, these bytes are an ordinary value.
pub(super) const MARKER: &[u8] = b"\xffapart\x9c\x47";

/// The third byte of an internal key.
const VALUE: u8 = 0;
const NOTE: u8 = 1;
const PART: u8 = 2;
/// The first key after the internal keys.
const AFTER_OWN: &[u8] = &[OWN[0], OWN[1] + 1];
const PREFIX_BYTES: usize = OWN.len() + 1;

/// `[start, end)`; an empty `end` is the end of the key space.
pub(super) type Range = (Bytes, Bytes);

fn own(kind: u8, key: &[u8]) -> Bytes {
    // Only a range bound can be too long. Truncating it is safe: no key that fits sorts between the bound and its
    // prefix.
    [OWN, &[kind], &key[..key.len().min(KEY_BYTES_MAX - PREFIX_BYTES)]]
        .concat()
        .into()
}

/// What the rows of a key's parts begin with, unless that is too long.
fn parts_prefix(key: &[u8]) -> Option<Vec<u8>> {
    let mut prefix = [OWN, &[PART]].concat();
    put_terminated(&mut prefix, key);
    (prefix.len() + size_of::<u16>() < KEY_BYTES_MAX).then_some(prefix)
}

/// The rows of the parts of a value of this length.
fn part_rows(key: &[u8], length: usize) -> impl Iterator<Item = Vec<u8>> + use<> {
    let prefix = parts_prefix(key).unwrap_or_default();
    (0..length.div_ceil(PART_BYTES) as u16).map(move |number| [&prefix[..], &number.to_be_bytes()].concat())
}

/// The length in a note, or 0 if its value has no parts.
fn length_in(note: &[u8]) -> usize {
    note.first_chunk()
        .map_or(0, |length| u64::from_le_bytes(*length) as usize)
}

/// The key to which a row of the tables belongs. That is its own, unless it is a separated value, its note or a part.
pub(super) fn owner_of(row: &[u8]) -> Cow<'_, [u8]> {
    match row.strip_prefix(OWN) {
        Some([PART, rest @ ..]) => split_terminated(rest).unwrap_or_default().0.into(),
        Some([_, key @ ..]) => key.into(),
        _ => row.into(),
    }
}

fn fits(key: &[u8]) -> bool {
    PREFIX_BYTES + key.len() < KEY_BYTES_MAX
}

fn is_separated(key: &[u8], value: Option<&[u8]>) -> bool {
    value.is_some_and(|value| value.len() >= LARGE_BYTES) && fits(key)
}

/// Splits `[start, end)` into the parts before and after the internal keys. An empty part is `None`.
pub(super) fn around_own<'a>(start: &'a [u8], end: &'a [u8]) -> [Option<(&'a [u8], &'a [u8])>; 2] {
    let first_end = if end.is_empty() { OWN } else { end.min(OWN) };
    [(start, first_end), (start.max(AFTER_OWN), end)]
        .map(|(start, end)| bounds(start, end).map(|_| (start, end)))
}

/// The internal ranges that hold the values, notes and parts for the keys of `[start, end)`.
pub(super) fn own_ranges(start: &[u8], end: &[u8]) -> [Range; 3] {
    let bound = |kind, key: &[u8]| {
        let mut terminated = Vec::new();
        put_terminated(&mut terminated, key);
        own(kind, if kind == PART { &terminated } else { key })
    };
    [VALUE, NOTE, PART].map(|kind| match end {
        [] => (bound(kind, start), own(kind + 1, b"")),
        _ => (bound(kind, start), bound(kind, end)),
    })
}

impl Tables {
    pub(super) fn get(&self, key: &[u8], disk: Disk) -> Result<Option<Bytes>, EngineError> {
        self.row(key, disk)?
            .map(|row| self.value(key, row, disk))
            .transpose()
    }

    /// Resolves a stored row to its value, following the marker of a separated value.
    pub(super) fn value(&self, key: &[u8], row: Bytes, disk: Disk) -> Result<Bytes, EngineError> {
        if row != MARKER || !fits(key) {
            return Ok(row);
        }
        if let Some(whole) = self.row(&own(VALUE, key), disk)? {
            return Ok(whole);
        }
        match self.row(&own(NOTE, key), disk)? {
            Some(note) => self.join_parts(key, length_in(&note), disk),
            None => Ok(row),
        }
    }

    fn join_parts(&self, key: &[u8], length: usize, disk: Disk) -> Result<Bytes, EngineError> {
        if disk != Disk::Wait {
            return Err(EngineError::would_block());
        }
        claims::block(length as u64);
        let mut value = Vec::with_capacity(length);
        for row in part_rows(key, length) {
            value.extend_from_slice(&self.row(&row, disk)?.unwrap_or_default());
        }
        match value.len() == length && length > 0 {
            true => Ok(value.into()),
            false => Err(EngineError::new("read", "a long value lacks one of its parts")),
        }
    }

    /// The sorted run that flushes these memtables (newest first). Only if it `may_divide` has any value parts.
    pub(super) fn run_of<'a>(
        &self,
        memtables: &'a [Arc<Memtable>],
        may_divide: bool,
        mut passed: impl FnMut(usize),
    ) -> Result<NewRun<'a>, EngineError> {
        let note_from = |key: &[u8]| self.keys(&own(NOTE, key), &own(NOTE + 1, b"")).next().transpose();
        let (mut next_note, has_spill) = (note_from(b"")?, spills(memtables).next().is_some());
        let mut keys = Vec::new();
        let in_memory = memtables.iter().map(|memtable| memtable.value_bytes_max());
        let mut longest = in_memory.chain(spills(memtables).map(Spilled::value_bytes_max));
        if next_note.is_some() || longest.any(|bytes| bytes >= LARGE_BYTES) {
            let look = |key: &[u8], value: Option<&[u8]>| {
                passed(key.len() + value.map_or(0, <[u8]>::len));
                let is_reached = |note: &Bytes| fits(key) && note[PREFIX_BYTES..] <= *key;
                // A seek costs more than a lookup, but spares those of the millions of adjacent keys in a spill.
                if has_spill && next_note.as_ref().is_some_and(is_reached) {
                    next_note = note_from(key)?;
                }
                let note = match next_note.as_ref().is_some_and(is_reached) {
                    true => self.row(&own(NOTE, key), Disk::Wait)?,
                    false => None,
                };
                let (is_separated, length) = (is_separated(key, value), value.map_or(0, <[u8]>::len));
                if is_separated || note.is_some() {
                    let has_parts = may_divide && length > PART_BYTES && parts_prefix(key).is_some();
                    keys.push(Separation {
                        key: Bytes::copy_from_slice(key),
                        is_separated,
                        divided_bytes: if has_parts { length } else { 0 },
                        divided_before: note.as_deref().map_or(0, length_in),
                    });
                }
                Ok(())
            };
            all_changes(memtables, b"", b"", look).try_for_each(|looked| looked?)?;
        }
        Ok(NewRun { memtables, keys })
    }

    /// Tombstones for the rows left in these internal ranges. A value and its note are always deleted together, even if
    /// only one is found: a concurrent flush may add both, and a value without its note would leak.
    pub(super) fn deletes_of_own(
        &self,
        ranges: &[Range],
    ) -> Result<impl Iterator<Item = Item> + use<>, EngineError> {
        let mut keys = BTreeSet::new();
        for (start, end) in ranges {
            for row in self.keys(start, end) {
                let row = row?;
                match row[OWN.len()] {
                    PART => _ = keys.insert(row),
                    _ => keys.extend([VALUE, NOTE].map(|kind| own(kind, &row[PREFIX_BYTES..]))),
                }
            }
        }
        Ok(keys.into_iter().map(|key| Item::new(&key, None)))
    }
}

/// The rows that a flush writes, with large values separated.
pub(super) struct NewRun<'a> {
    /// Newest first.
    memtables: &'a [Arc<Memtable>],
    keys: Vec<Separation>,
}

/// A key that gains or loses a separated value.
struct Separation {
    key: Bytes,
    is_separated: bool,
    /// The length of its new value and of its old one, or 0 for one without parts.
    divided_bytes: usize,
    divided_before: usize,
}

impl<'a> NewRun<'a> {
    /// The rows of `[start, end)` in ascending order. No bound may lie among the internal keys.
    pub(super) fn rows<'r>(
        &'r self,
        (start, end): &'r Range,
    ) -> impl Iterator<Item = Result<Item, EngineError>> + use<'a, 'r> {
        let memtables = self.memtables;
        let value_if = move |is_needed: bool, key: &[u8]| match is_needed {
            true => newest_change(
                memtables.iter().map(|memtable| (memtable, NEWEST)),
                key,
                Disk::Wait,
            )
            .map(Option::flatten),
            false => Ok(None),
        };
        let whole = move |of: &Separation| {
            let value = value_if(of.is_separated && of.divided_bytes == 0, &of.key)?;
            Ok(Item::new(&own(VALUE, &of.key), value.as_deref()))
        };
        let note = |of: &Separation| {
            let length = (of.divided_bytes as u64).to_le_bytes();
            let note = if of.divided_bytes > 0 { &length[..] } else { &[] };
            Ok(Item::new(&own(NOTE, &of.key), of.is_separated.then_some(note)))
        };
        let parts = move |of: &'r Separation| {
            let value = value_if(of.divided_bytes > 0, &of.key);
            let part_bytes = of
                .divided_bytes
                .div_ceil(of.divided_bytes.div_ceil(PART_BYTES).max(1))
                .max(1);
            let rows = part_rows(&of.key, of.divided_bytes.max(of.divided_before)).enumerate();
            rows.map(move |(nth, row)| {
                let value = value.as_ref().map_err(EngineError::clone)?;
                Ok(Item::new(
                    &row,
                    value.as_ref().and_then(|value| value.chunks(part_bytes).nth(nth)),
                ))
            })
        };
        let has_own = start[..] <= *OWN && (end.is_empty() || *OWN < end[..]);
        let keys = if has_own { &self.keys[..] } else { &[] };
        let own_rows = (keys.iter().map(whole))
            .chain(keys.iter().map(note))
            .chain(keys.iter().flat_map(parts));
        let [before, after] = around_own(start, end).map(|part| {
            let rows = part.map(|(start, end)| all_changes(memtables, start, end, marked));
            rows.into_iter().flatten()
        });
        before.chain(own_rows).chain(after)
    }
}

fn marked(key: &[u8], value: Option<&[u8]>) -> Item {
    Item::new(
        key,
        if is_separated(key, value) {
            Some(MARKER)
        } else {
            value
        },
    )
}

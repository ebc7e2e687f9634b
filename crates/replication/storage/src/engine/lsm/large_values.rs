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
//! All three rows are written in the same run, so every version of the tables has all of them or none.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::memtable::{Hash, Memtable, NEWEST};
use super::merge::changes;
use super::tree::{Disk, Item, Tables};
use crate::engine::{EngineError, KEY_BYTES_MAX, OWN, bounds};

/// Values of at least this size are separated. Reading a smaller one needlessly costs only microseconds.
pub(super) const LARGE_BYTES: usize = 64 << 10;
/// Stands in for a separated value. If the key has no separated value, these bytes are an ordinary value.
pub(super) const MARKER: &[u8] = b"\xffapart\x9c\x47";

/// The third byte of an internal key.
const VALUE: u8 = 0;
const NOTE: u8 = 1;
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

/// The key to which a row of the tables belongs. That is its own, unless it is a separated value or its note.
pub(super) fn owner_of(row: &[u8]) -> &[u8] {
    row.strip_prefix(OWN)
        .and_then(|rest| rest.get(1..))
        .unwrap_or(row)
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

/// The internal ranges that hold the values and notes for the keys of `[start, end)`.
pub(super) fn own_ranges(start: &[u8], end: &[u8]) -> [Range; 2] {
    [VALUE, NOTE].map(|kind| match end {
        [] => (own(kind, start), own(kind + 1, b"")),
        _ => (own(kind, start), own(kind, end)),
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
        if row == MARKER && fits(key) {
            return Ok(self.row(&own(VALUE, key), disk)?.unwrap_or(row));
        }
        Ok(row)
    }

    /// The sorted run that flushes these memtables (newest first).
    pub(super) fn run_of<'a>(&self, memtables: &'a [Arc<Memtable>]) -> Result<NewRun<'a>, EngineError> {
        let has_notes = self
            .keys(&own(NOTE, b""), &own(NOTE + 1, b""))
            .next()
            .transpose()?
            .is_some();
        let mut keys = Vec::new();
        if has_notes
            || memtables
                .iter()
                .any(|memtable| memtable.value_bytes_max() >= LARGE_BYTES)
        {
            let look = |key: &[u8], value: Option<&[u8]>| {
                if is_separated(key, value)
                    || has_notes && fits(key) && self.row(&own(NOTE, key), Disk::Wait)?.is_some()
                {
                    keys.push(Bytes::copy_from_slice(key));
                }
                Ok(())
            };
            changes(memtables, b"", b"", look).collect::<Result<(), EngineError>>()?;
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
                keys.extend([VALUE, NOTE].map(|kind| own(kind, &row[PREFIX_BYTES..])));
            }
        }
        Ok(keys.into_iter().map(|key| Item::new(&key, None)))
    }
}

/// The rows that a flush writes, with large values separated.
pub(super) struct NewRun<'a> {
    /// Newest first.
    memtables: &'a [Arc<Memtable>],
    /// The keys that gain or lose a separated value.
    keys: Vec<Bytes>,
}

impl<'a> NewRun<'a> {
    /// The rows of `[start, end)` in ascending order. No bound may lie among the internal keys.
    pub(super) fn rows<'r>(&'r self, (start, end): &'r Range) -> impl Iterator<Item = Item> + use<'a, 'r> {
        let memtables = self.memtables;
        let own_row = move |kind, key: &Bytes| {
            let newest = memtables
                .iter()
                .find_map(|memtable| memtable.get(Hash::of(key), key, NEWEST))
                .flatten();
            let large = newest.as_deref().filter(|value| is_separated(key, Some(value)));
            let value = if kind == VALUE {
                large
            } else {
                large.and(Some(&b""[..]))
            };
            Item::new(&own(kind, key), value)
        };
        let has_own = start[..] <= *OWN && (end.is_empty() || *OWN < end[..]);
        let keys = if has_own { &self.keys[..] } else { &[] };
        let own_rows = [VALUE, NOTE]
            .into_iter()
            .flat_map(move |kind| keys.iter().map(move |key| own_row(kind, key)));
        let [before, after] = around_own(start, end).map(|part| {
            let rows = part.map(|(start, end)| changes(memtables, start, end, marked));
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

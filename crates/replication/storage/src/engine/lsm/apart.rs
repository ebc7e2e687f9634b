//! Large values lie apart from their keys.
//!
//! The tree ends a block behind the value that fills it, and reads and checks whole blocks. So a small key in front of a
//! value of 64 MiB would cost 64 MiB with each read. Instead, the key of a large value gets a marker, and the value goes
//! into a range of the engine's own:
//!
//! ```text
//! 00 FE 00 | key    the value
//! 00 FE 01 | key    empty: tells a flush that there is a value to delete, without reading it
//! key               MARKER
//! ```
//!
//! The three rows change in one run, so every version of the tables has all of them or none.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::memtable::{Hash, Memtable, NEWEST};
use super::merge::changes;
use super::tree::{Disk, Item, Tables};
use crate::engine::{EngineError, KEY_BYTES_MAX, OWN, bounds};

/// Values from this length on. Reading less than that for nothing takes microseconds.
const LARGE_BYTES: usize = 64 << 10;
/// Without a value apart, these bytes are an ordinary value.
pub(super) const MARKER: &[u8] = b"\xffapart\x9c\x47";

/// The third byte of a row's key.
const VALUE: u8 = 0;
const NOTE: u8 = 1;
/// The first key behind the engine's own.
const BEHIND_OWN: &[u8] = &[OWN[0], OWN[1] + 1];
const PREFIX_BYTES: usize = OWN.len() + 1;

/// From the first key up to the second; to the end if that is empty.
pub(super) type Range = (Bytes, Bytes);

fn own(kind: u8, key: &[u8]) -> Bytes {
    // Only the bound of a range can be too long, and no key that fits lies between it and its beginning.
    [OWN, &[kind], &key[..key.len().min(KEY_BYTES_MAX - PREFIX_BYTES)]]
        .concat()
        .into()
}

fn fits(key: &[u8]) -> bool {
    PREFIX_BYTES + key.len() < KEY_BYTES_MAX
}

fn goes_apart(key: &[u8], value: Option<&[u8]>) -> bool {
    value.is_some_and(|value| value.len() >= LARGE_BYTES) && fits(key)
}

/// The parts of `[start, end)` in front of the engine's own keys and behind them, as far as there are any.
pub(super) fn around_own<'a>(start: &'a [u8], end: &'a [u8]) -> [Option<(&'a [u8], &'a [u8])>; 2] {
    let first_end = if end.is_empty() { OWN } else { end.min(OWN) };
    [(start, first_end), (start.max(BEHIND_OWN), end)]
        .map(|(start, end)| bounds(start, end).map(|_| (start, end)))
}

/// The engine's own ranges for the keys of `[start, end)`.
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

    /// The value that a row of the tables stands for.
    pub(super) fn value(&self, key: &[u8], row: Bytes, disk: Disk) -> Result<Bytes, EngineError> {
        if row == MARKER && fits(key) {
            return Ok(self.row(&own(VALUE, key), disk)?.unwrap_or(row));
        }
        Ok(row)
    }

    /// The run that adds these memtables, newest first, to the tables.
    pub(super) fn run_of<'a>(
        &self,
        memtables: &'a [Arc<Memtable>],
    ) -> Result<impl Iterator<Item = Item> + use<'a>, EngineError> {
        let has_notes = self
            .keys(&own(NOTE, b""), &own(NOTE + 1, b""))
            .next()
            .transpose()?
            .is_some();
        // The keys whose own rows change.
        let mut keys = Vec::new();
        if has_notes
            || memtables
                .iter()
                .any(|memtable| memtable.value_bytes_max() >= LARGE_BYTES)
        {
            let look = |key: &[u8], value: Option<&[u8]>| {
                if goes_apart(key, value)
                    || has_notes && fits(key) && self.row(&own(NOTE, key), Disk::Wait)?.is_some()
                {
                    keys.push(Bytes::copy_from_slice(key));
                }
                Ok(())
            };
            changes(memtables, b"", b"", look).collect::<Result<(), EngineError>>()?;
        }
        let own_rows = [VALUE, NOTE].into_iter().flat_map(move |kind| {
            keys.clone().into_iter().map(move |key| {
                let newest = memtables
                    .iter()
                    .find_map(|memtable| memtable.get(Hash::of(&key), &key, NEWEST))
                    .flatten();
                let large = newest.as_deref().filter(|value| goes_apart(&key, Some(value)));
                Item::new(
                    &own(kind, &key),
                    if kind == VALUE {
                        large
                    } else {
                        large.and(Some(b""))
                    },
                )
            })
        });
        Ok(changes(memtables, b"", OWN, marked)
            .chain(own_rows)
            .chain(changes(memtables, BEHIND_OWN, b"", marked)))
    }

    /// The deletes for what is left in these own ranges. A value and its note go together, also if only one of them is
    /// found: a flush may add both meanwhile, and a value without its note would stay for ever.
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

fn marked(key: &[u8], value: Option<&[u8]>) -> Item {
    Item::new(
        key,
        if goes_apart(key, value) {
            Some(MARKER)
        } else {
            value
        },
    )
}

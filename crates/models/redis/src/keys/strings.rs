//! Reads and writes strings of any length. A short string is stored inline in its key's value. A long one is
//! stored in chunks under a generation, like the elements of a large collection, and its key's value is a
//! [`Head`] (docs/adr/0026).
//!
//! Chunked strings are sparse: a missing or short chunk stands for zeros. No chunk has bytes past the end of
//! its string.

use std::ops::Range;

use bytes::Bytes;
use quorate_model_common::budget::BYTES_PER_ROW;
use quorate_storage::claims;
use quorate_storage::engine::{EngineError, View};

use super::{Keys, absent_if_missed};
use crate::error::Stop;
use crate::layout::{
    CHUNK_BYTES, EncodingLevel, Head, Location, Space, Stored, WHOLE_BYTES_MAX, data_key, slot_of,
};

/// Up to this many chunks are removed together with their key, because clients can write and delete such
/// strings faster than sweeps would collect them. This number is part of the format.
const REMOVED_AT_ONCE_MAX: usize = 64;
/// What the removal of a chunk adds to a script's effects.
const REMOVAL_BYTES: usize = 35;

/// The value of a key of database 0, even if it has expired. A chunked string is reassembled.
///
/// # Errors
///
/// Fails if the storage engine fails or holds corrupt data.
pub fn whole_value(view: &dyn View, space: Space, key: &[u8]) -> Result<Option<Stored>, EngineError> {
    let Some(value) = view.get(&data_key(space, key))? else {
        return Ok(None);
    };
    let stored = Stored::decode(&value)?;
    Ok(Some(Stored {
        payload: read(
            view,
            Location::Sharded(space),
            key,
            &stored,
            0..stored.string_len(),
        )?,
        is_chunked: false,
        ..stored
    }))
}

/// Reads a range within a string. Chunks are looked up one by one, because a scan would have to skip their
/// old versions.
pub(crate) fn read(
    view: &dyn View,
    location: Location,
    key: &[u8],
    stored: &Stored,
    range: Range<usize>,
) -> Result<Bytes, EngineError> {
    let Some(head) = Head::of(stored) else {
        return Ok(stored.payload.slice(range));
    };
    assert!(range.end <= head.length, "{range:?} is outside {head:?}");
    if range.len() > CLAIMED_FROM {
        claims::block(range.len() as u64);
    }
    let (slot, mut bytes) = (slot_of(key), Vec::with_capacity(range.len()));
    for (index, within) in pieces(range) {
        // Any bytes are a valid string, so the coordinator may assume zeros for a chunk that it has yet to
        // fetch.
        let chunk = absent_if_missed(view.get(&head.chunk_key(location, slot, index)))?.unwrap_or_default();
        if chunk.len() < within.end {
            view.charge((within.len() / BYTES_PER_ROW) as u64)?;
        }
        let end = bytes.len() + within.len();
        bytes.extend_from_slice(&chunk[within.start.min(chunk.len())..within.end.min(chunk.len())]);
        bytes.resize(end, 0);
    }
    Ok(bytes.into())
}

/// The chunks that a range overlaps, each with the part of it that is in the range.
pub(super) fn pieces(range: Range<usize>) -> impl Iterator<Item = (usize, Range<usize>)> {
    let end = if range.is_empty() {
        0
    } else {
        range.end.div_ceil(CHUNK_BYTES)
    };
    (range.start / CHUNK_BYTES..end).map(move |index| {
        let first = index * CHUNK_BYTES;
        (
            index,
            range.start.saturating_sub(first)..CHUNK_BYTES.min(range.end - first),
        )
    })
}

impl Keys<'_, '_> {
    /// All bytes of a string.
    #[inline]
    pub(crate) fn whole(&self, key: &[u8], stored: &Stored) -> Result<Bytes, EngineError> {
        self.part(key, stored, 0..usize::MAX)
    }

    /// A range of a string's bytes, cut at the string's end.
    pub(crate) fn part(
        &self,
        key: &[u8],
        stored: &Stored,
        range: Range<usize>,
    ) -> Result<Bytes, EngineError> {
        let length = stored.string_len();
        let range = range.start.min(length)..range.end.min(length);
        if !stored.is_chunked {
            return Ok(stored.payload.slice(range));
        }
        // Chunks of zeros have no rows, so the rows would count for too little.
        self.txn.hold(range.len())?;
        let held = self.txn.set_holds_reads(false);
        let bytes = read(&*self.txn, self.location, key, stored, range);
        self.txn.set_holds_reads(held);
        bytes
    }

    /// Whether a string of this length is written in chunks.
    #[inline]
    pub(crate) fn needs_chunks(&mut self, length: usize) -> Result<bool, EngineError> {
        Ok(length > WHOLE_BYTES_MAX && self.creates(EncodingLevel::Indexed)?)
    }

    /// Replaces the value `old` by a string.
    #[inline]
    pub(crate) fn put_string(
        &mut self,
        key: &[u8],
        at: Bytes,
        old: Option<&Stored>,
        deadline_ms: Option<u64>,
        value: &Bytes,
    ) -> Result<(), EngineError> {
        if self.needs_chunks(value.len())? {
            let head = self.overwrite_chunks(key, old, value)?;
            self.rewrite(
                key,
                at,
                old,
                deadline_ms,
                head.stored(self.clock(), deadline_ms).encode(),
            );
        } else {
            self.replace(key, at, old, deadline_ms, self.encode(deadline_ms, value));
        }
        Ok(())
    }

    /// Reuses the rows of the old string unless that is much longer, so that repeated writes leave no
    /// garbage.
    #[cold]
    fn overwrite_chunks(
        &mut self,
        key: &[u8],
        old: Option<&Stored>,
        value: &Bytes,
    ) -> Result<Head, EngineError> {
        let (slot, chunks) = (slot_of(key), value.len().div_ceil(CHUNK_BYTES));
        let mut head = match old.and_then(Head::of) {
            Some(head) if head.chunks() <= 2 * chunks => {
                self.remove_chunks(slot, &head, chunks);
                head
            }
            _ => {
                self.discard_elements(key, old);
                self.new_head()?
            }
        };
        self.fill(slot, &mut head, value);
        Ok(head)
    }

    /// Writes an inline string as chunks, and returns the new value for `key`.
    pub(crate) fn put_in_chunks(&mut self, key: &[u8], whole: &Stored) -> Result<Stored, EngineError> {
        let mut head = self.new_head()?;
        self.fill(slot_of(key), &mut head, &whole.payload);
        Ok(head.stored(whole.clock, whole.deadline_ms))
    }

    /// Removes the chunks of a deleted string, or leaves them to garbage collection.
    #[cold]
    pub(crate) fn drop_chunks(&mut self, slot: u16, head: &Head) {
        // A transaction's temporary strings must not add up in its memory or towards its limits.
        let is_own = head.generation >= self.own_strings_from;
        let is_temporary = is_own && head.writes >= head.chunks() as u64;
        let is_short = head.chunks() <= REMOVED_AT_ONCE_MAX;
        if is_temporary || is_short && self.affords_upkeep(head.chunks() * REMOVAL_BYTES) {
            self.remove_chunks(slot, head, 0);
        } else {
            if is_own {
                self.remove_written_chunks(slot, head);
            }
            self.mark_garbage(slot, head.generation);
        }
    }

    pub(super) fn new_head(&mut self) -> Result<Head, EngineError> {
        let generation = self.generations.next(self.txn)?;
        self.own_strings_from = self.own_strings_from.min(generation);
        Ok(Head {
            generation,
            writes: 0,
            length: 0,
        })
    }

    /// The chunks share the buffer of `value`.
    pub(super) fn fill(&mut self, slot: u16, head: &mut Head, value: &Bytes) {
        head.length = value.len();
        for (index, chunk) in value.chunks(CHUNK_BYTES).enumerate() {
            self.put_chunk(slot, head, index, value.slice_ref(chunk));
        }
    }

    pub(super) fn put_chunk(&mut self, slot: u16, head: &mut Head, index: usize, chunk: Bytes) {
        head.writes += 1;
        let row = Bytes::from(head.chunk_key(self.location, slot, index));
        // Charge the write limit for the string's bytes only, as for an inline string.
        self.txn.spare(&row, chunk.len().saturating_sub(row.len()));
        self.txn.touch(row, Some(chunk));
    }

    fn remove_chunks(&mut self, slot: u16, head: &Head, from: usize) {
        for index in from..head.chunks() {
            self.remove_chunk(head.chunk_key(self.location, slot, index));
        }
    }

    /// Removes only the chunks that exist. For a sparse string that this transaction has created.
    fn remove_written_chunks(&mut self, slot: u16, head: &Head) {
        let rows = (0..head.chunks())
            .rev()
            .map(|index| head.chunk_key(self.location, slot, index));
        let written = rows.filter(|row| self.txn.has_put(row));
        for row in Vec::from_iter(written.take(head.writes as usize)) {
            self.remove_chunk(row);
        }
    }

    fn remove_chunk(&mut self, row: Vec<u8>) {
        if let Some(meter) = &mut self.txn.meter {
            meter.forget(&row);
        }
        self.txn.delete(row);
    }
}

/// A job claims the memory for a longer read of a string.
const CLAIMED_FROM: usize = 256 << 10;

/// The byte range that GETRANGE selects. Both ends are inclusive, and negative ones count from the end. An
/// end before the first byte means the first byte, except when both are negative and in the wrong order.
pub(crate) fn sub_range(length: usize, start: i64, end: i64) -> Range<usize> {
    let length = length as i64;
    if length == 0 || (start < 0 && end < 0 && start > end) {
        return 0..0;
    }
    let from_end = |position: i64| {
        if position < 0 {
            (length + position).max(0)
        } else {
            position
        }
    };
    let (start, end) = (from_end(start), from_end(end).min(length - 1));
    if start > end {
        0..0
    } else {
        start as usize..end as usize + 1
    }
}

/// The whole string of a key; `None` if the key does not exist.
pub(crate) fn value(keys: &mut Keys<'_, '_>, key: &[u8]) -> Result<Option<Bytes>, Stop> {
    Ok(match keys.string(key)? {
        Some(stored) if stored.is_chunked => Some(keys.whole(key, &stored)?),
        stored => stored.map(|stored| stored.payload),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_those_of_getrange() {
        let table = [
            (0, 3, "This"),
            (0, -1, "This is"),
            (-2, -1, "is"),
            (-1, -2, ""),
            (5, 4, ""),
            (3, 3, "s"),
            (0, 5000, "This is"),
            (-5000, 1, "Th"),
            (0, -5000, "T"),
            (-5000, -4999, "T"),
            (7, 9, ""),
            (i64::MIN, i64::MAX, "This is"),
            (i64::MIN, i64::MIN, "T"),
            (i64::MAX, i64::MAX, ""),
        ];
        let payload = Bytes::from_static(b"This is");
        for (start, end, part) in table {
            assert_eq!(
                payload.slice(sub_range(payload.len(), start, end)),
                part,
                "{start}..={end}"
            );
            assert_eq!(sub_range(0, start, end), 0..0);
        }
    }
}

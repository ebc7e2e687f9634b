//! Stores the text of a document: a short one in its key's value, a long one in chunks that the key's value lists.
//!
//! Chunks vary in length. So a change that shifts the rest of the text rewrites only the chunks that it touches.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use crate::collections::{Rows, split_encoding};
use crate::error::Stop;
use crate::keys::Keys;
use crate::layout::{Kind, SMALL, Stored, malformed, slot_of};

/// The longest chunk, and the longest text without chunks. A chunk has at least half as much. Part of the format.
const CHUNK_BYTES_MAX: usize = 8 << 10;

/// A key's document, whose chunks are not read yet. The default is that of a missing key.
#[derive(Default)]
pub(crate) struct Document {
    stored: Option<Stored>,
    inline: Bytes,
    rows: Option<Rows>,
    /// In the order of the text.
    chunks: Vec<Chunk>,
}

#[derive(Clone, Copy)]
struct Chunk {
    number: u16,
    bytes: usize,
}

impl Chunk {
    fn name(self) -> [u8; 4] {
        u32::from(self.number).to_be_bytes()
    }
}

impl Document {
    pub(crate) fn open(keys: &mut Keys<'_, '_>, key: &[u8]) -> Result<Option<Self>, Stop> {
        let found = keys.find_of_kind(key, Kind::Json)?;
        Ok(found.map(|stored| Self::decode(key, &stored)).transpose()?)
    }

    pub(crate) fn decode(key: &[u8], stored: &Stored) -> Result<Self, EngineError> {
        let (is_large, rest) = split_encoding(&stored.payload)?;
        let stored = Some(stored.clone());
        if !is_large {
            return Ok(Self {
                stored,
                inline: rest,
                ..Self::default()
            });
        }
        let (rows, rest) = Rows::decode(&rest, slot_of(key))?;
        let list = rest
            .get(size_of::<u64>()..)
            .ok_or_else(|| malformed("document without its chunks"))?;
        let chunks = list.as_chunks().0.iter().map(|&[a, b, c, d]| Chunk {
            number: u16::from_le_bytes([a, b]),
            bytes: u16::from_le_bytes([c, d]).into(),
        });
        Ok(Self {
            stored,
            inline: Bytes::new(),
            rows: Some(rows),
            chunks: chunks.collect(),
        })
    }

    /// The length of the text.
    pub(crate) fn bytes(&self) -> usize {
        self.inline.len() + self.chunks.iter().map(|chunk| chunk.bytes).sum::<usize>()
    }

    pub(crate) fn text(&self, keys: &Keys<'_, '_>) -> Result<Bytes, EngineError> {
        let Some(rows) = &self.rows else {
            return Ok(self.inline.clone());
        };
        keys.look_ahead(&self.chunks, |chunk| rows.get(keys, &chunk.name()))?;
        let mut text = Vec::with_capacity(self.bytes());
        for chunk in &self.chunks {
            let row = rows
                .get(keys, &chunk.name())?
                .filter(|row| row.len() == chunk.bytes);
            text.extend_from_slice(&row.ok_or_else(|| malformed("document lacks a chunk"))?);
        }
        Ok(text.into())
    }

    /// Replaces the text, and keeps the key's deadline. If the `old` text is given, the chunks before the first
    /// difference and after the last one are not written.
    pub(crate) fn write(
        mut self,
        keys: &mut Keys<'_, '_>,
        key: &[u8],
        old: Option<&[u8]>,
        new: &[u8],
    ) -> Result<(), EngineError> {
        if new.len() <= CHUNK_BYTES_MAX {
            keys.discard_elements(key, self.stored.as_ref());
            keys.write_payload(key, Kind::Json, [&[SMALL], new].concat(), self.stored.as_ref());
            return Ok(());
        }
        let mut rows = self
            .rows
            .take()
            .map_or_else(|| Rows::new(keys, slot_of(key)), Ok)?;
        let (front, back, middle) = old.map_or((0, self.chunks.len(), new), |old| self.difference(old, new));
        let replaced = Vec::from_iter(self.chunks.drain(front..back));
        // The lowest free numbers are used, so rows are overwritten rather than removed, and numbers fit into 16 bits.
        let kept = BTreeSet::from_iter(self.chunks.iter().map(|chunk| chunk.number));
        let free = (0..=u16::MAX).filter(|number| !kept.contains(number));
        let (count, mut written) = (middle.len().div_ceil(CHUNK_BYTES_MAX), Vec::new());
        for (nth, number) in (0..count).zip(free) {
            let text = &middle[nth * middle.len() / count..(nth + 1) * middle.len() / count];
            let chunk = Chunk {
                number,
                bytes: text.len(),
            };
            // Copied, because the engine's memory table would keep the whole text for a slice.
            rows.put(keys, &chunk.name(), Bytes::copy_from_slice(text));
            written.push(chunk);
        }
        for chunk in replaced {
            if written
                .binary_search_by_key(&chunk.number, |chunk| chunk.number)
                .is_err()
            {
                rows.delete(keys, &chunk.name());
            }
        }
        self.chunks.splice(front..front, written);
        let mut payload = Vec::new();
        rows.encode(&mut payload);
        payload.extend((self.chunks.len() as u64).to_le_bytes());
        for chunk in &self.chunks {
            payload.extend(
                [chunk.number, chunk.bytes as u16]
                    .map(u16::to_le_bytes)
                    .as_flattened(),
            );
        }
        keys.write_payload(key, Kind::Json, payload, self.stored.as_ref());
        Ok(())
    }

    /// The start and the end of the chunks to replace, and the text that takes their place: at least half a chunk.
    fn difference<'t>(&self, mut old: &[u8], mut new: &'t [u8]) -> (usize, usize, &'t [u8]) {
        let (mut front, mut back) = (0, self.chunks.len());
        for &Chunk { bytes, .. } in &self.chunks {
            if new.len() < bytes + CHUNK_BYTES_MAX / 2 || !new.starts_with(&old[..bytes]) {
                break;
            }
            (old, new, front) = (&old[bytes..], &new[bytes..], front + 1);
        }
        for &Chunk { bytes, .. } in self.chunks[front..].iter().rev() {
            let (before, chunk) = old.split_at(old.len() - bytes);
            if new.len() < bytes + CHUNK_BYTES_MAX / 2 || !new.ends_with(chunk) {
                break;
            }
            (old, new, back) = (before, &new[..new.len() - bytes], back - 1);
        }
        (front, back, new)
    }
}

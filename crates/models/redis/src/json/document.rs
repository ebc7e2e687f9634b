//! Stores the text of a JSON document: a short one in its key's value, a long one in chunks that the key's value lists.
//!
//! Chunks vary in length. So a change that shifts the rest of the text rewrites only the chunks that it touches. From
//! cluster version 19 on, a write adds a [summary](super::summary) of each chunk to the list, and then later changes
//! need not read the other chunks either.

use std::ops::Range;

use bytes::Bytes;
use quorate_storage::claims;
use quorate_storage::engine::EngineError;

use super::brackets::Context;
use super::canonical::check_length;
use super::edits::Edits;
use super::summary::Summary;
use super::work::Work;
use crate::collections::{Rows, split_encoding};
use crate::error::Stop;
use crate::keys::Keys;
use crate::layout::{Kind, SMALL, Stored, malformed, slot_of};

/// The longest chunk, and the longest text without chunks. A chunk has at least half as much. Part of the format.
const CHUNK_BYTES_MAX: usize = 8 << 10;

/// A key's document. The default is that of a missing key.
#[derive(Default)]
pub(crate) struct Document {
    stored: Option<Stored>,
    /// The whole text, if it is in the key's value or has been loaded.
    loaded: Option<Bytes>,
    rows: Option<Rows>,
    /// In the order of the text.
    chunks: Vec<Chunk>,
    /// One for each chunk, or none. They stay encoded, because a command looks at few and changes fewer.
    summaries: Vec<[u8; 4]>,
}

#[derive(Clone, Copy)]
struct Chunk {
    number: u16,
    bytes: u16,
    /// Its offset in the stored text.
    start: u32,
}

impl Chunk {
    fn name(self) -> [u8; 4] {
        u32::from(self.number).to_be_bytes()
    }

    fn range(self) -> Range<usize> {
        self.start as usize..self.start as usize + usize::from(self.bytes)
    }
}

/// The new text of consecutive chunks, or of the whole document.
pub(crate) struct Rewrite {
    chunks: Range<usize>,
    /// If their old text is given, the chunks before the first difference and after the last one are not written.
    old: Option<Bytes>,
    new: Vec<u8>,
}

impl Rewrite {
    /// Whether it leaves a document that is an empty array or object. A part of a document is never this short.
    pub(crate) fn leaves_nothing(&self) -> bool {
        matches!(&self.new[..], b"{}" | b"[]")
    }
}

impl Document {
    /// Reads no chunk yet.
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
                loaded: Some(rest),
                ..Self::default()
            });
        }
        let (rows, rest) = Rows::decode(&rest, slot_of(key))?;
        let lists = rest.split_first_chunk().and_then(|(count, lists)| {
            let count = usize::try_from(u64::from_le_bytes(*count)).ok()?;
            let (chunks, summaries) = lists.as_chunks().0.split_at_checked(count)?;
            (summaries.len() == if rows.is_extended { count } else { 0 }).then_some((chunks, summaries))
        });
        let (chunks, summaries) = lists.ok_or_else(|| malformed("document without its chunks"))?;
        let mut end = 0;
        let chunks = chunks.iter().map(|&[a, b, c, d]| {
            let (number, bytes, start) = (u16::from_le_bytes([a, b]), u16::from_le_bytes([c, d]), end);
            end += u32::from(bytes);
            Chunk { number, bytes, start }
        });
        Ok(Self {
            stored,
            loaded: None,
            rows: Some(rows),
            chunks: chunks.collect(),
            summaries: summaries.to_vec(),
        })
    }

    /// The length of the text.
    pub(crate) fn bytes(&self) -> usize {
        let inline = self.loaded.as_ref().map_or(0, Bytes::len);
        self.chunks.last().map_or(inline, |chunk| chunk.range().end)
    }

    pub(super) fn loaded(&self) -> Option<&[u8]> {
        self.loaded.as_deref()
    }

    /// Returns the whole text, and keeps it for a search and for a write.
    pub(crate) fn load(&mut self, keys: &Keys<'_, '_>) -> Result<Bytes, EngineError> {
        let text = self.text_of(keys, 0..self.chunks.len())?;
        Ok(self.loaded.insert(text).clone())
    }

    pub(crate) fn has_summaries(&self) -> bool {
        !self.summaries.is_empty()
    }

    /// The offsets and summaries of the chunks after the one with this index.
    pub(super) fn summaries_after(&self, nth: usize) -> impl Iterator<Item = (usize, Summary)> {
        let later = self.chunks.iter().zip(&self.summaries).skip(nth + 1);
        later.map(|(chunk, summary)| (chunk.range().start, Summary::decode(*summary)))
    }

    /// The index and the offset of the chunk that has the byte at an offset.
    pub(super) fn chunk_at(&self, at: usize) -> Result<(usize, usize), EngineError> {
        let nth = self.chunks.partition_point(|chunk| chunk.range().end <= at);
        let chunk = self.chunks.get(nth);
        Ok((
            nth,
            chunk
                .ok_or_else(|| malformed("document that ends early"))?
                .range()
                .start,
        ))
    }

    pub(super) fn read_chunk(&self, keys: &Keys<'_, '_>, nth: usize) -> Result<Bytes, EngineError> {
        let row = self
            .row(keys, nth)?
            .filter(|row| row.len() == self.chunks[nth].range().len());
        row.ok_or_else(|| malformed("document lacks a chunk"))
    }

    fn row(&self, keys: &Keys<'_, '_>, nth: usize) -> Result<Option<Bytes>, EngineError> {
        (self.rows.as_ref()).map_or(Ok(None), |rows| rows.get(keys, &self.chunks[nth].name()))
    }

    /// Where these chunks are in the text. For a document without chunks, that is all of it.
    fn range_of(&self, chunks: &Range<usize>) -> Range<usize> {
        match self.chunks[chunks.clone()] {
            [] => 0..self.bytes(),
            ref all => all[0].range().start..all[all.len() - 1].range().end,
        }
    }

    fn text_of(&self, keys: &Keys<'_, '_>, chunks: Range<usize>) -> Result<Bytes, EngineError> {
        let range = self.range_of(&chunks);
        if let Some(text) = &self.loaded {
            return Ok(text.slice(range));
        }
        keys.look_ahead(chunks.clone(), |nth| self.row(keys, nth))?;
        claims::block(2 * range.len() as u64);
        let mut text = Vec::with_capacity(range.len());
        for nth in chunks {
            text.extend_from_slice(&self.read_chunk(keys, nth)?);
        }
        Ok(text.into())
    }

    /// Makes edits in a copy of the chunks that they touch.
    pub(crate) fn edit(
        &self,
        keys: &Keys<'_, '_>,
        edits: Edits,
        work: &mut Work<'_>,
    ) -> Result<Rewrite, Stop> {
        let chunks = self.chunks_around(edits.reach())?;
        let (old, range) = (self.text_of(keys, chunks.clone())?, self.range_of(&chunks));
        let new = edits.finish(&old, range.start, work)?;
        check_length(self.bytes() - range.len() + new.len())?;
        Ok(Rewrite {
            chunks,
            old: Some(old),
            new,
        })
    }

    /// The chunks that a range touches, and a neighbor if less than half a chunk might remain of them. All chunks, if the
    /// document might become short enough for its key's value, or has no summaries.
    fn chunks_around(&self, range: Range<usize>) -> Result<Range<usize>, EngineError> {
        if !self.has_summaries() || self.bytes() - range.len() <= CHUNK_BYTES_MAX {
            return Ok(0..self.chunks.len());
        }
        let last_byte = range.start + range.len().saturating_sub(1);
        let chunks = self.chunk_at(range.start)?.0..self.chunk_at(last_byte)?.0 + 1;
        Ok(match chunks.start {
            _ if self.range_of(&chunks).len() - range.len() >= CHUNK_BYTES_MAX / 2 => chunks,
            0 => 0..chunks.end + 1,
            start => start - 1..chunks.end,
        })
    }

    /// Replaces the whole text, and keeps the key's deadline.
    pub(crate) fn replace(
        self,
        keys: &mut Keys<'_, '_>,
        key: &[u8],
        new: Vec<u8>,
    ) -> Result<(), EngineError> {
        let (chunks, old) = (0..self.chunks.len(), self.loaded.clone());
        self.write(keys, key, Rewrite { chunks, old, new })
    }

    /// Stores the result of [`Document::edit`], and keeps the key's deadline.
    pub(crate) fn write(
        mut self,
        keys: &mut Keys<'_, '_>,
        key: &[u8],
        rewrite: Rewrite,
    ) -> Result<(), EngineError> {
        let new = &rewrite.new[..];
        if rewrite.chunks.len() == self.chunks.len() && new.len() <= CHUNK_BYTES_MAX {
            keys.discard_elements(key, self.stored.as_ref());
            keys.write_payload(key, Kind::Json, [&[SMALL], new].concat(), self.stored.as_ref());
            return Ok(());
        }
        let mut rows = self
            .rows
            .take()
            .map_or_else(|| Rows::new(keys, slot_of(key)), Ok)?;
        let (replaced, middle) = self.difference(&rewrite);
        let written = self.replace_chunks(keys, &mut rows, replaced.clone(), &new[middle.clone()]);
        if self.has_summaries() {
            self.update_summaries(&rewrite, replaced, written, middle.start);
        } else if keys.follows_redis_8_8() {
            self.summaries =
                Vec::from_iter(summarize(&self.chunks, new, Context::default()).map(Summary::encode));
        }
        rows.is_extended = self.has_summaries();
        let mut payload = Vec::with_capacity(64 + 8 * self.chunks.len());
        rows.encode(&mut payload);
        payload.extend((self.chunks.len() as u64).to_le_bytes());
        for chunk in &self.chunks {
            payload.extend_from_slice([chunk.number, chunk.bytes].map(u16::to_le_bytes).as_flattened());
        }
        payload.extend_from_slice(self.summaries.as_flattened());
        keys.write_payload(key, Kind::Json, payload, self.stored.as_ref());
        Ok(())
    }

    /// The chunks to replace, and the range of the new text that takes their place: at least half a chunk.
    fn difference(&self, Rewrite { chunks, old, new }: &Rewrite) -> (Range<usize>, Range<usize>) {
        let (mut replaced, mut middle) = (chunks.clone(), 0..new.len());
        let Some(mut old) = old.as_deref() else {
            return (replaced, middle);
        };
        let lengths = |chunks: &Range<usize>| {
            self.chunks[chunks.clone()]
                .iter()
                .map(|chunk| chunk.range().len())
        };
        for bytes in lengths(&replaced) {
            let (chunk, after) = old.split_at(bytes);
            if middle.len() < bytes + CHUNK_BYTES_MAX / 2 || !new[middle.clone()].starts_with(chunk) {
                break;
            }
            (old, middle.start, replaced.start) = (after, middle.start + bytes, replaced.start + 1);
        }
        for bytes in lengths(&replaced).rev() {
            let (before, chunk) = old.split_at(old.len() - bytes);
            if middle.len() < bytes + CHUNK_BYTES_MAX / 2 || !new[middle.clone()].ends_with(chunk) {
                break;
            }
            (old, middle.end, replaced.end) = (before, middle.end - bytes, replaced.end - 1);
        }
        (replaced, middle)
    }

    /// Puts a text in the place of chunks, and returns how many it takes. The chunks' offsets are not updated.
    fn replace_chunks(
        &mut self,
        keys: &mut Keys<'_, '_>,
        rows: &mut Rows,
        range: Range<usize>,
        text: &[u8],
    ) -> usize {
        let (front, count) = (range.start, text.len().div_ceil(CHUNK_BYTES_MAX));
        let replaced = Vec::from_iter(self.chunks.drain(range));
        // The lowest free numbers are used, so rows are overwritten rather than removed, and numbers fit into 16 bits.
        let mut is_free = vec![true; self.chunks.len() + count];
        for chunk in &self.chunks {
            if let Some(is_free) = is_free.get_mut(usize::from(chunk.number)) {
                *is_free = false;
            }
        }
        let free = (0..=u16::MAX).zip(is_free).filter(|(_, is_free)| *is_free);
        let mut written = Vec::new();
        for (nth, (number, _)) in (0..count).zip(free) {
            let text = &text[nth * text.len() / count..(nth + 1) * text.len() / count];
            let chunk = Chunk {
                number,
                bytes: text.len() as u16,
                start: 0,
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
        count
    }

    /// Follows [`Document::replace_chunks`], which has put `written` chunks in the place of `replaced`. They begin at the
    /// offset `start` of the rewrite's text.
    fn update_summaries(&mut self, rewrite: &Rewrite, replaced: Range<usize>, written: usize, start: usize) {
        // The old summary at this place has the right context, since the text before it is unchanged. If no summary is
        // there, because all chunks are kept and followed by new ones, the scan begins a chunk earlier.
        let first = replaced.start.min(rewrite.chunks.end - 1);
        let start = start
            - (self.chunks[first..replaced.start].iter()).fold(0, |sum, chunk| sum + chunk.range().len());
        let end = rewrite.chunks.end + written - replaced.len();
        let context = Summary::decode(self.summaries[first]).context;
        let mut summaries =
            summarize(&self.chunks[first..end], &rewrite.new[start..], context).map(Summary::encode);
        let after = replaced.start + written;
        (self.summaries).splice(first..replaced.end, summaries.by_ref().take(after - first));
        // A chunk that keeps its text may still get another context, if a backslash before it has come or gone.
        for (old, new) in self.summaries[after..].iter_mut().zip(summaries) {
            if std::mem::replace(old, new) == new {
                break;
            }
        }
    }
}

/// The summaries of consecutive chunks, which have this text.
fn summarize(chunks: &[Chunk], mut text: &[u8], mut context: Context) -> impl Iterator<Item = Summary> {
    chunks.iter().map(move |chunk| {
        let (own, rest) = text.split_at(chunk.bytes.into());
        text = rest;
        Summary::of(own, &mut context)
    })
}

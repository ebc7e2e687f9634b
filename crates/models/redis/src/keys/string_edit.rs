//! Changes parts of a string, for APPEND, SETRANGE, SETBIT and BITFIELD. A short string is stored in its key's value.
//! A long one is stored in chunks, of which only the affected ones are rewritten.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use super::Keys;
use super::strings::pieces;
use crate::layout::{CHUNK_BYTES, Head, Stored, slot_of};

/// A string that a command is changing. It keeps its deadline. Nothing is written before [`Edit::finish`].
pub(crate) struct Edit<'a> {
    key: &'a [u8],
    old: Option<&'a Stored>,
    length: usize,
    body: Body,
}

enum Body {
    /// The key's new value, which ends with the string.
    Whole(Vec<u8>),
    /// The chunks that were written.
    Chunks(BTreeMap<usize, Vec<u8>>),
}

impl<'a> Edit<'a> {
    /// Starts an edit. A string that is shorter than `length_min` is padded with zeros.
    pub(crate) fn begin(
        keys: &mut Keys<'_, '_>,
        key: &'a [u8],
        old: Option<&'a Stored>,
        length_min: usize,
    ) -> Result<Self, EngineError> {
        let length = old.map_or(0, Stored::string_len).max(length_min);
        let body = if old.is_some_and(|old| old.is_chunked) || keys.needs_chunks(length)? {
            Body::Chunks(BTreeMap::new())
        } else {
            let mut encoded = keys.encode_header(old.and_then(|old| old.deadline_ms), length);
            let end = encoded.len() + length;
            encoded.extend_from_slice(old.map_or(&[], |old| &old.payload));
            encoded.resize(end, 0);
            Body::Whole(encoded)
        };
        Ok(Self {
            key,
            old,
            length,
            body,
        })
    }

    /// Reads `N` bytes at an offset. Bytes past the end are zero.
    pub(crate) fn read<const N: usize>(
        &self,
        keys: &Keys<'_, '_>,
        offset: usize,
    ) -> Result<[u8; N], EngineError> {
        let (mut out, range) = ([0; N], offset.min(self.length)..self.length.min(offset + N));
        match &self.body {
            Body::Whole(encoded) => {
                out[..range.len()].copy_from_slice(&encoded[encoded.len() - self.length..][range.clone()]);
            }
            Body::Chunks(chunks) => {
                if let Some(old) = self.old {
                    let before = keys.part(self.key, old, range.clone())?;
                    out[..before.len()].copy_from_slice(&before);
                }
                for (index, within) in pieces(range) {
                    if let Some(chunk) = chunks.get(&index) {
                        let at = index * CHUNK_BYTES + within.start - offset;
                        out[at..at + within.len()].copy_from_slice(&chunk[within]);
                    }
                }
            }
        }
        Ok(out)
    }

    /// Overwrites bytes within the string.
    pub(crate) fn write(
        &mut self,
        keys: &Keys<'_, '_>,
        offset: usize,
        bytes: &[u8],
    ) -> Result<(), EngineError> {
        let range = offset..offset + bytes.len();
        let chunks = match &mut self.body {
            Body::Whole(encoded) => {
                let first = encoded.len() - self.length;
                encoded[first..][range].copy_from_slice(bytes);
                return Ok(());
            }
            Body::Chunks(chunks) => chunks,
        };
        for (index, within) in pieces(range) {
            let first = index * CHUNK_BYTES;
            let length = CHUNK_BYTES.min(self.length - first);
            let chunk = match chunks.entry(index) {
                Entry::Occupied(chunk) => chunk.into_mut(),
                Entry::Vacant(place) => place.insert(match self.old {
                    Some(old) if within.len() < length => {
                        keys.part(self.key, old, first..first + length)?.into()
                    }
                    _ => Vec::new(),
                }),
            };
            chunk.reserve_exact(length - chunk.len());
            chunk.resize(length, 0);
            let new = &bytes[first + within.start - offset..][..within.len()];
            chunk[within].copy_from_slice(new);
        }
        Ok(())
    }

    /// Writes the string. `at` is its engine key.
    pub(crate) fn finish(self, keys: &mut Keys<'_, '_>, at: Bytes) -> Result<(), EngineError> {
        let Self { key, old, .. } = self;
        let deadline_ms = old.and_then(|old| old.deadline_ms);
        let encoded = match self.body {
            Body::Whole(encoded) => encoded.into(),
            Body::Chunks(chunks) => {
                let slot = slot_of(key);
                let mut head = old.and_then(Head::of).map_or_else(|| keys.new_head(), Ok)?;
                if let Some(whole) = old.filter(|old| !old.is_chunked) {
                    keys.fill(slot, &mut head, &whole.payload);
                }
                head.length = self.length;
                for (index, chunk) in chunks {
                    keys.put_chunk(slot, &mut head, index, chunk.into());
                }
                head.stored(keys.clock(), deadline_ms).encode()
            }
        };
        keys.rewrite(key, at, old, deadline_ms, encoded);
        Ok(())
    }

    /// Ends an edit that has changed no byte. It counts as a write for WATCH only if the string has grown.
    pub(crate) fn finish_unchanged(self, keys: &mut Keys<'_, '_>, at: Bytes) -> Result<(), EngineError> {
        match (&self.body, self.old) {
            // The whole encoding is compared, because a write also records which clock the key's deadline goes by.
            (Body::Whole(encoded), Some(old)) if old.encode() == *encoded => {
                keys.txn.spare(&at, encoded.len())
            }
            (Body::Chunks(_), Some(old)) if old.string_len() == self.length => {}
            _ => self.finish(keys, at)?,
        }
        Ok(())
    }
}

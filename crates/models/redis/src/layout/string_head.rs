//! The header of a long string, which is stored as its key's value. The bytes are in *chunks* of a fixed size, each a
//! row (key-value pair) of the storage engine.

use super::location::Location;
use super::{LARGE, VALUE_BYTES_MAX};

/// The header of a chunked string. It is encoded like the header of a large collection, so that the code that
/// copies and collects elements handles chunks too.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Head {
    /// The unique number in the engine keys of its chunks.
    pub(crate) generation: u64,
    /// How many chunks were written, so that the key's value changes with any of them.
    pub(crate) writes: u64,
    pub(crate) length: usize,
}

impl Head {
    #[cold]
    pub(crate) fn decode(payload: &[u8]) -> Option<Self> {
        let (&[generation, writes, length], []) = payload.strip_prefix(&[LARGE])?.as_chunks::<8>() else {
            return None;
        };
        let [generation, writes, length] = [generation, writes, length].map(u64::from_le_bytes);
        (length <= VALUE_BYTES_MAX).then_some(Self {
            generation,
            writes,
            length: length as usize,
        })
    }

    /// The number of chunks, including those that have no row.
    pub(crate) fn chunks(&self) -> usize {
        self.length.div_ceil(CHUNK_BYTES)
    }

    pub(crate) fn chunk_key(&self, location: Location, slot: u16, index: usize) -> Vec<u8> {
        location.element_key(slot, self.generation, &(index as u32).to_be_bytes())
    }
}

/// Longer strings are stored in chunks. Both sizes decide what a log entry writes, so they are part of the
/// format.
pub(crate) const WHOLE_BYTES_MAX: usize = 64 << 10;
pub(crate) const CHUNK_BYTES: usize = 16 << 10;

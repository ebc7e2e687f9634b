//! The value of a key whose string lies in chunks.

use super::location::Location;
use super::{LARGE, VALUE_BYTES_MAX};

/// Its bytes begin like those of a large collection, so that what copies or sweeps elements serves chunks too.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Head {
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

    /// How many chunks the string has, with those that are missing.
    pub(crate) fn chunks(&self) -> usize {
        self.length.div_ceil(CHUNK_BYTES)
    }

    pub(crate) fn chunk_key(&self, location: Location, slot: u16, index: usize) -> Vec<u8> {
        location.element_key(slot, self.generation, &(index as u32).to_be_bytes())
    }
}

/// Longer strings lie in chunks. These three numbers decide what an entry writes, so they are part of the format.
pub(crate) const WHOLE_BYTES_MAX: usize = 64 << 10;
pub(crate) const CHUNK_BYTES: usize = 16 << 10;

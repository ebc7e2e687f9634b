//! The value of a key whose string lies in chunks.

use super::CHUNK_BYTES;
use crate::collections::SPREAD;
use crate::home::Home;
use crate::value::{Clock, Kind, Stored, VALUE_BYTES_MAX};

/// Its bytes begin like those of a large collection, so that what copies or sweeps elements serves chunks too.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Head {
    pub(super) generation: u64,
    /// How many chunks were written, so that the key's value changes with any of them.
    pub(super) writes: u64,
    pub(crate) length: usize,
}

impl Head {
    /// `None` unless it is a string in chunks.
    #[inline]
    pub(crate) fn of(stored: &Stored) -> Option<Self> {
        stored.is_chunked.then(|| Self::decode(&stored.payload))?
    }

    #[cold]
    pub(crate) fn decode(payload: &[u8]) -> Option<Self> {
        let (&[generation, writes, length], []) = payload.strip_prefix(&[SPREAD])?.as_chunks::<8>() else {
            return None;
        };
        let [generation, writes, length] = [generation, writes, length].map(u64::from_le_bytes);
        (length <= VALUE_BYTES_MAX).then_some(Self {
            generation,
            writes,
            length: length as usize,
        })
    }

    pub(super) fn stored(&self, clock: Clock, deadline_ms: Option<u64>) -> Stored {
        let numbers = [self.generation, self.writes, self.length as u64].map(u64::to_le_bytes);
        Stored {
            deadline_ms,
            clock,
            kind: Kind::String,
            is_chunked: true,
            payload: [&[SPREAD], numbers.as_flattened()].concat().into(),
        }
    }

    /// How many chunks the string has, with those that are missing.
    pub(super) fn chunks(&self) -> usize {
        self.length.div_ceil(CHUNK_BYTES)
    }

    pub(super) fn chunk_key(&self, home: Home, slot: u16, index: usize) -> Vec<u8> {
        home.element_key(slot, self.generation, &(index as u32).to_be_bytes())
    }
}

//! Entries of a memtable, one behind the other in large pieces of memory, so that all of them are freed at once.
//!
//! ```text
//! entry | key length u16le | value length u32le, or u32::MAX for a delete | key | value |
//! ```

/// An entry that is larger gets a chunk of its own.
const CHUNK_BYTES: usize = 1 << 20;
const FIRST_BYTES: usize = 4 << 10;
/// Entries begin at multiples of this, so that 32 bits are enough for a place.
const ALIGNMENT: usize = 8;
const PLACES: usize = CHUNK_BYTES / ALIGNMENT;
const HEADER_BYTES: usize = 6;
const DELETED: u32 = u32::MAX;

/// Where an entry begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Place(u32);

impl Place {
    pub(super) const FIRST: Place = Place(0);
}

#[derive(Default)]
pub(super) struct Arena {
    chunks: Vec<Vec<u8>>,
    /// The chunk that ordinary entries go to.
    current: usize,
    bytes: usize,
}

impl Arena {
    /// Of all entries, replaced ones included.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn push(&mut self, key: &[u8], value: Option<&[u8]>) -> Place {
        let len = HEADER_BYTES + key.len() + value.map_or(0, <[u8]>::len);
        let at = self.chunk_for(len);
        let chunk = &mut self.chunks[at];
        let place = Place((at * PLACES + chunk.len() / ALIGNMENT) as u32);
        chunk.extend_from_slice(&(key.len() as u16).to_le_bytes());
        let value_len = value.map_or(DELETED, |value| value.len() as u32);
        chunk.extend_from_slice(&value_len.to_le_bytes());
        chunk.extend_from_slice(key);
        chunk.extend_from_slice(value.unwrap_or_default());
        chunk.resize(chunk.len().next_multiple_of(ALIGNMENT), 0);
        self.bytes += len;
        place
    }

    /// A chunk that has room for so many bytes.
    fn chunk_for(&mut self, len: usize) -> usize {
        let has_room = |chunk: &Vec<u8>| chunk.len() + len <= CHUNK_BYTES;
        if self.chunks.get(self.current).is_some_and(has_room) {
            return self.current;
        }
        // The first one grows as needed: many memtables are sealed with a few entries.
        let least = if self.chunks.is_empty() {
            FIRST_BYTES
        } else {
            CHUNK_BYTES
        };
        self.chunks
            .push(Vec::with_capacity(least.max(len.next_multiple_of(ALIGNMENT))));
        let at = self.chunks.len() - 1;
        assert!(at < u32::MAX as usize / PLACES, "a memtable of 32 GiB");
        if len <= CHUNK_BYTES {
            self.current = at;
        }
        at
    }

    /// Puts another value in the place of one that is as long. Returns false if it is not.
    pub(super) fn replace(&mut self, place: Place, value: Option<&[u8]>) -> bool {
        let (at, key_len, value_len) = self.header(place);
        let Some(value) = value else {
            return value_len == DELETED;
        };
        if value_len != value.len() as u32 {
            return false;
        }
        let from = at + HEADER_BYTES + key_len;
        self.chunks[place.0 as usize / PLACES][from..from + value.len()].copy_from_slice(value);
        true
    }

    pub(super) fn key(&self, place: Place) -> &[u8] {
        let (at, key_len, _) = self.header(place);
        let from = at + HEADER_BYTES;
        &self.chunks[place.0 as usize / PLACES][from..from + key_len]
    }

    /// `None` for a delete.
    pub(super) fn value(&self, place: Place) -> Option<&[u8]> {
        let (at, key_len, value_len) = self.header(place);
        let from = at + HEADER_BYTES + key_len;
        (value_len != DELETED)
            .then(|| &self.chunks[place.0 as usize / PLACES][from..from + value_len as usize])
    }

    /// Where the entry begins in its chunk, and the lengths of its key and value.
    fn header(&self, place: Place) -> (usize, usize, u32) {
        let at = place.0 as usize % PLACES * ALIGNMENT;
        let header = &self.chunks[place.0 as usize / PLACES][at..at + HEADER_BYTES];
        let key_len = u16::from_le_bytes([header[0], header[1]]);
        let value_len = u32::from_le_bytes([header[2], header[3], header[4], header[5]]);
        (at, usize::from(key_len), value_len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_entries_take_little_memory() {
        let mut arena = Arena::default();
        for n in 0..10_000_u32 {
            arena.push(&n.to_be_bytes(), Some(&[7; 126]));
            let capacity: usize = arena.chunks.iter().map(Vec::capacity).sum();
            assert!(capacity <= FIRST_BYTES.max(2 * arena.bytes()), "{n}: {capacity}");
        }
    }

    #[test]
    fn entries_of_all_sizes_stay_where_they_are() {
        let mut arena = Arena::default();
        let sizes = [
            0,
            1,
            7,
            300,
            CHUNK_BYTES - 20,
            CHUNK_BYTES,
            3 * CHUNK_BYTES,
            5,
            CHUNK_BYTES / 2,
            9,
        ];
        let places: Vec<_> = sizes
            .iter()
            .enumerate()
            .map(|(n, len)| arena.push(&[n as u8; 9], (n != 2).then_some(&vec![n as u8; *len])))
            .collect();
        for (n, (place, len)) in places.iter().zip(sizes).enumerate() {
            assert_eq!(arena.key(*place), [n as u8; 9]);
            let value = arena.value(*place);
            assert_eq!(value.map(<[u8]>::len), (n != 2).then_some(len));
            assert!(value.unwrap_or_default().iter().all(|byte| *byte == n as u8));
        }
        assert!(!arena.replace(places[3], Some(&[9; 299])) && !arena.replace(places[3], None));
        assert!(arena.replace(places[3], Some(&[9; 300])) && arena.replace(places[2], None));
        assert_eq!(arena.value(places[3]), Some(&[9; 300][..]));
        assert_eq!(arena.key(places[4]), [4; 9]);
    }
}

//! Records one behind the other in large pieces of memory, so that all of them are freed at once.

const CHUNK_BYTES: usize = 64 << 10;
/// Records begin at multiples of this, so that 32 bits are enough for a place.
const ALIGNMENT: usize = 4;
const PLACES: usize = CHUNK_BYTES / ALIGNMENT;

/// Where a record begins.
pub(super) type Place = u32;
pub(super) const NOWHERE: Place = Place::MAX;

#[derive(Default)]
pub(super) struct Arena {
    chunks: Vec<Box<[u8]>>,
    /// Where the next small record goes, and the bytes that its chunk has left.
    next: Place,
    left: usize,
    bytes: usize,
}

impl Arena {
    /// Of all records.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    #[inline]
    pub(super) fn allocate(&mut self, len: usize) -> Place {
        let len = len.next_multiple_of(ALIGNMENT);
        self.bytes += len;
        if len > self.left {
            if len > CHUNK_BYTES / 8 {
                return self.add_chunk(len);
            }
            // Many memtables are flushed with a few records.
            self.left = (2 * self.bytes).next_power_of_two().min(CHUNK_BYTES);
            self.next = self.add_chunk(self.left);
        }
        let place = self.next;
        self.next += (len / ALIGNMENT) as Place;
        self.left -= len;
        place
    }

    #[cold]
    fn add_chunk(&mut self, len: usize) -> Place {
        let at = self.chunks.len();
        assert!(
            at < NOWHERE as usize / PLACES,
            "a stripe of a memtable has gigabytes"
        );
        self.chunks.push(vec![0; len].into());
        (at * PLACES) as Place
    }

    /// A record, and what follows it in its chunk.
    #[inline]
    pub(super) fn at(&self, place: Place) -> &[u8] {
        &self.chunks[place as usize / PLACES][place as usize % PLACES * ALIGNMENT..]
    }

    #[inline]
    pub(super) fn at_mut(&mut self, place: Place) -> &mut [u8] {
        &mut self.chunks[place as usize / PLACES][place as usize % PLACES * ALIGNMENT..]
    }
}

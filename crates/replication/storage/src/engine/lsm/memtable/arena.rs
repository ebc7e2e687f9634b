//! Records one behind the other in large pieces of memory, so that all of them are freed at once.

const CHUNK_BYTES: usize = 64 << 10;

/// Where a record begins: its chunk, and its offset there.
pub(super) type Place = u32;
pub(super) const NOWHERE: Place = Place::MAX;

#[derive(Default)]
pub(super) struct Arena {
    chunks: Vec<Vec<u8>>,
    /// The chunk that takes small records, and the bytes that it has left.
    current: usize,
    left: usize,
    bytes: usize,
}

impl Arena {
    /// Of all records.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The place of a record of so many bytes, and the chunk to which the caller appends it.
    #[inline(always)]
    pub(super) fn allocate(&mut self, len: usize) -> (Place, &mut Vec<u8>) {
        self.bytes += len;
        let at = if len <= self.left {
            self.left -= len;
            self.current
        } else {
            self.add_chunk(len)
        };
        let chunk = &mut self.chunks[at];
        ((at * CHUNK_BYTES + chunk.len()) as Place, chunk)
    }

    /// A large record gets one of its own.
    #[cold]
    fn add_chunk(&mut self, len: usize) -> usize {
        let (at, mut capacity) = (self.chunks.len(), len);
        assert!(
            at < NOWHERE as usize / CHUNK_BYTES,
            "a stripe of a memtable has over a gigabyte"
        );
        if len <= CHUNK_BYTES / 4 {
            // Many memtables are flushed with a few records.
            capacity = (2 * self.bytes).next_power_of_two().min(CHUNK_BYTES);
            (self.current, self.left) = (at, capacity - len);
        }
        self.chunks.push(Vec::with_capacity(capacity));
        at
    }

    /// A record, and what follows it in its chunk.
    #[inline]
    pub(super) fn at(&self, place: Place) -> &[u8] {
        &self.chunks[place as usize / CHUNK_BYTES][place as usize % CHUNK_BYTES..]
    }

    #[inline]
    pub(super) fn at_mut(&mut self, place: Place) -> &mut [u8] {
        &mut self.chunks[place as usize / CHUNK_BYTES][place as usize % CHUNK_BYTES..]
    }
}

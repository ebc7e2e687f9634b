//! An arena (bump) allocator for a memtable's records, which are all freed together.

const CHUNK_BYTES: usize = 64 << 10;

/// Where a record begins: its chunk, and its offset there.
pub(super) type RecordOffset = u32;
pub(super) const NOWHERE: RecordOffset = RecordOffset::MAX;

#[derive(Default)]
pub(super) struct Arena {
    chunks: Vec<Vec<u8>>,
    /// The chunk that receives small records, and its free bytes.
    current: usize,
    left: usize,
    bytes: usize,
}

impl Arena {
    /// The total size of all records.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Reserves `len` bytes. Returns the record's place, and the chunk to which the caller must append it.
    #[inline(always)]
    pub(super) fn allocate(&mut self, len: usize) -> (RecordOffset, &mut Vec<u8>) {
        self.bytes += len;
        let at = if len <= self.left {
            self.left -= len;
            self.current
        } else {
            self.add_chunk(len)
        };
        let chunk = &mut self.chunks[at];
        ((at * CHUNK_BYTES + chunk.len()) as RecordOffset, chunk)
    }

    /// Adds a chunk and returns its index. A large record gets a chunk of its own.
    #[cold]
    fn add_chunk(&mut self, len: usize) -> usize {
        let (at, mut capacity) = (self.chunks.len(), len);
        assert!(
            at < NOWHERE as usize / CHUNK_BYTES,
            "a stripe of a memtable has over a gigabyte"
        );
        if len <= CHUNK_BYTES / 4 {
            // Start small: many memtables are flushed with only a few records.
            capacity = (2 * self.bytes).next_power_of_two().min(CHUNK_BYTES);
            (self.current, self.left) = (at, capacity - len);
        }
        self.chunks.push(Vec::with_capacity(capacity));
        at
    }

    /// The bytes from the start of a record to the end of its chunk.
    #[inline]
    pub(super) fn at(&self, place: RecordOffset) -> &[u8] {
        &self.chunks[place as usize / CHUNK_BYTES][place as usize % CHUNK_BYTES..]
    }

    #[inline]
    pub(super) fn at_mut(&mut self, place: RecordOffset) -> &mut [u8] {
        &mut self.chunks[place as usize / CHUNK_BYTES][place as usize % CHUNK_BYTES..]
    }
}

//! Where encoded bytes go: into one buffer, or into a buffer with references to the long byte strings.

use bytes::Bytes;

/// A shorter byte string is always copied, which is cheaper than counting references to it.
const SHARED_BYTES_MIN: usize = 512;

/// The destination of an encoder.
pub(crate) trait Sink {
    fn push(&mut self, byte: u8);

    fn extend_from_slice(&mut self, bytes: &[u8]);

    /// Appends bytes to which the sink may keep a reference instead of a copy.
    #[inline]
    fn share(&mut self, bytes: &Bytes) {
        self.extend_from_slice(bytes);
    }
}

impl Sink for Vec<u8> {
    #[inline]
    fn push(&mut self, byte: u8) {
        Vec::push(self, byte);
    }

    #[inline]
    fn extend_from_slice(&mut self, bytes: &[u8]) {
        Vec::extend_from_slice(self, bytes);
    }
}

/// The byte strings that were left out of a buffer, in order. Each has the position in the buffer at which it belongs.
pub type LeftOut = Vec<(usize, Bytes)>;

/// A buffer that leaves out the long byte strings which would take it to `copy_below` bytes or more.
pub(crate) struct Sharing {
    pub(crate) buffer: Vec<u8>,
    pub(crate) left_out: LeftOut,
    pub(crate) copy_below: usize,
}

impl Sink for Sharing {
    #[inline]
    fn push(&mut self, byte: u8) {
        self.buffer.push(byte);
    }

    #[inline]
    fn extend_from_slice(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    #[inline]
    fn share(&mut self, bytes: &Bytes) {
        if bytes.len() < SHARED_BYTES_MIN || self.buffer.len() + bytes.len() < self.copy_below {
            self.buffer.extend_from_slice(bytes);
        } else {
            self.left_out.push((self.buffer.len(), bytes.clone()));
        }
    }
}

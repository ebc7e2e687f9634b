//! Sequential reading of untrusted bytes.

use bytes::Bytes;

/// A source of bytes, in memory or in a file. Its methods return `None` if the bytes end too soon.
pub trait Input {
    /// Reads `count` bytes. The count comes from the input itself, so it must not be trusted.
    fn take_long(&mut self, count: u64) -> Option<Bytes>;

    /// Skips a string that is too long to be stored. `None` if this input treats such a string as corruption.
    fn pass(&mut self, count: u64) -> Option<()>;

    /// Reads one byte.
    fn byte(&mut self) -> Option<u8>;

    /// Reads a little-endian number of up to 8 bytes.
    fn little(&mut self, bytes: usize) -> Option<u64> {
        (0..bytes).try_fold(0, |number, at| Some(number | u64::from(self.byte()?) << (8 * at)))
    }

    /// Reads a big-endian number of up to 8 bytes.
    fn big(&mut self, bytes: usize) -> Option<u64> {
        (0..bytes).try_fold(0, |number, _| Some(number << 8 | u64::from(self.byte()?)))
    }

    /// Reads a signed little-endian number, and returns it as decimal text.
    fn integer(&mut self, bytes: usize) -> Option<Bytes> {
        self.little(bytes).map(|number| signed(number, 8 * bytes as u32))
    }
}

/// An [`Input`] in memory.
#[derive(Clone)]
pub(super) struct Cursor(pub(super) Bytes);

impl Cursor {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn take(&mut self, count: usize) -> Option<Bytes> {
        (count <= self.0.len()).then(|| self.0.split_to(count))
    }
}

impl Input for Cursor {
    fn take_long(&mut self, count: u64) -> Option<Bytes> {
        self.take(usize::try_from(count).ok()?)
    }

    fn pass(&mut self, _: u64) -> Option<()> {
        None
    }

    fn byte(&mut self) -> Option<u8> {
        bytes::Buf::try_get_u8(&mut self.0).ok()
    }
}

/// Sign-extends a number of `bits` bits, and returns it as decimal text.
pub(super) fn signed(number: u64, bits: u32) -> Bytes {
    let unused = u64::BITS - bits;
    text((number << unused) as i64 >> unused)
}

pub(super) fn text(number: i64) -> Bytes {
    number.to_string().into()
}

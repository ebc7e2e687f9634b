//! Reads bytes that may be damaged, one thing after the other.

use bytes::Bytes;

/// Bytes in memory or in a file. Its functions return nothing where they end too soon.
pub trait Input {
    /// So many bytes. The bytes themselves say the count, so it may be wrong.
    fn take_long(&mut self, count: u64) -> Option<Bytes>;

    /// Passes over a string that is longer than any value. Nothing if such a string is damage here.
    fn pass(&mut self, count: u64) -> Option<()>;

    /// One byte.
    fn byte(&mut self) -> Option<u8>;

    /// A number of up to 8 bytes, the lowest one first.
    fn little(&mut self, bytes: usize) -> Option<u64> {
        (0..bytes).try_fold(0, |number, at| Some(number | u64::from(self.byte()?) << (8 * at)))
    }

    /// The same with the highest one first.
    fn big(&mut self, bytes: usize) -> Option<u64> {
        (0..bytes).try_fold(0, |number, _| Some(number << 8 | u64::from(self.byte()?)))
    }

    /// A number that may be negative, as text: lowest byte first.
    fn integer(&mut self, bytes: usize) -> Option<Bytes> {
        self.little(bytes).map(|number| signed(number, 8 * bytes as u32))
    }
}

/// What is left of some bytes.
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

/// The text of a number whose highest bit of so many is its sign.
pub(super) fn signed(number: u64, bits: u32) -> Bytes {
    let unused = u64::BITS - bits;
    text((number << unused) as i64 >> unused)
}

pub(super) fn text(number: i64) -> Bytes {
    number.to_string().into()
}

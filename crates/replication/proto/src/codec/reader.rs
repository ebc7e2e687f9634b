//! A bounds-checked cursor over the input.

use std::ops::Range;

use bytes::Bytes;

use super::error::{DecodeError, DecodeProblem};

/// A cursor over the input. Invariant: `at <= source.len()`.
pub(crate) struct Reader<'a> {
    source: &'a Bytes,
    at: usize,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(source: &'a Bytes) -> Self {
        Reader { source, at: 0 }
    }

    /// A reader that skips the first `at` bytes.
    #[inline]
    pub(crate) fn starting_at(source: &'a Bytes, at: usize) -> Self {
        Reader {
            source,
            at: at.min(source.len()),
        }
    }

    /// The position, in bytes from the start of the input.
    pub(crate) fn at(&self) -> usize {
        self.at
    }

    #[inline]
    fn left(&self) -> usize {
        self.source.len() - self.at
    }

    #[cold]
    fn error(&self, what: &'static str, problem: DecodeProblem) -> DecodeError {
        DecodeError {
            what,
            at: self.at,
            problem,
        }
    }

    /// An error about the byte just read.
    #[cold]
    pub(crate) fn unknown_tag(&self, what: &'static str, tag: u8) -> DecodeError {
        DecodeError {
            what,
            at: self.at.saturating_sub(1),
            problem: DecodeProblem::UnknownTag(tag),
        }
    }

    #[inline]
    pub(crate) fn array<const N: usize>(&mut self, what: &'static str) -> Result<[u8; N], DecodeError> {
        match self.source.get(self.at..).and_then(<[u8]>::first_chunk::<N>) {
            Some(array) => {
                self.at += N;
                Ok(*array)
            }
            None => Err(self.error(
                what,
                DecodeProblem::Truncated {
                    wanted: N as u64,
                    left: self.left(),
                },
            )),
        }
    }

    #[inline]
    pub(crate) fn byte(&mut self, what: &'static str) -> Result<u8, DecodeError> {
        self.array::<1>(what).map(|[byte]| byte)
    }

    /// A varint that must fit `T`.
    #[inline]
    pub(crate) fn varint<T: TryFrom<u64>>(&mut self, what: &'static str) -> Result<T, DecodeError> {
        let at = self.at;
        // Most numbers on the wire are below 128.
        let value = match self.source.get(at) {
            Some(&byte) if byte < 0x80 => {
                self.at += 1;
                u64::from(byte)
            }
            _ => self.varint_long(what)?,
        };
        T::try_from(value).map_err(|_| DecodeError {
            what,
            at,
            problem: DecodeProblem::OutOfRange(value),
        })
    }

    fn varint_long(&mut self, what: &'static str) -> Result<u64, DecodeError> {
        if let Some((value, end)) = number_at(self.source, self.at) {
            self.at = end;
            return Ok(value);
        }
        let rest = &self.source[self.at..];
        if rest.len() >= VARINT_BYTES_MAX || rest.iter().any(|byte| *byte < 0x80) {
            return Err(self.error(what, DecodeProblem::Varint));
        }
        let wanted = rest.len() as u64 + 1;
        Err(self.error(
            what,
            DecodeProblem::Truncated {
                wanted,
                left: rest.len(),
            },
        ))
    }

    /// A byte string: a slice of the input, not a copy.
    #[inline]
    pub(crate) fn bytes(&mut self, what: &'static str) -> Result<Bytes, DecodeError> {
        self.range(what).map(|range| self.source.slice(range))
    }

    /// A byte string, as its position in the input.
    #[inline]
    pub(crate) fn range(&mut self, what: &'static str) -> Result<Range<usize>, DecodeError> {
        let wanted: u64 = self.varint(what)?;
        let left = self.left();
        match usize::try_from(wanted) {
            Ok(length) if length <= left => {
                let start = self.at;
                self.at += length;
                Ok(start..self.at)
            }
            _ => Err(self.error(what, DecodeProblem::Truncated { wanted, left })),
        }
    }

    /// Reads the length of a list whose elements take at least `bytes_min` each. Fails if the remaining input cannot
    /// hold that many.
    pub(crate) fn count(&mut self, what: &'static str, bytes_min: usize) -> Result<usize, DecodeError> {
        let count = self.varint(what)?;
        let left = self.left();
        match usize::try_from(count) {
            Ok(fits) if fits <= left / bytes_min => Ok(fits),
            _ => Err(self.error(what, DecodeProblem::Count { count, left })),
        }
    }

    /// Checks that the keys of a map or set are strictly ascending, so that its encoding is canonical.
    pub(crate) fn ascending<T, K: Ord>(
        &self,
        what: &'static str,
        list: &[T],
        key: impl Fn(&T) -> &K,
    ) -> Result<(), DecodeError> {
        if list.is_sorted_by(|a, b| key(a) < key(b)) {
            return Ok(());
        }
        Err(self.error(what, DecodeProblem::Order))
    }

    /// A version byte from 1 to `newest`.
    pub(crate) fn version(&mut self, what: &'static str, newest: u8) -> Result<u8, DecodeError> {
        let at = self.at;
        match self.byte(what)? {
            found if (1..=newest).contains(&found) => Ok(found),
            found => Err(DecodeError {
                what,
                at,
                problem: DecodeProblem::UnknownVersion { found, newest },
            }),
        }
    }

    /// The input must be used up.
    pub(crate) fn finish(self, what: &'static str) -> Result<(), DecodeError> {
        match self.left() {
            0 => Ok(()),
            left => Err(self.error(what, DecodeProblem::Trailing(left))),
        }
    }

    /// Advances past `prefix` if it comes next, and returns whether it did.
    #[inline]
    pub(crate) fn skip(&mut self, prefix: &[u8]) -> bool {
        let is_next = self.source[self.at..].starts_with(prefix);
        if is_next {
            self.at += prefix.len();
        }
        is_next
    }
}

const VARINT_BYTES_MAX: usize = 10;

/// The varint that begins at `at`, and where it ends. `None` if it is cut off, too large, or longer than it need be.
#[must_use]
#[inline(always)]
pub fn number_at(source: &[u8], at: usize) -> Option<(u64, usize)> {
    // Most numbers take one or two bytes.
    let rest = match source.get(at..)? {
        [byte @ ..0x80, ..] => return Some((u64::from(*byte), at + 1)),
        [low, high @ 1..0x80, ..] => return Some((u64::from(low & 0x7f) | u64::from(*high) << 7, at + 2)),
        rest => rest,
    };
    long_number(rest).map(|(value, length)| (value, at + length))
}

#[inline(never)]
fn long_number(source: &[u8]) -> Option<(u64, usize)> {
    let mut value = 0;
    for (position, &byte) in source.iter().take(VARINT_BYTES_MAX).enumerate() {
        value |= u64::from(byte & 0x7f) << (7 * position);
        if byte < 0x80 {
            // The tenth byte may hold only the 64th bit, and a trailing zero byte is not minimal.
            return (byte > 0 && (position < VARINT_BYTES_MAX - 1 || byte == 1))
                .then_some((value, position + 1));
        }
    }
    None
}

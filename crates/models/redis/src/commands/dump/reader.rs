//! Parses values in the RDB format: strings, lists, sets, sorted sets and hashes in all their encodings.

use bytes::Bytes;
use quorate_proto::Field;

use super::cursor::{Cursor, Input};
use super::lzf;
use super::packed::{self, Count};
use crate::bloom::Chunk;
use crate::commands::{Failure, limits};
use crate::layout::{Kind, fits_value};
use crate::text::decimal;

/// The last of these encodings that Redis 7.0 has.
const OLD_ENCODING_MAX: u8 = 18;

/// A decoded value, or a part of a collection. Duplicate members are not detected here.
#[derive(Clone, PartialEq, Debug)]
pub enum Value {
    /// A string.
    String(Bytes),
    /// Elements, from the left.
    List(Vec<Bytes>),
    /// Members.
    Set(Vec<Bytes>),
    /// Members and their scores.
    SortedSet(Vec<(Bytes, f64)>),
    /// Fields and their values.
    Hash(Vec<(Bytes, Bytes)>),
    /// Fields with values and optional deadlines.
    TimedHash(Vec<Field>),
    /// The text of a document.
    Json(Bytes),
    /// Chunks of a Bloom filter, in order.
    Bloom(Vec<Chunk>),
}

impl Value {
    /// An empty value of this type. Streams are not represented here, and [`kind_of`] never returns that
    /// type.
    #[must_use]
    pub fn new(kind: Kind) -> Self {
        match kind {
            Kind::String => Value::String(Bytes::new()),
            Kind::List | Kind::Stream => Value::List(Vec::new()),
            Kind::Set => Value::Set(Vec::new()),
            Kind::SortedSet => Value::SortedSet(Vec::new()),
            Kind::Hash => Value::Hash(Vec::new()),
            Kind::Json => Value::Json(Bytes::new()),
            Kind::Bloom => Value::Bloom(Vec::new()),
        }
    }

    /// The value's type.
    #[must_use]
    pub fn kind(&self) -> Kind {
        match self {
            Value::String(_) => Kind::String,
            Value::List(_) => Kind::List,
            Value::Set(_) => Kind::Set,
            Value::SortedSet(_) => Kind::SortedSet,
            Value::Hash(_) | Value::TimedHash(_) => Kind::Hash,
            Value::Json(_) => Kind::Json,
            Value::Bloom(_) => Kind::Bloom,
        }
    }

    /// The number of elements. A string or a document counts as one.
    #[must_use]
    pub fn elements(&self) -> usize {
        match self {
            Value::String(_) | Value::Json(_) => 1,
            Value::Bloom(chunks) => chunks.len(),
            Value::List(elements) | Value::Set(elements) => elements.len(),
            Value::SortedSet(members) => members.len(),
            Value::Hash(fields) => fields.len(),
            Value::TimedHash(fields) => fields.len(),
        }
    }
}

/// The data type for an RDB type byte; `None` if [`Reader`] does not support it.
#[must_use]
pub fn kind_of(encoding: u8) -> Option<Kind> {
    Some(match encoding {
        0 => Kind::String,
        1 | 10 | 14 | 18 => Kind::List,
        2 | 11 | 20 => Kind::Set,
        3 | 5 | 12 | 17 => Kind::SortedSet,
        4 | 9 | 13 | 16 => Kind::Hash,
        _ => return None,
    })
}

/// Reads a type byte and a value for RESTORE. `None` if they are corrupt, or the value is an empty
/// collection. Only a payload of a [newer](super::payload::is_newer) version may have an encoding that Redis 7.0 lacks.
pub(super) fn read(from: Cursor, is_newer: bool) -> Result<Option<Value>, Failure> {
    read_with(from, |reader| {
        let encoding = reader
            .from
            .byte()
            .filter(|byte| is_newer || *byte <= OLD_ENCODING_MAX)?;
        // The number of pieces is untrusted, so nothing is allocated in advance.
        let mut value = Value::new(kind_of(encoding)?);
        for _ in 0..reader.pieces(encoding)? {
            reader.piece(encoding, &mut value)?;
        }
        Some(value)
    })
}

pub(super) fn read_with(
    from: Cursor,
    whole: impl FnOnce(&mut Reader<Cursor>) -> Option<Value>,
) -> Result<Option<Value>, Failure> {
    let mut reader = Reader::new(from);
    let value = whole(&mut reader);
    if reader.count.is_exceeded() {
        return Err(limits::RESTORED_TOO_MANY);
    }
    Ok(value.filter(|value| value.elements() > 0))
}

/// An RDB length field.
enum Length {
    Count(u64),
    /// A string follows in this special encoding: an integer, or compressed.
    Special(u8),
}

/// Reads values piece by piece, so that a large one need not fit into memory. A piece is one element, or
/// several that are packed into one string. The methods return `None` if the input is corrupt or ends too
/// soon.
pub struct Reader<I> {
    /// The input.
    pub from: I,
    may_unpack: u64,
    count: Count,
    has_passed: bool,
}

impl<I: Input> Reader<I> {
    /// Starts reading at the current position of `from`.
    pub fn new(from: I) -> Self {
        Self {
            from,
            may_unpack: quorate_proto::limits::current().unpacked as u64,
            count: Count::default(),
            has_passed: false,
        }
    }

    /// Resets the limits on how much may be read. For callers that have dropped what they read so far.
    pub fn renew(&mut self) {
        (self.may_unpack, self.count, self.has_passed) = (
            quorate_proto::limits::current().unpacked as u64,
            Count::default(),
            false,
        );
    }

    /// The number and total size of the strings read since the last [`Self::renew`]. `None` if one was
    /// [skipped](Input::pass).
    pub fn held(&self) -> Option<(usize, usize)> {
        (!self.has_passed).then_some((self.count.strings, self.count.bytes))
    }

    /// Starts reading a value, and returns how many pieces it has.
    pub fn pieces(&mut self, encoding: u8) -> Option<u64> {
        match encoding {
            1..=5 | 14 | 18 => self.number(),
            _ => Some(1),
        }
    }

    /// Adds the next piece to a value of [the encoding's type](kind_of).
    pub fn piece(&mut self, encoding: u8, into: &mut Value) -> Option<()> {
        match (encoding, into) {
            (0, Value::String(string)) => *string = self.string()?,
            (1, Value::List(all)) | (2, Value::Set(all)) => all.push(self.string()?),
            (3, Value::SortedSet(all)) => all.push((self.string()?, self.printed_score()?)),
            (4, Value::Hash(all)) => all.push((self.string()?, self.string()?)),
            (5, Value::SortedSet(all)) => all.push((self.string()?, self.score()?)),
            (9, Value::Hash(all)) => all.extend(pairs(self.packed(packed::zipmap)?)?),
            (10 | 14, Value::List(all)) => all.extend(self.packed(packed::ziplist)?),
            (11, Value::Set(all)) => all.extend(self.packed(packed::intset)?),
            (12, Value::SortedSet(all)) => all.extend(scored(self.packed(packed::ziplist)?)?),
            (13, Value::Hash(all)) => all.extend(pairs(self.packed(packed::ziplist)?)?),
            (16, Value::Hash(all)) => all.extend(pairs(self.packed(packed::listpack)?)?),
            (17, Value::SortedSet(all)) => all.extend(scored(self.packed(packed::listpack)?)?),
            (18, Value::List(all)) => all.extend(self.node()?),
            (20, Value::Set(all)) => all.extend(self.packed(packed::listpack)?),
            _ => return None,
        }
        Some(())
    }

    /// Reads a number that is encoded as a length.
    pub fn number(&mut self) -> Option<u64> {
        match self.length()? {
            Length::Count(number) => Some(number),
            Length::Special(_) => None,
        }
    }

    fn length(&mut self) -> Option<Length> {
        let first = self.from.byte()?;
        let low = u64::from(first & 63);
        Some(match first >> 6 {
            0 => Length::Count(low),
            1 => Length::Count(low << 8 | u64::from(self.from.byte()?)),
            2 if low == 0 => Length::Count(self.from.big(4)?),
            2 if low == 1 => Length::Count(self.from.big(8)?),
            2 => return None,
            _ => Length::Special(low as u8),
        })
    }

    pub(super) fn packed(
        &mut self,
        elements: fn(Bytes, &mut Count) -> Option<Vec<Bytes>>,
    ) -> Option<Vec<Bytes>> {
        let string = self.string()?;
        if self.has_passed {
            return Some(Vec::new());
        }
        elements(string, &mut self.count)
    }

    /// The elements of a listpack.
    pub fn listpack(&mut self) -> Option<Vec<Bytes>> {
        self.packed(packed::listpack)
    }

    /// Reads a string in any encoding. A skipped one is returned as empty.
    pub fn string(&mut self) -> Option<Bytes> {
        let string = match self.length()? {
            Length::Count(length) if fits_value(length) => self.from.take_long(length),
            Length::Count(length) => self.pass(length),
            Length::Special(0) => self.from.integer(1),
            Length::Special(1) => self.from.integer(2),
            Length::Special(2) => self.from.integer(4),
            Length::Special(3) => self.compressed(),
            Length::Special(_) => None,
        };
        self.count.add(string?)
    }

    /// Reads a string that may be longer than a value, and takes its length from `bytes_left`. One that is longer than
    /// that is skipped, and gives `Some(None)`.
    pub(super) fn string_within(&mut self, bytes_left: &mut u64) -> Option<Option<Bytes>> {
        let (packed, length) = match self.length()? {
            Length::Count(length) => (None, length),
            Length::Special(width @ 0..3) => return self.from.integer(1 << width).map(Some),
            Length::Special(3) => (Some(self.number()?), self.number()?),
            Length::Special(_) => return None,
        };
        let stored = packed.unwrap_or(length);
        if stored.max(length) > *bytes_left {
            return self.from.pass(stored).map(|()| None);
        }
        *bytes_left -= length;
        let mut bytes = Vec::new();
        while let left @ 1.. = stored - bytes.len() as u64 {
            bytes.extend_from_slice(&self.from.take_long(left.min(1 << 20))?);
        }
        match packed {
            Some(_) => lzf::unpack(&bytes, length as usize).map(Some),
            None => Some(Some(bytes.into())),
        }
    }

    fn pass(&mut self, bytes: u64) -> Option<Bytes> {
        self.from.pass(bytes)?;
        self.has_passed = true;
        Some(Bytes::new())
    }

    fn compressed(&mut self) -> Option<Bytes> {
        let (packed, length) = (self.number()?, self.number()?);
        if !fits_value(length) {
            return self.pass(packed);
        }
        self.may_unpack = self.may_unpack.checked_sub(length)?;
        lzf::unpack(&self.from.take_long(packed)?, length as usize)
    }

    fn score(&mut self) -> Option<f64> {
        let score = f64::from_bits(self.from.little(8)?);
        (!score.is_nan()).then_some(score)
    }

    /// Reads a score that is stored as length-prefixed text.
    fn printed_score(&mut self) -> Option<f64> {
        match self.from.byte()? {
            253 => None,
            254 => Some(f64::INFINITY),
            255 => Some(f64::NEG_INFINITY),
            length => decimal::argument(&self.from.take_long(length.into())?),
        }
    }

    /// Reads a quicklist node: one long element, or a listpack.
    fn node(&mut self) -> Option<Vec<Bytes>> {
        match self.number()? {
            1 => Some(vec![self.string()?]),
            2 => self.packed(packed::listpack),
            _ => None,
        }
    }
}

/// Groups the elements into pairs; `None` if their number is odd.
fn pairs(all: Vec<Bytes>) -> Option<Vec<(Bytes, Bytes)>> {
    let (pairs, rest) = all.as_chunks();
    let pairs = pairs
        .iter()
        .map(|[member, value]| (member.clone(), value.clone()));
    rest.is_empty().then(|| pairs.collect())
}

fn scored(all: Vec<Bytes>) -> Option<Vec<(Bytes, f64)>> {
    let pairs = pairs(all)?.into_iter();
    pairs
        .map(|(member, score)| Some((member, decimal::argument(&score)?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_newer_payload_may_have_a_newer_encoding() {
        let set = Bytes::from_static(b"\x14\x09\x09\0\0\0\x01\0\x07\x01\xff");
        assert_eq!(
            read(Cursor(set.clone()), true),
            Ok(Some(Value::Set(vec!["7".into()])))
        );
        assert_eq!(read(Cursor(set), false), Ok(None));
    }

    #[test]
    fn a_value_of_too_many_strings_is_refused() {
        let count = limits::RESTORED_MAX + 1;
        // Empty strings, as a list and in a listpack.
        let list = [&[1, 0x80][..], &(count as u32).to_be_bytes(), &vec![0; count]].concat();
        let length = 7 + 2 * count as u32;
        let head = [
            &[18, 1, 2, 0x80][..],
            &length.to_be_bytes(),
            &length.to_le_bytes(),
            &[255, 255],
        ]
        .concat();
        for payload in [list, [head, [0x80, 1].repeat(count), vec![255]].concat()] {
            let failure = read(Cursor(payload.into()), false).err().unwrap();
            assert_eq!(failure.text(), limits::RESTORED_TOO_MANY.text());
        }
    }
}

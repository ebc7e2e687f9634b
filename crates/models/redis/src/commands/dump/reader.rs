//! Parses values in the RDB format: strings, lists, sets, sorted sets and hashes in all their encodings. RESTORE and the
//! import of RDB files use it, so the input is untrusted.
//!
//! `fits_value` limits the length of each string. `may_unpack` limits what all compressed strings expand to. `Count` limits
//! the number of strings and, in a RESTORE, their memory: that must stay within the *budget*, which is what one write may
//! use.

use bytes::Bytes;
use quorate_proto::Field;
use quorate_storage::engine::EngineError;

use super::cursor::Input;
use super::lzf;
use super::packed::{self, Count};
use crate::bloom::Chunk;
use crate::keys::Keys;
use crate::layout::{Kind, fits_value};
use crate::text::decimal;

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
    /// How many more bytes decompression may produce.
    may_unpack: u64,
    /// The number and the memory of the strings read so far.
    count: Count,
    /// Whether a string was skipped (*passed*) because it is too long to store. The value is then incomplete.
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

    /// Reads a *part* of a value: calls `step` until it returns false, or has read as much as a command holds in memory at
    /// once. Counts that against the write's budget. `None` if `step` has failed.
    pub(super) fn read_part(
        &mut self,
        keys: &Keys<'_, '_>,
        mut step: impl FnMut(&mut Self) -> Option<bool>,
    ) -> Result<Option<()>, EngineError> {
        let (before, budget) = (self.count.memory_bytes as u64, keys.txn.budget());
        self.count.room_bytes = budget.map(|budget| budget.bytes.saturating_add(before));
        // Log entries of old cluster versions have no budget, and read the whole value as one part. They must go on doing
        // so, because the boundaries of the parts decide how the value's tree is divided into pages, which must be the same
        // in every replay.
        let end = budget.map_or(u64::MAX, |_| before + keys.one_step_bytes());
        let read = loop {
            match step(self) {
                Some(true) if self.count.memory_bytes as u64 <= end => {}
                read => break read.map(drop),
            }
        };
        keys.txn.hold(self.count.memory_bytes - before as usize)?;
        Ok(read)
    }

    /// Counts memory that the caller has made of what it has read. `None` if that is too much.
    pub(super) fn hold(&mut self, bytes: usize) -> Option<()> {
        self.count.hold(bytes)
    }

    pub(super) fn has_too_many_strings(&self) -> bool {
        self.count.is_exceeded()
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
        // The numbers are Redis's `RDB_TYPE_*`. Types 1 to 5 list their elements one by one, and the others pack them into
        // strings. 14 and 18 are quicklists, with one piece for each node.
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
        // The string may be the empty stand-in for a skipped one, which would not parse.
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

    /// Reads a string of a module's type: a JSON document, or a Bloom filter's bits, which may be longer than a value. So
    /// the caller's `bytes_left` replaces the reader's own limits. The length is subtracted from it, and a string that does
    /// not fit is skipped and gives `Some(None)`.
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

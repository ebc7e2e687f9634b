//! The options of a SET, and their bytes: one byte of flags, with the condition in bits 0 and 1, the deadline's kind in
//! bits 2 and 3, and `get` in bit 4. The deadline (expiry time) follows, if there is one. `put` and `take` encode and
//! decode `Op::Set`.
//!
//! Codes such as T1 name rules in `docs/internals/rules.md`.

use bytes::Bytes;

use crate::codec::{DecodeError, Reader, Sink, Wire, wire};

wire! {
    /// A point in time for a deadline, in milliseconds.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Expiry {
        /// Milliseconds from now; becomes [`Expiry::At`] when the leader proposes (T1).
        In(i64) = 0,
        /// Milliseconds since the Unix epoch. In the past: expired at once.
        At(i64) = 1,
    }
}

impl Expiry {
    /// In milliseconds since the Unix epoch.
    #[inline]
    #[must_use]
    pub fn absolute_ms(self, now_ms: u64) -> i64 {
        match self {
            Self::At(at_ms) => at_ms,
            Self::In(in_ms) => in_ms.saturating_add_unsigned(now_ms),
        }
    }
}

/// What a SET does with the deadline.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SetExpiry {
    /// The key gets no deadline.
    Clear,
    /// The key keeps the one it has.
    Keep,
    /// The key gets this one.
    Set(Expiry),
}

/// When a SET takes effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SetCondition {
    /// Always.
    Always,
    /// Only if the key does not exist (NX).
    IfAbsent,
    /// Only if it exists (XX).
    IfPresent,
}

const IF_ABSENT: u8 = 0b01;
const IF_PRESENT: u8 = 0b10;
const CONDITION_MASK: u8 = 0b11;
const KEEP: u8 = 0b01 << 2;
const EXPIRY_IN: u8 = 0b10 << 2;
const EXPIRY_AT: u8 = 0b11 << 2;
const EXPIRY_MASK: u8 = 0b11 << 2;
const GET: u8 = 1 << 4;

#[cfg(test)]
pub(crate) const DRAWN: &str = "flags; key: bytes; value: bytes";

#[inline]
pub(crate) fn put(
    out: &mut impl Sink,
    key: &Bytes,
    value: &Bytes,
    expiry: &SetExpiry,
    condition: &SetCondition,
    get: &bool,
) {
    let condition = match condition {
        SetCondition::Always => 0,
        SetCondition::IfAbsent => IF_ABSENT,
        SetCondition::IfPresent => IF_PRESENT,
    };
    put_flags(out, condition | if *get { GET } else { 0 }, *expiry);
    key.put(out);
    value.put(out);
}

#[inline]
pub(crate) fn take(
    reader: &mut Reader<'_>,
) -> Result<(Bytes, Bytes, SetExpiry, SetCondition, bool), DecodeError> {
    let (flags, expiry) = take_flags(reader, CONDITION_MASK | GET)?;
    let condition = match flags & CONDITION_MASK {
        IF_ABSENT => SetCondition::IfAbsent,
        IF_PRESENT => SetCondition::IfPresent,
        _ => SetCondition::Always,
    };
    let (key, value) = (reader.bytes("Op::Set.key")?, reader.bytes("Op::Set.value")?);
    Ok((key, value, expiry, condition, flags & GET != 0))
}

#[inline]
fn put_flags(out: &mut impl Sink, flags: u8, expiry: SetExpiry) {
    let (kind, ms) = match expiry {
        SetExpiry::Clear => (0, None),
        SetExpiry::Keep => (KEEP, None),
        SetExpiry::Set(Expiry::In(ms)) => (EXPIRY_IN, Some(ms)),
        SetExpiry::Set(Expiry::At(ms)) => (EXPIRY_AT, Some(ms)),
    };
    out.push(flags | kind);
    if let Some(ms) = ms {
        out.extend_from_slice(&ms.to_le_bytes());
    }
}

/// Reads flags, of which only the deadline's and `others` may be set, and the deadline.
#[inline]
fn take_flags(reader: &mut Reader<'_>, others: u8) -> Result<(u8, SetExpiry), DecodeError> {
    let flags = reader.byte("set flags")?;
    if flags & !(EXPIRY_MASK | others) != 0 || flags & CONDITION_MASK == CONDITION_MASK {
        return Err(reader.unknown_tag("set flags", flags));
    }
    let mut ms = || reader.array("deadline").map(i64::from_le_bytes);
    let expiry = match flags & EXPIRY_MASK {
        EXPIRY_IN => SetExpiry::Set(Expiry::In(ms()?)),
        EXPIRY_AT => SetExpiry::Set(Expiry::At(ms()?)),
        KEEP => SetExpiry::Keep,
        _ => SetExpiry::Clear,
    };
    Ok((flags, expiry))
}

/// The bytes of a compare-and-set: the same flags, of which only the deadline's may be set.
pub(crate) mod compare_and_set {
    use super::{Bytes, DecodeError, Reader, SetExpiry, Sink, Wire, put_flags, take_flags};

    #[cfg(test)]
    pub(crate) const DRAWN: &str = "flags; key: bytes; expected: bytes; value: bytes";

    pub(crate) fn put(out: &mut impl Sink, key: &Bytes, expected: &Bytes, value: &Bytes, expiry: &SetExpiry) {
        put_flags(out, 0, *expiry);
        for bytes in [key, expected, value] {
            bytes.put(out);
        }
    }

    pub(crate) fn take(reader: &mut Reader<'_>) -> Result<(Bytes, Bytes, Bytes, SetExpiry), DecodeError> {
        let (_, expiry) = take_flags(reader, 0)?;
        let mut bytes = || reader.bytes("Op::CompareAndSet");
        Ok((bytes()?, bytes()?, bytes()?, expiry))
    }
}

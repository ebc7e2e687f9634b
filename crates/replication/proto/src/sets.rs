//! SET batches: short, unconditional SETs that share one log entry, for the fast path. They are read in place, because
//! creating a `Bytes` for each key and value would cost more than storing them.
//!
//! Codes such as T1 name rules in `docs/internals/rules.md`.

use bytes::Bytes;

use crate::codec::{DecodeError, Reader, put_bytes, put_varint};
use crate::op::TAG_SETS;
use crate::{Expiry, Op, SetCondition, SetExpiry, command};

/// The most bytes of key and value together. A longer SET gains nothing from sharing an entry.
const SET_BYTES_MAX: usize = 4096;
/// Set in the value's length if a deadline follows.
const HAS_DEADLINE: u16 = 1 << 15;

/// One SET of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PlainSet<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The value.
    pub value: &'a [u8],
    /// The deadline.
    pub expiry: Option<Expiry>,
}

impl<'a> PlainSet<'a> {
    /// Converts a write that can join a batch. `None` if it needs its own entry.
    #[inline]
    #[must_use]
    pub fn of(op: &'a Op) -> Option<Self> {
        let Op::Set {
            key,
            value,
            expiry,
            condition: SetCondition::Always,
            get: false,
        } = op
        else {
            return None;
        };
        let expiry = match expiry {
            SetExpiry::Clear => None,
            SetExpiry::Set(expiry) => Some(*expiry),
            SetExpiry::Keep => return None,
        };
        (key.len() + value.len() <= SET_BYTES_MAX).then_some(Self { key, value, expiry })
    }

    /// Converts this into a standalone write.
    #[must_use]
    pub fn to_op(self) -> Op {
        Op::Set {
            key: Bytes::copy_from_slice(self.key),
            value: Bytes::copy_from_slice(self.value),
            expiry: self.expiry.map_or(SetExpiry::Clear, SetExpiry::Set),
            condition: SetCondition::Always,
            get: false,
        }
    }

    /// Decodes the first SET and advances `bytes`. `None` if it is truncated.
    #[inline]
    fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        let (&[a, b, c, d], mut rest) = bytes.split_first_chunk()?;
        let (key_bytes, value_bytes) = (u16::from_le_bytes([a, b]), u16::from_le_bytes([c, d]));
        let mut expiry = None;
        if value_bytes & HAS_DEADLINE != 0 {
            let (at_ms, after) = rest.split_first_chunk()?;
            (expiry, rest) = (Some(Expiry::At(i64::from_le_bytes(*at_ms))), after);
        }
        let (key, rest) = rest.split_at_checked(key_bytes.into())?;
        let (value, rest) = rest.split_at_checked((value_bytes & !HAS_DEADLINE).into())?;
        *bytes = rest;
        Some(Self { key, value, expiry })
    }
}

/// The SETs of an [`Op::Sets`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Sets(Bytes);

impl Sets {
    /// The SETs, in the order in which they take effect.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = PlainSet<'_>> {
        let mut rest = &self.0[..];
        std::iter::from_fn(move || PlainSet::take(&mut rest))
    }

    /// The buffer that holds their keys and values.
    #[inline]
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.0
    }
}

/// Collects SETs into one log entry. Reused from entry to entry.
#[derive(Debug, Default)]
pub struct SetsWriter {
    bytes: Vec<u8>,
    last_slot: u16,
}

impl SetsWriter {
    /// Adds a SET, which must be within the size limit of [`PlainSet::of`]. A relative deadline counts from `wall_ms`
    /// (T1).
    #[inline]
    pub fn add(&mut self, slot: u16, set: PlainSet<'_>, wall_ms: u64) {
        assert!(
            set.key.len() + set.value.len() <= SET_BYTES_MAX,
            "its lengths fit"
        );
        self.last_slot = self.last_slot.max(slot);
        let flag = if set.expiry.is_some() { HAS_DEADLINE } else { 0 };
        let ([a, b], [c, d]) = (
            (set.key.len() as u16).to_le_bytes(),
            (set.value.len() as u16 | flag).to_le_bytes(),
        );
        self.bytes.extend_from_slice(&[a, b, c, d]);
        if let Some(expiry) = set.expiry {
            let at_ms = expiry.absolute_ms(wall_ms);
            self.bytes.extend_from_slice(&at_ms.to_le_bytes());
        }
        self.bytes.extend_from_slice(set.key);
        self.bytes.extend_from_slice(set.value);
    }

    /// The encoded size of the SETs added so far.
    #[inline]
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the encoded [`Command`](crate::Command) with all added SETs, and resets the writer.
    pub fn finish(&mut self, stamp_ms: u64, behind_ms: u64) -> Bytes {
        // The header, the tag and two numbers take no more.
        let mut out = Vec::with_capacity(32 + self.bytes.len());
        command::put_header(
            &mut out,
            command::WITH_LARGE_KEYS,
            stamp_ms,
            Some(behind_ms),
            None,
        );
        out.push(TAG_SETS);
        put_varint(&mut out, std::mem::take(&mut self.last_slot).into());
        put_bytes(&mut out, &self.bytes);
        self.bytes.clear();
        out.into()
    }

    /// Frees unused capacity.
    pub fn free_buffer(&mut self) {
        self.bytes.shrink_to_fit();
    }
}

#[cfg(test)]
pub(crate) const DRAWN: &str = "last_slot: varint; sets: bytes";

pub(crate) fn put(out: &mut Vec<u8>, last_slot: &u16, sets: &Sets) {
    put_varint(out, (*last_slot).into());
    put_bytes(out, &sets.0);
}

pub(crate) fn take(reader: &mut Reader<'_>) -> Result<(u16, Sets), DecodeError> {
    let (last_slot, bytes) = (
        reader.varint("Op::Sets.last_slot")?,
        reader.bytes("Op::Sets.sets")?,
    );
    let mut rest = &bytes[..];
    while let Some(&first) = rest.first() {
        if PlainSet::take(&mut rest).is_none_or(|set| set.key.len() + set.value.len() > SET_BYTES_MAX) {
            return Err(reader.unknown_tag("the lengths of a SET", first));
        }
    }
    Ok((last_slot, Sets(bytes)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Command;

    const ENTRY: &[u8] =
        b"\x0b\0\x09\0\0\0\0\0\0\0\x02\x78\x05\x15\x01\0\x02\0avw\x01\0\x01\x80\x0a\0\0\0\0\0\0\0bx";

    #[test]
    fn sets_keep_their_bytes_and_get_absolute_deadlines() {
        let set = |key, value, expiry| PlainSet { key, value, expiry };
        let mut writer = SetsWriter::default();
        writer.add(5, set(b"a", b"vw", None), 7);
        writer.add(4, set(b"b", b"x", Some(Expiry::In(3))), 7);
        assert_eq!(writer.finish(9, 2), ENTRY);
        let command = Command::decode(&ENTRY.into()).unwrap();
        assert_eq!(command.encode_to_bytes(), ENTRY);
        let Op::Sets { last_slot: 5, sets } = command.op else {
            panic!("{command:?}")
        };
        let wanted = [set(b"a", b"vw", None), set(b"b", b"x", Some(Expiry::At(10)))];
        assert_eq!(sets.iter().collect::<Vec<_>>(), wanted);
    }

    #[test]
    fn a_set_that_reaches_beyond_its_entry_is_refused() {
        let mut damaged = ENTRY.to_vec();
        damaged[21] += 1;
        assert!(Command::decode(&damaged.into()).is_err());
    }
}

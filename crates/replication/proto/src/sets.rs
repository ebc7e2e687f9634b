//! SET batches: consecutive short, unconditional SETs, packed into one operation. They are read in place, because creating
//! a `Bytes` for each key and value would cost more than storing them.

use bytes::Bytes;

use crate::codec::{DecodeError, Reader, Sink, Wire, put_varint};
use crate::{Expiry, Op, SetCondition, SetExpiry};

/// The most bytes of key and value together.
const SET_BYTES_MAX: usize = 4096;
/// Set in the value's length if a deadline follows.
const HAS_DEADLINE: u16 = 1 << 15;

/// A SET without a condition or a returned value: it writes a key without reading it, and always answers OK.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BlindWrite<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The value.
    pub value: &'a [u8],
    /// The deadline.
    pub expiry: Option<Expiry>,
}

impl<'a> BlindWrite<'a> {
    /// Converts a write that can join a batch. `None` for any other.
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

    /// Appends the SET, which must come from [`BlindWrite::of`] and have an absolute deadline if any.
    #[inline]
    pub(crate) fn put(self, out: &mut Vec<u8>) {
        assert!(
            self.key.len() + self.value.len() <= SET_BYTES_MAX,
            "its lengths fit"
        );
        let flag = if self.expiry.is_some() { HAS_DEADLINE } else { 0 };
        let ([a, b], [c, d]) = (
            (self.key.len() as u16).to_le_bytes(),
            (self.value.len() as u16 | flag).to_le_bytes(),
        );
        out.extend_from_slice(&[a, b, c, d]);
        match self.expiry {
            None => {}
            Some(Expiry::At(at_ms)) => out.extend_from_slice(&at_ms.to_le_bytes()),
            Some(Expiry::In(_)) => unreachable!("the leader has made the deadline absolute"),
        }
        out.extend_from_slice(self.key);
        out.extend_from_slice(self.value);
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
    pub fn iter(&self) -> impl Iterator<Item = BlindWrite<'_>> {
        let mut rest = &self.0[..];
        std::iter::from_fn(move || BlindWrite::take(&mut rest))
    }

    /// The buffer that holds their keys and values.
    #[inline]
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.0
    }
}

#[cfg(test)]
pub(crate) const DRAWN: &str = "last_slot: varint; sets: bytes";

pub(crate) fn put(out: &mut impl Sink, last_slot: &u16, sets: &Sets) {
    put_varint(out, (*last_slot).into());
    sets.0.put(out);
}

pub(crate) fn take(reader: &mut Reader<'_>) -> Result<(u16, Sets), DecodeError> {
    let (last_slot, bytes) = (
        reader.varint("Op::Sets.last_slot")?,
        reader.bytes("Op::Sets.sets")?,
    );
    let mut rest = &bytes[..];
    while let Some(&first) = rest.first() {
        if BlindWrite::take(&mut rest).is_none_or(|set| set.key.len() + set.value.len() > SET_BYTES_MAX) {
            return Err(reader.unknown_tag("the lengths of a SET", first));
        }
    }
    Ok((last_slot, Sets(bytes)))
}

/// Whether the batch that is encoded at `at` goes on after its first SET.
pub(crate) fn are_several(source: &Bytes, at: usize) -> Result<bool, DecodeError> {
    let mut reader = Reader::starting_at(source, at);
    reader.varint::<u16>("Op::Sets.last_slot")?;
    let mut rest = &source[reader.range("Op::Sets.sets")?];
    Ok(BlindWrite::take(&mut rest).is_some() && !rest.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Command;

    const ENTRY: &[u8] =
        b"\x0b\0\x09\0\0\0\0\0\0\0\x02\x78\x05\x15\x01\0\x02\0avw\x01\0\x01\x80\x0a\0\0\0\0\0\0\0bx";

    #[test]
    fn sets_keep_their_bytes() {
        let set = |key, value, expiry| BlindWrite { key, value, expiry };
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

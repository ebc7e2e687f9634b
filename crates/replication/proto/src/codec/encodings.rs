//! The encodings of numbers, byte strings, lists, maps and ids.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quorate_raft::{Index, ReadContext, ReplicaId, Term};
use quorate_storage::{ClusterId, Incarnation, ShardId, StoreId};

use super::declare::{Usual, Wire};
use super::error::DecodeError;
#[cfg(test)]
use super::page::Page;
use super::reader::Reader;
use super::sink::Sink;

/// Selects the fixed-size little-endian encoding, for numbers that are large anyway, such as times and checksums.
pub(crate) struct Fixed;

/// The default encoding of a list, documented as having at most `MAX` elements. The decoder does not check that.
pub(crate) struct AtMost<const MAX: usize>;

#[inline]
pub(crate) fn put_varint(out: &mut impl Sink, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// How many bytes [`put_varint`] writes.
#[inline]
pub(crate) const fn varint_len(value: u64) -> usize {
    // One byte per seven significant bits; `| 1` because zero takes a byte too.
    (70 - (value | 1).leading_zeros() as usize) / 7
}

#[inline]
pub(crate) fn put_bytes(out: &mut impl Sink, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// How many bytes [`put_bytes`] writes.
#[inline]
pub(crate) const fn bytes_len(bytes: &[u8]) -> usize {
    varint_len(bytes.len() as u64) + bytes.len()
}

macro_rules! varints {
    ($($type:ident),+) => {$(
        impl Wire for $type {
            const BYTES_MIN: usize = 1;
            #[inline]
            fn put(&self, out: &mut impl Sink) {
                put_varint(out, u64::from(*self));
            }
            #[inline]
            fn take(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
                reader.varint(what)
            }
            #[cfg(test)]
            fn draw(_: &mut Page) -> String {
                "varint".into()
            }
        }
    )+};
}

varints!(u8, u16, u32, u64);

macro_rules! little_endian {
    ($($type:ident as $form:ident),+) => {$(
        impl Wire<$form> for $type {
            const BYTES_MIN: usize = size_of::<$type>();
            #[inline]
            fn put(&self, out: &mut impl Sink) {
                out.extend_from_slice(&self.to_le_bytes());
            }
            #[inline]
            fn take(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
                reader.array(what).map(Self::from_le_bytes)
            }
            #[cfg(test)]
            fn draw(_: &mut Page) -> String {
                concat!(stringify!($type), "le").into()
            }
        }
    )+};
}

// A float may have any bits. One that is not finite is refused when it is applied, identically on all replicas.
little_endian!(
    u32 as Fixed,
    u64 as Fixed,
    i64 as Usual,
    f64 as Usual,
    u128 as Usual
);

/// Implements `Wire` for newtypes of numbers.
macro_rules! ids {
    ($($type:ident($inner:ident)),+ $(,)?) => {$(
        impl $crate::codec::Wire for $type {
            const BYTES_MIN: usize = <$inner as $crate::codec::Wire>::BYTES_MIN;
            #[inline]
            fn put(&self, out: &mut impl $crate::codec::Sink) {
                <$inner as $crate::codec::Wire>::put(&self.0, out);
            }
            #[inline]
            fn take(
                reader: &mut $crate::codec::Reader<'_>,
                what: &'static str,
            ) -> Result<Self, $crate::codec::DecodeError> {
                <$inner as $crate::codec::Wire>::take(reader, what).map($type)
            }
            #[cfg(test)]
            fn draw(_: &mut $crate::codec::Page) -> String {
                stringify!($type).into()
            }
        }
    )+};
}
pub(crate) use ids;

ids!(
    ShardId(u64),
    ReplicaId(u64),
    StoreId(u64),
    Term(u64),
    Index(u64),
    ClusterId(u128),
    Incarnation(u128),
    ReadContext(u128),
);

impl Wire for bool {
    const BYTES_MIN: usize = 1;
    #[inline]
    fn put(&self, out: &mut impl Sink) {
        out.push(u8::from(*self));
    }
    #[inline]
    fn take(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        match reader.byte(what)? {
            0 => Ok(false),
            1 => Ok(true),
            other => Err(reader.unknown_tag(what, other)),
        }
    }
    #[cfg(test)]
    fn draw(_: &mut Page) -> String {
        "bool".into()
    }
}

/// Decoding returns a slice of the input, not a copy.
impl Wire for Bytes {
    const BYTES_MIN: usize = 1;
    #[inline]
    fn put(&self, out: &mut impl Sink) {
        put_varint(out, self.len() as u64);
        out.share(self);
    }
    #[inline]
    fn take(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        reader.bytes(what)
    }
    #[cfg(test)]
    fn draw(_: &mut Page) -> String {
        "bytes".into()
    }
}

impl<T: Wire> Wire for Box<T> {
    const BYTES_MIN: usize = T::BYTES_MIN;
    fn put(&self, out: &mut impl Sink) {
        T::put(self, out);
    }
    fn take(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        T::take(reader, what).map(Box::new)
    }
    #[cfg(test)]
    fn draw(page: &mut Page) -> String {
        T::draw(page)
    }
}

impl<T: Wire> Wire for Arc<T> {
    const BYTES_MIN: usize = T::BYTES_MIN;
    fn put(&self, out: &mut impl Sink) {
        T::put(self, out);
    }
    fn take(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        T::take(reader, what).map(Arc::new)
    }
    #[cfg(test)]
    fn draw(page: &mut Page) -> String {
        T::draw(page)
    }
}

impl<T: Wire> Wire for Option<T> {
    const BYTES_MIN: usize = 1;
    fn put(&self, out: &mut impl Sink) {
        out.push(u8::from(self.is_some()));
        if let Some(value) = self {
            value.put(out);
        }
    }
    fn take(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        let is_some = <bool as Wire>::take(reader, what)?;
        is_some.then(|| T::take(reader, what)).transpose()
    }
    #[cfg(test)]
    fn draw(page: &mut Page) -> String {
        format!("option of {}", T::draw(page))
    }
}

impl<A: Wire, B: Wire> Wire for (A, B) {
    const BYTES_MIN: usize = A::BYTES_MIN + B::BYTES_MIN;
    #[inline]
    fn put(&self, out: &mut impl Sink) {
        self.0.put(out);
        self.1.put(out);
    }
    #[inline]
    fn take(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        Ok((A::take(reader, what)?, B::take(reader, what)?))
    }
    #[cfg(test)]
    fn draw(page: &mut Page) -> String {
        format!("({}, {})", A::draw(page), B::draw(page))
    }
}

/// The most elements reserved for at once. A list's memory is several times its bytes, so even a length that
/// the input could hold is not trusted further than this; longer lists grow as their elements arrive.
const RESERVED_MAX: usize = 1024;

pub(crate) fn put_list<'a, T: Wire<Encoding> + 'a, Encoding>(
    out: &mut impl Sink,
    items: impl ExactSizeIterator<Item = &'a T>,
) {
    put_varint(out, items.len() as u64);
    items.for_each(|item| item.put(out));
}

fn take_list<T: Wire<Encoding>, Encoding>(
    reader: &mut Reader<'_>,
    what: &'static str,
) -> Result<Vec<T>, DecodeError> {
    let count = reader.count(what, T::BYTES_MIN)?;
    let mut list = Vec::with_capacity(count.min(RESERVED_MAX));
    for _ in 0..count {
        list.push(T::take(reader, what)?);
    }
    Ok(list)
}

impl<T: Wire> Wire for Vec<T> {
    const BYTES_MIN: usize = 1;
    fn put(&self, out: &mut impl Sink) {
        put_list(out, self.iter());
    }
    fn take(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        take_list(reader, what)
    }
    #[cfg(test)]
    fn draw(page: &mut Page) -> String {
        format!("list of {}", T::draw(page))
    }
}

impl<T: Wire, const MAX: usize> Wire<AtMost<MAX>> for Vec<T> {
    const BYTES_MIN: usize = 1;
    fn put(&self, out: &mut impl Sink) {
        debug_assert!(self.len() <= MAX, "{} of at most {MAX}", self.len());
        put_list(out, self.iter());
    }
    fn take(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        take_list(reader, what)
    }
    #[cfg(test)]
    fn draw(page: &mut Page) -> String {
        format!("list of {}, at most {MAX}", T::draw(page))
    }
}

/// A list of pairs whose first element has the fixed-size encoding.
impl<T: Wire> Wire<Fixed> for Vec<(u64, T)> {
    const BYTES_MIN: usize = 1;
    fn put(&self, out: &mut impl Sink) {
        put_list::<_, Fixed>(out, self.iter());
    }
    fn take(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        take_list::<_, Fixed>(reader, what)
    }
    #[cfg(test)]
    fn draw(page: &mut Page) -> String {
        format!("list of {}", <(u64, T) as Wire<Fixed>>::draw(page))
    }
}

impl<T: Wire> Wire<Fixed> for (u64, T) {
    const BYTES_MIN: usize = 8 + T::BYTES_MIN;
    fn put(&self, out: &mut impl Sink) {
        <u64 as Wire<Fixed>>::put(&self.0, out);
        self.1.put(out);
    }
    fn take(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        Ok((<u64 as Wire<Fixed>>::take(reader, what)?, T::take(reader, what)?))
    }
    #[cfg(test)]
    fn draw(page: &mut Page) -> String {
        format!("(u64le, {})", T::draw(page))
    }
}

/// Encoded in ascending order, so that the encoding is canonical.
impl<T: Wire + Ord> Wire for BTreeSet<T> {
    const BYTES_MIN: usize = 1;
    fn put(&self, out: &mut impl Sink) {
        put_list(out, self.iter());
    }
    fn take(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        let items = take_list(reader, what)?;
        reader.ascending(what, &items, |item| item)?;
        Ok(items.into_iter().collect())
    }
    #[cfg(test)]
    fn draw(page: &mut Page) -> String {
        format!("set of {}", T::draw(page))
    }
}

/// In ascending order of the keys.
impl<K: Wire + Ord, V: Wire> Wire for BTreeMap<K, V> {
    const BYTES_MIN: usize = 1;
    fn put(&self, out: &mut impl Sink) {
        put_varint(out, self.len() as u64);
        for (key, value) in self {
            key.put(out);
            value.put(out);
        }
    }
    fn take(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        let rows: Vec<(K, V)> = take_list(reader, what)?;
        reader.ascending(what, &rows, |(key, _)| key)?;
        Ok(rows.into_iter().collect())
    }
    #[cfg(test)]
    fn draw(page: &mut Page) -> String {
        format!("map of {} to {}", K::draw(page), V::draw(page))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varint_len_is_what_is_written() {
        for shift in 0..64 {
            for value in [
                1u64 << shift,
                (1u64 << shift) - 1,
                (1u64 << shift) + 1,
                u64::MAX >> shift,
            ] {
                let mut out = Vec::new();
                put_varint(&mut out, value);
                assert_eq!(out.len(), varint_len(value), "{value}");
                assert_eq!(Reader::new(&out.into()).varint("value"), Ok(value));
            }
        }
    }
}

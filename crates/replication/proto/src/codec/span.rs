//! The encodings of addresses, spans and key spaces.

use bytes::Bytes;
use quorate_request::{Address, KeySpace, OnDemand, Span, Unsplittable};

use super::{DecodeError, DecodeProblem, Reader, Sink, Wire, put_varint, wire};

/// Written in place of a slot, this marks an address in an ordered key space.
const ORDERED: u64 = 1 << 16;

wire! {
    extern:
    enum KeySpace { Raw = 1, Txn = 2, Etcd = 3 }
}

/// Encoded as the number of an ordered key space, or as the slot of an unsplittable one.
impl Wire for OnDemand {
    const BYTES_MIN: usize = 1;

    fn put(&self, out: &mut impl Sink) {
        match self {
            Self::Ordered(space) => space.put(out),
            Self::Unsplittable(unsplittable) => put_varint(out, unsplittable.slot().into()),
        }
    }

    fn take(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        let at = reader.at();
        let number: u16 = reader.varint(what)?;
        let problem = DecodeProblem::OutOfRange(number.into());
        match number {
            1 => Ok(KeySpace::Raw.into()),
            2 => Ok(KeySpace::Txn.into()),
            3 => Ok(KeySpace::Etcd.into()),
            slot => Unsplittable::at(slot)
                .map(Self::Unsplittable)
                .ok_or(DecodeError { what, at, problem }),
        }
    }

    #[cfg(test)]
    fn draw(_: &mut super::Page) -> String {
        "OnDemand".into()
    }
}

impl Wire for Address {
    const BYTES_MIN: usize = 1;

    fn put(&self, out: &mut impl Sink) {
        let Some(space) = self.key_space() else {
            return put_varint(out, self.slot().into());
        };
        put_varint(out, ORDERED);
        (space, self.key().cloned()).put(out);
    }

    fn take(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        let at = reader.at();
        let slot: u64 = reader.varint(what)?;
        if slot != ORDERED {
            let problem = DecodeProblem::OutOfRange(slot);
            return u16::try_from(slot)
                .map(Self::from_slot)
                .map_err(|_| DecodeError { what, at, problem });
        }
        let (space, key) = <(KeySpace, Option<Bytes>)>::take(reader, what)?;
        Ok(key.map_or_else(|| Self::end_of(space), |key| Self::from_key(space, &key)))
    }

    #[cfg(test)]
    fn draw(page: &mut super::Page) -> String {
        page.draw_struct(
            "Address",
            &[
                ("slot", <u32 as Wire>::draw),
                ("key", |page| {
                    format!(
                        "only if slot is {ORDERED}: {}; none is the end",
                        <(KeySpace, Option<Bytes>)>::draw(page)
                    )
                }),
            ],
        )
    }
}

impl Wire for Span {
    const BYTES_MIN: usize = 2 * Address::BYTES_MIN;

    fn put(&self, out: &mut impl Sink) {
        self.start().put(out);
        self.end().put(out);
    }

    fn take(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        Ok(Self::between(
            &Address::take(reader, what)?,
            &Address::take(reader, what)?,
        ))
    }

    #[cfg(test)]
    fn draw(page: &mut super::Page) -> String {
        page.draw_struct("Span", &[("start", Address::draw), ("end", Address::draw)])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{decode_span, encode_span};

    #[test]
    fn slots_have_the_short_form_and_keys_the_long_one() {
        let keys = Span::from_keys(KeySpace::Txn, b"m", b"");
        for (span, bytes) in [
            (Span::from_slots(5..16_384), &b"\x01\x05\x80\x80\x01"[..]),
            (keys, &b"\x01\x80\x80\x04\x02\x01\x01m\x80\x80\x04\x02\x00"[..]),
        ] {
            let mut written = Vec::new();
            encode_span(&mut written, &span);
            assert_eq!(written, bytes);
            assert_eq!(decode_span(&Bytes::from(bytes)), Ok(span));
            assert!((0..bytes.len()).all(|end| decode_span(&Bytes::from(&bytes[..end])).is_err()));
        }
    }
}

//! Addresses, and the spans of shards.

use bytes::Bytes;
use quorate_request::{Address, KeySpace, Span};

use super::{DecodeError, DecodeProblem, Reader, Wire, put_varint, wire};

/// In place of a slot, it announces an address in an ordered key space.
const ORDERED: u64 = 1 << 16;

wire! {
    extern:
    enum KeySpace { Raw = 1, Txn = 2 }
}

impl Wire for Address {
    const BYTES_MIN: usize = 1;

    fn put(&self, out: &mut Vec<u8>) {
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

    fn put(&self, out: &mut Vec<u8>) {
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

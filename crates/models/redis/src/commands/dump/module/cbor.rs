//! Converts the documents of Redis 8.8's files to text. They are CBOR (RFC 8949) with definite lengths, in which an
//! array of numbers may be a little-endian typed array (RFC 8746).

use std::collections::BTreeMap;

use bytes::Buf as _;

use crate::json::{DEPTH_MAX, Number, put_string};
use crate::keys::Revision;
use crate::layout::fits_value;

const BYTE_STRING: u8 = 2;
const TEXT: u8 = 3;
const ARRAY: u8 = 4;
const MAP: u8 = 5;
const TAG: u8 = 6;
/// RedisJSON's own tag for an array of bfloat16.
const BFLOAT_16: u64 = 0x10000;

/// Converts 16-bit floats.
struct HalfFloats {
    revision: Revision,
    /// The results of [`shortest`] by tag and bits. It is slow, and a small compressed payload can hold millions of floats.
    numbers: BTreeMap<(u64, u16), Option<Number>>,
}

/// `None` if the bytes are not such a document, or it is too long or too deep.
pub(super) fn to_json(mut cbor: &[u8], revision: Revision) -> Option<Vec<u8>> {
    let mut text = Vec::new();
    let numbers = BTreeMap::new();
    convert(&mut cbor, &mut text, 0, &mut HalfFloats { revision, numbers })?;
    cbor.is_empty().then_some(text)
}

/// Reads the major type of an item and its argument.
fn head(from: &mut &[u8]) -> Option<(u8, u64)> {
    let first = from.try_get_u8().ok()?;
    let argument = match first & 31 {
        small @ 0..24 => small.into(),
        width @ 24..28 => from.try_get_uint(1 << (width - 24)).ok()?,
        _ => return None,
    };
    Some((first >> 5, argument))
}

fn convert(from: &mut &[u8], out: &mut Vec<u8>, depth: usize, known: &mut HalfFloats) -> Option<()> {
    match (*from.first()?, head(from)?) {
        (0xf4, _) => out.extend(b"false"),
        (0xf5, _) => out.extend(b"true"),
        (0xf6, _) => out.extend(b"null"),
        (0xf9, (_, bits)) => Number::float(binary_16(bits))?.put(out),
        (0xfa, (_, bits)) => Number::float(f32::from_bits(bits as u32).into())?.put(out),
        (0xfb, (_, bits)) => Number::float(f64::from_bits(bits))?.put(out),
        (_, (0, number)) => Number::Integer(number.into()).put(out),
        (_, (1, number)) => Number::integer(-1 - i128::from(number))?.put(out),
        (_, (TEXT, bytes)) => put_string(out, std::str::from_utf8(from.split_off(..bytes as usize)?).ok()?),
        _ if depth == DEPTH_MAX => return None,
        (_, (ARRAY, count)) => put_list(out, *b"[]", count, |out| convert(from, out, depth + 1, known))?,
        (_, (MAP, count)) => put_list(out, *b"{}", count, |out| {
            from.first().filter(|first| *first >> 5 == TEXT)?;
            convert(from, out, depth + 1, known)?;
            out.push(b':');
            convert(from, out, depth + 1, known)
        })?,
        (_, (TAG, tag)) => typed_array(tag, from, out, known)?,
        _ => return None,
    }
    Some(())
}

fn put_list(
    out: &mut Vec<u8>,
    [open, close]: [u8; 2],
    count: u64,
    mut put: impl FnMut(&mut Vec<u8>) -> Option<()>,
) -> Option<()> {
    out.push(open);
    for nth in 0..count {
        out.extend((nth > 0).then_some(b','));
        put(out).filter(|()| fits_value(out.len() as u64))?;
    }
    out.push(close);
    Some(())
}

fn typed_array(tag: u64, from: &mut &[u8], out: &mut Vec<u8>, known: &mut HalfFloats) -> Option<()> {
    let width = match tag {
        64 | 72 => 1,
        69 | 77 | 84 | BFLOAT_16 => 2,
        70 | 78 | 85 => 4,
        71 | 79 | 86 => 8,
        _ => return None,
    };
    let (_, bytes) =
        head(from).filter(|(major, bytes)| *major == BYTE_STRING && bytes.is_multiple_of(width))?;
    let mut numbers = from.split_off(..bytes as usize)?;
    put_list(out, *b"[]", bytes / width, |out| {
        let number = match tag {
            64..72 => Number::Integer(numbers.get_uint_le(width as usize).into()),
            72..80 => Number::Integer(numbers.get_int_le(width as usize).into()),
            85 => Number::float(ryu::Buffer::new().format(numbers.get_f32_le()).parse().ok()?)?,
            86 => Number::float(numbers.get_f64_le())?,
            _ => {
                let bits = numbers.get_u16_le();
                let value_of = if tag == BFLOAT_16 { bfloat_16 } else { binary_16 };
                (*known
                    .numbers
                    .entry((tag, bits))
                    .or_insert_with(|| shortest(bits.into(), value_of, known.revision)))?
            }
        };
        number.put(out);
        Some(())
    })
}

fn bfloat_16(bits: u64) -> f64 {
    half::bf16::from_bits(bits as u16).to_f64()
}

fn binary_16(bits: u64) -> f64 {
    half::f16::from_bits(bits as u16).to_f64()
}

/// What Redis shows of a 16-bit float: a whole number as it is, and of others the fewest digits that round to it.
/// Earlier revisions shorten whole numbers too, and round a tie to an even digit instead of away from zero.
fn shortest(bits: u64, value_of: fn(u64) -> f64, revision: Revision) -> Option<Number> {
    let (exact, is_revised) = (value_of(bits), revision >= Revision::Redis88);
    if exact == 0.0 || !exact.is_finite() || is_revised && exact.fract() == 0.0 {
        return Number::float(exact);
    }
    let below = value_of(bits - 1);
    let above = Some(value_of(bits + 1))
        .filter(|next| next.is_finite())
        .unwrap_or(2.0 * exact - below);
    let rounds_back = |decimal: &f64| {
        let (own, other) = (
            (decimal - exact).abs(),
            (decimal - below).abs().min((decimal - above).abs()),
        );
        own < other || own == other && bits.is_multiple_of(2)
    };
    // The next 64-bit float in magnitude has the same first digits, but is no tie.
    let printed = f64::from_bits(exact.to_bits() + u64::from(is_revised));
    let mut decimals = (0..5).filter_map(|digits| format!("{printed:.digits$e}").parse().ok());
    Number::float(decimals.find(rounds_back).unwrap_or(exact))
}

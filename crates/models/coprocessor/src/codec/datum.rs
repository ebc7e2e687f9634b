//! Datums, TinySQL's encoding of an SQL value with a tag for its type. Index keys, default values and the rows of an
//! answer are sequences of them.
//!
//! | first byte | then |
//! | --- | --- |
//! | 0 | nothing: NULL |
//! | 1 | a string in zero-padded groups of eight bytes, each followed by 255 minus its padding |
//! | 2 | a string's length as a zigzag varint, and its bytes |
//! | 3, 4, 5 | eight bytes that sort like the signed integer, unsigned integer or real |
//! | 8, 9 | a zigzag varint; an unsigned varint |

use prost::encoding::{decode_varint, encode_varint};

use crate::error::Error;
use crate::value::Value;

const NULL: u8 = 0;
const GROUPED_BYTES: u8 = 1;
const BYTES: u8 = 2;
const INT: u8 = 3;
const UINT: u8 = 4;
const REAL: u8 = 5;
const VARINT: u8 = 8;
const UVARINT: u8 = 9;

const TOP_BIT: u64 = 1 << 63;
const CUT_SHORT: Error = Error::Data("a datum is cut short");

/// Decodes the datum at the start of `input`, and moves `input` past it.
pub(crate) fn decode<'a>(input: &mut &'a [u8]) -> Result<Value<'a>, Error> {
    Ok(match *input.split_off_first().ok_or(CUT_SHORT)? {
        NULL => Value::Null,
        GROUPED_BYTES => Value::Bytes(decode_groups(input)?.into()),
        BYTES => {
            let length = usize::try_from(decode_zigzag(input)?).map_err(|_| CUT_SHORT)?;
            Value::Bytes(take(input, length)?.into())
        }
        INT => Value::Int(int(take(input, 8)?)?.into()),
        UINT => Value::Int(uint(take(input, 8)?)?.into()),
        REAL => Value::Real(real(take(input, 8)?)?),
        VARINT => Value::Int(decode_zigzag(input)?.into()),
        UVARINT => Value::Int(decode_varint(input).map_err(|_| CUT_SHORT)?.into()),
        _ => return Err(Error::Data("a datum has an unknown type")),
    })
}

/// Appends a value in its shortest form. An integer is written as signed if it can be.
pub(crate) fn encode(value: &Value<'_>, out: &mut Vec<u8>) {
    match value {
        Value::Null => out.push(NULL),
        Value::Int(int) => match i64::try_from(*int) {
            Ok(int) => encode_zigzag(VARINT, int, out),
            Err(_) => encode_unsigned(*int as u64, out),
        },
        Value::Real(real) => {
            let bits = real.to_bits();
            out.push(REAL);
            out.extend(if *real >= 0.0 { bits | TOP_BIT } else { !bits }.to_be_bytes());
        }
        Value::Bytes(bytes) => {
            encode_zigzag(BYTES, bytes.len() as i64, out);
            out.extend_from_slice(bytes);
        }
    }
}

pub(crate) fn encode_unsigned(int: u64, out: &mut Vec<u8>) {
    out.push(UVARINT);
    encode_varint(int, out);
}

/// An integer in the form that sorts like it.
pub(crate) fn sortable_int(int: i128, is_unsigned: bool) -> [u8; 9] {
    let (first, flipped) = if is_unsigned { (UINT, 0) } else { (INT, TOP_BIT) };
    let mut datum = [first; 9];
    datum[1..].copy_from_slice(&(int as u64 ^ flipped).to_be_bytes());
    datum
}

/// Decodes eight big-endian bytes.
pub(crate) fn uint(bytes: &[u8]) -> Result<u64, Error> {
    let bytes = bytes
        .try_into()
        .map_err(|_| Error::Data("a number does not have eight bytes"))?;
    Ok(u64::from_be_bytes(bytes))
}

/// Decodes eight big-endian bytes whose top bit is flipped.
pub(crate) fn int(bytes: &[u8]) -> Result<i64, Error> {
    Ok((uint(bytes)? ^ TOP_BIT) as i64)
}

/// Decodes the bits of a real, which have the top bit set if it is at least zero, and are inverted otherwise.
pub(crate) fn real(bytes: &[u8]) -> Result<f64, Error> {
    let bits = uint(bytes)?;
    Ok(f64::from_bits(if bits & TOP_BIT == 0 {
        !bits
    } else {
        bits ^ TOP_BIT
    }))
}

fn take<'a>(input: &mut &'a [u8], length: usize) -> Result<&'a [u8], Error> {
    input.split_off(..length).ok_or(CUT_SHORT)
}

fn decode_groups(input: &mut &[u8]) -> Result<Vec<u8>, Error> {
    const BAD_PADDING: Error = Error::Data("a string in a key has wrong padding");
    let mut bytes = Vec::new();
    loop {
        let group = take(input, 9)?;
        let length = 8usize.checked_sub(usize::from(!group[8])).ok_or(BAD_PADDING)?;
        let (used, padding) = group[..8].split_at(length);
        if padding.iter().any(|&byte| byte != 0) {
            return Err(BAD_PADDING);
        }
        bytes.extend_from_slice(used);
        if !padding.is_empty() {
            return Ok(bytes);
        }
    }
}

fn decode_zigzag(input: &mut &[u8]) -> Result<i64, Error> {
    let zigzag = decode_varint(input).map_err(|_| CUT_SHORT)?;
    Ok((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64))
}

fn encode_zigzag(first: u8, int: i64, out: &mut Vec<u8>) {
    out.push(first);
    encode_varint(((int << 1) ^ (int >> 63)) as u64, out);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_datum_decodes_to_its_value_and_no_prefix_of_it_decodes() {
        let ints = [i64::MIN.into(), -1, 0, 64, i64::MAX.into(), u64::MAX.into()].map(Value::Int);
        let reals = [f64::MIN, -0.5, 0.0, 5e-324, f64::MAX].map(Value::Real);
        let others = [
            Value::Null,
            Value::Bytes(b"".into()),
            Value::Bytes(vec![7; 200].into()),
        ];
        for value in ints.iter().chain(&reals).chain(&others) {
            let mut datum = Vec::new();
            encode(value, &mut datum);
            assert_eq!(decode(&mut &datum[..]).as_ref(), Ok(value));
            for length in 0..datum.len() {
                assert_eq!(decode(&mut &datum[..length]), Err(CUT_SHORT), "{value:?}");
            }
        }
    }

    #[test]
    fn a_grouped_string_must_be_padded_with_zeros() {
        let whole = b"\x0112345678\xff\0\0\0\0\0\0\0\0\xf7";
        assert_eq!(decode(&mut &whole[..]), Ok(Value::Bytes(b"12345678".into())));
        assert!(decode(&mut &b"\x011234567x\xfe"[..]).is_err());
        assert!(decode(&mut &b"\x01\0\0\0\0\0\0\0\0\xf6"[..]).is_err());
    }
}

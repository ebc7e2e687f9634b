//! Documents and Bloom filters in the RDB format, as RedisJSON and RedisBloom write them. valkey-json shares the form
//! of documents.
//!
//! ```text
//! value      id of the type, fields, 0          each field follows a tag that says whether it is a number or a string
//! document   its text; from version 4 on, CBOR
//! filter     items, layers, flags, expansion; for each layer: capacity, error rate, hashes, bits per item, bits,
//!            their logarithm or 0, the bits as a string, items
//! ```

mod cbor;

use bytes::Bytes;

use super::cursor::Input;
use super::payload::{put_length, put_string};
use super::reader::{Reader, Value};
use crate::bloom::{BYTES_MAX, CHUNK_BYTES, LAYERS_MAX, Layer};
pub use crate::bloom::{Chunk, Header as FilterHeader};
use crate::keys::Revision;
use crate::layout::VALUE_BYTES_MAX;

/// The RDB type byte of all values of modules.
pub const ENCODING: u8 = 7;

/// An id has six bits for each character of the type's name, and then ten for the version of its encoding.
const JSON_TEXT: u64 = 0x45e2_5238_df91_2c03;
const JSON_CBOR: u64 = JSON_TEXT + 1;
const BLOOM: u64 = 0x3016_e5a2_89be_f804;

const END: u64 = 0;
const SIGNED: u64 = 1;
const UNSIGNED: u64 = 2;
const FLOAT: u64 = 3;
const DOUBLE: u64 = 4;
const STRING: u64 = 5;
const FIELDS_OF_LAYER: usize = 8;

/// Why a module's value was skipped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Skipped {
    /// Its type, or the version of its encoding, is not supported.
    Foreign,
    /// It is beyond the limits of its type.
    TooLarge,
    /// Its fields are not those of its type.
    Invalid,
}

enum Field {
    Number(u64),
    Double(f64),
    String(Bytes),
    Other,
}

/// Whether a DUMP payload claims to hold a document or a filter.
pub(super) fn is_one(payload: &[u8]) -> bool {
    let id = payload
        .strip_prefix(&[ENCODING, 0x81])
        .and_then(<[u8]>::first_chunk);
    id.is_some_and(|id| matches!(u64::from_be_bytes(*id), JSON_TEXT | JSON_CBOR | BLOOM))
}

/// Reads what follows [`ENCODING`], and holds at most `bytes_max` of it. A document's text is not validated. `None` if
/// the end of the value cannot be found.
pub fn read(reader: &mut Reader<impl Input>, bytes_max: u64) -> Option<Result<Value, Skipped>> {
    read_in_revision(reader, bytes_max, Revision::Redis88)
}

/// Like [`read`], for a RESTORE that may come from an old log.
pub(super) fn read_in_revision(
    reader: &mut Reader<impl Input>,
    bytes_max: u64,
    revision: Revision,
) -> Option<Result<Value, Skipped>> {
    let id = reader.number()?;
    let (mut fields, mut bytes_left) = match id {
        JSON_TEXT | JSON_CBOR => (Ok(Vec::new()), bytes_max.min(VALUE_BYTES_MAX)),
        BLOOM => (Ok(Vec::new()), bytes_max.min(BYTES_MAX)),
        _ => (Err(Skipped::Foreign), 0),
    };
    loop {
        let field = match reader.number()? {
            END => break,
            SIGNED | UNSIGNED => Some(Field::Number(reader.number()?)),
            FLOAT => reader.from.little(4).map(|_| Some(Field::Other))?,
            DOUBLE => Some(Field::Double(f64::from_bits(reader.from.little(8)?))),
            STRING => reader.string_within(&mut bytes_left)?.map(Field::String),
            _ => return None,
        };
        match (&mut fields, field) {
            (Ok(all), Some(field)) if all.len() < FIELDS_OF_LAYER * (LAYERS_MAX + 1) => all.push(field),
            (Ok(_), _) => fields = Err(Skipped::TooLarge),
            (Err(_), _) => {}
        }
    }
    Some(fields.and_then(|fields| {
        let value = match (id, &fields[..]) {
            (JSON_TEXT, [Field::String(text)]) => Some(Value::Json(text.clone())),
            (JSON_CBOR, [Field::String(bytes)]) => {
                cbor::to_json(bytes, revision).map(|text| Value::Json(text.into()))
            }
            (BLOOM, _) => filter_of(&fields).map(Value::Bloom),
            _ => None,
        };
        value.ok_or(Skipped::Invalid)
    }))
}

fn filter_of(fields: &[Field]) -> Option<Vec<Chunk>> {
    use Field::{Double, Number};
    let (&[Number(items), Number(count), Number(flags), Number(expansion)], layers) =
        fields.split_first_chunk()?
    else {
        return None;
    };
    let mut header = FilterHeader {
        flags: flags.try_into().ok()?,
        expansion: expansion.try_into().ok()?,
        layers: Vec::new(),
    };
    let (mut chunks, mut cursor) = (Vec::new(), FilterHeader::CURSOR);
    for layer in layers.chunks(FIELDS_OF_LAYER) {
        let &[
            Number(capacity),
            Double(error_rate),
            Number(hashes),
            Double(bits_per_item),
            Number(bits),
            Number(bits_log),
            Field::String(ref bytes),
            Number(items),
        ] = layer
        else {
            return None;
        };
        if bits != 8 * bytes.len() as u64 {
            return None;
        }
        let (hashes, bits_log) = (hashes.try_into().ok()?, bits_log.try_into().ok()?);
        header.layers.push(Layer {
            bits,
            items,
            error_rate,
            bits_per_item,
            hashes,
            capacity,
            bits_log,
        });
        for chunk in bytes.chunks(CHUNK_BYTES as usize) {
            cursor += chunk.len() as u64;
            if chunk.iter().any(|byte| *byte != 0) {
                chunks.push((cursor, bytes.slice_ref(chunk)));
            }
        }
    }
    let is_valid = header.is_valid() && (header.items(), header.layers.len() as u64) == (items, count);
    is_valid.then(|| [vec![header.chunk()], chunks].concat())
}

/// Appends a document as text, which every version of the modules reads.
pub(super) fn put_document(out: &mut Vec<u8>, text: &[u8]) {
    put_length(out, JSON_TEXT);
    put_length(out, STRING);
    put_string(out, text);
    put_length(out, END);
}

/// Appends a filter, given all its chunks in order. `None` if they are not those of a filter.
pub fn put_filter(out: &mut Vec<u8>, chunks: &[Chunk]) -> Option<()> {
    let ((_, header), bits) = chunks.split_first()?;
    let (header, mut bits) = (FilterHeader::decode(header)?, bits.iter().peekable());
    put_length(out, BLOOM);
    put_numbers(
        out,
        &[
            header.items(),
            header.layers.len() as u64,
            header.flags.into(),
            header.expansion.into(),
        ],
    );
    for (start, layer) in header.placed() {
        for (number, double) in [
            (layer.capacity, layer.error_rate),
            (layer.hashes.into(), layer.bits_per_item),
        ] {
            put_numbers(out, &[number]);
            put_length(out, DOUBLE);
            out.extend(double.to_le_bytes());
        }
        put_numbers(out, &[layer.bits, layer.bits_log.into()]);
        put_length(out, STRING);
        put_length(out, layer.bytes());
        let (first, first_cursor) = (out.len(), FilterHeader::CURSOR + start);
        out.resize(first + layer.bytes() as usize, 0);
        while let Some((cursor, bytes)) = bits.next_if(|(cursor, _)| *cursor <= first_cursor + layer.bytes())
        {
            let at = cursor.checked_sub(first_cursor + bytes.len() as u64)? as usize;
            out[first + at..][..bytes.len()].copy_from_slice(bytes);
        }
        put_numbers(out, &[layer.items]);
    }
    put_length(out, END);
    bits.next().is_none().then_some(())
}

fn put_numbers(out: &mut Vec<u8>, numbers: &[u64]) {
    for number in numbers {
        put_length(out, UNSIGNED);
        put_length(out, *number);
    }
}

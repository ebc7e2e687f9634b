//! Decodes and validates the records of a backup, before a restore writes them. A *record* has a key's value, or a
//! part of a large collection: `is_first` and `is_last` say which. A *page* is the records that one request carries.

use bytes::Bytes;
use quorate_proto::{Content, PAGE_ROWS_MAX, Record, limits};

use crate::bloom::Header;
use crate::collections::FIELD_DEADLINE_MS_MAX;
use crate::collections::stream::Piece;
use crate::layout::{DATABASES, DATABASES_SLOT, Kind, fits_value, slot_of};

/// The slot whose shard has the record's key.
#[must_use]
pub fn slot_of_record(record: &Record) -> u16 {
    match record.database {
        0 => slot_of(&record.key),
        _ => DATABASES_SLOT,
    }
}

/// The type of the record's key.
#[must_use]
pub fn kind_of_record(record: &Record) -> Kind {
    match record.content {
        Content::String(_) => Kind::String,
        Content::List(_) => Kind::List,
        Content::Set(_) => Kind::Set,
        Content::SortedSet(_) => Kind::SortedSet,
        Content::Hash(_) | Content::TimedHash(_) => Kind::Hash,
        Content::Stream(_) => Kind::Stream,
        Content::Json(_) => Kind::Json,
        Content::Bloom(_) => Kind::Bloom,
    }
}

/// Decodes a page of records.
///
/// # Errors
///
/// Returns a description if the page is malformed or has something that a shard could not store.
pub fn decode(page: &Bytes) -> Result<Vec<Record>, String> {
    if page.len() > limits::current().backup_page {
        return Err("a page is too long".into());
    }
    let (mut records, mut rows) = (Vec::new(), 0);
    for record in Record::decode_all(page.clone()) {
        let record = record.map_err(|error| error.to_string())?;
        rows += record.content.rows().max(1);
        if rows > PAGE_ROWS_MAX {
            return Err(format!("a page has more than {PAGE_ROWS_MAX} rows"));
        }
        if let Some(flaw) = flaw_of(&record) {
            return Err(format!("a record has {flaw}"));
        }
        records.push(record);
    }
    Ok(records)
}

fn flaw_of(record: &Record) -> Option<&'static str> {
    Some(match &record.content {
        _ if record.database >= DATABASES => "a database that does not exist",
        _ if record.key.len() > limits::current().key => "a key that is too long",
        _ if record.deadline_ms > Some(i64::MAX as u64) => "a deadline that is out of range",
        Content::TimedHash(fields) => {
            let is_in_range = |at_ms| (1..=FIELD_DEADLINE_MS_MAX).contains(&at_ms);
            if fields
                .iter()
                .all(|field| field.deadline_ms.is_none_or(is_in_range))
            {
                return None;
            }
            "a field's deadline that is out of range"
        }
        content if content.rows() == 0 => "no elements",
        Content::String(_) if !(record.is_first && record.is_last) => "a part of a string",
        Content::String(value) if !fits_value(value.len() as u64) => "a string that is too long",
        Content::Json(_) if !(record.is_first && record.is_last) => "a part of a document",
        Content::Bloom(chunks)
            if record.is_first
                && (chunks[0].0 != Header::CURSOR || Header::decode(&chunks[0].1).is_none()) =>
        {
            "a Bloom filter without a valid header"
        }
        Content::SortedSet(members) if members.iter().any(|(_, score)| score.is_nan()) => {
            "a score that is not a number"
        }
        Content::Stream(pieces) if pieces.iter().any(|piece| Piece::decode(piece).is_none()) => {
            "a piece of a stream that cannot be read"
        }
        _ => return None,
    })
}

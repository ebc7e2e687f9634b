//! Writes a value in the RDB format, for DUMP and for RDB files. It uses the plainest encoding of each type, which
//! every Redis version can read.

use super::payload::{Drain, put_length, put_string};
use super::reader::Value;
use super::{module, stream, timed_hash};
use crate::bloom::Filter;
use crate::collections::stream::Stream;
use crate::collections::{Collection as _, Hash, List, Members, Set, SortedSet};
use crate::commands::limits::ReplyLimit;
use crate::commands::{Done, Stop};
use crate::json::Document;
use crate::keys::Keys;
use crate::layout::{Kind, Stored, malformed, slot_of};
use crate::txn::Order;

/// Encodes the type byte and the value.
pub(super) fn write(keys: &Keys<'_, '_>, key: &[u8], stored: &Stored) -> Result<Vec<u8>, Stop> {
    if stored.kind == Kind::Bloom {
        // An empty filter has no rows, but its payload has all its zeros.
        let bytes = Filter::decode(key, stored)?.header.bytes();
        ReplyLimit::of_client().check(bytes as usize)?;
        keys.txn.charge(bytes / 256)?;
    }
    let encoding = stored
        .field_times()
        .map_or(encoding_of(stored.kind), |_| timed_hash::TABLE);
    let mut out = vec![encoding];
    put_value(keys, key, stored, &mut out, &mut |_| Ok(()))?;
    Ok(out)
}

/// Appends the value without its type byte. It calls `drain` after each element of a list, set, sorted set or hash,
/// so that the caller can empty `out`.
pub(super) fn put_value(
    keys: &Keys<'_, '_>,
    key: &[u8],
    stored: &Stored,
    out: &mut Vec<u8>,
    drain: &mut Drain<'_>,
) -> Done {
    let (payload, slot) = (&stored.payload, slot_of(key));
    match stored.kind {
        Kind::String => put_string(out, &keys.whole(key, stored)?),
        Kind::List => {
            let list = List::decode(payload, slot)?;
            put_length(out, list.len());
            let mut drained = Ok(());
            list.visit(keys, (0..list.len(), Order::Ascending), |element| {
                put_string(out, element);
                drained = drain(out);
                drained.is_ok()
            })?;
            drained?;
        }
        Kind::Set => {
            let members = Set::decode(payload, slot)?.0;
            put_length(out, members.len());
            for member in members.iter(keys) {
                put_string(out, &member?.0);
                drain(out)?;
            }
        }
        Kind::Hash if stored.field_times().is_some() => {
            let hash = Hash::decode(payload, slot)?;
            out.extend(timed_hash::HEAD);
            put_length(out, hash.live().count(keys)?);
            for field in hash.iter(keys) {
                timed_hash::put_field(out, &field?);
                drain(out)?;
            }
        }
        Kind::Hash => {
            let fields = Members::decode(payload, slot)?;
            put_length(out, fields.len());
            for field in fields.iter(keys) {
                let (field, value) = field?;
                put_string(out, &field);
                put_string(out, &value);
                drain(out)?;
            }
        }
        Kind::SortedSet => {
            let set = SortedSet::decode(payload, slot)?;
            put_length(out, set.len());
            for member in set.ordered(keys, Order::Ascending)? {
                let (member, score) = member?;
                put_string(out, &member);
                out.extend_from_slice(&score.to_le_bytes());
                drain(out)?;
            }
        }
        Kind::Json => module::put_document(out, &Document::decode(key, stored)?.load(keys)?),
        Kind::Bloom => {
            let chunks: Vec<_> = Filter::decode(key, stored)?
                .chunks(keys, 0)
                .collect::<Result<_, _>>()?;
            module::put_filter(out, &chunks).ok_or_else(|| malformed("Bloom filter"))?;
        }
        Kind::Stream => stream::write(keys, &Stream::decode(payload, slot)?, out)?,
    }
    Ok(())
}

/// The RDB type byte for values of this type. A collection other than a stream is written as its length,
/// followed by its elements.
#[must_use]
pub fn encoding_of(kind: Kind) -> u8 {
    match kind {
        Kind::String => 0,
        Kind::List => 1,
        Kind::Set => 2,
        Kind::Hash => 4,
        Kind::SortedSet => 5,
        Kind::Stream => stream::ENCODING,
        Kind::Json | Kind::Bloom => module::ENCODING,
    }
}

/// Appends a string, a document, or the elements of a collection without their number.
///
/// # Panics
///
/// If it is a part of a Bloom filter, which only [`module::put_filter`] can write.
pub fn put_elements(out: &mut Vec<u8>, value: &Value) {
    match value {
        Value::Json(text) => module::put_document(out, text),
        Value::Bloom(_) => panic!("a Bloom filter is not a sequence of elements"),
        Value::String(string) => put_string(out, string),
        Value::List(all) | Value::Set(all) => all.iter().for_each(|element| put_string(out, element)),
        Value::Hash(fields) => {
            for (field, value) in fields {
                put_string(out, field);
                put_string(out, value);
            }
        }
        Value::TimedHash(fields) => fields.iter().for_each(|field| timed_hash::put_field(out, field)),
        Value::SortedSet(members) => {
            for (member, score) in members {
                put_string(out, member);
                out.extend_from_slice(&score.to_le_bytes());
            }
        }
    }
}

//! Restore: writes a page of backup records into a shard.
//!
//! A restore sends the pages through the Raft log, so every replica runs this. A *record* has a key's value, or a
//! part of a large collection. The first record of a key replaces its old value, and the later ones add to it.

use std::ops::Range;

use bytes::Bytes;
use quorate_proto::{
    Answer, CommandError, Content, ExpireCondition, Expiry, Field, Op, Record, SetCondition, SetExpiry,
};
use quorate_storage::engine::EngineError;

use super::records::{decode, slot_of_record};
use crate::bloom::Filter;
use crate::collections::stream::{Piece, Stream};
use crate::collections::{Bulk, Collection, End, Hash, List, Set, SortedSet};
use crate::commands::dump::put_document;
use crate::error::{Failure, Stop};
use crate::keys::Keys;
use crate::layout::slot_of;
use crate::ops;

/// Writes the leading records of a page that belong to `slots`, and answers how many those are. So the sender
/// need not know where the shard ends, which a split can change at any time.
///
/// # Errors
///
/// Fails if the storage engine fails or holds corrupt data.
pub fn load(keys: &mut Keys<'_, '_>, slots: &Range<u16>, page: &Bytes) -> Result<Answer, EngineError> {
    let Ok(records) = decode(page) else {
        return Ok(Answer::Error(CommandError::BadRecords));
    };
    let (sharded, mut count) = (keys.location, 0);
    let databases = keys.databases()?;
    for record in records {
        // The rest of the page is for another shard. That includes a database which has moved to a shard of its own.
        if !slots.contains(&slot_of_record(&record)) || !databases.has(record.database) {
            break;
        }
        match record.database {
            database if database == keys.database => {}
            0 => (keys.database, keys.location) = (0, sharded),
            database => keys.enter(database)?,
        }
        match put(keys, record) {
            Ok(()) => count += 1,
            Err(Stop::Engine(error)) => return Err(error),
            // A client has replaced the collection between two of its records.
            Err(Stop::Refused(_) | Stop::Expired(_)) => return Ok(Answer::Error(CommandError::WrongType)),
        }
    }
    Ok(Answer::Int(count))
}

pub(super) fn put(keys: &mut Keys<'_, '_>, record: Record) -> Result<(), Stop> {
    let key = record.key;
    let expiry = record.deadline_ms.map(|at_ms| Expiry::At(at_ms as i64));
    let place = (&key, record.is_first);
    match record.content {
        Content::String(value) => {
            let set = Op::Set {
                key,
                value,
                expiry: expiry.map_or(SetExpiry::Clear, SetExpiry::Set),
                condition: SetCondition::Always,
                get: false,
            };
            ops::apply(keys, &set)?;
            return Ok(());
        }
        Content::List(elements) => extend(
            keys,
            place,
            vec![elements],
            |keys, list: &mut List, slot, elements| list.push(keys, slot, End::Right, elements),
        )?,
        Content::Set(members) => extend(keys, place, members, |keys, set: &mut Set, slot, member| {
            set.0.insert(keys, slot, &member, Bytes::new()).map(drop)
        })?,
        Content::SortedSet(members) => extend(
            keys,
            place,
            vec![members],
            |keys, set: &mut SortedSet, slot, members| {
                let mut bulk = Bulk::new(set, slot, members.len());
                for (member, score) in members {
                    bulk.insert(keys, &member, score)?;
                }
                bulk.finish(keys)
            },
        )?,
        Content::Hash(fields) => extend_hash(keys, place, fields.into_iter().map(Field::from))?,
        Content::TimedHash(fields) => extend_hash(keys, place, fields)?,
        Content::Stream(pieces) => extend_stream(keys, place, &pieces)?,
        Content::Json(text) => put_document(keys, &key, &text)?,
        Content::Bloom(chunks) => {
            if record.is_first {
                keys.delete(&key)?;
            }
            Filter::load(keys, &key, &chunks)?;
        }
    }
    // Set only with the last record. Otherwise the first elements could expire while the later ones stay.
    if let Some(expiry) = expiry.filter(|_| record.is_last) {
        let condition = ExpireCondition::Always;
        ops::apply(
            keys,
            &Op::Expire {
                key,
                expiry,
                condition,
            },
        )?;
    }
    Ok(())
}

/// Adds fields to a hash, skipping expired ones.
fn extend_hash(
    keys: &mut Keys<'_, '_>,
    (key, is_first): (&Bytes, bool),
    fields: impl IntoIterator<Item = Field>,
) -> Result<(), Stop> {
    if is_first {
        keys.delete(key)?;
    }
    let (mut opened, slot) = (keys.open::<Hash>(key)?, slot_of(key));
    for field in fields {
        opened.value.restore(keys, slot, field)?;
    }
    opened.value.settle(keys)?;
    keys.close(key, opened);
    Ok(())
}

/// Adds pieces to a stream. Fails at the first one that is inconsistent with the stream.
fn extend_stream(
    keys: &mut Keys<'_, '_>,
    (key, is_first): (&Bytes, bool),
    pieces: &[Bytes],
) -> Result<(), Stop> {
    if is_first {
        keys.delete(key)?;
    }
    let (mut opened, mut fits) = (keys.open::<Stream>(key)?, true);
    for piece in pieces.iter().filter_map(Piece::decode) {
        fits = fits && opened.value.add(keys, piece)?;
    }
    // The rows written so far are not rolled back, so the key's value must account for them.
    keys.close_stream(key, opened)?;
    if fits {
        Ok(())
    } else {
        Err(Failure::WRONG_TYPE.into())
    }
}

/// Adds elements to a collection. The key's first record replaces any existing value.
fn extend<T: Collection, E>(
    keys: &mut Keys<'_, '_>,
    (key, is_first): (&Bytes, bool),
    elements: Vec<E>,
    add: impl Fn(&mut Keys<'_, '_>, &mut T, u16, E) -> Result<(), EngineError>,
) -> Result<(), Stop> {
    if is_first {
        keys.delete(key)?;
    }
    let (mut opened, slot) = (keys.open::<T>(key)?, slot_of(key));
    for element in elements {
        add(keys, &mut opened.value, slot, element)?;
    }
    keys.close(key, opened);
    Ok(())
}

//! Size limits and helpers that all collection types share.
//!
//! A *small* collection is stored whole in the *payload* of its key's value. A *large* one has *rows*
//! (key-value pairs of the storage engine) of its own. A *sweep* is a log entry that removes expired or
//! deleted data.

use bytes::Bytes;
use quorate_proto::limits;
use quorate_storage::engine::EngineError;

use crate::layout::{LARGE, SMALL, malformed};

/// The most elements in a small collection.
pub(super) const SMALL_ELEMENTS_MAX: usize = 128;

/// The most bytes in a small collection.
pub(super) const SMALL_BYTES_MAX: usize = 4096;

/// The most bytes that one command copies to rebuild a collection under a new generation (the number in the keys of its
/// rows).
pub(super) const COPIED_BYTES_MAX: usize = 4 << 20;

/// The most rows that one log entry removes in a sweep.
pub(crate) const ROWS_SWEPT: usize = 1000;

/// Splits a collection's payload into whether the collection is large, and the rest.
pub(crate) fn split_encoding(payload: &Bytes) -> Result<(bool, Bytes), EngineError> {
    match payload.first() {
        Some(&SMALL) => Ok((false, payload.slice(1..))),
        Some(&LARGE) => Ok((true, payload.slice(1..))),
        _ => Err(malformed("collection of an unknown form")),
    }
}

/// Begins the payload of a small collection.
pub(crate) fn begin_small(out: &mut Vec<u8>) {
    out.push(SMALL);
}

/// Collects these elements; `None` if they exceed [`COPIED_BYTES_MAX`].
pub(crate) fn to_copy<T>(
    elements: impl Iterator<Item = Result<T, EngineError>>,
    bytes_of: impl Fn(&T) -> usize,
) -> Result<Option<Vec<T>>, EngineError> {
    let (mut all, mut bytes) = (Vec::new(), 0);
    for element in elements {
        let element = element?;
        bytes += bytes_of(&element);
        if bytes > COPIED_BYTES_MAX {
            return Ok(None);
        }
        all.push(element);
    }
    Ok(Some(all))
}

/// The elements that one step of a conversion moves: a few thousand at most, and at least one.
pub(super) fn next_to_convert<T>(
    elements: impl Iterator<Item = Result<T, EngineError>>,
    bytes_of: impl Fn(&T) -> usize,
) -> Result<Vec<T>, EngineError> {
    let (mut step, mut bytes) = (Vec::new(), 0);
    for element in elements.take(4 * ROWS_SWEPT) {
        bytes += bytes_of(step.push_mut(element?));
        if bytes >= limits::current().row_step {
            break;
        }
    }
    Ok(step)
}

/// Flattens a fallible iterator: yields its items, or its error as the only item.
pub(crate) fn flattened<T>(
    items: Result<impl Iterator<Item = Result<T, EngineError>>, EngineError>,
) -> impl Iterator<Item = Result<T, EngineError>> {
    let (items, error) = match items {
        Ok(items) => (Some(items), None),
        Err(error) => (None, Some(Err(error))),
    };
    items.into_iter().flatten().chain(error)
}

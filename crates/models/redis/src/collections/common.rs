//! Size limits and helpers that all collection types share.

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use crate::layout::value::malformed;
use crate::layout::{LARGE, SMALL};

/// A small collection has at most so many elements,
pub(super) const SMALL_ELEMENTS_MAX: usize = 128;

/// and so many bytes.
pub(super) const SMALL_BYTES_MAX: usize = 4096;

/// The most bytes that are copied so that a collection can leave its generation.
pub(super) const COPIED_BYTES_MAX: usize = 4 << 20;

/// Rows that one entry removes,
pub(crate) const ROWS_SWEPT: usize = 1000;

/// Whether the value of a collection says that it is spread, and the rest of it.
pub(crate) fn split_encoding(payload: &Bytes) -> Result<(bool, Bytes), EngineError> {
    match payload.first() {
        Some(&SMALL) => Ok((false, payload.slice(1..))),
        Some(&LARGE) => Ok((true, payload.slice(1..))),
        _ => Err(malformed("collection of an unknown form")),
    }
}

/// Begins the value of a collection that is not spread.
pub(crate) fn begin_small(out: &mut Vec<u8>) {
    out.push(SMALL);
}

/// All these elements, unless they are too large to be copied in passing.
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

/// The items of a result, or its error as the only one.
pub(crate) fn flattened<T>(
    items: Result<impl Iterator<Item = Result<T, EngineError>>, EngineError>,
) -> impl Iterator<Item = Result<T, EngineError>> {
    let (items, error) = match items {
        Ok(items) => (Some(items), None),
        Err(error) => (None, Some(Err(error))),
    };
    items.into_iter().flatten().chain(error)
}

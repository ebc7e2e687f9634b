//! Converts large lists and streams from a row for each element to rows of many.

use quorate_storage::engine::EngineError;

use super::change::change;
use crate::collections::stream::Stream;
use crate::collections::{Collection as _, List};
use crate::keys::Keys;
use crate::layout::{Kind, Stored, generations_of};

pub(super) fn is_old(stored: &Stored) -> bool {
    // The slot matters only for reading rows.
    match stored.kind {
        _ if generations_of(stored).next().is_none() => false,
        Kind::List => List::decode(&stored.payload, 0).is_ok_and(|list| list.is_unpacked()),
        Kind::Stream => Stream::decode(&stored.payload, 0).is_ok_and(|stream| stream.is_unpacked()),
        _ => false,
    }
}

pub(super) fn convert(keys: &mut Keys<'_, '_>, key: &[u8], stored: &Stored) -> Result<(), EngineError> {
    match stored.kind {
        Kind::Stream => change(keys, key, stored, Stream::pack_next),
        _ => change(keys, key, stored, List::pack_next),
    }
}

//! Converts large lists and streams from the old encoding, with one row (key-value pair of the storage engine) for
//! each element, to rows of many elements. A shard's leader finds such keys with `is_old`, and proposes log entries
//! that each apply one bounded `convert`.

use quorate_storage::engine::EngineError;

use super::change::change;
use crate::collections::stream::Stream;
use crate::collections::{Collection as _, List};
use crate::keys::Keys;
use crate::layout::{Kind, Stored, generations_of};

pub(super) fn is_old(stored: &Stored) -> bool {
    // Only a large value has a generation (the number in the keys of its rows). The slot, here 0, matters only for
    // reading those rows.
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

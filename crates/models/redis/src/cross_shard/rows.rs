//! Parses and builds the names by which a coordinator of cross-shard transactions refers to the shards' rows.
//!
//! A row's key in the storage engine is a byte for its kind, a four-byte *space*, and the rest. The space is a shard's
//! prefix, and differs between stores, so rows travel without it. The coordinator puts the rows that it fetches into the
//! space `FETCHED`.
//!
//! ```text
//! engine key            kind:u8 space:u32 rest
//! name of a key         DATA slot:u16 hash:u32 key
//! name of an element    ELEMENT slot:u16 generation:u64 ...      in database 0
//!                       unsharded::ELEMENT generation:u64 ...    in the databases 1 to 15
//! ```

use bytes::Bytes;

use super::matching::real_name;
use super::participant::{slot_of_key_row, slot_of_row};
use crate::layout::{self, DATABASES_SLOT, FETCHED, Space, unsharded};

pub(super) fn with_space(row: &[u8]) -> Bytes {
    [&row[..1], &FETCHED.0.to_be_bytes(), &row[1..]].concat().into()
}

pub(super) fn space_of(row: &[u8]) -> Space {
    Space(row[1..].first_chunk().copied().map_or(0, u32::from_be_bytes))
}

/// The slot of a row without its space, or of the start of a range.
pub(super) fn slot_of(row: &[u8]) -> u16 {
    slot_of_row(real_name(row)).unwrap_or(DATABASES_SLOT)
}

/// Like [`slot_of`], for a row with its space.
pub(super) fn slot_of_engine_key(row: &[u8]) -> u16 {
    slot_of_key_row(row).unwrap_or_else(|| slot_of(&layout::without_space(row)))
}

/// The user key in a row of database 0, given without its space.
pub(super) fn key_of(row: &[u8]) -> Option<&[u8]> {
    row.strip_prefix(&[layout::DATA])?
        .get(size_of::<u16>() + size_of::<u32>()..)
}

/// For an element's row without its space: the prefix of all rows of its collection, and the generation (the number in
/// the keys of its rows).
pub(super) fn collection_of(row: &[u8]) -> Option<(&[u8], u64)> {
    let prefix = match *row.first()? {
        layout::ELEMENT => row.get(..1 + size_of::<u16>() + size_of::<u64>())?,
        unsharded::ELEMENT => row.get(..1 + size_of::<u64>())?,
        _ => return None,
    };
    Some((prefix, u64::from_be_bytes(*prefix.last_chunk()?)))
}

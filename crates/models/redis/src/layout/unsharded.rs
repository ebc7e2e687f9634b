//! The engine keys of the unsharded databases, 1 to 15.
//!
//! Database 0 is distributed over the shards by slot. The others are all stored in the shard that has slot 0,
//! in its session space. So they survive a flush of database 0, which switches only the data space. A split
//! gives away the upper slots, so it never moves them.

use bytes::Bytes;

use super::{HEADER_BYTES, Space, prefix_of, range_of};

/// First byte of the row that maps each database to its generation.
pub(crate) const TABLE: u8 = b'B';
/// First byte of a user key's row.
pub(crate) const KEY: u8 = b'D';
/// First byte of an element of a large collection.
pub(crate) const ELEMENT: u8 = b'E';
/// First byte of a garbage marker: the rows of its generation are to be removed.
pub(crate) const GARBAGE: u8 = b'G';
/// First byte of the key counts, and of the rows that record how far a shard is counted and swept.
pub(crate) const COUNT: u8 = b'H';
/// First byte of an entry of the expiry index.
pub(crate) const EXPIRY: u8 = b'X';

/// All row kinds of the unsharded databases.
pub(crate) const KINDS: [u8; 6] = [TABLE, KEY, ELEMENT, GARBAGE, COUNT, EXPIRY];

pub(crate) const NUMBER_BYTES: usize = 8;
pub(crate) const HASH_BYTES: usize = 4;

/// `[start, end)` of the rows of one kind under a generation.
pub(crate) fn under(kind: u8, space: Space, generation: u64) -> (Vec<u8>, Vec<u8>) {
    (
        numbered(kind, space, generation, 0),
        numbered(kind, space, generation + 1, 0),
    )
}

/// The key of the row that maps each database to its generation.
pub(crate) fn table_key(space: Space) -> Vec<u8> {
    prefix_of(TABLE, space)
}

/// Deadline, generation and the user's key of an entry of the expiry index.
pub(crate) fn split_expiry(encoded: &Bytes) -> Option<(u64, u64, Bytes)> {
    let body = encoded.get(HEADER_BYTES..)?;
    let (deadline_ms, rest) = body.split_first_chunk::<NUMBER_BYTES>()?;
    let generation = rest.first_chunk::<NUMBER_BYTES>()?;
    let key = encoded.slice(HEADER_BYTES + 2 * NUMBER_BYTES..);
    Some((
        u64::from_be_bytes(*deadline_ms),
        u64::from_be_bytes(*generation),
        key,
    ))
}

/// The generation in a garbage marker's key.
pub(crate) fn garbage_generation(encoded: &[u8]) -> Option<u64> {
    let generation = encoded.get(HEADER_BYTES..)?.try_into().ok()?;
    Some(u64::from_be_bytes(generation))
}

/// `[start, end)` of the entries of the expiry index with deadlines up to and including `until_ms`.
pub(crate) fn due_range(space: Space, until_ms: u64) -> (Vec<u8>, Vec<u8>) {
    let (start, end) = range_of(EXPIRY, space);
    match until_ms.checked_add(1) {
        Some(after) => (start, numbered(EXPIRY, space, after, 0)),
        None => (start, end),
    }
}

/// `[start, end)` of each kind of row of the databases 1 to 15.
pub mod ranges {
    use super::{COUNT, ELEMENT, EXPIRY, GARBAGE, KEY, Space, TABLE, range_of};

    macro_rules! ranges {
        ($($name:ident $kind:ident $what:literal),+) => {$(
            #[doc = $what]
            #[must_use]
            pub fn $name(space: Space) -> (Vec<u8>, Vec<u8>) {
                range_of($kind, space)
            }
        )+};
    }

    ranges! {
        table TABLE "The generations of the databases.",
        keys KEY "Their keys.",
        elements ELEMENT "Elements of their large collections.",
        garbage GARBAGE "Their garbage markers.",
        counts COUNT "The counts of their keys.",
        expiry EXPIRY "Their expiry index."
    }
}

pub(crate) fn numbered(kind: u8, space: Space, number: u64, more: usize) -> Vec<u8> {
    let mut encoded = Vec::with_capacity(HEADER_BYTES + NUMBER_BYTES + more);
    encoded.push(kind);
    encoded.extend_from_slice(&space.0.to_be_bytes());
    encoded.extend_from_slice(&number.to_be_bytes());
    encoded
}

//! How keys and values are stored in the engine. The crate's documentation has a table of all rows.
//!
//! This file builds and parses the engine keys of database 0. Each begins with a byte for the kind of row and
//! with a *space*: a prefix that separates the shards in one store's engine. A shard has a data space, which
//! a flush replaces, and a session space for everything that must survive a flush.

pub(crate) mod databases;
pub(crate) mod field_times;
pub(crate) mod generations;
pub(crate) mod location;
pub(crate) mod spillable;
pub(crate) mod staging;
pub(crate) mod string_head;
pub(crate) mod tags;
pub(crate) mod times;
pub(crate) mod unsharded;
pub(crate) mod value;
pub(crate) mod walk;

use bytes::Bytes;
pub(crate) use quorate_model_common::layout::{
    ANSWER, CONTROL, HEADER_BYTES, SESSION, malformed, prefix_of, range_of,
};
pub use quorate_model_common::layout::{
    KEY_BYTES_MAX, Space, Spaces, answer_range, control_key, control_range, session_range,
};
pub(crate) use quorate_model_search::{CATALOG, INDEX};
use quorate_proto::ScanPosition;
use quorate_request::SLOTS;
use siphasher::sip::SipHasher13;

pub(crate) use databases::{DATABASES, Databases};
pub(crate) use field_times::{ALWAYS_DUE, FieldTimes};
pub(crate) use generations::Generations;
pub(crate) use location::Location;
pub use quorate_request::{DATABASES_SLOT, slot_of};
pub(crate) use string_head::{CHUNK_BYTES, Head, WHOLE_BYTES_MAX};
pub(crate) use times::{Clock, EntryTime, ReadTime};
pub(crate) use value::{Kind, Stored, generation_offsets, generations_of, is_listed};
pub(crate) use walk::{EncodingLevel, Walk};

/// Whether a user key belongs to this shard. After a split, two shards share a data space and its expiry
/// index.
pub(crate) fn is_own(spaces: &Spaces, key: &[u8]) -> bool {
    spaces
        .only
        .is_none_or(|(start, end)| (start..end).contains(&slot_of(key)))
}

/// Whether a row belongs to this shard. Of the kinds that are not sorted by slot, its space may have those of others too.
pub(crate) fn is_own_row(spaces: &Spaces, row: &Bytes) -> bool {
    let has_slot = |slot| {
        spaces
            .only
            .is_none_or(|(start, end)| (start..end).contains(&slot))
    };
    match row[0] {
        EXPIRY => split_expiry_key(row).is_some_and(|(_, key)| is_own(spaces, &key)),
        INDEX => quorate_model_search::slot_of_row(row).is_some_and(has_slot),
        _ => true,
    }
}

/// `[start, end)` of the shard's data keys.
#[must_use]
pub fn own_keys(spaces: &Spaces) -> (Vec<u8>, Vec<u8>) {
    own_range(spaces, DATA)
}

/// `[start, end)` of the elements of the shard's large collections. Like data keys, they are sorted by slot.
#[must_use]
pub fn own_elements(spaces: &Spaces) -> (Vec<u8>, Vec<u8>) {
    own_range(spaces, ELEMENT)
}

/// `[start, end)` of the shard's rows of a kind that is sorted by slot.
pub(crate) fn own_range(spaces: &Spaces, kind: u8) -> (Vec<u8>, Vec<u8>) {
    match spaces.only {
        Some((start, end)) => slots_of(kind, spaces.data, start, end),
        None => range_of(kind, spaces.data),
    }
}

/// First byte of a data key.
pub(crate) const DATA: u8 = b'd';
/// First byte of an expiry-index key.
pub(crate) const EXPIRY: u8 = b'x';
/// First byte of an element of a large collection.
pub(crate) const ELEMENT: u8 = b'e';
/// First byte of a garbage marker: a large collection was deleted, and its elements are still to be removed.
pub(crate) const GARBAGE: u8 = b'g';
/// First byte of a count of keys.
pub(crate) const COUNT: u8 = b'h';
/// First byte of the generation counter.
pub(crate) const GENERATIONS: u8 = b'n';
/// First byte of the prepared writes of a cross-shard batch.
pub(crate) const PREPARED: u8 = b'p';

const POSITION_BYTES: usize = 6;
pub(crate) const DEADLINE_BYTES: usize = 8;
/// Slot and generation.
pub(crate) const COLLECTION_BYTES: usize = 10;

/// Must never change: SCAN cursors and the order of stored keys depend on it. It only distributes keys, and
/// is no secret.
const HASH_KEY: [u8; 16] = *b"quorate/scan/v1\0";

/// The first byte of a collection's payload: inline, one row per element, or a hash with field deadlines.
pub(crate) const SMALL: u8 = 0;
pub(crate) const LARGE: u8 = 1;
pub(crate) const WITH_DEADLINES: u8 = 2;

/// The longest value of a real node. Commands enforce [the limit in force](quorate_proto::limits::current).
pub const VALUE_BYTES_MAX: u64 = quorate_proto::limits::DEFAULT.value as u64;

/// Whether a string, a document or an element may be this long.
#[inline]
pub(crate) fn fits_value(bytes: u64) -> bool {
    bytes <= quorate_proto::limits::current().value as u64
}

/// The space in which the cross-shard coordinator presents the rows of all shards. Each flush of database 0
/// moves on to the next space, which is empty.
pub(crate) const FETCHED: Space = Space(0);

/// First byte of the row that holds the coordinator's current space for database 0 after a flush. It is never
/// stored.
pub(crate) const FLUSHED: u8 = b'F';

/// A key's position in SCAN order: its slot, then the low 32 bits of a fixed SipHash-1-3.
#[must_use]
pub fn scan_position(key: &[u8]) -> ScanPosition {
    let hash = SipHasher13::new_with_key(&HASH_KEY).hash(key) as u32;
    ScanPosition {
        slot: slot_of(key),
        hash,
    }
}

/// The name under which the effects of scripts carry their calls. No such row is ever stored.
pub(crate) const CALLS: &[u8] = b"C";

/// The engine key of a user key. Within a slot, keys are sorted by hash, so that SCAN's 64-bit cursor needs
/// no server-side state even in one huge slot.
#[must_use]
pub fn data_key(space: Space, key: &[u8]) -> Vec<u8> {
    let mut encoded = data_bound(space, scan_position(key), key.len());
    encoded.extend_from_slice(key);
    encoded
}

/// The least data key at `position`.
pub(crate) fn data_start(space: Space, position: ScanPosition) -> Vec<u8> {
    data_bound(space, position, 0)
}

/// Allocates exactly the capacity needed, because `Bytes::from` is cheapest for a full vector.
#[inline(always)]
fn data_bound(space: Space, position: ScanPosition, key_bytes: usize) -> Vec<u8> {
    let mut encoded = Vec::with_capacity(HEADER_BYTES + POSITION_BYTES + key_bytes);
    encoded.push(DATA);
    encoded.extend_from_slice(&space.0.to_be_bytes());
    encoded.extend_from_slice(&position.slot.to_be_bytes());
    encoded.extend_from_slice(&position.hash.to_be_bytes());
    encoded
}

/// The entry of the expiry index for a key with this deadline. Its value is empty.
#[must_use]
pub fn expiry_key(space: Space, deadline_ms: u64, key: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::with_capacity(HEADER_BYTES + DEADLINE_BYTES + key.len());
    encoded.push(EXPIRY);
    encoded.extend_from_slice(&space.0.to_be_bytes());
    encoded.extend_from_slice(&deadline_ms.to_be_bytes());
    encoded.extend_from_slice(key);
    encoded
}

/// The engine key of an element of a large collection.
pub(crate) fn element_key(space: Space, slot: u16, generation: u64, name: &[u8]) -> Vec<u8> {
    let mut encoded = collection_key(ELEMENT, space, slot, generation, name.len());
    encoded.extend_from_slice(name);
    encoded
}

/// The length of the prefix before the name in an [`element_key`].
pub(crate) const fn element_prefix_len() -> usize {
    HEADER_BYTES + COLLECTION_BYTES
}

/// The garbage marker of a deleted large collection.
pub(crate) fn garbage_key(space: Space, slot: u16, generation: u64) -> Vec<u8> {
    collection_key(GARBAGE, space, slot, generation, 0)
}

/// `[start, end)` of the elements of large collections.
#[must_use]
pub fn element_range(space: Space) -> (Vec<u8>, Vec<u8>) {
    range_of(ELEMENT, space)
}

/// `[start, end)` of the garbage markers of deleted collections.
#[must_use]
pub fn garbage_range(space: Space) -> (Vec<u8>, Vec<u8>) {
    range_of(GARBAGE, space)
}

/// Slot and generation of a [`garbage_key`]; `None` if it is not one.
pub(crate) fn split_garbage_key(encoded: &[u8]) -> Option<(u16, u64)> {
    let (slot, generation) = encoded.get(HEADER_BYTES..)?.split_first_chunk::<2>()?;
    let generation = generation.try_into().ok()?;
    Some((u16::from_be_bytes(*slot), u64::from_be_bytes(generation)))
}

/// `[start, end)` of the generation counter and of the progress of the conversion to new encodings.
#[must_use]
pub fn generations_range(space: Space) -> (Vec<u8>, Vec<u8>) {
    range_of(GENERATIONS, space)
}

/// The key of a shard's generation counter.
pub(crate) fn generations_key(space: Space) -> Vec<u8> {
    prefix_of(GENERATIONS, space)
}

fn collection_key(kind: u8, space: Space, slot: u16, generation: u64, name_bytes: usize) -> Vec<u8> {
    let mut encoded = Vec::with_capacity(HEADER_BYTES + COLLECTION_BYTES + name_bytes);
    encoded.push(kind);
    encoded.extend_from_slice(&space.0.to_be_bytes());
    encoded.extend_from_slice(&slot.to_be_bytes());
    encoded.extend_from_slice(&generation.to_be_bytes());
    encoded
}

/// The ranges of slots `[start, end)` for every kind of row that is sorted by slot.
#[must_use]
pub fn slot_ranges(space: Space, start: u16, end: u16) -> [(Vec<u8>, Vec<u8>); 5] {
    [DATA, ELEMENT, COUNT, GARBAGE, CATALOG].map(|kind| slots_of(kind, space, start, end))
}

fn slots_of(kind: u8, space: Space, start: u16, end: u16) -> (Vec<u8>, Vec<u8>) {
    let bound = |slot: u16| {
        let mut bound = prefix_of(kind, space);
        bound.extend_from_slice(&slot.to_be_bytes());
        bound
    };
    let end = if end >= SLOTS {
        range_of(kind, space).1
    } else {
        bound(end)
    };
    (bound(start), end)
}

/// `[start, end)` of all data keys.
#[must_use]
pub fn data_range(space: Space) -> (Vec<u8>, Vec<u8>) {
    range_of(DATA, space)
}

/// `[start, end)` of the expiry index.
#[must_use]
pub fn expiry_range(space: Space) -> (Vec<u8>, Vec<u8>) {
    range_of(EXPIRY, space)
}

/// `[start, end)` of the lists and definitions of search indexes.
#[must_use]
pub fn catalog_range(space: Space) -> (Vec<u8>, Vec<u8>) {
    range_of(CATALOG, space)
}

/// `[start, end)` of the rows of search indexes.
#[must_use]
pub fn index_range(space: Space) -> (Vec<u8>, Vec<u8>) {
    range_of(INDEX, space)
}

/// The user's key in an engine key, if that is a data key in this space.
#[must_use]
pub fn key_of_row(space: Space, row: &[u8]) -> Option<&[u8]> {
    row.strip_prefix(&[DATA])?
        .strip_prefix(&space.0.to_be_bytes())?
        .get(POSITION_BYTES..)
}

/// Position and user's key of a data key; `None` if it is not one. Copies nothing.
pub(crate) fn split_data_key(encoded: &Bytes) -> Option<(ScanPosition, Bytes)> {
    let (position, _) = split_position(encoded.get(HEADER_BYTES..)?)?;
    Some((position, encoded.slice(HEADER_BYTES + POSITION_BYTES..)))
}

/// The slot of a data key or of an element of a large collection; `None` if it is neither.
#[must_use]
pub fn slot_of_data_key(encoded: &[u8]) -> Option<u16> {
    split_position(encoded.get(HEADER_BYTES..)?).map(|(position, _)| position.slot)
}

/// Deadline and user's key of an expiry-index key; `None` if it is not one. Copies nothing.
#[must_use]
pub fn split_expiry_key(encoded: &Bytes) -> Option<(u64, Bytes)> {
    let deadline = encoded.get(HEADER_BYTES..)?.first_chunk::<DEADLINE_BYTES>()?;
    Some((
        u64::from_be_bytes(*deadline),
        encoded.slice(HEADER_BYTES + DEADLINE_BYTES..),
    ))
}

pub(crate) fn split_position(body: &[u8]) -> Option<(ScanPosition, &[u8])> {
    let (slot, rest) = body.split_first_chunk::<2>()?;
    let (hash, key) = rest.split_first_chunk::<4>()?;
    Some((
        ScanPosition {
            slot: u16::from_be_bytes(*slot),
            hash: u32::from_be_bytes(*hash),
        },
        key,
    ))
}

/// Removes the space from an engine key, which gives a name that is the same on every store.
pub(crate) fn without_space(row: &[u8]) -> Bytes {
    [&row[..1], &row[HEADER_BYTES..]].concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored keys and handed-out cursors depend on these numbers: a change of them is a change of format.
    #[test]
    fn scan_positions_never_change() {
        assert_eq!(
            scan_position(b"foo"),
            ScanPosition {
                slot: 12182,
                hash: 0x42c4_ec30
            }
        );
        assert_eq!(
            scan_position(b""),
            ScanPosition {
                slot: 0,
                hash: 0x28f7_5f65
            }
        );
        assert_eq!(scan_position(b"a longer key, of several words").hash, 0x0a45_3a5c);
    }

    #[test]
    fn ranges_hold_their_keys_and_no_others() {
        for space in [Space(0), Space(1), Space(255), Space(u32::MAX)] {
            let (start, end) = data_range(space);
            for key in [&b""[..], b"a", &[0xff; 40]] {
                assert!((&start..&end).contains(&&data_key(space, key)));
                assert!(!(&start..&end).contains(&&data_key(Space(space.0 ^ 1), key)));
                assert!(!(&start..&end).contains(&&expiry_key(space, 7, key)));
            }
            let (start, end) = expiry_range(space);
            for deadline in [0, u64::MAX] {
                assert!((&start..&end).contains(&&expiry_key(space, deadline, &[0xff; 3])));
                assert!(!(&start..&end).contains(&&expiry_key(Space(space.0 ^ 1), deadline, b"")));
            }
        }
    }

    #[test]
    fn keys_come_apart_as_they_were_put_together() {
        let encoded = Bytes::from(data_key(Space(3), b"k"));
        assert_eq!(
            split_data_key(&encoded),
            Some((scan_position(b"k"), Bytes::from_static(b"k")))
        );
        let encoded = Bytes::from(expiry_key(Space(3), 77, b""));
        assert_eq!(split_expiry_key(&encoded), Some((77, Bytes::new())));
        assert_eq!(split_data_key(&Bytes::from_static(b"d0000slhas")), None);
        assert_eq!(split_expiry_key(&Bytes::from_static(b"x0000deadlin")), None);
    }
}

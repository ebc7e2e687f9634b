//! Where the keys of a database lie in the engine.
//!
//! Database 0 is spread over the shards by slots. The others lie together in the shard that has slot 0, in the space of
//! its sessions: a flush of database 0 switches the shard's data to an empty space and leaves them, and a split gives
//! away slots from the upper end, so it never moves them.

use bytes::Bytes;
use quorate_proto::ScanPosition;
use quorate_request::SLOTS;

use crate::layout::{
    self, DATABASES_SLOT, HEADER_BYTES, Space, buried_key, data_key, data_range, data_start, element_key,
    element_prefix_len, expiry_key, prefix_of, range_of, scan_position, split_data_key,
};

/// First byte of the row that says under which generation each database lies.
pub(crate) const TABLE: u8 = b'B';
/// First byte of a key of these databases.
pub(crate) const KEY: u8 = b'D';
/// First byte of an element of one of their large collections.
pub(crate) const ELEMENT: u8 = b'E';
/// First byte of the mark of a generation whose rows are to be removed.
pub(crate) const BURIED: u8 = b'G';
/// First byte of the counts of their keys, and of the rows that say how far a shard is counted and swept.
pub(crate) const COUNT: u8 = b'H';
/// First byte of an entry of their expiry index.
pub(crate) const EXPIRY: u8 = b'X';

/// The kinds of rows of the databases from 1 on.
pub(crate) const KINDS: [u8; 6] = [TABLE, KEY, ELEMENT, BURIED, COUNT, EXPIRY];

const NUMBER_BYTES: usize = 8;
const HASH_BYTES: usize = 4;

/// Where the keys of a database lie.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Home {
    /// Database 0: in the order of slots.
    Slots(Space),
    /// Another one: all under one generation.
    Together(Space, u64),
}

impl Home {
    /// The engine's key of a user's key.
    pub(crate) fn data_key(self, key: &[u8]) -> Vec<u8> {
        match self {
            Home::Slots(space) => data_key(space, key),
            Home::Together(space, generation) => {
                let mut encoded = numbered(KEY, space, generation, HASH_BYTES + key.len());
                encoded.extend_from_slice(&scan_position(key).hash.to_be_bytes());
                encoded.extend_from_slice(key);
                encoded
            }
        }
    }

    /// Position and user's key of a [`Home::data_key`]. Copies nothing.
    pub(crate) fn split_key(self, encoded: &Bytes) -> Option<(ScanPosition, Bytes)> {
        let Home::Together(..) = self else {
            return split_data_key(encoded);
        };
        let hash = encoded
            .get(HEADER_BYTES + NUMBER_BYTES..)?
            .first_chunk::<HASH_BYTES>()?;
        let position = ScanPosition {
            slot: DATABASES_SLOT,
            hash: u32::from_be_bytes(*hash),
        };
        Some((
            position,
            encoded.slice(HEADER_BYTES + NUMBER_BYTES + HASH_BYTES..),
        ))
    }

    /// `[start, end)` of the keys from a position on, at slots below `end_slot`.
    pub(crate) fn scan_range(self, from: ScanPosition, end_slot: u16) -> (Vec<u8>, Vec<u8>) {
        match self {
            Home::Slots(space) => {
                let end = match end_slot {
                    SLOTS.. => data_range(space).1,
                    slot => data_start(space, ScanPosition { slot, hash: 0 }),
                };
                (data_start(space, from), end)
            }
            Home::Together(space, generation) => {
                let (mut start, end) = under(KEY, space, generation);
                if from.slot > DATABASES_SLOT {
                    return (end.clone(), end);
                }
                start.extend_from_slice(&from.hash.to_be_bytes());
                (start, end)
            }
        }
    }

    /// The entry of the expiry index for a key with this deadline.
    pub(crate) fn expiry_key(self, deadline_ms: u64, key: &[u8]) -> Vec<u8> {
        match self {
            Home::Slots(space) => expiry_key(space, deadline_ms, key),
            Home::Together(space, generation) => {
                let mut encoded = numbered(EXPIRY, space, deadline_ms, NUMBER_BYTES + key.len());
                encoded.extend_from_slice(&generation.to_be_bytes());
                encoded.extend_from_slice(key);
                encoded
            }
        }
    }

    /// An element of a large collection. `slot` is that of the collection's key.
    pub(crate) fn element_key(self, slot: u16, generation: u64, name: &[u8]) -> Vec<u8> {
        match self {
            Home::Slots(space) => element_key(space, slot, generation, name),
            Home::Together(space, _) => {
                let mut encoded = numbered(ELEMENT, space, generation, name.len());
                encoded.extend_from_slice(name);
                encoded
            }
        }
    }

    /// What stands before the name in [`Home::element_key`].
    pub(crate) fn element_prefix_len(self) -> usize {
        match self {
            Home::Slots(_) => element_prefix_len(),
            Home::Together(..) => HEADER_BYTES + NUMBER_BYTES,
        }
    }

    /// The mark of a large collection whose elements are still to be removed.
    pub(crate) fn buried_key(self, slot: u16, generation: u64) -> Vec<u8> {
        match self {
            Home::Slots(space) => buried_key(space, slot, generation),
            Home::Together(space, _) => numbered(BURIED, space, generation, 0),
        }
    }
}

/// `[start, end)` of the rows of one kind that lie under a generation.
pub(crate) fn under(kind: u8, space: Space, generation: u64) -> (Vec<u8>, Vec<u8>) {
    (
        numbered(kind, space, generation, 0),
        numbered(kind, space, generation + 1, 0),
    )
}

/// The row that says under which generation each database lies.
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

/// The generation of a row of kind [`BURIED`].
pub(crate) fn buried_generation(encoded: &[u8]) -> Option<u64> {
    let generation = encoded.get(HEADER_BYTES..)?.try_into().ok()?;
    Some(u64::from_be_bytes(generation))
}

/// `[start, end)` of the entries of the expiry index with deadlines up to and including `until_ms`.
pub(crate) fn due_range(space: Space, until_ms: u64) -> (Vec<u8>, Vec<u8>) {
    let (start, end) = range_of(EXPIRY, space);
    match until_ms.checked_add(1) {
        Some(behind) => (start, numbered(EXPIRY, space, behind, 0)),
        None => (start, end),
    }
}

/// `[start, end)` of each kind of rows.
pub mod ranges {
    use super::{BURIED, COUNT, ELEMENT, EXPIRY, KEY, Space, TABLE, range_of};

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
        buried BURIED "The marks of generations that are gone.",
        counts COUNT "The counts of their keys.",
        expiry EXPIRY "Their expiry index."
    }
}

/// Whether this is what follows the header of some well-formed row of one of [`KINDS`].
pub(crate) fn is_body(kind: u8, body: &[u8]) -> bool {
    match kind {
        TABLE => body.is_empty(),
        KEY => body.get(NUMBER_BYTES..).is_some_and(|rest| {
            rest.split_first_chunk::<HASH_BYTES>()
                .is_some_and(|(hash, key)| scan_position(key).hash == u32::from_be_bytes(*hash))
        }),
        ELEMENT => body.len() >= NUMBER_BYTES,
        BURIED => body.len() == NUMBER_BYTES,
        COUNT => {
            matches!(body, [] | [2])
                || body
                    .get(NUMBER_BYTES..)
                    .is_some_and(|rest| layout::is_body(layout::COUNT, rest))
        }
        EXPIRY => body.len() >= 2 * NUMBER_BYTES,
        _ => false,
    }
}

fn numbered(kind: u8, space: Space, number: u64, more: usize) -> Vec<u8> {
    let mut encoded = Vec::with_capacity(HEADER_BYTES + NUMBER_BYTES + more);
    encoded.push(kind);
    encoded.extend_from_slice(&space.0.to_be_bytes());
    encoded.extend_from_slice(&number.to_be_bytes());
    encoded
}

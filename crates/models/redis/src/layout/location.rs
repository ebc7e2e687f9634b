//! Builds the engine keys of a database, so that callers need not care whether it is sharded (database 0) or
//! unsharded (databases 1 to 15). A `Space` is the prefix of one shard's rows (key-value pairs) in the storage
//! engine.

use bytes::Bytes;
use quorate_proto::ScanPosition;
use quorate_request::SLOTS;

use super::tags;
use super::unsharded::{ELEMENT, EXPIRY, GARBAGE, HASH_BYTES, KEY, NUMBER_BYTES, numbered, under};
use super::{
    DATABASES_SLOT, HEADER_BYTES, Space, data_key, data_range, data_start, element_key, element_prefix_len,
    expiry_key, garbage_key, scan_position, split_data_key,
};

/// Where the keys of a database are stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Location {
    /// Database 0, sorted by slot.
    Sharded(Space),
    /// One of the databases 1 to 15, under its generation (the number in the keys of its rows).
    Unsharded(Space, u64),
}

impl Location {
    /// The [tag](tags) by which a coordinator of cross-shard transactions tells the rows of a database with a shard
    /// of its own from those of the others. Otherwise 0.
    pub(crate) fn tag(self) -> u8 {
        match self {
            Location::Sharded(_) => 0,
            Location::Unsharded(_, generation) => tags::of(generation),
        }
    }

    /// The engine's key of a user's key.
    pub(crate) fn data_key(self, key: &[u8]) -> Vec<u8> {
        match self {
            Location::Sharded(space) => data_key(space, key),
            Location::Unsharded(space, generation) => {
                let mut encoded = numbered(KEY, space, generation, HASH_BYTES + key.len());
                encoded.extend_from_slice(&scan_position(key).hash.to_be_bytes());
                encoded.extend_from_slice(key);
                encoded
            }
        }
    }

    /// Splits a [`Location::data_key`] into scan position and user key, without copying.
    pub(crate) fn split_key(self, encoded: &Bytes) -> Option<(ScanPosition, Bytes)> {
        let Location::Unsharded(..) = self else {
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
            Location::Sharded(space) => {
                let end = match end_slot {
                    SLOTS.. => data_range(space).1,
                    slot => data_start(space, ScanPosition { slot, hash: 0 }),
                };
                (data_start(space, from), end)
            }
            Location::Unsharded(space, generation) => {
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
            Location::Sharded(space) => expiry_key(space, deadline_ms, key),
            Location::Unsharded(space, generation) => {
                let mut encoded = numbered(EXPIRY, space, deadline_ms, NUMBER_BYTES + key.len());
                encoded.extend_from_slice(&generation.to_be_bytes());
                encoded.extend_from_slice(key);
                encoded
            }
        }
    }

    /// The engine key of an element of a large collection. `slot` is the slot of the collection's key.
    pub(crate) fn element_key(self, slot: u16, generation: u64, name: &[u8]) -> Vec<u8> {
        match self {
            Location::Sharded(space) => element_key(space, slot, generation, name),
            Location::Unsharded(space, _) => {
                let mut encoded = numbered(ELEMENT, space, tags::toggle(generation, self.tag()), name.len());
                encoded.extend_from_slice(name);
                encoded
            }
        }
    }

    /// The length of the prefix before the name in [`Location::element_key`].
    pub(crate) fn element_prefix_len(self) -> usize {
        match self {
            Location::Sharded(_) => element_prefix_len(),
            Location::Unsharded(..) => HEADER_BYTES + NUMBER_BYTES,
        }
    }

    /// The garbage marker of a deleted large collection, whose elements are still to be removed.
    pub(crate) fn garbage_key(self, slot: u16, generation: u64) -> Vec<u8> {
        match self {
            Location::Sharded(space) => garbage_key(space, slot, generation),
            Location::Unsharded(space, _) => {
                numbered(GARBAGE, space, tags::toggle(generation, self.tag()), 0)
            }
        }
    }
}

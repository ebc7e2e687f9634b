//! Converts large collections to the encodings that keep reads away from *tombstones*, which deletions leave in the
//! LSM tree: the incremental rehash of members, and the index of a stream. A shard's leader finds such keys with
//! `is_old`, and proposes log entries that each apply one bounded `convert`.

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use super::change::change;
use crate::collections::stream::Stream;
use crate::collections::{Collection, Hash, Members, Set, SortedSet};
use crate::keys::Keys;
use crate::layout::{Kind, Stored, generation_offsets};

pub(super) fn is_old(stored: &Stored) -> bool {
    heads_of(stored).any(|head| match stored.kind {
        Kind::String | Kind::List | Kind::Json | Kind::Bloom => false,
        Kind::Stream => Stream::decode(&head, 0).is_ok_and(|stream| stream.is_old()),
        Kind::Set | Kind::Hash | Kind::SortedSet => {
            Members::decode_front(&head, 0).is_ok_and(|(members, _)| members.is_old())
        }
    })
}

pub(super) fn convert(keys: &mut Keys<'_, '_>, key: &[u8], stored: &Stored) -> Result<(), EngineError> {
    match stored.kind {
        Kind::String | Kind::List | Kind::Json | Kind::Bloom => Ok(()),
        Kind::Stream => change(keys, key, stored, Stream::convert),
        Kind::Set => change(keys, key, stored, |set: &mut Set, keys| set.0.convert(keys)),
        Kind::Hash => change(keys, key, stored, Hash::convert_members),
        Kind::SortedSet => change(keys, key, stored, SortedSet::convert_members),
    }
}

/// For each part of a value that has rows of its own, the payload from that part's header on. A header begins one
/// byte before its *generation*, the number in the keys of those rows. Callers decode it with the dummy slot 0, as
/// they read no rows.
fn heads_of(stored: &Stored) -> impl Iterator<Item = Bytes> {
    generation_offsets(stored).map(|(at, _)| stored.payload.slice(at - 1..))
}

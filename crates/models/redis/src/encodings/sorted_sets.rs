//! Converts the index by score from its old encoding to a tree, in large sorted sets. That includes the sorted set in
//! which a hash keeps the deadlines of its fields. A shard's leader finds such keys with `is_old`, and proposes log
//! entries that each apply one bounded `convert`.

use quorate_storage::engine::EngineError;

use crate::collections::{Collection as _, Hash, SortedSet, split_encoding};
use crate::keys::Keys;
use crate::layout::{FieldTimes, Kind, Stored, slot_of};

pub(super) fn is_old(stored: &Stored) -> bool {
    head_of(stored).is_some_and(|set| set.is_old())
}

pub(super) fn convert(keys: &mut Keys<'_, '_>, key: &[u8], stored: &Stored) -> Result<(), EngineError> {
    if stored.kind == Kind::Hash {
        let mut hash = Hash::decode(&stored.payload, slot_of(key))?;
        hash.convert_deadlines(keys)?;
        keys.write_collection(key, &hash, Some(stored));
    } else {
        let mut set = SortedSet::decode(&stored.payload, slot_of(key))?;
        set.convert(keys)?;
        keys.write_collection(key, &set, Some(stored));
    }
    Ok(())
}

/// The header of the large sorted set in a value, if any. It has a dummy slot, so it must not be used to read
/// rows.
fn head_of(stored: &Stored) -> Option<SortedSet> {
    let payload = match stored.kind {
        Kind::SortedSet => stored.payload.clone(),
        Kind::Hash => stored.payload.slice_ref(FieldTimes::split(&stored.payload)?.1[1]),
        _ => return None,
    };
    let (is_large, _) = split_encoding(&payload).ok()?;
    is_large.then(|| SortedSet::decode(&payload, 0).ok())?
}

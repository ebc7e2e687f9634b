//! A hash of a shard's whole content, for checking that replicas are identical.

use std::hash::Hasher as _;

use quorate_storage::engine::{EngineError, View};
use siphasher::sip::SipHasher13;

use crate::layout::staging::staged_kinds;
use crate::layout::{
    CATALOG, COUNT, ELEMENT, GARBAGE, GENERATIONS, HEADER_BYTES, PREPARED, Spaces, answer_range,
    control_range, expiry_range, index_range, is_own_row, own_keys, own_range, range_of, session_range,
    unsharded,
};

/// From this position on, a kind without rows adds nothing to the hash, so that older releases get the same
/// digest.
const SILENT_FROM: usize = 5;

/// Hashes all rows in order, without their space (a shard's row prefix), including the session table (which
/// deduplicates retried writes) and the controller's rows. Replicas with equal content get equal digests. Reads the
/// whole shard.
///
/// # Errors
///
/// Fails if the storage engine fails.
pub fn digest<V: View + ?Sized>(view: &V, spaces: impl Into<Spaces>) -> Result<u64, EngineError> {
    let spaces = spaces.into();
    let Spaces { data, sessions, .. } = spaces;
    // Digests are compared across releases, so the order of these ranges must not change.
    let ranges = [
        own_keys(&spaces),
        session_range(sessions),
        answer_range(sessions),
        expiry_range(data),
        control_range(sessions),
        own_range(&spaces, ELEMENT),
        own_range(&spaces, GARBAGE),
        range_of(GENERATIONS, sessions),
    ]
    .into_iter()
    .chain(unsharded::KINDS.map(|kind| range_of(kind, sessions)))
    .chain([range_of(PREPARED, sessions), own_range(&spaces, COUNT)])
    .chain(
        staged_kinds(view, sessions)?
            .into_iter()
            .map(|(_, kind, space)| range_of(kind, space)),
    )
    .chain([own_range(&spaces, CATALOG), index_range(data)]);
    let mut hasher = SipHasher13::new_with_key(b"quorate/digest/1");
    for (kind, (start, end)) in ranges.enumerate() {
        if kind < SILENT_FROM {
            hasher.write(&[kind as u8]);
        }
        let mut pairs = 0u64;
        for pair in view.scan(&start, &end) {
            let (key, value) = pair?;
            if !is_own_row(&spaces, &key) {
                continue;
            }
            for part in [&key[HEADER_BYTES..], &value[..]] {
                // With the lengths, ("ab", "c") and ("a", "bc") differ.
                hasher.write(&(part.len() as u64).to_le_bytes());
                hasher.write(part);
            }
            pairs += 1;
        }
        if kind < SILENT_FROM || pairs > 0 {
            hasher.write(&pairs.to_le_bytes());
        }
    }
    Ok(hasher.finish())
}

//! Finds the keys whose deadline has passed.

use bytes::Bytes;
use quorate_storage::engine::{EngineError, View};

use super::{
    collections::ALWAYS_DUE,
    layout::{EXPIRY, HEADER_BYTES, Space, Spaces, expiry_key, expiry_range, is_own, split_expiry_key},
    value::malformed,
};

/// Entries of the expiry index that are due.
#[derive(Debug, Default)]
pub struct Due {
    /// Deadline and key, earliest first.
    pub entries: Vec<(u64, Bytes)>,
    /// The engine key behind which there may be more; `None` at the end.
    pub more: Option<Bytes>,
}

impl Due {
    /// Whether a hash among them has expired fields whose rows are left (T4).
    #[must_use]
    pub fn has_backlog(&self) -> bool {
        self.entries
            .first()
            .is_some_and(|(due_ms, _)| *due_ms == ALWAYS_DUE)
    }

    /// Lets the sweep of these entries take all fields that are due by `until_ms`. It goes by its latest entry, so this
    /// adds a stale one.
    pub fn reach(&mut self, until_ms: u64) {
        if let Some((_, key)) = self.entries.last() {
            self.entries.push((until_ms, key.clone()));
        }
    }
}

/// Entries of the expiry index with deadlines up to and including `until_ms`, earliest first. The leader puts them into
/// a sweep (T3). Looks at most at `limit` entries behind the engine key `after`, which includes those of other shards
/// in the same space. Entries may be stale, so the sweep checks the keys themselves.
///
/// # Errors
///
/// The engine's, and damage found in it.
pub fn due<V: View + ?Sized>(
    view: &V,
    spaces: impl Into<Spaces>,
    until_ms: u64,
    after: Option<&[u8]>,
    limit: usize,
) -> Result<Due, EngineError> {
    let spaces = spaces.into();
    let (mut start, end_of_index) = expiry_range(spaces.data);
    // One of another space is from before a flush.
    if let Some(after) = after.filter(|after| after.starts_with(&start)) {
        // The least key behind it.
        start = [after, &[0]].concat();
    }
    let end = match until_ms.checked_add(1) {
        Some(behind) => expiry_key(spaces.data, behind, b""),
        None => end_of_index,
    };
    let mut due = Due::default();
    if start >= end {
        return Ok(due);
    }
    let mut last = None;
    for (at, pair) in view.scan(&start, &end).enumerate() {
        if at == limit {
            due.more = last;
            break;
        }
        let (encoded, _) = pair?;
        let (deadline_ms, key) =
            split_expiry_key(&encoded).ok_or_else(|| malformed("expiry key is too short"))?;
        if is_own(&spaces, &key) {
            due.entries.push((deadline_ms, key));
        }
        last = Some(encoded);
    }
    Ok(due)
}

/// The earliest deadline in a space from `from_ms` on, if there is any.
///
/// # Errors
///
/// The engine's, and damage found in it.
pub fn first_deadline(view: &dyn View, space: Space, from_ms: u64) -> Result<Option<u64>, EngineError> {
    let (start, end) = (expiry_key(space, from_ms, b""), expiry_range(space).1);
    let first = view.scan(&start, &end).next();
    first
        .map(|pair| {
            let (deadline_ms, _) =
                split_expiry_key(&pair?.0).ok_or_else(|| malformed("expiry key is too short"))?;
            Ok(deadline_ms)
        })
        .transpose()
}

/// The earliest deadline that changes give to a key of database 0.
#[must_use]
pub fn earliest_deadline(changes: &[(Bytes, Option<Bytes>)]) -> Option<u64> {
    let entries = changes.iter().filter(|change| needs_sweep(change));
    entries
        .filter_map(|(entry, _)| {
            entry[HEADER_BYTES..]
                .first_chunk()
                .copied()
                .map(u64::from_be_bytes)
        })
        .min()
}

/// Whether a change gives a key of database 0 a deadline.
#[must_use]
pub fn needs_sweep((key, value): &(Bytes, Option<Bytes>)) -> bool {
    value.is_some() && key.first() == Some(&EXPIRY)
}

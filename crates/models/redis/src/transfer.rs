//! Exports and imports a shard's pairs for snapshots, without their local prefix.
//!
//! A relative key is an engine key without the four bytes of the space, such as `'d' slot hash key`. Both kinds sort in
//! the same order.

use bytes::Bytes;
use quorate_model_common::Exported;
use quorate_storage::engine::{EngineError, View};

use super::home;
use super::layout::{
    ANSWER, BURIED, CONTROL, COUNT, DATA, ELEMENT, EXPIRY, GENERATIONS, HEADER_BYTES, PREPARED, SESSION,
    Space, Spaces, is_body, is_own, own_range, prefix_of, range_of, split_expiry_key,
};

/// Returns pairs behind `after`, with about `max_bytes` together at most, but at least one pair. Skipped pairs of other
/// shards in the same space count too, so there may be none if these alone have more.
///
/// # Errors
///
/// The engine's.
pub fn export<V: View + ?Sized>(
    view: &V,
    spaces: impl Into<Spaces>,
    after: Option<&[u8]>,
    max_bytes: usize,
) -> Result<Exported, EngineError> {
    let spaces = spaces.into();
    let Spaces { data, sessions, .. } = spaces;
    let mut last = None;
    let mut pairs = Vec::new();
    let mut bytes = 0usize;
    let databases = home::KINDS.map(|kind| (kind, sessions));
    for (kind, space) in databases.into_iter().chain([
        (CONTROL, sessions),
        (DATA, data),
        (ELEMENT, data),
        (BURIED, data),
        (COUNT, data),
        (GENERATIONS, sessions),
        (PREPARED, sessions),
        (SESSION, sessions),
        (ANSWER, sessions),
        (EXPIRY, data),
    ]) {
        let (mut start, end) = match kind {
            DATA | ELEMENT | BURIED | COUNT => own_range(&spaces, kind),
            _ => range_of(kind, space),
        };
        match after.and_then(<[u8]>::split_first) {
            Some((done, _)) if *done > kind => continue,
            Some((done, body)) if *done == kind => {
                start = prefix_of(kind, space);
                start.extend_from_slice(body);
                // The least key behind this one.
                start.push(0);
            }
            _ => {}
        }
        for pair in view.scan(&start, &end) {
            let (key, value) = pair?;
            let body = &key[HEADER_BYTES..];
            bytes = bytes.saturating_add(1 + body.len() + value.len());
            if bytes > max_bytes && last.is_some() {
                return Ok(Exported { pairs, more: last });
            }
            let mut relative = Vec::with_capacity(1 + body.len());
            relative.push(kind);
            relative.extend_from_slice(body);
            let relative = Bytes::from(relative);
            last = Some(relative.clone());
            if kind != EXPIRY || split_expiry_key(&key).is_some_and(|(_, key)| is_own(&spaces, &key)) {
                pairs.push((relative, value));
            }
        }
    }
    Ok(Exported { pairs, more: None })
}

/// The engine key of a relative key. `None` if it is malformed. That includes a data key whose slot or hash is wrong,
/// because no read would ever find it.
#[must_use]
pub fn import_key(space: Space, relative: &[u8]) -> Option<Vec<u8>> {
    let (kind, body) = relative.split_first()?;
    if !is_body(*kind, body) {
        return None;
    }
    let mut full = prefix_of(*kind, space);
    full.extend_from_slice(body);
    Some(full)
}

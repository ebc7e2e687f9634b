//! Exports and imports a shard's rows for Raft snapshots.
//!
//! Spaces differ between stores, so rows travel under *relative keys*: engine keys without the four bytes of
//! the space, such as `'d' slot hash key`. Relative keys sort in the same order as engine keys. The rows of a
//! database that is being [staged](staging) for a dedicated shard have a further prefix.

use bytes::Bytes;
use quorate_model_common::Exported;
use quorate_model_common::layout::is_session_body;
use quorate_storage::engine::{EngineError, View};

use crate::layout::staging::{self, STAGED};
use crate::layout::unsharded::{self, HASH_BYTES, NUMBER_BYTES};
use crate::layout::{
    ANSWER, CATALOG, COLLECTION_BYTES, CONTROL, COUNT, DATA, DATABASES, DEADLINE_BYTES, ELEMENT, EXPIRY,
    GARBAGE, GENERATIONS, HEADER_BYTES, INDEX, PREPARED, SESSION, Space, Spaces, is_own_row, own_range,
    prefix_of, range_of, scan_position, split_position,
};

/// Returns the rows after the relative key `after`: about `max_bytes` at most, but at least one. Rows of
/// other shards in the same space are skipped but count towards the limit, so the result may be empty
/// although more follows.
///
/// # Errors
///
/// Fails if the storage engine fails.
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
    let databases = unsharded::KINDS.map(|kind| (kind, sessions));
    let others = [
        (CONTROL, sessions),
        (DATA, data),
        (ELEMENT, data),
        (GARBAGE, data),
        (COUNT, data),
        (CATALOG, data),
        (INDEX, data),
        (GENERATIONS, sessions),
        (PREPARED, sessions),
        (SESSION, sessions),
        (ANSWER, sessions),
        (EXPIRY, data),
    ];
    let named = |(kind, space)| (vec![kind], kind, space);
    let kinds = (databases.map(named).into_iter())
        .chain(staging::staged_kinds(view, sessions)?)
        .chain(others.map(named));
    for (name, kind, space) in kinds {
        let (mut start, end) = match kind {
            DATA | ELEMENT | GARBAGE | COUNT | CATALOG => own_range(&spaces, kind),
            _ => range_of(kind, space),
        };
        match after.map(|after| (after, after.strip_prefix(&name[..]))) {
            Some((after, None)) if *after > name[..] => continue,
            Some((_, Some(body))) => {
                start = prefix_of(kind, space);
                start.extend_from_slice(body);
                // The smallest key after this one.
                start.push(0);
            }
            _ => {}
        }
        for pair in view.scan(&start, &end) {
            let (key, value) = pair?;
            let body = &key[HEADER_BYTES..];
            bytes = bytes.saturating_add(name.len() + body.len() + value.len());
            if bytes > max_bytes && last.is_some() {
                return Ok(Exported { pairs, more: last });
            }
            let relative = Bytes::from([&name[..], body].concat());
            last = Some(relative.clone());
            if is_own_row(&spaces, &key) {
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
    let (space, relative) = match relative {
        [STAGED, database @ 1..DATABASES, rest @ ..] if staging::KINDS.contains(rest.first()?) => {
            (staging::staging_space(space, *database), rest)
        }
        _ => (space, relative),
    };
    let (kind, body) = relative.split_first()?;
    if !is_body(*kind, body) {
        return None;
    }
    let mut full = prefix_of(*kind, space);
    full.extend_from_slice(body);
    Some(full)
}

/// Whether `body` is a well-formed rest, after kind and space, of an engine key of this kind.
fn is_body(kind: u8, body: &[u8]) -> bool {
    match kind {
        DATA => split_position(body).is_some_and(|(position, key)| position == scan_position(key)),
        COUNT => matches!(body, [_, _] | [_, _, 0..=2]),
        CONTROL => !body.is_empty(),
        CATALOG => body.len() > size_of::<u16>(),
        INDEX => quorate_model_search::slot_of_row(&[&prefix_of(kind, Space(0)), body].concat()).is_some(),
        EXPIRY => body.len() >= DEADLINE_BYTES,
        SESSION | ANSWER => is_session_body(kind, body),
        ELEMENT => body.len() >= COLLECTION_BYTES,
        GARBAGE => body.len() == COLLECTION_BYTES,
        GENERATIONS => body.is_empty() || body == crate::layout::walk::WALK || body == staging::STATE,
        PREPARED => matches!(body, [] | [_, _, _, _, _, _, _, _, 1..=u8::MAX]),
        kind => is_unsharded_body(kind, body),
    }
}

/// Like [`is_body`], for the row kinds of the unsharded databases.
fn is_unsharded_body(kind: u8, body: &[u8]) -> bool {
    match kind {
        unsharded::TABLE => body.is_empty(),
        unsharded::KEY => body.get(NUMBER_BYTES..).is_some_and(|rest| {
            rest.split_first_chunk::<HASH_BYTES>()
                .is_some_and(|(hash, key)| scan_position(key).hash == u32::from_be_bytes(*hash))
        }),
        unsharded::ELEMENT => body.len() >= NUMBER_BYTES,
        unsharded::GARBAGE => body.len() == NUMBER_BYTES,
        unsharded::COUNT => {
            matches!(body, [] | [2]) || body.get(NUMBER_BYTES..).is_some_and(|rest| is_body(COUNT, rest))
        }
        unsharded::EXPIRY => body.len() >= 2 * NUMBER_BYTES,
        _ => false,
    }
}

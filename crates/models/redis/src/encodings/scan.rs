//! The leader's search for large keys that still have an old encoding. It returns the log entries that convert them, and
//! that advance the *walk* over all keys. The progress is replicated, so a new leader continues where the old one stopped.

use bytes::Bytes;
use quorate_proto::Op;
use quorate_storage::engine::{EngineError, View};

use super::is_old;
use crate::layout::{
    DATA, Databases, EncodingLevel, HEADER_BYTES, Kind, Location, Spaces, Stored, Walk, malformed, own_keys,
    range_of, unsharded, without_space,
};
use crate::txn::Txn;

/// A search stops after this many keys, bytes, or keys to convert.
const KEYS_MAX: usize = 2000;
const BYTES_MAX: usize = 2 << 20;
const FOUND_MAX: usize = 16;
/// How many steps are proposed at once for a collection that the previous search did not finish.
const STEPS_OF_LARGE: usize = 4;

/// The log entries that advance a shard's conversion to the level `wanted`; none if it is complete. The walk moves past a key only
/// when a later search sees it converted, so any entry may be lost or duplicated.
///
/// # Errors
///
/// Fails if the storage engine fails or holds corrupt data.
pub fn search(view: &dyn View, spaces: Spaces, wanted: EncodingLevel) -> Result<Vec<Op>, EngineError> {
    let (level, pass, next) = match Walk::load(view, spaces.sessions)? {
        Some(Walk {
            level, pass, next, ..
        }) if level >= wanted => (level, pass, next),
        _ if wanted == EncodingLevel::Packed => return Ok(vec![Op::BeginPacking]),
        _ => return Ok(vec![Op::ConversionProgress { pass: 0, next: None }]),
    };
    let Some(from) = next else {
        return Ok(Vec::new());
    };
    let databases = Databases::load(&Txn::new(view), spaces.sessions)?;
    let ranges = [range_of(unsharded::KEY, spaces.sessions), own_keys(&spaces)];
    let rows = ranges
        .into_iter()
        .filter_map(|range| rest_of(range, &from))
        .flat_map(|(start, end)| view.scan(&start, &end));
    let (mut ops, mut next, mut bytes) = (Vec::new(), None, 0);
    for (seen, pair) in rows.enumerate() {
        let (row, value) = pair?;
        if seen == KEYS_MAX || bytes >= BYTES_MAX || ops.len() >= FOUND_MAX {
            next.get_or_insert_with(|| without_space(&row));
            break;
        }
        bytes += row.len() + value.len();
        let stored = Stored::decode(&value)?;
        if is_old(&stored, level)
            && let Some(convert) = conversion_of(&row, spaces, &databases)?
        {
            let is_large = stored.kind != Kind::String && without_space(&row) == from;
            ops.extend(std::iter::repeat_n(
                convert,
                if is_large { STEPS_OF_LARGE } else { 1 },
            ));
            next.get_or_insert_with(|| without_space(&row));
        }
    }
    ops.push(Op::ConversionProgress { pass, next });
    Ok(ops)
}

/// The part of a range from the row `from` on. After a split, `from` may belong to the other shard.
fn rest_of((start, end): (Vec<u8>, Vec<u8>), from: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let start = match from.split_first() {
        Some((kind, body)) => [&[*kind][..], &start[1..HEADER_BYTES], body].concat().max(start),
        None => start,
    };
    (start < end).then_some((start, end))
}

/// The entry that converts the key in this row; `None` for a key of a flushed database.
fn conversion_of(row: &Bytes, spaces: Spaces, databases: &Databases) -> Result<Option<Op>, EngineError> {
    let too_short = || malformed("data key is too short");
    let (database, location) = if row[0] == DATA {
        (0, Location::Sharded(spaces.data))
    } else {
        let generation = row[HEADER_BYTES..].first_chunk().ok_or_else(too_short)?;
        let Some(database) = databases.under(u64::from_be_bytes(*generation)) else {
            return Ok(None);
        };
        (database, databases.location(database))
    };
    let (_, key) = location.split_key(row).ok_or_else(too_short)?;
    Ok(Some(Op::Convert { database, key }))
}

//! Garbage collection for the unsharded databases (1 to 15): expired keys, deleted collections and flushed
//! databases.

use bytes::Bytes;
use quorate_proto::Op;
use quorate_storage::engine::{EngineError, Pair, View};

use super::cursor::SweepCursor;
use super::elements::remove_marked;
use crate::collections::{FIELDS_SWEPT, ROWS_SWEPT};
use crate::key_stats::Index;
use crate::keys::Keys;
use crate::layout::{
    Databases, HEADER_BYTES, Location, Space, Stored, generations_of, malformed, range_of, unsharded,
};
use crate::txn::Order;

/// The log entry that removes the next keys that have expired by `until_ms`, and the next garbage rows.
/// `None` if there is nothing to remove. `space` is the shard's session space (the row prefix that a flush keeps).
///
/// # Errors
///
/// Fails if the storage engine fails or holds corrupt data.
pub fn database_sweep(
    view: &dyn View,
    space: Space,
    until_ms: u64,
    deadlines: &mut SweepCursor,
    marks: &mut SweepCursor,
) -> Result<Option<Op>, EngineError> {
    let (_, end) = unsharded::due_range(space, until_ms);
    let earliest = deadlines
        .first(view, range_of(unsharded::EXPIRY, space), 1)?
        .pop();
    let due_from = earliest
        .filter(|(entry, _)| *entry < end)
        .map(|(entry, _)| entry.slice(HEADER_BYTES..));
    let mut garbage = Vec::new();
    for (mark, _) in marks.first_marks(view, range_of(unsharded::GARBAGE, space))? {
        garbage.push(unsharded::garbage_generation(&mark).ok_or_else(|| malformed("garbage marker"))?);
    }
    let has_work = due_from.is_some() || !garbage.is_empty();
    Ok(has_work.then_some(Op::SweepDatabases {
        until_ms,
        due_from,
        buried: garbage,
    }))
}

/// The earliest deadline in databases 1 to 15 that [`database_sweep`] has found, or `u64::MAX` if there is
/// none. `None` if another search is needed.
#[must_use]
pub fn first_database_deadline(deadlines: &SweepCursor) -> Option<u64> {
    match deadlines.first_known() {
        Some(entry) => Some(unsharded::split_expiry(entry)?.0),
        None => deadlines.is_exhausted().then_some(u64::MAX),
    }
}

/// Removes a bounded number of keys that have expired both by `until_ms` and by the log entry's time,
/// starting at `from` in the expiry index. Returns how many index entries it processed.
pub(crate) fn sweep_due(keys: &mut Keys<'_, '_>, from: &[u8], until_ms: u64) -> Result<usize, EngineError> {
    let space = keys.generations.space();
    let now_ms = keys.now_ms();
    Index::Unsharded(space).note_sweep(keys.txn, space, now_ms)?;
    let (mut start, end) = unsharded::due_range(space, until_ms.min(keys.now_ms()));
    start.extend_from_slice(from);
    let due = keys.txn.range(&start, &end, Order::Ascending).take(ROWS_SWEPT);
    let due: Vec<Pair> = due.collect::<Result<_, _>>()?;
    let databases = Databases::load(keys.txn, space)?;
    let (mut expired, mut budget) = (Vec::new(), FIELDS_SWEPT);
    for (entry, _) in &due {
        let (deadline_ms, generation, key) =
            unsharded::split_expiry(entry).ok_or_else(|| malformed("expiry key is too short"))?;
        keys.location = Location::Unsharded(space, generation);
        let (database, published) = (databases.under(generation), keys.publications.len());
        keys.database = database.unwrap_or_default();
        let ended_ms = keys.sweep_key(deadline_ms, &key, until_ms, &mut budget)?;
        match database {
            Some(database) => expired.extend(ended_ms.map(|ended_ms| (ended_ms, database, key))),
            None => keys.publications.truncate(published),
        }
    }
    keys.notify_swept(expired);
    Ok(due.len())
}

/// Removes a bounded number of rows of the given generations (the numbers under which databases are stored), if these
/// are marked as garbage. Returns how many.
pub(crate) fn sweep_garbage(keys: &mut Keys<'_, '_>, garbage: &[u64]) -> Result<usize, EngineError> {
    let (space, txn) = (keys.generations.space(), &mut *keys.txn);
    let mut removed = 0;
    for generation in garbage.iter().copied() {
        if removed == ROWS_SWEPT {
            break;
        }
        let location = Location::Unsharded(space, generation);
        // The generation belonged either to a database or to a collection.
        let ranges =
            [unsharded::KEY, unsharded::ELEMENT].map(|kind| unsharded::under(kind, space, generation));
        let rows = remove_marked(
            txn,
            location.garbage_key(0, generation),
            &ranges,
            ROWS_SWEPT - removed,
        )?;
        removed += rows.len();
        for (row, value) in rows.iter().filter(|(row, _)| row[0] == unsharded::KEY) {
            let (_, key) = location
                .split_key(row)
                .ok_or_else(|| malformed("data key is too short"))?;
            let stored = Stored::decode(value)?;
            if let Some(deadline_ms) = stored.due_ms() {
                txn.delete(location.expiry_key(deadline_ms, &key));
            }
            for elements in generations_of(&stored) {
                txn.put(location.garbage_key(0, elements), Bytes::new());
            }
        }
    }
    Ok(removed)
}

//! Garbage collection for the databases 1 to 15, which are not sharded: expired keys, deleted collections and flushed
//! databases. The leader searches with `database_sweeps`, and proposes *sweeps*: log entries that each remove a bounded
//! number of rows. Every replica applies those with `sweep_due` and `sweep_garbage`.
//!
//! The rows of a database or a large collection are stored under a unique number, its *generation*. Flushing or deleting it
//! only writes a *garbage marker* for that number. Keys with deadlines are listed in the *expiry index*.

use bytes::Bytes;
use quorate_proto::Op;
use quorate_storage::engine::{EngineError, Pair, View};

use super::cursor::SweepCursor;
use super::elements::{remove_marked, sweeps_of_marks};
use super::quota::{SweepQuota, Sweeps, weight_of};
use crate::collections::{FIELDS_SWEPT, ROWS_SWEPT};
use crate::key_stats::Index;
use crate::keys::Keys;
use crate::layout::{
    ALWAYS_DUE, Databases, HEADER_BYTES, Location, Space, Stored, generations_of, malformed, range_of,
    unsharded,
};
use crate::txn::Order;

/// The log entries that remove the next keys that have expired by `until_ms`, and the next garbage rows.
/// `space` is the shard's session space (the row prefix that a flush keeps).
///
/// # Errors
///
/// Fails if the storage engine fails or holds corrupt data.
pub fn database_sweeps(
    view: &dyn View,
    space: Space,
    until_ms: u64,
    [deadlines, marks]: [&mut SweepCursor; 2],
    quota: SweepQuota,
) -> Result<Sweeps, EngineError> {
    let mut sweeps = sweeps_of_keys(view, space, until_ms, deadlines, quota)?;
    let marks = marks.first(view, range_of(unsharded::GARBAGE, space), quota.marks)?;
    sweeps.append(sweeps_of_marks(&marks, quota, |mark| {
        Some(Op::SweepDatabases {
            until_ms: 0,
            due_from: None,
            buried: vec![unsharded::garbage_generation(mark)?],
        })
    })?);
    Ok(sweeps)
}

/// A sweep names only where it begins in the expiry index, and takes [`ROWS_SWEPT`] entries from there.
fn sweeps_of_keys(
    view: &dyn View,
    space: Space,
    until_ms: u64,
    deadlines: &mut SweepCursor,
    quota: SweepQuota,
) -> Result<Sweeps, EngineError> {
    let (mut sweeps, (_, end)) = (Sweeps::default(), unsharded::due_range(space, until_ms));
    let mut earliest = deadlines.first(view, range_of(unsharded::EXPIRY, space), 1)?;
    let Some((earliest, _)) = earliest.pop().filter(|(entry, _)| *entry < end) else {
        return Ok(sweeps);
    };
    // The sweeps of hashes that have more expired fields than one sweep removes. They are proposed several times.
    let mut of_fields = Vec::new();
    for (at, pair) in view.scan(&earliest, &end).enumerate() {
        let (entry, _) = pair?;
        if at == quota.keys {
            sweeps.is_cut_short = true;
            break;
        }
        if at.is_multiple_of(ROWS_SWEPT) {
            let sweep = Op::SweepDatabases {
                until_ms,
                due_from: Some(entry.slice(HEADER_BYTES..)),
                buried: Vec::new(),
            };
            if unsharded::split_expiry(&entry).is_some_and(|(due_ms, ..)| due_ms == ALWAYS_DUE) {
                of_fields.push(sweep.clone());
            }
            sweeps.ops.push(sweep);
        }
    }
    sweeps.repeat_for_fields(&of_fields, quota);
    Ok(sweeps)
}

/// The earliest deadline in databases 1 to 15 that [`database_sweeps`] has found, or `u64::MAX` if there is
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
            // The key's database was flushed, so its expiry publishes no event.
            None => keys.publications.truncate(published),
        }
    }
    keys.notify_swept(expired);
    Ok(due.len())
}

/// Removes a bounded number of rows of the given generations (the numbers under which databases are stored), if these
/// are marked as garbage. Returns their weight.
pub(crate) fn sweep_garbage(keys: &mut Keys<'_, '_>, garbage: &[u64]) -> Result<usize, EngineError> {
    let (space, txn) = (keys.generations.space(), &mut *keys.txn);
    let (mut removed, mut weight) = (0, 0);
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
        weight += rows.iter().map(|(_, value)| weight_of(value)).sum::<usize>();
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
    Ok(weight)
}

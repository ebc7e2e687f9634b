//! Backfill: the initial count of the keys that a shard had before it kept statistics. It goes through the
//! log in steps, between which other writes run.
//!
//! The statistics are the stored counts that answer DBSIZE. `Progress` is the stored position of the
//! backfill; writes keep the counts of the keys before it current (see `update`). The last step also builds
//! the shard's total, and the bitmap *pages* that say which slots have keys.

use std::ops::Range;

use quorate_storage::engine::{EngineError, Pair, View};

use super::buckets::{Page, by_page};
use super::rows::{Count, Progress, by_slot, total_row, write};
use super::update::add;
use crate::layout::{HEADER_BYTES, Location, Spaces, own_keys, unsharded, without_space};
use crate::txn::Txn;

/// The most keys that one log entry counts. All replicas must agree on this number, so it is part of the
/// format.
pub const STEP_ROWS: usize = 4096;
/// A step also ends after this many bytes. This is part of the format too.
const STEP_BYTES: usize = 4 << 20;

/// Whether all keys of a shard are counted. Once true, this stays true.
///
/// # Errors
///
/// Fails if the storage engine fails or holds corrupt data.
pub fn is_complete(view: &dyn View, spaces: Spaces) -> Result<bool, EngineError> {
    Ok(matches!(
        Progress::load(view, spaces.sessions)?,
        Progress::Complete(_)
    ))
}

/// Counts up to `rows` further keys of the shard that has these slots. Returns whether all are counted.
///
/// # Errors
///
/// Fails if the storage engine fails or holds corrupt data.
pub fn step(txn: &mut Txn<'_>, spaces: Spaces, slots: Range<u16>, rows: usize) -> Result<bool, EngineError> {
    let Progress::Before(from) = Progress::load(txn, spaces.sessions)? else {
        return Ok(true);
    };
    // The step's end is computed from the state at this entry, which all replicas share. The state beneath
    // the transaction depends on how a replica batches entries.
    let (mut progress, mut bytes) = (Progress::Complete(slots), 0);
    for (passed, pair) in keys_from(txn, spaces, &from).enumerate() {
        let (row, value) = pair?;
        if passed == rows || bytes > STEP_BYTES {
            progress = Progress::Before(without_space(&row));
            break;
        }
        bytes += row.len() + value.len();
    }
    let (beneath, _) = txn.as_layer();
    let mut found = Vec::new();
    for pair in keys_from(beneath, spaces, &from) {
        let (row, value) = pair?;
        if !progress.covers(&row) {
            break;
        }
        found.push((row, Count::of_row(Some(&value))?));
    }
    let mut counts = Vec::new();
    add(txn, &Progress::Before(from), &found, &mut counts)?;
    write(txn, counts);
    progress.save(txn, spaces.sessions);
    let Progress::Complete(slots) = progress else {
        return Ok(false);
    };
    let (location, mut total) = (Location::Sharded(spaces.data), Count::ZERO);
    for part in by_page(slots.clone()) {
        let mut page = Page::load(txn, location, slots.start, part.start)?;
        for found in by_slot(txn, spaces.data, part) {
            let (slot, count) = found?;
            page.flip(slot);
            total += count;
        }
        write(txn, page.into_change());
    }
    total.save(txn, total_row(location, &slots));
    Ok(true)
}

/// The shard's keys of all databases, from a row without its space (a shard's row prefix) on.
fn keys_from<'a>(
    view: &'a dyn View,
    spaces: Spaces,
    from: &'a [u8],
) -> impl Iterator<Item = Result<Pair, EngineError>> + 'a {
    let ranges = [unsharded::ranges::keys(spaces.sessions), own_keys(&spaces)].into_iter();
    let left = ranges.filter_map(move |(start, end)| {
        let reached = from
            .split_first()
            .map(|(kind, body)| [&[*kind], &start[1..HEADER_BYTES], body].concat());
        let start = start.max(reached.unwrap_or_default());
        (start < end).then_some((start, end))
    });
    left.flat_map(move |(start, end)| view.scan(&start, &end))
}

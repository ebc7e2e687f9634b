//! Answers DBSIZE and speeds up SCAN from the stored counts. Where that is not possible, the caller scans the
//! keys, with the same result.
//!
//! The counts include keys that have expired but that no *sweep* (a log entry) has removed yet. Those are
//! found in the *expiry index*, which lists keys by deadline, and subtracted. A *bucket* is a slot in
//! database 0, and a range of hashes in the others. The *coordinator* runs cross-shard transactions.

use std::iter;
use std::ops::Range;

use bytes::Bytes;
use quorate_proto::ScanPosition;
use quorate_request::SLOTS;
use quorate_storage::engine::{Counted, EngineError, Pair, Pairs, View};

use super::buckets::{self, Page};
use super::remote::CountRequest;
use super::rows::{Count, Progress, by_slot, row_of, sum, total_row};
use super::watermark::Index;
use crate::keys::Keys;
use crate::layout::{
    DATA, Location, ReadTime, Space, Spaces, Stored, is_listed, malformed, slot_of, split_expiry_key,
    unsharded,
};

/// The most entries of the expiry index that one request looks up. If sweeps lag further behind, the keys are
/// counted by a paged scan.
const DUE_MAX: usize = 1 << 16;
/// A database is sparse if it has at least this many buckets per key.
const SPARSE_BUCKETS: usize = 8;

/// Counts the keys that have not expired. `slots` matters only in database 0, and `sessions` is the shard's
/// session space (the row prefix that a flush keeps).
pub(crate) fn live(
    view: &dyn View,
    sessions: Space,
    location: Location,
    slots: Range<u16>,
    time: ReadTime,
) -> Result<Option<Count>, EngineError> {
    let Some(stored) = stored(view, sessions, location, &slots)? else {
        return Ok(None);
    };
    without_expired(
        stored,
        view,
        (sessions, location, slots),
        time,
        DUE_MAX.min(stored.keys as usize),
    )
}

/// Counts the live keys of the selected database, including the transaction's own changes. Only the coordinator can ask for
/// fewer than all slots, and only in database 0. Such a count may include expired keys.
pub(crate) fn in_transaction(keys: &Keys<'_, '_>, asked: Range<u16>) -> Result<Option<u64>, EngineError> {
    let (location, time) = (keys.location, keys.read_time());
    let settled = settled(keys);
    let sessions = keys.generations.space();
    let count = if keys.spans_shards {
        CountRequest::ask(settled, location, &asked, time)?
    } else if let Some(stored) = stored(&*keys.txn, sessions, location, &(0..SLOTS))? {
        // No limit here: one replica might reach it and another not.
        without_expired(stored, settled, (sessions, location, 0..SLOTS), time, usize::MAX)?
            .map(|live| live.keys)
    } else {
        None
    };
    let Some(mut count) = count else { return Ok(None) };
    for (slots, time) in keys.read_times() {
        let slots = slots.start.max(asked.start)..slots.end.min(asked.end);
        if slots.is_empty() {
            continue;
        }
        let (start, end) = location.scan_range(
            ScanPosition {
                slot: slots.start,
                hash: 0,
            },
            slots.end,
        );
        count += keys.txn.surplus(&Counted {
            start: &start,
            end: &end,
            counts: &|value| Ok(is_listed(&Stored::decode(value)?, time)),
            version: [time.shard_ms, time.wall_ms],
        })?;
    }
    // The count is negative only if the coordinator has guessed rows, and then the result is discarded.
    Ok(Some(count.max(0) as u64))
}

/// At the coordinator, the keys in some slots of database 0 without the transaction's own changes, and with expired ones.
/// That is much cheaper than [`in_transaction`].
pub(crate) fn before_transaction(keys: &Keys<'_, '_>, slots: Range<u16>) -> Result<Option<u64>, EngineError> {
    let count = CountRequest::ask(settled(keys), keys.location, &slots, keys.read_time())?;
    Ok(count.map(i64::unsigned_abs))
}

/// An upper bound on the keys of database 0 that [`before_transaction`] lacks.
pub(crate) fn keys_written(keys: &Keys<'_, '_>) -> u64 {
    let layers = iter::successors(keys.txn.layer(), |(beneath, _)| beneath.layer());
    let changes = layers.flat_map(|(_, changes)| changes);
    changes
        .filter(|(row, value)| value.is_some() && row[0] == DATA)
        .count() as u64
}

/// The view that the stored counts describe.
fn settled<'k>(keys: &'k Keys<'_, '_>) -> &'k dyn View {
    let mut settled: &dyn View = &*keys.txn;
    while let Some((beneath, _)) = settled.layer() {
        settled = beneath;
    }
    settled
}

impl CountRequest {
    /// Computes the answer in the shard that has these slots. `None` if the keys have to be scanned.
    pub(crate) fn answer(
        &self,
        view: &dyn View,
        spaces: Spaces,
        slots: Range<u16>,
    ) -> Result<Option<Bytes>, EngineError> {
        let location = self
            .generation
            .map_or(Location::Sharded(spaces.data), |generation| {
                Location::Unsharded(spaces.sessions, generation)
            });
        if self.wants_table {
            if counted_buckets(view, spaces.sessions, location)?.is_none() {
                return Ok(None);
            }
            let mut counts = vec![0; slots.len()];
            for found in by_slot(view, spaces.data, slots.clone()) {
                let (slot, count) = found?;
                counts[usize::from(slot - slots.start)] = count.keys as u32;
            }
            return Ok(Some(Self::table_of(&counts)));
        }
        Ok(live(view, spaces.sessions, location, slots, self.time)?.map(|live| Self::value_of(live.keys)))
    }
}

/// Scans the keys from a position up to a slot, skipping empty buckets. `None` if the database is not sparse,
/// or not counted yet.
pub(crate) fn sparse_rows(
    view: &dyn View,
    sessions: Space,
    location: Location,
    from: ScanPosition,
    end_slot: u16,
) -> Result<Option<Pairs<'_>>, EngineError> {
    let Some(own) = counted_buckets(view, sessions, location)? else {
        return Ok(None);
    };
    match Count::load(view, &total_row(location, &own))?.keys as usize {
        0 => return Ok(Some(Box::new(iter::empty()))),
        keys if keys > own.len() / SPARSE_BUCKETS => return Ok(None),
        _ => {}
    }
    let of_bucket = move |bucket| {
        or_failure(Count::load(view, &row_of(location, bucket, &[])).map(|count| {
            let [start, end] = [bucket, bucket + 1].map(|at| {
                location
                    .scan_range(buckets::start_of(location, at).max(from), SLOTS)
                    .0
            });
            view.scan(&start, &end).take(count.keys as usize)
        }))
    };
    let asked = buckets::between(location, from, end_slot);
    let parts = buckets::by_page(asked.start.max(own.start)..asked.end.min(own.end));
    Ok(Some(Box::new(parts.flat_map(move |part| {
        let page = Page::load(view, location, own.start, part.start);
        or_failure(page.map(|page| part.filter(move |bucket| page.has(*bucket)).flat_map(of_bucket)))
    }))))
}

fn or_failure<'a>(
    rows: Result<impl Iterator<Item = Result<Pair, EngineError>> + 'a, EngineError>,
) -> Pairs<'a> {
    match rows {
        Ok(rows) => Box::new(rows),
        Err(error) => Box::new(iter::once(Err(error))),
    }
}

/// The shard's buckets of a database, once all keys are counted.
fn counted_buckets(
    view: &dyn View,
    sessions: Space,
    location: Location,
) -> Result<Option<Range<u16>>, EngineError> {
    Ok(match Progress::load(view, sessions)? {
        Progress::Before(_) => None,
        complete @ Progress::Complete(_) => complete.buckets(location),
    })
}

/// Counts the keys that have rows, expired or not.
fn stored(
    view: &dyn View,
    sessions: Space,
    location: Location,
    slots: &Range<u16>,
) -> Result<Option<Count>, EngineError> {
    let Some(own) = counted_buckets(view, sessions, location)? else {
        return Ok(None);
    };
    match location {
        Location::Sharded(space) if *slots != own => sum(view, space, slots.clone()).map(Some),
        _ => Count::load(view, &total_row(location, &own)).map(Some),
    }
}

/// Subtracts the expired keys that are not swept yet; `None` if more than `due_max` entries of the expiry
/// index are due.
fn without_expired(
    mut count: Count,
    view: &dyn View,
    (sessions, location, slots): (Space, Location, Range<u16>),
    time: ReadTime,
    due_max: usize,
) -> Result<Option<Count>, EngineError> {
    if count.indexed == 0 {
        return Ok(Some(count));
    }
    let until_ms = time.shard_ms.max(time.wall_ms);
    for (passed, pair) in Index::of(location).due(view, sessions, until_ms)?.enumerate() {
        let (entry, _) = pair?;
        if passed == due_max {
            return Ok(None);
        }
        let parts = match location {
            Location::Sharded(_) => {
                split_expiry_key(&entry).map(|(due_ms, key)| (due_ms, slots.contains(&slot_of(&key)), key))
            }
            Location::Unsharded(_, own) => {
                unsharded::split_expiry(&entry).map(|(due_ms, under, key)| (due_ms, under == own, key))
            }
        };
        let (due_ms, is_asked_for, key) = parts.ok_or_else(|| malformed("expiry key is too short"))?;
        if is_asked_for && let Some(value) = view.get(&location.data_key(&key))? {
            let stored = Stored::decode(&value)?;
            // A key may have stale index entries besides its current one.
            if stored.due_ms() == Some(due_ms) && !is_listed(&stored, time) {
                count = count - Count::of(&stored);
            }
        }
    }
    Ok(Some(count))
}

//! Reads one page of keys, for SCAN, KEYS and DBSIZE. Keys are in the order of their *position*: slot, then hash. A
//! *view* is a snapshot of the storage engine, and the *key counts* are statistics that a shard keeps so that it need
//! not scan.

use std::iter;

use bytes::Bytes;
use quorate_proto::{Answer, ScanIn, ScanPosition, Tally};
use quorate_storage::engine::{EngineError, Pairs, ScanHint, View};

use crate::key_stats;
use crate::layout::{Databases, Location, ReadTime, Spaces, Stored, is_listed, malformed};
use crate::text::glob::{glob_match, match_rows};
use crate::txn::Txn;

/// Examines about `limit` keys, expired or not, and at least one, so that a scan always advances. Keys with
/// the same position are never split over two pages, because the cursor is a position.
pub(crate) fn scan(
    view: &dyn View,
    spaces: Spaces,
    time: ReadTime,
    asked: &ScanIn,
) -> Result<Answer, EngineError> {
    let location = match asked.database {
        0 => Location::Sharded(spaces.data),
        database => Databases::load(&Txn::new(view), spaces.sessions)?.location(database),
    };
    let slots = asked.from.slot..asked.end_slot;
    // The key counts do not include changes that are still in a transaction.
    if slots.is_empty() || view.layer().is_some() {
        return scan_location(view, location, |_| time, asked);
    }
    let counts_all =
        asked.count_only && asked.from.hash == 0 && asked.kind.is_none() && asked.pattern.is_none();
    if counts_all && let Some(live) = key_stats::live(view, spaces.sessions, location, slots, time)? {
        let page = Page {
            keys: Vec::new(),
            count: live.keys as u64,
            tally: live.tally(time.wall_ms),
        };
        return Ok(page.into_answer(None));
    }
    match key_stats::sparse_rows(view, spaces.sessions, location, asked.from, asked.end_slot)? {
        Some(rows) => page_of(view, rows, location, |_| time, asked),
        None => scan_location(view, location, |_| time, asked),
    }
}

/// Like [`scan`], for the database at `location` and without using the key counts. `time_of` gives the time for
/// each key, which at the coordinator differs by shard.
pub(crate) fn scan_location(
    view: &dyn View,
    location: Location,
    time_of: impl Fn(&[u8]) -> ReadTime,
    asked: &ScanIn,
) -> Result<Answer, EngineError> {
    page_of(
        view,
        rows_of(view, location, asked.from, asked.end_slot),
        location,
        time_of,
        asked,
    )
}

/// Like [`scan_location`], at the cross-shard coordinator. The shards leave out most keys that do not match the
/// pattern. Those do not count towards the limit, so a page may cover more keys than it would in a shard.
pub(crate) fn scan_fetched(
    view: &dyn View,
    location: Location,
    time_of: impl Fn(&[u8]) -> ReadTime,
    asked: &ScanIn,
) -> Result<Answer, EngineError> {
    let hint = ScanHint {
        pairs: asked.limit.saturating_add(1),
        filter: asked.pattern.as_deref(),
    };
    let rows = match location.scan_range(asked.from, asked.end_slot) {
        (start, end) if start < end => view.scan_hinted(&start, &end, hint),
        _ => Box::new(iter::empty()),
    };
    page_of(view, rows, location, time_of, asked)
}

fn rows_of(view: &dyn View, location: Location, from: ScanPosition, end_slot: u16) -> Pairs<'_> {
    match location.scan_range(from, end_slot) {
        (start, end) if start < end => view.scan(&start, &end),
        _ => Box::new(iter::empty()),
    }
}

fn page_of(
    view: &dyn View,
    rows: Pairs<'_>,
    location: Location,
    time_of: impl Fn(&[u8]) -> ReadTime,
    asked: &ScanIn,
) -> Result<Answer, EngineError> {
    let mut page = Page::default();
    let mut looked_at = 0u32;
    let mut last = None;
    for pair in rows {
        let (encoded, value) = pair?;
        let (position, key) = location
            .split_key(&encoded)
            .ok_or_else(|| malformed("data key is too short"))?;
        if looked_at >= asked.limit.max(1) && last != Some(position) {
            return Ok(page.into_answer(Some(position)));
        }
        looked_at = looked_at.saturating_add(1);
        last = Some(position);
        let (stored, time) = (Stored::decode(&value)?, time_of(&key));
        if let Some(pattern) = &asked.pattern {
            view.charge(match_rows(pattern, &key))?;
        }
        let wanted = is_listed(&stored, time)
            && asked
                .kind
                .as_ref()
                .is_none_or(|kind| kind.eq_ignore_ascii_case(stored.kind.name().as_bytes()))
            && asked
                .pattern
                .as_ref()
                .is_none_or(|pattern| glob_match(pattern, &key));
        if !wanted {
            continue;
        }
        page.count += 1;
        if !asked.count_only {
            page.keys.push(key);
        } else if let Some(deadline_ms) = stored.deadline_ms {
            page.tally.expiring += 1;
            page.tally.left_ms = page
                .tally
                .left_ms
                .saturating_add(deadline_ms.saturating_sub(time.wall_ms));
        }
    }
    Ok(page.into_answer(None))
}

#[derive(Default)]
struct Page {
    keys: Vec<Bytes>,
    count: u64,
    tally: Tally,
}

impl Page {
    fn into_answer(mut self, next: Option<ScanPosition>) -> Answer {
        if self.tally.expiring > 0 {
            // A page that only counts has no keys, so their place carries the statistics of expiry times.
            self.keys.push(self.tally.encode());
        }
        Answer::Page {
            next,
            keys: self.keys,
            count: self.count,
        }
    }
}

//! Oracle: the key counts that a replica maintains incrementally equal the counts computed by a full scan.
//!
//! The rows are decoded as docs/internals/formats-engine.md specifies, independently of the code that writes them.

use std::collections::BTreeMap;
use std::ops::Range;

use quorate_model_redis::{self as kv, Kind, Spaces, Stored, database_ranges};
use quorate_storage::engine::{EngineError, View};
use quorate_store::SLOTS;

use crate::violation::Violation;

/// The length of the prefix of every row key: kind and space (the shard's key prefix).
const HEADER: usize = 5;

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

pub(super) fn check(view: &dyn View, spaces: Spaces, slots: &Range<u16>) -> Result<(), Violation> {
    let kept = kept(view, spaces).map_err(Violation::unreadable)?;
    let scanned = scanned(view, spaces, slots).map_err(Violation::unreadable)?;
    let Some(row) = kept
        .keys()
        .chain(scanned.keys())
        .find(|row| kept.get(*row) != scanned.get(*row))
    else {
        return Ok(());
    };
    let detail = format!(
        "\"{}\" is {:?}, not {:?}",
        row.escape_ascii(),
        kept.get(row),
        scanned.get(row)
    );
    Violation::err("the counts of keys are those of a scan", detail)
}

fn kept(view: &dyn View, spaces: Spaces) -> Result<Rows, EngineError> {
    let (start, end) = spaces.only.unwrap_or((0, SLOTS));
    let [_, _, counts, _, _] = kv::slot_ranges(spaces.data, start, end);
    let ranges = [counts, database_ranges::counts(spaces.sessions)];
    let pairs = ranges.iter().flat_map(|(start, end)| view.scan(start, end));
    pairs
        .map(|pair| pair.map(|(row, value)| (row.to_vec(), value.to_vec())))
        .collect()
}

fn scanned(view: &dyn View, spaces: Spaces, slots: &Range<u16>) -> Result<Rows, EngineError> {
    let (progress_row, _) = database_ranges::counts(spaces.sessions);
    let Some(progress) = view.get(&progress_row)? else {
        return Ok(Rows::new());
    };
    let uncounted = progress.strip_prefix(&[0]);
    let mut groups: BTreeMap<Vec<u8>, Vec<Stored>> = BTreeMap::new();
    let mut rows = Rows::new();
    for (kind, bytes, (start, end)) in [
        (b'H', 8, database_ranges::keys(spaces.sessions)),
        (b'h', 0, kv::own_keys(&spaces)),
    ] {
        for pair in view.scan(&start, &end) {
            let (row, value) = pair?;
            if uncounted.is_some_and(|from| [&row[..1], &row[HEADER..]].concat()[..] >= *from) {
                break;
            }
            let position = u16::from_be_bytes([row[HEADER + bytes], row[HEADER + bytes + 1]]);
            let (bucket, first) = if kind == b'h' {
                (position, slots.start)
            } else {
                (position >> 2, 0)
            };
            let named = |bucket: u16, suffix: &[u8]| {
                [&[kind], &row[1..HEADER + bytes], &bucket.to_be_bytes(), suffix].concat()
            };
            groups
                .entry(named(bucket, &[]))
                .or_default()
                .push(Stored::decode(&value)?);
            if kind == b'H' || uncounted.is_none() {
                groups
                    .entry(named(first, &[0]))
                    .or_default()
                    .push(Stored::decode(&value)?);
                let page = rows
                    .entry(named(first.max(bucket / 1024 * 1024), &[1]))
                    .or_insert_with(|| vec![0; 128]);
                page[usize::from(bucket % 1024 / 8)] |= 1 << (bucket % 8);
            }
        }
    }
    rows.extend(marks(view, spaces, slots)?);
    let progress = match uncounted {
        Some(_) => progress.to_vec(),
        None => [&[1][..], &slots.start.to_le_bytes(), &slots.end.to_le_bytes()].concat(),
    };
    let counts = groups.into_iter().map(|(row, keys)| (row, count_of(&keys)));
    Ok(counts.chain(rows).chain([(progress_row, progress)]).collect())
}

/// The expected marks of the expiry indexes. The time of the last sweep cannot be recomputed and is taken as stored.
fn marks(view: &dyn View, spaces: Spaces, slots: &Range<u16>) -> Result<Rows, EngineError> {
    let [_, _, (of_slots, _), _, _] = kv::slot_ranges(spaces.data, slots.start, slots.end);
    let (of_databases, _) = database_ranges::counts(spaces.sessions);
    let mut marks = Rows::new();
    for (mut row, (start, end)) in [
        (of_slots, kv::expiry_range(spaces.data)),
        (of_databases, database_ranges::expiry(spaces.sessions)),
    ] {
        row.push(2);
        let Some(value) = view.get(&row)? else { continue };
        let mut mark = value.slice(..8);
        for pair in view.scan(&[&start[..], &2_u64.to_be_bytes()].concat(), &end) {
            let (entry, _) = pair?;
            if entry[0] == b'X' || slots.contains(&kv::slot_of(&entry[HEADER + 8..])) {
                mark = mark.min(entry.slice(HEADER..));
                break;
            }
        }
        marks.insert(row, [&value[..8], &mark[..]].concat());
    }
    Ok(marks)
}

fn count_of(keys: &[Stored]) -> Vec<u8> {
    let has_timed_fields = |key: &Stored| key.kind == Kind::Hash && key.payload.first() == Some(&2);
    let indexed = keys
        .iter()
        .filter(|key| key.deadline_ms.is_some() || has_timed_fields(key))
        .count();
    let deadlines = keys.iter().filter_map(|key| key.deadline_ms);
    let mut value = (keys.len() as u64).to_le_bytes().to_vec();
    if indexed > 0 {
        value.extend((indexed as u64).to_le_bytes());
        value.extend((deadlines.clone().count() as u64).to_le_bytes());
        value.extend(deadlines.map(u128::from).sum::<u128>().to_le_bytes());
    }
    value
}

//! The counts of keys that a replica keeps are those of a scan.
//!
//! Rows are read as docs/internals/formats-engine.md draws them, not by the code that writes them.

use std::collections::BTreeMap;
use std::ops::Range;

use quorate_storage::engine::{EngineError, View};
use quorate_store::SLOTS;
use quorate_store::kv::{self, Kind, Spaces, Stored, database_ranges};

use crate::violation::Violation;

/// Kind and space, with which every row begins.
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
    Err(Violation::new("the counts of keys are those of a scan", detail))
}

fn kept(view: &dyn View, spaces: Spaces) -> Result<Rows, EngineError> {
    let (start, end) = spaces.only.unwrap_or((0, SLOTS));
    let [_, _, counts, _] = kv::slot_ranges(spaces.data, start, end);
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
    for (kind, bytes, (start, end)) in [
        (b'H', 8, database_ranges::keys(spaces.sessions)),
        (b'h', 2, kv::own_keys(&spaces)),
    ] {
        for pair in view.scan(&start, &end) {
            let (row, value) = pair?;
            if uncounted.is_some_and(|from| [&row[..1], &row[HEADER..]].concat()[..] >= *from) {
                break;
            }
            let own = [&[kind], &row[1..HEADER + bytes]].concat();
            let total = [&own[..HEADER], &slots.start.to_be_bytes(), &[0]].concat();
            for count in (kind == b'h' && uncounted.is_none())
                .then_some(total)
                .into_iter()
                .chain([own])
            {
                groups.entry(count).or_default().push(Stored::decode(&value)?);
            }
        }
    }
    let progress = match uncounted {
        Some(_) => progress.to_vec(),
        None => [&[1][..], &slots.start.to_le_bytes(), &slots.end.to_le_bytes()].concat(),
    };
    let counts = groups.into_iter().map(|(row, keys)| (row, count_of(&keys)));
    Ok(counts.chain([(progress_row, progress)]).collect())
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

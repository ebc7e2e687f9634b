//! Answers from the counts. Where there is none, the caller scans the keys, with the same result.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use quorate_request::SLOTS;
use quorate_storage::engine::{EngineError, View};

use super::question::Question;
use super::rows::{Count, Progress, by_slot, count_row, sum, total_row};
use crate::home::{self, Home};
use crate::keys::Keys;
use crate::layout::{Space, Spaces, expiry_key, expiry_range, slot_of, split_expiry_key};
use crate::times::ReadTime;
use crate::value::{Stored, is_listed, malformed};

/// The most entries of the expiry index that one request looks up. If sweeps are further behind, pages count the keys.
const DUE_MAX: usize = 1 << 16;
/// Passing so many changes of a transaction takes about as long as reading a row.
const CHANGES_PER_ROW: u64 = 32;
/// A shard is sparse if it has so many slots for each key.
const SPARSE_SLOTS: usize = 8;

/// The keys that have not expired. `slots` matter only in database 0, and `sessions` is the space of the shard's sessions.
pub(crate) fn live(
    view: &dyn View,
    sessions: Space,
    home: Home,
    slots: Range<u16>,
    time: ReadTime,
) -> Result<Option<Count>, EngineError> {
    let Some(stored) = stored(view, sessions, home, &slots)? else {
        return Ok(None);
    };
    without_expired(
        stored,
        view,
        (home, slots),
        time,
        DUE_MAX.min(stored.keys as usize),
    )
}

/// The same for the selected database, with what was written and is not settled yet.
pub(crate) fn in_transaction(keys: &Keys<'_, '_>) -> Result<Option<u64>, EngineError> {
    let (home, time) = (keys.home, keys.read_time());
    let (start, end) = home.scan_range(Default::default(), SLOTS);
    let mut settled: &dyn View = &*keys.txn;
    let mut written = BTreeMap::new();
    while let Some((beneath, changes)) = settled.layer() {
        keys.txn.charge(changes.len() as u64 / CHANGES_PER_ROW)?;
        for (row, value) in changes
            .iter()
            .rev()
            .filter(|(row, _)| *row >= start && *row < end)
        {
            written.entry(row).or_insert(value);
        }
        settled = beneath;
    }
    let count = if keys.spans_shards {
        Question::ask(settled, home, time)?
    } else if let Some(stored) = stored(&*keys.txn, keys.generations.space(), home, &(0..SLOTS))? {
        // Without a bound, which one replica might reach and another not.
        without_expired(stored, settled, (home, 0..SLOTS), time, usize::MAX)?.map(|live| live.keys)
    } else {
        None
    };
    let Some(mut count) = count else { return Ok(None) };
    let one_if_live = |value: Option<&Bytes>| {
        value.map_or(Ok(0), |value| {
            Stored::decode(value).map(|stored| i64::from(is_listed(&stored, time)))
        })
    };
    for (row, value) in written {
        count += one_if_live(value.as_ref())? - one_if_live(settled.get(row)?.as_ref())?;
    }
    // It is below zero only where the coordinator has guessed rows, and then it is not used.
    Ok(Some(count.max(0) as u64))
}

impl Question {
    /// The value of its row in the shard that has these slots. There is none if the keys have to be scanned.
    pub(crate) fn answer(
        &self,
        view: &dyn View,
        spaces: Spaces,
        slots: Range<u16>,
    ) -> Result<Option<Bytes>, EngineError> {
        let home = self.generation.map_or(Home::Slots(spaces.data), |generation| {
            Home::Together(spaces.sessions, generation)
        });
        Ok(live(view, spaces.sessions, home, slots, self.time)?.map(|live| Self::value_of(live.keys)))
    }
}

/// Those of these slots that have keys, if so few have any that a scan should skip the others: they may be full of
/// removed rows.
pub(crate) fn occupied_slots(
    view: &dyn View,
    sessions: Space,
    home: Home,
    slots: Range<u16>,
) -> Result<Option<impl Iterator<Item = Result<u16, EngineError>>>, EngineError> {
    let Progress::Complete(own) = Progress::load(view, sessions)? else {
        return Ok(None);
    };
    let counts = match (total(view, home, &own)?.keys as usize, home) {
        (0, _) => None,
        (keys, Home::Slots(space)) if keys <= own.len() / SPARSE_SLOTS => Some(by_slot(view, space, slots)),
        _ => return Ok(None),
    };
    Ok(Some(
        counts
            .into_iter()
            .flatten()
            .map(|found| found.map(|(slot, _)| slot)),
    ))
}

/// The keys that have rows.
fn stored(
    view: &dyn View,
    sessions: Space,
    home: Home,
    slots: &Range<u16>,
) -> Result<Option<Count>, EngineError> {
    let Progress::Complete(own) = Progress::load(view, sessions)? else {
        return Ok(None);
    };
    match home {
        Home::Slots(space) if *slots != own => sum(view, space, slots.clone()).map(Some),
        _ => total(view, home, &own).map(Some),
    }
}

fn total(view: &dyn View, home: Home, own: &Range<u16>) -> Result<Count, EngineError> {
    let row = match home {
        Home::Slots(space) => total_row(space, own),
        Home::Together(..) => count_row(&home.data_key(b"")),
    };
    Count::load(view, &row)
}

/// Takes off the keys that wait for a sweep; `None` if more than `due_max` entries of the expiry index are due.
fn without_expired(
    mut count: Count,
    view: &dyn View,
    (home, slots): (Home, Range<u16>),
    time: ReadTime,
    due_max: usize,
) -> Result<Option<Count>, EngineError> {
    if count.indexed == 0 {
        return Ok(Some(count));
    }
    let until_ms = time.shard_ms.max(time.wall_ms);
    let (start, end) = match home {
        Home::Slots(space) => (
            expiry_range(space).0,
            expiry_key(space, until_ms.saturating_add(1), b""),
        ),
        Home::Together(space, _) => home::due_range(space, until_ms),
    };
    for (passed, pair) in view.scan(&start, &end).enumerate() {
        let (entry, _) = pair?;
        if passed == due_max {
            return Ok(None);
        }
        let parts = match home {
            Home::Slots(_) => {
                split_expiry_key(&entry).map(|(due_ms, key)| (due_ms, slots.contains(&slot_of(&key)), key))
            }
            Home::Together(_, own) => {
                home::split_expiry(&entry).map(|(due_ms, under, key)| (due_ms, under == own, key))
            }
        };
        let (due_ms, is_asked_for, key) = parts.ok_or_else(|| malformed("expiry key is too short"))?;
        if is_asked_for && let Some(value) = view.get(&home.data_key(&key))? {
            let stored = Stored::decode(&value)?;
            // A key may have stale entries beside its own.
            if stored.due_ms() == Some(due_ms) && !is_listed(&stored, time) {
                count = count - Count::of(&stored);
            }
        }
    }
    Ok(Some(count))
}

//! A page of SCAN.

use bytes::Bytes;
use quorate_proto::{Answer, ScanIn, ScanPosition, Tally};
use quorate_storage::engine::{EngineError, View};

use super::{
    databases::Databases,
    glob::glob_match,
    home::Home,
    layout::Spaces,
    times::ReadTime,
    txn::Txn,
    value::{Stored, malformed},
};

/// Looks at about `limit` keys, live or not, but at least at one, or a scan could stand still. A run of keys at one position
/// is never cut: the next page's cursor is a position, so it could not go on in the middle of the run.
pub(super) fn scan(
    view: &dyn View,
    spaces: Spaces,
    time: ReadTime,
    asked: &ScanIn,
) -> Result<Answer, EngineError> {
    let home = match asked.database {
        0 => Home::Slots(spaces.data),
        database => Databases::load(&Txn::new(view), spaces.sessions)?.home(database),
    };
    scan_home(view, home, time, asked)
}

/// The same in the database that lies there.
pub(crate) fn scan_home(
    view: &dyn View,
    home: Home,
    time: ReadTime,
    asked: &ScanIn,
) -> Result<Answer, EngineError> {
    // A page promises nothing about keys that come and go meanwhile. So it may hide keys that have only expired by the wall
    // clock.
    let time = ReadTime {
        shard_ms: time.shard_ms.max(time.wall_ms),
        wall_ms: time.wall_ms,
    };
    let mut page = Page::default();
    let (start, end) = home.scan_range(asked.from, asked.end_slot);
    if start >= end {
        return Ok(page.into_answer(None));
    }
    let mut looked_at = 0u32;
    let mut last = None;
    for pair in view.scan(&start, &end) {
        let (encoded, value) = pair?;
        let (position, key) = home
            .split_key(&encoded)
            .ok_or_else(|| malformed("data key is too short"))?;
        if looked_at >= asked.limit.max(1) && last != Some(position) {
            return Ok(page.into_answer(Some(position)));
        }
        looked_at = looked_at.saturating_add(1);
        last = Some(position);
        let stored = Stored::decode(&value)?;
        let wanted = !stored.has_ended(time)
            && !stored.has_no_field_left(time.wall_ms)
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
            page.tally.left_ms += deadline_ms.saturating_sub(time.wall_ms);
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
            self.keys.push(self.tally.encode());
        }
        Answer::Page {
            next,
            keys: self.keys,
            count: self.count,
        }
    }
}

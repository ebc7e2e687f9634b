//! Snapshot reads: gets and scans at a timestamp.

use bytes::Bytes;
use quorate_proto::ordered::{Found, ReadAt, Scan};
use quorate_storage::engine::{EngineError, View};

use super::history::{History, Wanted};
use super::safe_point;
use crate::budget::Budget;
use crate::failure::Outcome;
use crate::rows::layout::Family;
use crate::{Shard, page};

/// The budget of one page. It can be small, because all pages of a scan see the same snapshot.
const PAGE: Budget = Budget::new(4096, 4 << 20);

pub(crate) fn get(view: &dyn View, shard: Shard<'_>, at: &ReadAt, keys: &[Bytes]) -> Outcome {
    safe_point::check(view, shard, at.ts)?;
    page::values(
        u32::MAX,
        keys.iter()
            .map(|key| find(view, &History::load(view, shard.space, key)?, at, Wanted::Value)),
    )
}

pub(crate) fn scan(view: &dyn View, shard: Shard<'_>, at: &ReadAt, scan: &Scan) -> Outcome {
    safe_point::check(view, shard, at.ts)?;
    let wanted = if scan.keys_only {
        Wanted::Presence
    } else {
        Wanted::Value
    };
    page::scan(view, shard, Family::Head, scan, PAGE, |key, row| {
        find(view, &History::from_head(shard.space, key, row)?, at, wanted)
    })
}

/// Reads one key at `at.ts`. A lock that may still commit at or before that timestamp is returned instead of a value,
/// unless the reader has already resolved its transaction (`at.committed`, `at.ignored`).
fn find(view: &dyn View, history: &History<'_>, at: &ReadAt, wanted: Wanted) -> Result<Found, EngineError> {
    if let Some(lock) = &history.head.lock
        && lock.changes_value()
        && lock.start_ts <= at.ts
    {
        if at.committed.contains(&lock.start_ts) {
            return history.found(view, lock.start_ts, lock.value.clone(), wanted);
        }
        // A read of the newest version may ignore a lock on the primary key, which proves that the transaction has not
        // committed yet. A lock on a secondary key proves nothing.
        let is_undecided = at.ts == u64::MAX && lock.primary == history.key;
        if !is_undecided && !at.ignored.contains(&lock.start_ts) {
            return Ok(Found::Locked(Box::new(lock.info(history.key))));
        }
    }
    match history.version_at(view, at.ts)? {
        Some(version) => history.found(view, version.start_ts, version.value, wanted),
        None => Ok(Found::Nothing),
    }
}

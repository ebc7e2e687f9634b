//! Snapshot reads of TiKV's transactional keys (Percolator): gets and scans at a timestamp. A key's `History` is its
//! lock and versions. Reads below the *safe point* are refused, because their versions may have been garbage
//! collected.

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
        if at.committed.contains(&lock.start_ts) && !at.wants_commit_ts {
            return history.found(view, lock.start_ts, lock.value.clone(), wanted);
        }
        let lock = lock.info(history.key);
        if !lock.lets_pass(at.ts) && !at.ignored.contains(&lock.start_ts) {
            return Ok(Found::Locked(Box::new(lock)));
        }
    }
    let Some(version) = history.version_at(view, at.ts)? else {
        return Ok(Found::Nothing);
    };
    Ok(
        match history.found(view, version.start_ts, version.value, wanted)? {
            Found::Value(value) if at.wants_commit_ts => Found::Version {
                value,
                commit_ts: version.commit_ts,
            },
            found => found,
        },
    )
}

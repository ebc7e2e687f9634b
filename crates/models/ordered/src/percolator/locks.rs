//! Finds the locks of Percolator transactions in a range of keys, so that they can be resolved or removed. It reads the
//! *lock index*, which maps each locked key to its transaction's start timestamp, and so skips unlocked keys.

use bytes::Bytes;
use quorate_model_common::layout::malformed;
use quorate_proto::ordered::{KeyRange, OrderedAnswer};
use quorate_storage::engine::{EngineError, View};

use super::history::History;
use crate::failure::Outcome;
use crate::rows::layout::Family;
use crate::rows::record::Record;
use crate::{Shard, page};

/// Lists the locks of transactions that started at or before `max_ts`, and the range that is left. A `limit` of 0 means
/// none.
pub(crate) fn scan(view: &dyn View, shard: Shard<'_>, range: &KeyRange, max_ts: u64, limit: u32) -> Outcome {
    let (keys, mut rest) = find(view, shard, range, |start_ts| start_ts <= max_ts)?;
    let mut locks = Vec::new();
    for key in &keys {
        if limit > 0 && locks.len() == limit as usize {
            rest = range.starting_at(key);
            break;
        }
        let lock = History::load(view, shard.space, key)?.head.lock;
        locks.push(lock.ok_or_else(|| malformed("a lock is missing"))?.info(key));
    }
    Ok(OrderedAnswer::Locks { locks, rest })
}

/// One step through a range. Returns the locked keys whose transaction's start timestamp satisfies `is_wanted`, and the
/// remaining range.
pub(super) fn find(
    view: &dyn View,
    shard: Shard<'_>,
    range: &KeyRange,
    is_wanted: impl Fn(u64) -> bool,
) -> Result<(Vec<Bytes>, Option<KeyRange>), EngineError> {
    let (pairs, rest) = page::step(view, shard, Family::Lock, range)?;
    let mut keys = Vec::new();
    for (key, start_ts) in pairs {
        if is_wanted(u64::decode(start_ts)?) {
            keys.push(key);
        }
    }
    Ok((keys, rest))
}

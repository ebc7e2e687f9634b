//! TiKV's pessimistic locks, as for `SELECT ... FOR UPDATE`. They are taken before the prewrite, so that it cannot
//! conflict. They carry no value, and block only writers. A lock is refused if another transaction has ended at its
//! key after `for_update_ts`, the timestamp at which the statement reads.
//!
//! Codes such as D2 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_model_common::Txn;
use quorate_proto::ordered::{Found, KeyRange, LockKind, LockOptions, OrderedAnswer, PessimisticLock};

use super::history::{History, Wanted};
use super::{check_timestamp, locks, safe_point};
use crate::failure::{Outcome, all_pass};
use crate::rows::record::{Lock, Value};
use crate::{Shard, page};

pub(crate) fn lock(txn: &mut Txn<'_>, shard: Shard<'_>, call: &PessimisticLock) -> Outcome {
    let for_update_ts = call.for_update_ts.max(call.start_ts);
    check_timestamp(for_update_ts)?;
    safe_point::check(txn, shard, call.start_ts)?;
    let mut must_be_absent = BTreeMap::<&Bytes, bool>::new();
    for (key, must) in &call.keys {
        *must_be_absent.entry(key).or_default() |= must;
    }
    let histories = History::load_all(txn, shard.space, must_be_absent.keys().copied())?;
    all_pass(histories.iter().map(|history| {
        history.check_lockable(txn, call.start_ts, for_update_ts + 1)?;
        if must_be_absent[history.key] {
            history.check_absent()
        } else {
            Ok(())
        }
    }))?;
    let wanted = if call.returns_values {
        Wanted::Value
    } else {
        Wanted::Presence
    };
    let values = page::values(
        call.bytes_max,
        call.keys.iter().map(|(key, _)| {
            let history = &histories[histories.partition_point(|history| history.key < key)];
            match &history.head.version {
                Some(version) => history.found(txn, version.start_ts, version.value.clone(), wanted),
                None => Ok(Found::Nothing),
            }
        }),
    )?;
    for history in histories {
        // A delayed call must not replace its own transaction's prewrite, or a lock that it has taken since.
        let is_later = |lock: &Lock| lock.kind != LockKind::Pessimistic || lock.for_update_ts > for_update_ts;
        if history.lock_of(call.start_ts).is_some_and(is_later) {
            continue;
        }
        let lock = Lock {
            options: LockOptions::default(),
            kind: LockKind::Pessimistic,
            start_ts: call.start_ts,
            ttl_ms: call.ttl_ms,
            for_update_ts,
            primary: call.primary.clone(),
            value: Value::None,
        };
        history.lock(txn, lock);
    }
    Ok(values)
}

/// Removes a transaction's locks from these keys, except for those that it has prewritten (D2) or taken again since.
pub(crate) fn unlock(
    txn: &mut Txn<'_>,
    shard: Shard<'_>,
    start_ts: u64,
    for_update_ts: u64,
    keys: &[Bytes],
) -> Outcome {
    let is_meant =
        |lock: &Lock| lock.kind == LockKind::Pessimistic && lock.for_update_ts <= for_update_ts.max(start_ts);
    for history in History::load_all(txn, shard.space, keys)? {
        if history.lock_of(start_ts).is_some_and(is_meant) {
            history.unlock(txn);
        }
    }
    Ok(OrderedAnswer::Done)
}

/// Removes a transaction's pessimistic locks from one step of a range.
pub(crate) fn unlock_range(
    txn: &mut Txn<'_>,
    shard: Shard<'_>,
    start_ts: u64,
    for_update_ts: u64,
    range: &KeyRange,
) -> Outcome {
    let (keys, rest) = locks::find(txn, shard, range, |holder_ts| holder_ts == start_ts)?;
    unlock(txn, shard, start_ts, for_update_ts, &keys)?;
    Ok(OrderedAnswer::Step { rest })
}

//! Lock resolution in Percolator: commits or rolls back the remaining locks of transactions whose outcome is known from
//! their primary keys. Whoever meets such a lock, or collects garbage, looks the outcome up there and sends this call.
//! A `History` is the lock and the versions of one key.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_model_common::Txn;
use quorate_proto::ordered::{KeyRange, OrderedAnswer};

use super::history::History;
use super::locks;
use crate::Shard;
use crate::failure::Outcome;

/// Maps a transaction's start timestamp to its commit timestamp, or to `None` if it was rolled back.
type Outcomes = BTreeMap<u64, Option<u64>>;

pub(crate) fn in_range(
    txn: &mut Txn<'_>,
    shard: Shard<'_>,
    range: &KeyRange,
    outcomes: &Outcomes,
) -> Outcome {
    let (keys, rest) = locks::find(txn, shard, range, |start_ts| outcomes.contains_key(&start_ts))?;
    resolve(txn, shard, &keys, outcomes)?;
    Ok(OrderedAnswer::Step { rest })
}

pub(crate) fn on_keys(
    txn: &mut Txn<'_>,
    shard: Shard<'_>,
    start_ts: u64,
    commit_ts: Option<u64>,
    keys: &[Bytes],
) -> Outcome {
    resolve(txn, shard, keys, &[(start_ts, commit_ts)].into())?;
    Ok(OrderedAnswer::Done)
}

fn resolve(txn: &mut Txn<'_>, shard: Shard<'_>, keys: &[Bytes], outcomes: &Outcomes) -> Outcome<()> {
    let mut decided = Vec::new();
    for history in History::load_all(txn, shard.space, keys)? {
        let lock = history.head.lock.as_ref();
        let Some((&start_ts, &outcome)) = lock.and_then(|lock| outcomes.get_key_value(&lock.start_ts)) else {
            continue;
        };
        if let Some(commit_ts) = outcome.filter(|_| history.is_prewritten_by(start_ts)) {
            history.check_commit(commit_ts)?;
        }
        decided.push((history, start_ts, outcome));
    }
    for (history, start_ts, outcome) in decided {
        match outcome {
            Some(commit_ts) if history.is_prewritten_by(start_ts) => history.commit(txn, commit_ts),
            // A pessimistic lock that was never prewritten: the transaction committed without this key.
            Some(_) => history.unlock(txn),
            None => history.roll_back(txn, start_ts),
        }
    }
    Ok(())
}

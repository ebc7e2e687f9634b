//! Finishes the locks of transactions that their primary keys have decided.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_model_common::Txn;
use quorate_proto::ordered::{KeyRange, OrderedAnswer};

use super::history::History;
use super::locks;
use crate::Shard;
use crate::failure::Outcome;

/// By their start, the commits of transactions, or `None` for a rollback.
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
            // The transaction has committed without this key.
            Some(_) => history.unlock(txn),
            None => history.roll_back(txn, start_ts),
        }
    }
    Ok(())
}

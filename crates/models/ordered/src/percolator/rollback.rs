//! Aborts a Percolator transaction at the given keys: removes its locks, and leaves *marks* (rollback records) that
//! refuse its delayed prewrites. It fails if the transaction has committed at one of the keys. The *safe point* is
//! the timestamp below which versions may have been garbage collected.

use bytes::Bytes;
use quorate_model_common::Txn;
use quorate_proto::ordered::{OrderedAnswer, OrderedError};

use super::history::History;
use super::{check_timestamp, safe_point};
use crate::Shard;
use crate::failure::Outcome;
use crate::rows::record::Ending;

pub(crate) fn rollback(txn: &mut Txn<'_>, shard: Shard<'_>, start_ts: u64, keys: &[Bytes]) -> Outcome {
    check_timestamp(start_ts)?;
    let mut open = Vec::new();
    for history in History::load_all(txn, shard.space, keys)? {
        if history.lock_of(start_ts).is_none() {
            match history.ending_of(txn, start_ts)?.map(Ending::commit_ts) {
                Some(Some(commit_ts)) => return Err(OrderedError::Committed { commit_ts }.into()),
                // Already rolled back here.
                Some(None) => continue,
                // Below the safe point, the transaction may have committed and its version been garbage collected.
                None => safe_point::check(txn, shard, start_ts)?,
            }
        }
        open.push(history);
    }
    for history in open {
        history.roll_back(txn, start_ts);
    }
    Ok(OrderedAnswer::Done)
}

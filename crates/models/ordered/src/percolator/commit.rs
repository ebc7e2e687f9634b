//! The second phase of Percolator's two-phase commit: turns a transaction's locks into versions. A `History` is the
//! lock and the versions of one key, and an *ending* is a commit or rollback there. The *safe point* is the timestamp
//! below which versions may have been garbage collected.

use bytes::Bytes;
use quorate_model_common::Txn;
use quorate_proto::ordered::{OrderedAnswer, OrderedError};

use super::history::History;
use super::safe_point;
use crate::Shard;
use crate::failure::Outcome;

/// Commits `keys`, skipping those that are already committed. An expired lock can still be committed, as long as nobody
/// has rolled it back.
pub(crate) fn commit(
    txn: &mut Txn<'_>,
    shard: Shard<'_>,
    start_ts: u64,
    commit_ts: u64,
    keys: &[Bytes],
) -> Outcome {
    if commit_ts <= start_ts && !keys.is_empty() {
        return Err(OrderedError::BadTimestamp.into());
    }
    let mut locked = Vec::new();
    for history in History::load_all(txn, shard.space, keys)? {
        if history.is_prewritten_by(start_ts) {
            history.check_commit(commit_ts)?;
            locked.push(history);
            continue;
        }
        match history.ending_of(txn, start_ts)? {
            Some(ending) if ending.commit_ts().is_some() => continue,
            // The transaction was rolled back here.
            Some(_) => {}
            // Below the safe point, the transaction may have committed and its version been garbage collected.
            None => safe_point::check(txn, shard, start_ts)?,
        }
        return Err(OrderedError::LockNotFound {
            key: history.key.clone(),
        }
        .into());
    }
    for history in locked {
        history.commit(txn, commit_ts);
    }
    Ok(OrderedAnswer::Done)
}

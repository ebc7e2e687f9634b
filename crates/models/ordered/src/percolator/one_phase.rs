//! One-phase commit: a transaction whose keys are all in one shard is checked and committed by a single write.
//!
//! No reader ever meets a lock of such a transaction. What keeps it out of snapshots that were already read is the
//! shard's leader: it holds back requests for the keys, and only then fetches the commit timestamp (D4). That part is
//! in the crate `quorate-ordered-shard`.
//!
//! Codes such as D4 name rules in `docs/internals/rules.md`.

use quorate_model_common::Txn;
use quorate_proto::ordered::{OnePhase, OrderedAnswer, Prewrite, TxnStatus};
use quorate_storage::engine::{EngineError, View};

use super::history::History;
use super::prewrite::Checked;
use crate::Shard;
use crate::failure::Outcome;
use crate::rows::record::Ending;

/// Commits the transaction, or only prewrites it if the commit timestamp does not suit.
pub(crate) fn commit(txn: &mut Txn<'_>, shard: Shard<'_>, call: &OnePhase) -> Outcome {
    let (prewrite, commit_ts) = (&call.prewrite, call.commit_ts);
    let checked = Checked::new(txn, shard, prewrite)?;
    let versions = checked.histories.iter().flat_map(|history| &history.head.version);
    let is_newest = (versions.map(|version| version.commit_ts))
        .chain([prewrite.start_ts, prewrite.for_update_ts])
        .all(|earlier_ts| earlier_ts < commit_ts);
    let is_wanted = (prewrite.options.min_commit_ts..=call.max_commit_ts).contains(&commit_ts);
    // Once there are locks, the client may have been told so, and readers may have passed them.
    if checked.is_repeat() || !is_newest || !is_wanted || commit_ts == u64::MAX {
        checked.write(txn, History::lock);
        return Ok(OrderedAnswer::Done);
    }
    checked.write(txn, |history, txn, lock| {
        history.commit_unlocked(txn, lock, commit_ts)
    });
    Ok(OrderedAnswer::Status(TxnStatus::Committed(commit_ts)))
}

/// The answer to a refused call whose transaction has committed before. A repeat conflicts with its own versions, or
/// finds that a split has taken some of its keys away.
pub(crate) fn earlier_commit(
    view: &dyn View,
    shard: Shard<'_>,
    call: &Prewrite,
) -> Result<Option<OrderedAnswer>, EngineError> {
    for mutation in call
        .mutations
        .iter()
        .filter(|mutation| shard.contains(&mutation.key))
    {
        let ending = History::load(view, shard.space, &mutation.key)?.ending_of(view, call.start_ts)?;
        if let Some(commit_ts) = ending.and_then(Ending::commit_ts) {
            return Ok(Some(OrderedAnswer::Status(TxnStatus::Committed(commit_ts))));
        }
    }
    Ok(None)
}

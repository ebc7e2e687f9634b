//! A shard's safe point: the oldest timestamp that it serves. Versions that are only visible before it may be garbage
//! collected.

use quorate_model_common::Txn;
use quorate_proto::ordered::{KeyRange, OrderedAnswer, OrderedError};
use quorate_storage::engine::{EngineError, View};

use crate::Shard;
use crate::failure::Outcome;
use crate::rows::layout::Family;
use crate::rows::record::Record;

/// The shard's safe point; 0 if it was never raised.
///
/// # Errors
///
/// If the engine cannot be read, or a row is damaged.
pub fn safe_point(view: &dyn View, shard: Shard<'_>) -> Result<u64, EngineError> {
    let row = view.get(&Family::SafePoint.row(shard.space, shard.start))?;
    row.map_or(Ok(0), u64::decode)
}

/// Copies the parent's safe point to the child of a split, which begins at the split key `border` in the same space
/// (row prefix).
///
/// # Errors
///
/// If the engine cannot be read, or a row is damaged.
pub fn split(txn: &mut Txn<'_>, parent: Shard<'_>, border: &[u8]) -> Result<(), EngineError> {
    let inherited = safe_point(txn, parent)?;
    if inherited > 0 {
        txn.put(Family::SafePoint.row(parent.space, border), inherited.encode());
    }
    Ok(())
}

/// Gives the merge of two shards in the same space the greater of their safe points. Versions below it may be gone.
///
/// # Errors
///
/// If the engine cannot be read, or a row is damaged.
pub fn merge(txn: &mut Txn<'_>, left: Shard<'_>, right: Shard<'_>) -> Result<(), EngineError> {
    let greater = safe_point(txn, left)?.max(safe_point(txn, right)?);
    if greater > 0 {
        txn.put(Family::SafePoint.row(left.space, left.start), greater.encode());
        txn.delete(Family::SafePoint.row(right.space, right.start));
    }
    Ok(())
}

pub(crate) fn raise(txn: &mut Txn<'_>, shard: Shard<'_>, range: &KeyRange, ts: u64) -> Outcome {
    super::check_timestamp(ts)?;
    if ts > safe_point(txn, shard)? {
        txn.put(Family::SafePoint.row(shard.space, shard.start), ts.encode());
    }
    Ok(OrderedAnswer::Step {
        rest: shard.rest_of(range),
    })
}

/// Refuses a timestamp below the safe point.
pub(super) fn check(view: &dyn View, shard: Shard<'_>, ts: u64) -> Outcome<()> {
    let safe_point = safe_point(view, shard)?;
    if ts < safe_point {
        return Err(OrderedError::TooOld { safe_point }.into());
    }
    Ok(())
}

//! MVCC garbage collection, and the deletion of whole ranges, in bounded steps.
//!
//! A key's *head* row has its lock and its newest version. A *mark* records a rollback, or a commit that cannot be
//! found from the versions. No read is served below the *safe point*. `percolator/mod.rs` explains the protocol.
//!
//! The oldest rows of a key are removed first, so stopping between two steps never uncovers an overwritten value.

use bytes::Bytes;
use quorate_model_common::Txn;
use quorate_proto::ordered::{Found, KeyRange, OrderedAnswer, Scan};
use quorate_storage::engine::{EngineError, View};

use super::history::History;
use super::safe_point::safe_point;
use crate::budget::Budget;
use crate::failure::Outcome;
use crate::rows::layout::Family;
use crate::rows::record::{Ending, Marks, Version};
use crate::{Shard, page};

/// Collects one step of a range. Of the versions committed before the safe point, only each key's newest is kept, and
/// not even that if it is a delete. The caller must have resolved all locks older than `resolved_ts`, on all shards.
pub(crate) fn collect(txn: &mut Txn<'_>, shard: Shard<'_>, range: &KeyRange, resolved_ts: u64) -> Outcome {
    let before_ts = resolved_ts.min(safe_point(txn, shard)?);
    step(txn, shard, range, before_ts, |txn, mut history, is_changed| {
        let is_old_delete = |version: &mut Version| version.is_delete_before(before_ts);
        if history.head.version.take_if(is_old_delete).is_some() || is_changed {
            history.save(txn);
        }
    })
}

/// Finds the first key that has garbage. This is a read, so that clean ranges cost no log entries.
pub(crate) fn find_old(view: &dyn View, shard: Shard<'_>, range: &KeyRange, before_ts: u64) -> Outcome {
    let first = Scan::new(range.clone(), 1);
    page::scan(view, shard, Family::Head, &first, Budget::STEP, |key, row| {
        let is_found = has_old(view, History::from_head(shard.space, key, row)?, before_ts)?;
        Ok(if is_found {
            Found::Value(Bytes::new())
        } else {
            Found::Nothing
        })
    })
}

fn has_old(view: &dyn View, history: History<'_>, before_ts: u64) -> Result<bool, EngineError> {
    let head = &history.head;
    if head.marks.is_some_and(|marks| marks.oldest_start_ts < before_ts) {
        return Ok(true);
    }
    let visible = history.version_at(view, before_ts.saturating_sub(1))?;
    Ok(visible.is_some_and(|version| {
        version.is_delete_before(before_ts) || head.oldest_commit_ts.is_some_and(|ts| ts < version.commit_ts)
    }))
}

/// Removes one step of a range entirely, with all versions and locks, regardless of running transactions.
pub(crate) fn destroy(txn: &mut Txn<'_>, shard: Shard<'_>, range: &KeyRange) -> Outcome {
    step(txn, shard, range, u64::MAX, |txn, mut history, _| {
        if let Some(version) = history.head.version.take() {
            history.remove_value(txn, version.start_ts, &version.value);
        }
        history.unlock(txn);
    })
}

/// Removes old versions and marks from the first keys of a range. `finish` is called for each completed key, with a
/// flag for whether its head has unsaved changes.
fn step(
    txn: &mut Txn<'_>,
    shard: Shard<'_>,
    range: &KeyRange,
    before_ts: u64,
    finish: impl Fn(&mut Txn<'_>, History<'_>, bool),
) -> Outcome {
    let (heads, rest) = page::step(txn, shard, Family::Head, range)?;
    let mut budget = Budget::STEP;
    for (key, row) in heads {
        let mut history = History::from_head(shard.space, &key, row)?;
        let removed = trim_versions(txn, &mut history, before_ts, &mut budget)?
            + trim_marks(txn, &mut history, before_ts, &mut budget)?;
        if budget.is_spent() {
            history.save(txn);
            return Ok(OrderedAnswer::Step {
                rest: range.starting_at(&key),
            });
        }
        finish(txn, history, removed > 0);
    }
    Ok(OrderedAnswer::Step { rest })
}

/// Removes the versions, other than the newest, that no read at or after `before_ts` needs. Returns how many.
fn trim_versions(
    txn: &mut Txn<'_>,
    history: &mut History<'_>,
    before_ts: u64,
    budget: &mut Budget,
) -> Result<usize, EngineError> {
    let Some(oldest_ts) = history.head.oldest_commit_ts.filter(|ts| *ts < before_ts) else {
        return Ok(0);
    };
    let (mut gone, mut oldest) = (Vec::new(), None::<Version>);
    history.head.oldest_commit_ts = None;
    let newest = history.head.version.clone().map(Ok);
    for successor in history
        .since::<Version>(txn, Family::Version, oldest_ts)
        .chain(newest)
    {
        let successor = successor?;
        let is_replaced = successor.commit_ts < before_ts;
        let Some(version) = oldest.replace(successor) else {
            continue;
        };
        if budget.is_spent() || !(is_replaced || version.is_delete_before(before_ts)) {
            history.head.oldest_commit_ts = Some(version.commit_ts);
            break;
        }
        budget.spend(history.key.len());
        gone.push(version);
    }
    for version in &gone {
        txn.delete(Family::Version.row_at(history.space, history.key, version.commit_ts));
        history.remove_value(txn, version.start_ts, &version.value);
    }
    Ok(gone.len())
}

/// Removes the oldest marks, up to the first whose transaction ended at or after `before_ts`. Returns how many.
fn trim_marks(
    txn: &mut Txn<'_>,
    history: &mut History<'_>,
    before_ts: u64,
    budget: &mut Budget,
) -> Result<usize, EngineError> {
    let Some(marks) = history
        .head
        .marks
        .take_if(|marks| marks.oldest_start_ts < before_ts)
    else {
        return Ok(0);
    };
    let mut gone = Vec::new();
    for ending in history.since::<Ending>(txn, Family::Mark, marks.oldest_start_ts) {
        let ending = ending?;
        if budget.is_spent() || ending.ts >= before_ts {
            history.head.marks = Some(Marks {
                oldest_start_ts: ending.start_ts,
                ..marks
            });
            break;
        }
        budget.spend(history.key.len());
        gone.push(ending.start_ts);
    }
    for start_ts in &gone {
        txn.delete(Family::Mark.row_at(history.space, history.key, *start_ts));
    }
    Ok(gone.len())
}

//! The data model of the ordered key spaces, which back the TiKV protocol, as pure functions on the rows of one shard.
//!
//! The key space `raw` holds plain key-value pairs in three column families. The key space `txn` holds multiple
//! versions (MVCC) and locks, for distributed transactions with snapshot isolation and two-phase commit. It follows
//! Percolator (Peng and Dabek, "Large-scale Incremental Processing Using Distributed Transactions and Notifications",
//! 2010); `src/percolator/mod.rs` explains the protocol and the storage layout.
//!
//! A write is validated when it is [applied](apply), so the Raft log orders the writes to a key and no latches are
//! needed. Every write checks all of its keys before it changes any. A call on a range processes a bounded part, and
//! returns the remaining range.

mod backup;
mod budget;
mod failure;
mod page;
mod percolator;
mod raw;
mod rows;
mod shard;

use quorate_model_common::Txn;
use quorate_proto::ordered::{OrderedAnswer, OrderedRead, OrderedWrite};
use quorate_storage::engine::{EngineError, View};

pub use backup::BackupCursor;
use failure::{Failure, Outcome};
pub use percolator::safe_point::{merge, safe_point, split};
use percolator::{collect, commit, get, locks, one_phase, pessimistic, prewrite, resolve, rollback, status};
pub use rows::key::{decode_key, encode_key};
pub use rows::layout::{KIND, is_row_body, key_of_row, ranges};
pub use shard::Shard;

/// Applies a write. A refused write changes nothing.
///
/// # Errors
///
/// If the engine cannot be read, or a row is damaged.
pub fn apply(
    txn: &mut Txn<'_>,
    shard: Shard<'_>,
    write: &OrderedWrite,
) -> Result<OrderedAnswer, EngineError> {
    let before = (txn.len(), txn.bytes());
    try_apply(txn, shard, write).or_else(|failure| {
        let refusal = failure.into_answer()?;
        assert_eq!(
            (txn.len(), txn.bytes()),
            before,
            "a refused {} has written",
            write.name()
        );
        match write {
            // A key that is too long cannot even be looked up.
            OrderedWrite::CommitInOnePhase(call) if write.check().is_ok() => {
                Ok(one_phase::earlier_commit(txn, shard, &call.prewrite)?.unwrap_or(refusal))
            }
            _ => Ok(refusal),
        }
    })
}

/// Answers a read.
///
/// # Errors
///
/// If the engine cannot be read, or a row is damaged.
pub fn read(view: &dyn View, shard: Shard<'_>, read: &OrderedRead) -> Result<OrderedAnswer, EngineError> {
    try_read(view, shard, read).or_else(Failure::into_answer)
}

fn try_apply(txn: &mut Txn<'_>, shard: Shard<'_>, write: &OrderedWrite) -> Outcome {
    write.check()?;
    shard.check_keys(write.keys().chain(write.range().map(|range| &range.start)))?;
    match write {
        OrderedWrite::RawWrite { column, changes } => Ok(raw::write(txn, shard, *column, changes)),
        OrderedWrite::RawDeleteRange { column, range } => raw::delete_range(txn, shard, *column, range),
        OrderedWrite::RawCompareAndSwap {
            column,
            key,
            expected,
            value,
            bytes_max,
        } => raw::compare_and_swap(
            txn,
            shard,
            *column,
            key,
            expected.as_ref(),
            value.clone(),
            *bytes_max,
        ),
        OrderedWrite::Prewrite(call) => prewrite::prewrite(txn, shard, call),
        OrderedWrite::CommitInOnePhase(call) => one_phase::commit(txn, shard, call),
        OrderedWrite::Commit {
            start_ts,
            commit_ts,
            keys,
        } => commit::commit(txn, shard, *start_ts, *commit_ts, keys),
        OrderedWrite::Rollback { start_ts, keys } => rollback::rollback(txn, shard, *start_ts, keys),
        OrderedWrite::CheckStatus(call) => status::check(txn, shard, call),
        OrderedWrite::Heartbeat {
            primary,
            start_ts,
            ttl_ms,
        } => status::heartbeat(txn, shard, primary, *start_ts, *ttl_ms),
        OrderedWrite::Resolve { range, outcomes } => resolve::in_range(txn, shard, range, outcomes),
        OrderedWrite::ResolveKeys {
            start_ts,
            commit_ts,
            keys,
        } => resolve::on_keys(txn, shard, *start_ts, *commit_ts, keys),
        OrderedWrite::PessimisticLock(call) => pessimistic::lock(txn, shard, call),
        OrderedWrite::PessimisticRollback {
            start_ts,
            for_update_ts,
            keys,
        } => pessimistic::unlock(txn, shard, *start_ts, *for_update_ts, keys),
        OrderedWrite::PessimisticRollbackRange {
            start_ts,
            for_update_ts,
            range,
        } => pessimistic::unlock_range(txn, shard, *start_ts, *for_update_ts, range),
        OrderedWrite::RaiseSafePoint { range, ts } => percolator::safe_point::raise(txn, shard, range, *ts),
        OrderedWrite::Collect { range, resolved_ts } => collect::collect(txn, shard, range, *resolved_ts),
        OrderedWrite::DestroyRange { range } => collect::destroy(txn, shard, range),
    }
}

fn try_read(view: &dyn View, shard: Shard<'_>, read: &OrderedRead) -> Outcome {
    read.check()?;
    shard.check_keys(
        read.keys()
            .iter()
            .chain(&read.range().map(|_| read.routing_key())),
    )?;
    match read {
        OrderedRead::RawGet { column, keys } => raw::get(view, shard, *column, keys),
        OrderedRead::RawScan { column, scan } => raw::scan(view, shard, *column, scan),
        OrderedRead::Get { at, keys } => get::get(view, shard, at, keys),
        OrderedRead::Scan { at, scan } => get::scan(view, shard, at, scan),
        OrderedRead::ScanLocks { range, max_ts, limit } => locks::scan(view, shard, range, *max_ts, *limit),
        OrderedRead::FindOld { range, before_ts } => collect::find_old(view, shard, range, *before_ts),
    }
}

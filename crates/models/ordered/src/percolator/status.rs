//! Determines a transaction's status from its primary key, which alone decides it, and rolls the transaction back if
//! its lock has expired. For a reader, it pushes the commit timestamp of a live transaction. Also handles the heartbeats
//! that keep the lock alive.

use bytes::Bytes;
use quorate_model_common::Txn;
use quorate_proto::ordered::{CheckStatus, LockInfo, LockKind, OrderedAnswer, OrderedError, TxnStatus};

use super::check_timestamp;
use super::history::History;
use super::safe_point::safe_point;
use crate::Shard;
use crate::failure::Outcome;

pub(crate) fn check(txn: &mut Txn<'_>, shard: Shard<'_>, call: &CheckStatus) -> Outcome {
    check_timestamp(call.start_ts)?;
    let history = History::load(txn, shard.space, &call.primary)?;
    let status = match history
        .lock_of(call.start_ts)
        .map(|lock| lock.info(&call.primary))
    {
        Some(lock) => with_lock(txn, history, lock, call),
        None => without_lock(txn, shard, history, call),
    };
    status.map(OrderedAnswer::Status)
}

fn with_lock(
    txn: &mut Txn<'_>,
    history: History<'_>,
    lock: LockInfo,
    call: &CheckStatus,
) -> Outcome<TxnStatus> {
    let is_pessimistic = lock.kind == LockKind::Pessimistic;
    // A pessimistic transaction may have chosen another primary key, and have committed there.
    if lock.primary != call.primary && !is_pessimistic {
        return Err(OrderedError::PrimaryMismatch(lock).into());
    }
    if !lock.has_expired(call.current_ts) {
        return Ok(TxnStatus::Locked(push(txn, history, lock, call)));
    }
    if is_pessimistic && call.met_pessimistic_lock {
        history.unlock(txn);
        return Ok(TxnStatus::PessimisticExpired);
    }
    history.roll_back(txn, call.start_ts);
    Ok(TxnStatus::RolledBackExpired)
}

/// Makes a live transaction commit after the reader's timestamp, if its client can take a new commit timestamp. Returns
/// the lock as it is afterwards.
fn push(txn: &mut Txn<'_>, mut history: History<'_>, mut lock: LockInfo, call: &CheckStatus) -> LockInfo {
    if lock.options.min_commit_ts == 0 || lock.lets_pass(call.reader_ts) {
        return lock;
    }
    // Going up to the current timestamp saves a write for the other readers that have already begun.
    lock.options.min_commit_ts = call.current_ts.max(call.reader_ts + 1);
    if let Some(stored) = &mut history.head.lock {
        stored.options = lock.options;
    }
    history.save(txn);
    lock
}

fn without_lock(
    txn: &mut Txn<'_>,
    shard: Shard<'_>,
    history: History<'_>,
    call: &CheckStatus,
) -> Outcome<TxnStatus> {
    if let Some(ending) = history.ending_of(txn, call.start_ts)? {
        return Ok(ending
            .commit_ts()
            .map_or(TxnStatus::RolledBack, TxnStatus::Committed));
    }
    // Below the safe point no rollback mark is needed, since a prewrite would be refused as too old.
    let is_forgotten = call.start_ts < safe_point(txn, shard)?;
    if !is_forgotten && !call.rolls_back_missing {
        return Err(OrderedError::TxnNotFound.into());
    }
    if call.met_pessimistic_lock {
        return Ok(TxnStatus::PessimisticMissing);
    }
    if is_forgotten {
        return Ok(TxnStatus::Forgotten);
    }
    history.roll_back(txn, call.start_ts);
    Ok(TxnStatus::RolledBackMissing)
}

pub(crate) fn heartbeat(
    txn: &mut Txn<'_>,
    shard: Shard<'_>,
    primary: &Bytes,
    start_ts: u64,
    ttl_ms: u64,
) -> Outcome {
    let mut history = History::load(txn, shard.space, primary)?;
    let Some(lock) = history
        .head
        .lock
        .as_mut()
        .filter(|lock| lock.start_ts == start_ts)
    else {
        return Err(OrderedError::TxnNotFound.into());
    };
    lock.ttl_ms = lock.ttl_ms.max(ttl_ms);
    let status = TxnStatus::Locked(lock.info(primary));
    history.save(txn);
    Ok(OrderedAnswer::Status(status))
}

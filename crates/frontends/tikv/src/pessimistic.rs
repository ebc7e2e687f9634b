//! TiKV's pessimistic locks: waiting for a lock by polling, and reporting the wait to the deadlock detector.

use std::time::Duration;

use farmhash::fingerprint64;
use quorate_api::Done;
use quorate_api::ordered::Call;
use quorate_proto::Answer;
use quorate_proto::KeySpace::Txn;
use quorate_proto::ordered::{
    Found, KeyRange, LockWait, OrderedAnswer, OrderedWrite, PessimisticLock, WaitEdge,
};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::errors::Error;
use crate::messages::kvrpcpb::{self as pb, Assertion};
use crate::scope::Scope;
use crate::session::Session;
use crate::status::unexpected_answer;

/// The longest that a call waits for another transaction's lock. The client then checks whether the holder is alive,
/// and retries.
const LOCK_WAIT_MS_MAX: i64 = 1000;
/// The pauses between attempts. A deadlock is found once each of its waiters has made two further attempts.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(50);

pub(crate) async fn lock(
    session: &Session,
    request: pb::PessimisticLockRequest,
) -> Result<pb::PessimisticLockResponse, Error> {
    let scope = Scope::new(session, Txn, request.context)?;
    let lock = PessimisticLock {
        start_ts: request.start_version,
        primary: request.primary_lock,
        ttl_ms: request.lock_ttl,
        for_update_ts: request.for_update_ts,
        keys: request
            .mutations
            .into_iter()
            .map(|mutation| (mutation.key, mutation.assertion == Assertion::NotExist))
            .collect(),
        returns_values: request.return_values,
        bytes_max: u32::MAX,
    };
    let wait_ms = match request.wait_timeout {
        0 => LOCK_WAIT_MS_MAX,
        asked => asked.clamp(0, LOCK_WAIT_MS_MAX),
    };
    let mut response = pb::PessimisticLockResponse::default();
    let values = lock_within(session, &scope, &lock, Duration::from_millis(wait_ms as u64)).await?;
    for found in values {
        let value = if let Found::Value(value) = found {
            Some(value)
        } else {
            None
        };
        if request.return_values || request.check_existence {
            response.not_founds.push(value.is_none());
        }
        if request.return_values {
            response.values.push(value.unwrap_or_default());
        }
    }
    Ok(response)
}

/// Takes the locks, retrying with exponential backoff, because shards keep no queue of waiters. Each failed attempt is
/// reported to the deadlock detector.
async fn lock_within(
    session: &Session,
    scope: &Scope<'_>,
    lock: &PessimisticLock,
    wait: Duration,
) -> Result<Vec<Found>, Error> {
    let (deadline, mut pause, mut ticket) = (Instant::now() + wait, PAUSE_MIN, None);
    loop {
        let is_last = Instant::now() >= deadline;
        let errors = match scope.write(OrderedWrite::PessimisticLock(lock.clone())).await {
            Ok(OrderedAnswer::Values(values)) => return Ok(values),
            Ok(_) => return Err(unexpected_answer().into()),
            Err(Error::Keys(errors)) if !is_last && errors.iter().all(|error| error.locked.is_some()) => {
                errors
            }
            Err(error) => return Err(error),
        };
        let locks = errors.into_iter().filter_map(|error| error.locked);
        let report = LockWait::new(
            lock.start_ts,
            locks.map(|held| (held.lock_version, held.key)),
            ticket,
        );
        // The wait goes on without the detector, which is missing during an election and in a cluster of an old version.
        if let Ok(Ok(Done::Answer(Answer::Ordered(answer)))) =
            timeout_at(deadline, session.node.call(Call::LockWait(report))).await
        {
            match *answer {
                OrderedAnswer::Waiting(next) => ticket = Some(next),
                OrderedAnswer::Deadlock(cycle) => return Err(deadlock(&cycle)),
                _ => return Err(unexpected_answer().into()),
            }
        }
        sleep_until(deadline.min(Instant::now() + pause)).await;
        pause = PAUSE_MAX.min(pause * 2);
    }
}

/// The error for the victim of a deadlock, whose own wait is the first of the cycle.
fn deadlock(cycle: &[WaitEdge]) -> Error {
    let [own, others @ ..] = cycle else {
        return unexpected_answer().into();
    };
    // If the victim's failed statement has locked this key itself, the client repeats only that statement.
    let held_key = &others.last().unwrap_or(own).key;
    let entry = |edge: &WaitEdge| pb::WaitForEntry {
        txn: edge.waiter,
        wait_for_txn: edge.holder,
        key_hash: fingerprint64(&edge.key),
        key: edge.key.clone(),
    };
    let deadlock = pb::Deadlock {
        lock_ts: own.holder,
        lock_key: own.key.clone(),
        deadlock_key_hash: fingerprint64(held_key),
        deadlock_key: held_key.clone(),
        // TiKV lists the victim's wait last.
        wait_chain: others.iter().chain([own]).map(entry).collect(),
    };
    Error::Keys(vec![pb::KeyError {
        deadlock: Some(deadlock),
        ..Default::default()
    }])
}

/// Removes a transaction's pessimistic locks: those of the given keys, or without any keys all in the region.
pub(crate) async fn rollback(
    session: &Session,
    request: pb::PessimisticRollbackRequest,
) -> Result<(), Error> {
    let scope = Scope::new(session, Txn, request.context)?;
    let (start_ts, for_update_ts, keys) = (request.start_version, request.for_update_ts, request.keys);
    if keys.is_empty() {
        let rollback = |range| OrderedWrite::PessimisticRollbackRange {
            start_ts,
            for_update_ts,
            range,
        };
        return scope.write_range(KeyRange::default(), &rollback).await;
    }
    let rollback = OrderedWrite::PessimisticRollback {
        start_ts,
        for_update_ts,
        keys,
    };
    scope.write(rollback).await.map(drop)
}

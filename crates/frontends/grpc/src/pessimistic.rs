//! TiKV's pessimistic locks: waiting for a lock by polling, and breaking deadlocks with wait-die.

use std::time::Duration;

use quorate_api::ordered::Call;
use quorate_proto::KeySpace::Txn;
use quorate_proto::TIMESTAMP_COUNT_BITS;
use quorate_proto::ordered::{Found, OrderedAnswer, OrderedWrite, PessimisticLock};
use tokio::time::{Instant, sleep};

use crate::errors::Error;
use crate::messages::kvrpcpb::{self as pb, Assertion};
use crate::scope::Scope;
use crate::session::Session;
use crate::status::unexpected_answer;
use crate::txn::write;

/// The longest that a call waits for another transaction's lock. The client then checks whether the holder is alive,
/// and retries.
const LOCK_WAIT_MS_MAX: i64 = 1000;
/// How long a wait must last before it may count as a deadlock. The Rust client gives up after ten calls, and then both
/// sides would lose.
const DEADLOCK_MS: u64 = 5000;

pub(crate) async fn lock(
    session: &Session,
    request: pb::PessimisticLockRequest,
) -> Result<pb::PessimisticLockResponse, Error> {
    if request.lock_only_if_exists || request.wake_up_mode != pb::PessimisticLockWakeUpMode::WakeUpModeNormal
    {
        return Err(Error::invalid(
            "lock_only_if_exists and fair locking are not supported",
        ));
    }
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
    let values = match lock_within(&scope, &lock, Duration::from_millis(wait_ms as u64)).await {
        Err(Error::Keys(errors)) if wait_ms > 0 => {
            let deadlock = deadlock(session, &lock, &errors).await;
            return Err(Error::Keys(deadlock.map_or(errors, |error| vec![error])));
        }
        locked => locked?,
    };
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

/// Takes the locks, retrying with exponential backoff, because shards keep no queue of waiters.
async fn lock_within(scope: &Scope<'_>, lock: &PessimisticLock, wait: Duration) -> Result<Vec<Found>, Error> {
    let (deadline, mut pause) = (Instant::now() + wait, Duration::from_millis(2));
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        match scope.write(OrderedWrite::PessimisticLock(lock.clone())).await {
            Ok(OrderedAnswer::Values(values)) => return Ok(values),
            Ok(_) => return Err(unexpected_answer().into()),
            Err(Error::Keys(errors))
                if !left.is_zero() && errors.iter().all(|error| error.locked.is_some()) => {}
            Err(error) => return Err(error),
        }
        sleep(pause.min(left)).await;
        pause *= 2;
    }
}

/// Detects deadlocks by wait-die, after a grace period. Every cycle contains a transaction that waits for an older one,
/// and that transaction is aborted. No node needs a wait-for graph, but a long wait may be mistaken for a deadlock.
async fn deadlock(
    session: &Session,
    lock: &PessimisticLock,
    errors: &[pb::KeyError],
) -> Option<pb::KeyError> {
    let held = || errors.iter().filter_map(|error| error.locked.as_ref());
    // The primary key is locked first, so a transaction that waits for it holds no locks.
    if held().any(|held| held.key == lock.primary) {
        return None;
    }
    let older = held().find(|held| held.lock_version < lock.start_ts)?;
    // Clients repeat a call with the same `for_update_ts`.
    let now = session.number(Call::Timestamps(1)).await.ok()?;
    let waited_ms = now.saturating_sub(lock.for_update_ts.max(lock.start_ts)) >> TIMESTAMP_COUNT_BITS;
    (waited_ms >= DEADLOCK_MS).then(|| pb::KeyError {
        deadlock: Some(pb::Deadlock {
            lock_ts: older.lock_version,
            lock_key: older.key.clone(),
            ..Default::default()
        }),
        ..Default::default()
    })
}

pub(crate) async fn rollback(
    session: &Session,
    request: pb::PessimisticRollbackRequest,
) -> Result<(), Error> {
    let rollback = OrderedWrite::PessimisticRollback {
        start_ts: request.start_version,
        for_update_ts: request.for_update_ts,
        keys: request.keys,
    };
    write(session, request.context, rollback).await
}

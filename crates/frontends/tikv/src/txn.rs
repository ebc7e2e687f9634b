//! TiKV's transactional calls: MVCC reads and the steps of Percolator's two-phase commit.
//!
//! A `Scope` checks the region (shard) that a call names, and runs the call's reads and writes. The shard enforces the
//! protocol; this file translates requests and answers.

use std::collections::BTreeMap;

use quorate_proto::KeySpace::Txn;
use quorate_proto::ordered::{
    Assertion, BATCH_KEYS_MAX, Change, CheckStatus, Guard, KeyRange, LockOptions, Mutation, OnePhase,
    OrderedAnswer, OrderedRead, OrderedWrite, Prewrite, ReadAt, TxnStatus,
};

use crate::errors::{Error, lock_info, locked};
use crate::messages::kvrpcpb::{self as pb, Action, AssertionLevel, Op, PessimisticAction};
use crate::scope::Scope;
use crate::session::Session;
use crate::status::unexpected_answer;

pub(crate) async fn get(session: &Session, request: pb::GetRequest) -> Result<pb::GetResponse, Error> {
    let scope = Scope::new(session, Txn, request.context)?;
    let mut at = ReadAt {
        wants_commit_ts: request.need_commit_ts,
        ..scope.snapshot(request.version)
    };
    let pair = loop {
        let read = OrderedRead::Get {
            at: at.clone(),
            keys: vec![request.key.clone()],
        };
        let pair = scope.get(read).await?.pop();
        match pair
            .as_ref()
            .and_then(|pair| pair.error.as_ref()?.locked.as_ref())
        {
            // Shards have no isolation levels, but can ignore a lock by its start timestamp.
            Some(lock) if scope.is_read_committed() => at.ignored = [lock.lock_version].into(),
            _ => break pair,
        }
    };
    let (not_found, pair) = (pair.is_none(), pair.unwrap_or_default());
    Ok(pb::GetResponse {
        error: pair.error,
        value: pair.value,
        commit_ts: pair.commit_ts,
        not_found,
        region_error: None,
    })
}

pub(crate) async fn prewrite(
    session: &Session,
    request: pb::PrewriteRequest,
) -> Result<pb::PrewriteResponse, Error> {
    // After a split, a client repeats an unanswered one-phase commit as plain prewrites. They must succeed if it has
    // committed, or the application would run the transaction again.
    prewrite_keys(session, request, true).await
}

/// Prewrites (locks the keys and stores their new values, the first phase of a commit), or commits in one phase.
///
/// If the transaction has committed already, the call succeeds with `may_have_committed`, and is a write conflict without.
/// TinyKV has no one-phase commit, and passes false.
pub(crate) async fn prewrite_keys(
    session: &Session,
    request: pb::PrewriteRequest,
    may_have_committed: bool,
) -> Result<pb::PrewriteResponse, Error> {
    // The Go client, which sets min_commit_ts, falls back to two phases when the response has no timestamps. The Rust client
    // would report an async commit that has not happened.
    if request.use_async_commit && !request.try_one_pc && request.min_commit_ts == 0 {
        return Err(Error::invalid("async commit is not supported: switch it off"));
    }
    let mut mutations = Vec::with_capacity(request.mutations.len());
    for (at, mutation) in request.mutations.into_iter().enumerate() {
        let pb::Mutation {
            op,
            key,
            value,
            assertion,
        } = mutation;
        let change = match op {
            Op::Put => Change::Put(value),
            Op::Del => Change::Delete,
            Op::Lock => Change::Lock,
            Op::Insert => Change::Insert(value),
            Op::CheckNotExists => Change::CheckAbsent,
            _ => return Err(Error::invalid("a mutation has an op that cannot be prewritten")),
        };
        let guard = match request.pessimistic_actions.get(at).copied() {
            _ if request.for_update_ts == 0 => Guard::SinceStart,
            Some(PessimisticAction::DO_PESSIMISTIC_CHECK) => Guard::Locked,
            Some(PessimisticAction::SKIP_PESSIMISTIC_CHECK) => Guard::SinceForUpdate,
            _ => Guard::SinceStart,
        };
        // The level `Fast` permits skipping costly checks. None is costly here, so it is the same as `Strict`.
        let assertion = match assertion {
            _ if request.assertion_level == AssertionLevel::Off => Assertion::None,
            pb::Assertion::None => Assertion::None,
            pb::Assertion::Exist => Assertion::Exists,
            pb::Assertion::NotExist => Assertion::Absent,
            _ => return Err(Error::invalid("a mutation has an unknown assertion")),
        };
        mutations.push(Mutation {
            key,
            change,
            assertion,
            guard,
        });
    }
    let prewrite = Prewrite {
        start_ts: request.start_version,
        primary: request.primary_lock,
        ttl_ms: request.lock_ttl,
        for_update_ts: request.for_update_ts,
        options: LockOptions {
            min_commit_ts: request.min_commit_ts,
            txn_size: request.txn_size,
        },
        mutations,
    };
    let scope = Scope::new(session, Txn, request.context)?;
    let mut response = pb::PrewriteResponse::default();
    // With a `max_commit_ts` of 0, `CommitInOnePhase` only prewrites, but accepts a transaction that has committed. A call
    // with over `BATCH_KEYS_MAX` keys is divided among several entries, so it never commits in one phase.
    let call = if may_have_committed && prewrite.mutations.len() <= BATCH_KEYS_MAX {
        let max_commit_ts = nonzero(request.max_commit_ts).unwrap_or(u64::MAX);
        OrderedWrite::CommitInOnePhase(OnePhase {
            max_commit_ts: if request.try_one_pc { max_commit_ts } else { 0 },
            ..prewrite.into()
        })
    } else {
        OrderedWrite::Prewrite(prewrite)
    };
    if let OrderedAnswer::Status(TxnStatus::Committed(commit_ts)) = scope.write(call).await?
        && request.try_one_pc
    {
        response.one_pc_commit_ts = commit_ts;
    }
    Ok(response)
}

pub(crate) async fn commit(session: &Session, request: pb::CommitRequest) -> Result<(), Error> {
    let commit = OrderedWrite::Commit {
        start_ts: request.start_version,
        commit_ts: request.commit_version,
        keys: request.keys,
    };
    write(session, request.context, commit).await
}

pub(crate) async fn rollback(session: &Session, request: pb::BatchRollbackRequest) -> Result<(), Error> {
    let rollback = OrderedWrite::Rollback {
        start_ts: request.start_version,
        keys: request.keys,
    };
    write(session, request.context, rollback).await
}

pub(crate) async fn check_status(
    session: &Session,
    request: pb::CheckTxnStatusRequest,
) -> Result<pb::CheckTxnStatusResponse, Error> {
    let check = OrderedWrite::CheckStatus(CheckStatus {
        primary: request.primary_key,
        start_ts: request.lock_ts,
        current_ts: request.current_ts,
        reader_ts: request.caller_start_ts,
        rolls_back_missing: request.rollback_if_not_exist,
        met_pessimistic_lock: request.resolving_pessimistic_lock,
    });
    let mut response = pb::CheckTxnStatusResponse::default();
    match status(session, request.context, check).await? {
        TxnStatus::Locked(lock) => {
            // A caller without a timestamp, or one that has met a pessimistic lock, is a writer.
            let is_reader = request.caller_start_ts != 0 && !request.resolving_pessimistic_lock;
            if is_reader && lock.lets_pass(request.caller_start_ts) {
                response.action = Action::MinCommitTSPushed;
            }
            (response.lock_ttl, response.lock_info) = (lock.ttl_ms, Some(lock_info(lock)))
        }
        TxnStatus::Committed(commit_ts) => response.commit_version = commit_ts,
        TxnStatus::RolledBack | TxnStatus::Forgotten => {}
        TxnStatus::RolledBackExpired => response.action = Action::TTLExpireRollback,
        TxnStatus::RolledBackMissing => response.action = Action::LockNotExistRollback,
        TxnStatus::PessimisticExpired => response.action = Action::TTLExpirePessimisticRollback,
        TxnStatus::PessimisticMissing => response.action = Action::LockNotExistDoNothing,
    }
    Ok(response)
}

/// What older clients use in place of [`check_status`].
pub(crate) async fn cleanup(
    session: &Session,
    request: pb::CleanupRequest,
) -> Result<pb::CleanupResponse, Error> {
    let check = OrderedWrite::CheckStatus(CheckStatus {
        primary: request.key,
        start_ts: request.start_version,
        current_ts: nonzero(request.current_ts).unwrap_or(u64::MAX),
        reader_ts: 0,
        rolls_back_missing: true,
        met_pessimistic_lock: false,
    });
    let mut response = pb::CleanupResponse::default();
    match status(session, request.context, check).await? {
        TxnStatus::Locked(lock) => response.error = Some(locked(lock)),
        TxnStatus::Committed(commit_ts) => response.commit_version = commit_ts,
        _ => {}
    }
    Ok(response)
}

pub(crate) async fn heartbeat(
    session: &Session,
    request: pb::TxnHeartBeatRequest,
) -> Result<pb::TxnHeartBeatResponse, Error> {
    let heartbeat = OrderedWrite::Heartbeat {
        primary: request.primary_lock,
        start_ts: request.start_version,
        ttl_ms: request.advise_lock_ttl,
    };
    let TxnStatus::Locked(lock) = status(session, request.context, heartbeat).await? else {
        return Err(unexpected_answer().into());
    };
    Ok(pb::TxnHeartBeatResponse {
        lock_ttl: lock.ttl_ms,
        ..Default::default()
    })
}

pub(crate) async fn resolve(session: &Session, request: pb::ResolveLockRequest) -> Result<(), Error> {
    let scope = Scope::new(session, Txn, request.context)?;
    let (start_ts, commit_ts, keys) = (
        request.start_version,
        nonzero(request.commit_version),
        request.keys,
    );
    if start_ts != 0 && !keys.is_empty() {
        return scope
            .write(OrderedWrite::ResolveKeys {
                start_ts,
                commit_ts,
                keys,
            })
            .await
            .map(drop);
    }
    let outcomes = match start_ts {
        0 => request
            .txn_infos
            .iter()
            .map(|info| (info.txn, nonzero(info.status)))
            .collect(),
        _ => BTreeMap::from([(start_ts, commit_ts)]),
    };
    scope
        .write_range(KeyRange::default(), &|range| OrderedWrite::Resolve {
            range,
            outcomes: outcomes.clone(),
        })
        .await
}

pub(crate) async fn delete_range(session: &Session, request: pb::DeleteRangeRequest) -> Result<(), Error> {
    let scope = Scope::new(session, Txn, request.context)?;
    if request.notify_only {
        return Ok(());
    }
    let range = KeyRange::new(request.start_key, request.end_key);
    scope
        .write_range(range, &|range| OrderedWrite::DestroyRange { range })
        .await
}

async fn write(session: &Session, context: Option<pb::Context>, write: OrderedWrite) -> Result<(), Error> {
    Scope::new(session, Txn, context)?.write(write).await.map(drop)
}

async fn status(
    session: &Session,
    context: Option<pb::Context>,
    write: OrderedWrite,
) -> Result<TxnStatus, Error> {
    match Scope::new(session, Txn, context)?.write(write).await? {
        OrderedAnswer::Status(status) => Ok(status),
        _ => Err(unexpected_answer().into()),
    }
}

fn nonzero(ts: u64) -> Option<u64> {
    (ts != 0).then_some(ts)
}

//! Client programs that use locks as TiKV's Go client does: they wait for pessimistic locks and report that to the deadlock
//! detector, remove a dead transaction's pessimistic locks without naming them, and pass live writers when they read.
//!
//! At the first failure a transaction gives up, and leaves its locks behind.

use bytes::Bytes;
use quorate_client_core::Effect;
use quorate_client_core::ordered::Txn;
use quorate_proto::ordered::{
    Change, CheckStatus, Found, Guard, KeyRange, LockInfo, LockKind, LockOptions, LockWait, Mutation,
    OnePhase, OrderedAnswer, OrderedError, OrderedRead, OrderedWrite, PessimisticLock, Prewrite, ReadAt,
    TxnStatus,
};
use quorate_proto::{Answer, ForwardBody, Query};

use super::isolation::Told;
use super::keys::Wanted;
use super::link::SimLink;
use super::transactions::RecordHandle;
use crate::violation::Violation;

/// The keys of the contenders. No other program uses them.
const CONTENDED: [&str; 3] = ["y/0", "y/1", "y/2"];
/// The contenders all begin a transaction at each multiple of this time.
const ROUND_US: u64 = 2_000_000;

/// A pessimistic transaction that writes up to two keys, and may commit in one phase or prewrite the primary key last.
pub(super) async fn pessimistic(link: &SimLink) -> Option<()> {
    let begun_us = link.now_us();
    let (start_ts, for_update_ts) = (timestamp(link).await?, timestamp(link).await?);
    let handle = RecordHandle::begin(link, begun_us, start_ts);
    handle.change(|record| record.snapshot_ts = for_update_ts);
    let next_key = link.key_source();
    let mut keys = vec![next_key(), next_key()];
    keys.dedup();
    let (primary, value) = (keys[0].clone(), Bytes::from(start_ts.to_string()));
    let locker = Locker {
        link,
        start_ts,
        for_update_ts,
        primary: primary.clone(),
        ttl_ms: link.plan.lock_ttl_ms,
    };
    for key in &keys {
        handle.read(Wanted::key(key), pairs(key, locker.lock(key).await?));
        handle.wrote(key.clone(), Some(value.clone()));
    }
    if link.one_in(3) {
        // This lock stays pessimistic. Whoever removes it after the commit must spare the prewritten ones.
        locker.lock(&link.any_key()).await?;
    }
    let options = match link.one_in(4) {
        true => LockOptions::default(),
        false => LockOptions {
            min_commit_ts: for_update_ts + 1,
            txn_size: 1,
        },
    };
    let mutation = |key: &Bytes| Mutation {
        guard: if keys.contains(key) {
            Guard::Locked
        } else {
            Guard::SinceForUpdate
        },
        ..Mutation::new(key.clone(), Change::Put(value.clone()))
    };
    let mut mutations = Vec::from_iter([handle.receipt()].iter().chain(keys.iter().rev()).map(mutation));
    let prewrite = |mutations| Prewrite {
        start_ts,
        primary: primary.clone(),
        ttl_ms: locker.ttl_ms,
        for_update_ts,
        options,
        mutations,
    };
    if link.one_in(2) {
        let call = OnePhase {
            max_commit_ts: if link.one_in(4) { for_update_ts } else { u64::MAX },
            ..prewrite(mutations.clone()).into()
        };
        // A copy of the request may commit whenever it arrives.
        handle.change(|record| record.told = Told::Unknown);
        match ask(link, OrderedWrite::CommitInOnePhase(call)).await? {
            OrderedAnswer::Status(_) => {
                handle.ended(Some(true));
                return Some(());
            }
            OrderedAnswer::Done => mutations.clear(),
            _ => {}
        }
    }
    for mutation in mutations {
        ask(link, OrderedWrite::Prewrite(prewrite(vec![mutation])))
            .await
            .filter(|answer| *answer == OrderedAnswer::Done)?;
    }
    let mut has_reader = !link.one_in(8);
    loop {
        let commit_ts = timestamp(link).await?;
        // A reader with a later timestamp comes just before the commit.
        if std::mem::replace(&mut has_reader, link.one_in(4)) {
            passing_read(link, keys[keys.len() - 1].clone()).await;
        }
        // Commit only the primary key. Whoever meets the other locks resolves them.
        let commit = OrderedWrite::Commit {
            start_ts,
            commit_ts,
            keys: vec![primary.clone()],
        };
        handle.ended(match ask(link, commit).await {
            Some(OrderedAnswer::Done) => Some(true),
            Some(OrderedAnswer::Refused(errors)) => match errors[0] {
                OrderedError::CommitTsExpired { .. } => {
                    link.shared().counts.pushed += 1;
                    continue;
                }
                OrderedError::LockNotFound { .. } => Some(false),
                _ => None,
            },
            _ => None,
        });
        return Some(());
    }
}

/// Reads a key in a new snapshot, without resolving a lock or waiting for one.
pub(super) async fn passing_read(link: &SimLink, key: Bytes) -> Option<()> {
    let begun_us = link.now_us();
    let mut at = ReadAt::from(timestamp(link).await?);
    loop {
        let read = OrderedRead::Get {
            at: at.clone(),
            keys: vec![key.clone()],
        };
        let OrderedAnswer::Values(mut values) = ask(link, read).await? else {
            return None;
        };
        let lock = match values.remove(0) {
            Found::Locked(lock) => lock,
            found => {
                RecordHandle::begin(link, begun_us, at.ts).read(Wanted::key(&key), pairs(&key, found));
                return Some(());
            }
        };
        match status(link, &lock, at.ts).await? {
            TxnStatus::Locked(primary) if !primary.lets_pass(at.ts) => return None,
            TxnStatus::Committed(commit_ts) if commit_ts <= at.ts => at.committed.insert(lock.start_ts),
            _ => at.ignored.insert(lock.start_ts),
        };
    }
}

/// Locks keys in a random order, at the same time as the other contenders. After a wait that has timed out it keeps its
/// locks and goes on, so the detector also has waits that are out of date.
pub(super) async fn contender(link: SimLink) -> Result<(), Violation> {
    while link.think_until(link.now_us().next_multiple_of(ROUND_US)).await {
        let Some(start_ts) = timestamp(&link).await else {
            continue;
        };
        let (first, step) = (link.below(3), 1 + link.below(2));
        let keys = [0, 1, 2].map(|at| Bytes::from(CONTENDED[((first + at * step) % 3) as usize]));
        let locker = Locker {
            link: &link,
            start_ts,
            for_update_ts: start_ts,
            primary: keys[0].clone(),
            ttl_ms: 1000,
        };
        for key in &keys {
            locker.lock(key).await;
            link.think(20_000).await;
        }
        if !link.one_in(4) {
            roll_back_range(&link, start_ts, start_ts).await;
        }
    }
    Ok(())
}

/// A transaction that takes pessimistic locks.
struct Locker<'a> {
    link: &'a SimLink,
    start_ts: u64,
    for_update_ts: u64,
    primary: Bytes,
    ttl_ms: u64,
}

impl Locker<'_> {
    /// Locks a key and returns its value. Waits for a random time at most.
    async fn lock(&self, key: &Bytes) -> Option<Found> {
        let Self { link, start_ts, .. } = *self;
        let lock = OrderedWrite::PessimisticLock(PessimisticLock {
            start_ts,
            primary: self.primary.clone(),
            ttl_ms: self.ttl_ms,
            for_update_ts: self.for_update_ts,
            keys: vec![(key.clone(), false)],
            returns_values: true,
            bytes_max: u32::MAX,
        });
        let mut ticket = None;
        for attempt in 0..=link.below(8) {
            let begun_us = link.now_us();
            let held = match ask(link, lock.clone()).await? {
                OrderedAnswer::Values(mut values) => return values.pop(),
                OrderedAnswer::Refused(mut errors) => match errors.pop()? {
                    OrderedError::Locked(held) => held,
                    _ => return None,
                },
                _ => return None,
            };
            let attempt_us = begun_us..=link.now_us();
            link.shared().waits.met(start_ts, held.start_ts, attempt_us);
            let report = LockWait::new(start_ts, [(held.start_ts, held.key.clone())], ticket);
            match ask(link, ForwardBody::Read(Query::LockWait(Box::new(report)))).await? {
                OrderedAnswer::Waiting(next) => ticket = Some(next),
                OrderedAnswer::Deadlock(cycle) => {
                    let mut shared = link.shared();
                    shared.waits.deadlocked(start_ts, cycle);
                    shared.counts.deadlocks += 1;
                    return None;
                }
                other => panic!("the detector answers {other:?}"),
            }
            if attempt == 0
                && held.kind == LockKind::Pessimistic
                && status(link, &held, 0)
                    .await
                    .is_some_and(|status| !matches!(status, TxnStatus::Locked(_)))
            {
                roll_back_range(link, held.start_ts, held.for_update_ts).await?;
                link.shared().counts.range_rollbacks += 1;
            }
            link.think(20_000).await;
        }
        None
    }
}

/// The status of the transaction of a lock. `reader_ts` is 0 for a writer.
async fn status(link: &SimLink, lock: &LockInfo, reader_ts: u64) -> Option<TxnStatus> {
    let current_ts = timestamp(link).await?;
    let check = CheckStatus {
        primary: lock.primary.clone(),
        start_ts: lock.start_ts,
        current_ts,
        reader_ts,
        rolls_back_missing: lock.has_expired(current_ts),
        met_pessimistic_lock: lock.kind == LockKind::Pessimistic,
    };
    match ask(link, OrderedWrite::CheckStatus(check)).await? {
        OrderedAnswer::Status(status) => Some(status),
        _ => None,
    }
}

async fn roll_back_range(link: &SimLink, start_ts: u64, for_update_ts: u64) -> Option<()> {
    let mut left = Some(KeyRange::default());
    while let Some(range) = left {
        let rollback = OrderedWrite::PessimisticRollbackRange {
            start_ts,
            for_update_ts,
            range,
        };
        let OrderedAnswer::Step { rest } = ask(link, rollback).await? else {
            return None;
        };
        left = rest;
    }
    Some(())
}

async fn ask(link: &SimLink, body: impl Into<ForwardBody>) -> Option<OrderedAnswer> {
    match link.ask(Effect::Read, &body.into()).await {
        Ok(Answer::Ordered(answer)) => Some(*answer),
        _ => None,
    }
}

async fn timestamp(link: &SimLink) -> Option<u64> {
    Txn::new(link.clone()).timestamp().await.ok()
}

fn pairs(key: &Bytes, found: Found) -> Vec<(Bytes, Bytes)> {
    match found {
        Found::Value(value) => vec![(key.clone(), value)],
        _ => Vec::new(),
    }
}

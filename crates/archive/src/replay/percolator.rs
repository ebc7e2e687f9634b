//! For a restore to a given time: makes every transaction of the key space `txn` (TiKV's Percolator protocol) whole or
//! absent (Y4). The *cut* is where each shard's log ends for the restore, and the *window* has the log entries around it.
//!
//! A transaction has committed if its primary key says so at the cut, or if the cut has the commit of any other of its
//! keys. Its remaining locks are then committed, and all others are rolled back.
//!
//! A committed transaction may still lack a prewrite, which lies beyond the cut in another shard. That transaction cannot
//! be dropped alone, because later ones may have read its writes. So the restore reads all keys at a timestamp just
//! before its commit. That timestamp was issued after the missing prewrite, so no transaction is lost that was
//! acknowledged before the cut.
//!
//! Codes such as Y4 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_ordered_shard::offline;
use quorate_proto::Op;
use quorate_proto::ordered::{
    Change, CheckStatus, KeyRange, LockInfo, LockKind, OnePhase, OrderedAnswer, OrderedError, OrderedRead,
    OrderedWrite, TxnStatus,
};
use quorate_request::KeySpace;
use quorate_storage::ShardId;
use quorate_store::replay::Replay;

use super::fault::Fault;
use super::spool::Spool;
use super::state::shards_of;

/// The shards of `txn` at the cut, by their first keys.
struct Shards(BTreeMap<Bytes, ShardId>);

/// A transaction that has a lock at the cut, or a prewrite beyond it.
struct Open {
    primary: Bytes,
    lacks_prewrite: bool,
    /// The timestamp with which another key than the primary was committed, within the cut.
    commit_ts_within: Option<u64>,
    /// The same, beyond the cut.
    commit_ts_beyond: Option<u64>,
}

impl Open {
    fn new(primary: Bytes) -> Self {
        Self {
            primary,
            lacks_prewrite: false,
            commit_ts_within: None,
            commit_ts_beyond: None,
        }
    }
}

/// Resolves all locks at the cut, and returns the timestamp at which the keys must be read.
pub(super) fn finish(window: &Spool, replay: &mut Replay) -> Result<u64, Fault> {
    let shards = Shards::of(replay)?;
    if shards.0.is_empty() {
        return Ok(u64::MAX);
    }
    let (mut read_ts, mut outcomes) = (u64::MAX, BTreeMap::new());
    for (start_ts, open) in open_transactions(&shards, window, replay)? {
        let commit_ts = match shards.status(replay, &open.primary, start_ts)? {
            Standing::Committed(commit_ts) => Some(commit_ts),
            Standing::RolledBack => None,
            Standing::Prewritten | Standing::Absent => open.commit_ts_within,
            // Garbage collection removes the record of a commit only after all locks were resolved. If one is left at
            // the cut, the entry that resolves it follows in the window.
            Standing::Collected => open.commit_ts_within.or(open.commit_ts_beyond),
        };
        if let Some(commit_ts) = commit_ts.filter(|_| open.lacks_prewrite) {
            read_ts = read_ts.min(commit_ts.saturating_sub(1));
        }
        outcomes.insert(start_ts, commit_ts);
    }
    for (start, &shard) in &shards.0 {
        let mut left = Some(KeyRange::new(start.clone(), Bytes::new()));
        while let Some(range) = left {
            let locks;
            (locks, left) = scan_locks(replay, shard, range)?;
            for lock in locks {
                let resolve = OrderedWrite::ResolveKeys {
                    start_ts: lock.start_ts,
                    commit_ts: outcomes.get(&lock.start_ts).copied().flatten(),
                    keys: vec![lock.key],
                };
                replay.apply_extra(shard, Op::Ordered(Box::new(resolve)))?;
            }
            left = left.filter(|rest| shards.holder(&rest.start) == shard);
        }
    }
    Ok(read_ts)
}

/// The open transactions, by their start timestamps.
fn open_transactions(shards: &Shards, window: &Spool, replay: &Replay) -> Result<BTreeMap<u64, Open>, Fault> {
    let mut open = BTreeMap::new();
    let mut left = Some(KeyRange::default());
    while let Some(range) = left {
        let locks;
        (locks, left) = scan_locks(replay, shards.holder(&range.start), range)?;
        // A pessimistic lock has no value, and may name a primary key that its transaction has given up.
        for lock in locks
            .into_iter()
            .filter(|lock| lock.kind != LockKind::Pessimistic)
        {
            open.entry(lock.start_ts)
                .or_insert_with(|| Open::new(lock.primary));
        }
    }
    visit_writes(window, replay, |is_within, write| {
        if let (
            false,
            OrderedWrite::Prewrite(prewrite) | OrderedWrite::CommitInOnePhase(OnePhase { prewrite, .. }),
        ) = (is_within, write)
        {
            // A client may repeat a prewrite at any later time, so the keys must say whether this one is needed.
            for mutation in prewrite
                .mutations
                .iter()
                .filter(|mutation| mutation.change != Change::CheckAbsent)
            {
                if shards.status(replay, &mutation.key, prewrite.start_ts)? == Standing::Absent {
                    let transaction = open.entry(prewrite.start_ts);
                    transaction
                        .or_insert_with(|| Open::new(prewrite.primary.clone()))
                        .lacks_prewrite = true;
                    break;
                }
            }
        }
        Ok(())
    })?;
    visit_writes(window, replay, |is_within, write| {
        let mut note = |start_ts: u64, commit_ts: u64, keys: &[Bytes]| {
            // The commit of a primary key may be refused, so only that key's state tells whether it counts.
            if let Some(open) = open
                .get_mut(&start_ts)
                .filter(|open| !keys.contains(&open.primary))
            {
                match is_within {
                    true => open.commit_ts_within = Some(commit_ts),
                    false => open.commit_ts_beyond = Some(commit_ts),
                }
            }
        };
        match write {
            OrderedWrite::Commit {
                start_ts,
                commit_ts,
                keys,
            } if !keys.is_empty() => note(start_ts, commit_ts, &keys),
            OrderedWrite::ResolveKeys {
                start_ts,
                commit_ts: Some(commit_ts),
                ..
            } => note(start_ts, commit_ts, &[]),
            OrderedWrite::Resolve { outcomes, .. } => {
                let commits = outcomes
                    .into_iter()
                    .filter_map(|(start_ts, commit_ts)| Some((start_ts, commit_ts?)));
                commits.for_each(|(start_ts, commit_ts)| note(start_ts, commit_ts, &[]));
            }
            _ => {}
        }
        Ok(())
    })?;
    Ok(open)
}

/// Passes the window's writes of ordered keys to `visit`, and whether each is within the cut.
fn visit_writes(
    window: &Spool,
    replay: &Replay,
    mut visit: impl FnMut(bool, OrderedWrite) -> Result<(), Fault>,
) -> Result<(), Fault> {
    window.shards().try_for_each(|shard| {
        window.visit(shard, |index, op| match op {
            Op::Ordered(write) => visit(Some(index) <= replay.applied(shard), *write),
            _ => Ok(()),
        })
    })
}

/// The first locks of a range, and the rest of the range.
fn scan_locks(
    replay: &Replay,
    shard: ShardId,
    range: KeyRange,
) -> Result<(Vec<LockInfo>, Option<KeyRange>), Fault> {
    let scan = OrderedRead::ScanLocks {
        range,
        max_ts: u64::MAX,
        limit: 0,
    };
    match offline::read(replay, shard, &scan)? {
        OrderedAnswer::Locks { locks, rest } => Ok((locks, rest)),
        _ => Err(Fault::Inconsistent(format!(
            "the locks of shard {shard} cannot be read"
        ))),
    }
}

/// What one key knows of a transaction.
#[derive(PartialEq)]
enum Standing {
    Committed(u64),
    RolledBack,
    Prewritten,
    /// Nothing, or only a pessimistic lock.
    Absent,
    /// Nothing, but the transaction is older than the shard's safe point.
    Collected,
}

impl Shards {
    fn of(replay: &Replay) -> Result<Self, Fault> {
        let all = shards_of(replay, KeySpace::Txn)?.into_iter();
        Ok(Self(
            all.map(|shard| (Bytes::copy_from_slice(shard.span.start_key()), shard.shard))
                .collect(),
        ))
    }

    fn holder(&self, key: &Bytes) -> ShardId {
        match self.0.range::<Bytes, _>(..=key).next_back() {
            Some((_, shard)) => *shard,
            None => unreachable!("the first shard begins at the empty key"),
        }
    }

    fn status(&self, replay: &Replay, key: &Bytes, start_ts: u64) -> Result<Standing, Fault> {
        let question = OrderedWrite::CheckStatus(CheckStatus {
            primary: key.clone(),
            start_ts,
            // No lock has expired at this timestamp.
            current_ts: 0,
            reader_ts: 0,
            rolls_back_missing: false,
            met_pessimistic_lock: false,
        });
        Ok(match offline::dry_run(replay, self.holder(key), &question)? {
            OrderedAnswer::Status(TxnStatus::Committed(commit_ts)) => Standing::Committed(commit_ts),
            OrderedAnswer::Status(TxnStatus::RolledBack) => Standing::RolledBack,
            OrderedAnswer::Status(TxnStatus::Forgotten) => Standing::Collected,
            OrderedAnswer::Status(TxnStatus::Locked(lock)) if lock.kind != LockKind::Pessimistic => {
                Standing::Prewritten
            }
            OrderedAnswer::Refused(errors) if matches!(errors[..], [OrderedError::PrimaryMismatch(_)]) => {
                Standing::Prewritten
            }
            _ => Standing::Absent,
        })
    }
}

//! A black-box checker for snapshot isolation (Berenson et al., "A Critique of ANSI SQL Isolation Levels", 1995,
//! section 4.2). It only uses the clients' requests and answers, and knows nothing of locks, logs or shards.
//!
//! Every writing transaction also writes a *receipt*, a key of its own. The receipts that exist at the end show which
//! transactions committed. That determines the content of every snapshot, so a partly visible transaction makes some
//! read wrong.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_client_core::ordered::Pair;

use super::keys::Wanted;
use crate::violation::Violation;

/// `None` deletes.
pub(super) type Writes = BTreeMap<Bytes, Option<Bytes>>;

/// A transaction, as its client knows it.
#[derive(Clone, Debug, Default)]
pub(super) struct Record {
    /// A time before the transaction asked for its timestamp.
    pub(super) begun_us: u64,
    pub(super) snapshot_ts: u64,
    pub(super) reads: Vec<Read>,
    pub(super) writes: Writes,
    /// The keys that the transaction wrote or locked.
    pub(super) claimed: BTreeSet<Bytes>,
    /// The timestamp with which the transaction tried to commit, or with which a shard committed it in one phase.
    pub(super) commit_ts: Option<u64>,
    pub(super) told: Told,
}

#[derive(Clone, Debug)]
pub(super) struct Read {
    pub(super) wanted: Wanted,
    /// What the transaction had written by then.
    pub(super) own: Writes,
    pub(super) found: Vec<Pair>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Told {
    #[default]
    NotApplied,
    Committed {
        at_us: u64,
    },
    Unknown,
}

/// Checks all transactions. Transactions and receipts are identified by their start timestamp.
pub(super) fn check(all: &BTreeMap<u64, Record>, receipts: &BTreeSet<u64>) -> Result<(), Violation> {
    let committed = committed(all, receipts)?;
    first_committer_wins(&committed)?;
    for record in all.values() {
        is_recent(record, &committed)?;
        record
            .reads
            .iter()
            .try_for_each(|read| sees_snapshot(record.snapshot_ts, read, &committed))?;
    }
    Ok(())
}

/// The committed transactions, by commit timestamp.
type Committed<'a> = BTreeMap<u64, &'a Record>;

fn committed<'a>(
    all: &'a BTreeMap<u64, Record>,
    receipts: &BTreeSet<u64>,
) -> Result<Committed<'a>, Violation> {
    let mut committed = BTreeMap::new();
    for (start_ts, record) in all.iter().filter(|(_, record)| !record.claimed.is_empty()) {
        match (receipts.contains(start_ts), record.told, record.commit_ts) {
            (false, Told::NotApplied | Told::Unknown, _) => {}
            (true, Told::Committed { .. } | Told::Unknown, Some(commit_ts)) => {
                _ = committed.insert(commit_ts, record)
            }
            (has_receipt, ..) => {
                let detail = format!("transaction {start_ts} has a receipt: {has_receipt}; {record:?}");
                return Violation::err("a transaction ends as its client is told", detail);
            }
        }
    }
    Ok(committed)
}

fn first_committer_wins(committed: &Committed<'_>) -> Result<(), Violation> {
    let mut last = BTreeMap::new();
    for (commit_ts, record) in committed {
        for key in &record.claimed {
            if let Some(other) = last
                .insert(key, *commit_ts)
                .filter(|other| *other > record.snapshot_ts)
            {
                let detail = format!("{key:?} was committed at {other}, in the course of {record:?}");
                return Violation::err("concurrent transactions never both write a key", detail);
            }
        }
    }
    Ok(())
}

fn is_recent(record: &Record, committed: &Committed<'_>) -> Result<(), Violation> {
    let mut unseen = committed.range(record.snapshot_ts + 1..);
    match unseen.find(|(_, other)| matches!(other.told, Told::Committed { at_us } if at_us < record.begun_us))
    {
        Some((_, other)) => Violation::err(
            "a snapshot has all commits that were acknowledged before",
            format!("{record:?} misses {other:?}"),
        ),
        None => Ok(()),
    }
}

fn sees_snapshot(snapshot_ts: u64, read: &Read, committed: &Committed<'_>) -> Result<(), Violation> {
    let pair = |key: Bytes| {
        let earlier = committed
            .range(..=snapshot_ts)
            .rev()
            .map(|(_, record)| &record.writes);
        let value = std::iter::once(&read.own)
            .chain(earlier)
            .find_map(|writes| writes.get(&key))?
            .clone()?;
        Some((key, value))
    };
    let expected = Vec::from_iter(
        read.wanted
            .candidates()
            .into_iter()
            .filter_map(pair)
            .take(read.wanted.limit),
    );
    if read.found != expected {
        let detail = format!("at {snapshot_ts}, {read:?} should have found {expected:?}");
        return Violation::err("a transaction reads its snapshot and its own writes", detail);
    }
    Ok(())
}

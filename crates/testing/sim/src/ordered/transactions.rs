//! The simulated clients of TiKV's transactional keys: optimistic transactions, reads of old snapshots, and backups
//! that hold back MVCC garbage collection. Each notes what it has read and written in a `Record`, and `last` checks
//! those for snapshot isolation.
//!
//! Versions older than the *safe point* may be collected. It trails the present by the *retention* time, or is set by a
//! client if that is 0, and does not pass a snapshot that is *held*. `think` sleeps, and returns false once the faults
//! have ended.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use quorate_client_core::ordered::{Pair, Range, Transaction, Txn};
use quorate_client_core::{Effect, Error, Reason};
use quorate_proto::ordered::{Found, OrderedAnswer, OrderedRead, ReadAt};
use quorate_proto::{Answer, SafePointCommand, TIMESTAMP_COUNT_BITS};

use super::isolation::{self, Read, Record, Told};
use super::keys::{KEYS, Wanted};
use super::link::SimLink;
use crate::violation::Violation;

/// The prefix of *receipts*: each writing transaction also writes a key of its own, which shows at the end whether it
/// committed. They sort above all other keys and are only read at the end, so their locks are left to the garbage
/// collector while their primary keys get newer versions.
const RECEIPTS: &str = "z/";

/// A handle to a transaction's record.
#[derive(Clone, Copy)]
pub(super) struct RecordHandle<'a> {
    link: &'a SimLink,
    start_ts: u64,
}

/// Runs one random transaction on a link that injects faults. If its outcome is unknown, it sometimes asks for it much
/// later.
pub(super) async fn optimistic(link: &SimLink) -> Result<(), Violation> {
    let txn = Txn::new(link.with_faults()).lock_ttl(Duration::from_millis(link.plan.lock_ttl_ms));
    let (begun_us, mut last) = (link.now_us(), None);
    let work = async |transaction: &mut Transaction<SimLink>| {
        let handle = *last.insert(RecordHandle::begin(link, begun_us, transaction.start_ts()));
        let next_key = link.key_source();
        for step in 0..=link.below(6) {
            handle.any_step(transaction, step, next_key()).await?;
        }
        if handle.change(|record| !record.claimed.is_empty()) {
            transaction.put(handle.receipt(), "");
        }
        Ok(())
    };
    let result = txn.transaction(work).await;
    let Some(handle) = last else { return Ok(()) };
    let has_committed = match result {
        Ok(()) => Some(true),
        Err(Error::Unknown {
            reason: Reason::Undecided { transaction, .. },
            ..
        }) if link.one_in(2) => {
            link.think(1 + 2_000 * link.retention_ms).await;
            Txn::new(link.clone()).settle(&transaction).await.ok()
        }
        Err(error) if error.is_unknown() => None,
        Err(error) => return handle.failed(&error).await,
    };
    handle.ended(has_committed);
    Ok(())
}

/// Reads the snapshot of a recent transaction again, which may be about to be garbage collected.
pub(super) async fn read_the_past(link: &SimLink) -> Result<(), Violation> {
    let back = link.below(40) as usize;
    let Some(snapshot_ts) = link
        .shared()
        .transactions
        .values()
        .nth_back(back)
        .map(|record| record.snapshot_ts)
    else {
        return Ok(());
    };
    let handle = RecordHandle::begin(link, 0, snapshot_ts);
    match handle.read_all().await {
        Ok(()) => Ok(()),
        Err(error) => handle.failed(&error).await,
    }
}

/// Holds snapshots for longer than the retention time. Without automatic retention, it also sets the safe point.
pub(super) async fn backups(link: SimLink) -> Result<(), Violation> {
    while link.think(4_000_000).await {
        let handle = RecordHandle::held(&link).await;
        link.think(1_000_000).await;
        set_safe_point(&link).await;
        link.think(3_000_000).await;
        handle.read_held().await?;
        handle.release().await;
        set_safe_point(&link).await;
    }
    Ok(())
}

async fn set_safe_point(link: &SimLink) {
    if link.retention_ms == 0
        && let Ok(to) = Txn::new(link.clone()).timestamp().await
    {
        link.shared().released_ts = to;
        _ = link
            .ask(Effect::Read, &SafePointCommand::Set { to }.into_body())
            .await;
    }
}

/// Reads all keys and checks all transactions. Then waits until that snapshot is garbage collected too.
pub(super) async fn last(link: SimLink) -> Result<(), Violation> {
    let handle = RecordHandle::held(&link).await;
    handle.read_held().await?;
    let snapshot = Txn::new(link.clone()).snapshot(handle.start_ts);
    let receipts = retry(&link, async || snapshot.range(Range::prefix(RECEIPTS)).await.ok()).await;
    let start_ts = |(key, _): &Pair| String::from_utf8_lossy(&key[RECEIPTS.len()..]).parse().ok();
    let receipts = BTreeSet::from_iter(receipts.iter().filter_map(start_ts));
    for start_ts in receipts.iter().copied() {
        RecordHandle { start_ts, ..handle }.learn_commit_ts().await;
    }
    isolation::check(&link.shared().transactions, &receipts)?;
    link.shared().counts.commits += receipts.len() as u64;
    link.shared().waits.check()?;
    // A delayed request to hold a snapshot may have arrived after its release.
    let holds = std::mem::take(&mut link.shared().holds);
    for start_ts in holds {
        RecordHandle { start_ts, ..handle }.release().await;
    }
    for key in KEYS {
        while !snapshot.get(key).await.is_err_and(|error| is_too_old(&error)) {
            set_safe_point(&link).await;
            link.think(500_000).await;
        }
    }
    Ok(())
}

async fn retry<T>(link: &SimLink, mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    loop {
        if let Some(result) = attempt().await {
            return result;
        }
        link.think(100_000).await;
    }
}

fn is_too_old(error: &Error) -> bool {
    matches!(error, Error::Refused(refusal) if refusal.code() == "TOOOLD")
}

impl<'a> RecordHandle<'a> {
    pub(super) fn begin(link: &'a SimLink, begun_us: u64, start_ts: u64) -> Self {
        let record = Record {
            begun_us,
            snapshot_ts: start_ts,
            ..Record::default()
        };
        link.shared().transactions.entry(start_ts).or_insert(record);
        Self { link, start_ts }
    }

    /// Takes a new snapshot and holds it until `release`.
    async fn held(link: &'a SimLink) -> Self {
        let (txn, begun_us) = (Txn::new(link.clone()), link.now_us());
        loop {
            let start_ts = retry(link, async || txn.timestamp().await.ok()).await;
            link.shared().holds.push(start_ts);
            if retry(link, async || {
                txn.hold(&start_ts.to_string(), start_ts, Duration::MAX)
                    .await
                    .ok()
            })
            .await
            {
                return Self::begin(link, begun_us, start_ts);
            }
        }
    }

    async fn release(self) {
        let (txn, name) = (Txn::new(self.link.clone()), self.start_ts.to_string());
        retry(self.link, async || txn.hold(&name, 0, Duration::ZERO).await.ok()).await;
    }

    pub(super) fn change<T>(self, change: impl FnOnce(&mut Record) -> T) -> T {
        change(self.link.shared().transactions.entry(self.start_ts).or_default())
    }

    pub(super) fn receipt(self) -> Bytes {
        format!("{RECEIPTS}{}", self.start_ts).into()
    }

    /// Reads the commit timestamp from the receipt, if the answer to a one-phase commit was lost.
    async fn learn_commit_ts(self) {
        if self.change(|record| record.commit_ts.is_some()) {
            return;
        }
        let read = OrderedRead::Get {
            at: ReadAt {
                wants_commit_ts: true,
                ..u64::MAX.into()
            },
            keys: vec![self.receipt()],
        };
        let body = read.into();
        let answer = retry(self.link, async || self.link.ask(Effect::Read, &body).await.ok()).await;
        if let Answer::Ordered(answer) = answer
            && let OrderedAnswer::Values(values) = *answer
            && let [Found::Version { commit_ts, .. }] = values[..]
        {
            self.change(|record| record.commit_ts = Some(commit_ts));
        }
    }

    async fn any_step(
        self,
        transaction: &mut Transaction<SimLink>,
        step: u64,
        key: Bytes,
    ) -> Result<(), Error> {
        match self.link.below(12) {
            0..3 => {
                let found = transaction.get(&key).await?;
                self.read(Wanted::key(&key), Vec::from_iter(found.map(|value| (key, value))));
            }
            3..6 => {
                let wanted = self.link.any_range();
                self.read(wanted.clone(), transaction.range(wanted.range()).await?);
            }
            6 => {
                transaction.delete(&key);
                self.wrote(key, None);
            }
            7 => {
                transaction.lock(&key);
                self.change(|record| record.claimed.insert(key));
            }
            _ => {
                // Long values have rows of their own.
                let value =
                    format!("{}.{step} ", self.start_ts).repeat(if self.link.one_in(8) { 16 } else { 1 });
                transaction.put(&key, &value);
                self.wrote(key, Some(value.into()));
            }
        }
        Ok(())
    }

    pub(super) fn read(self, wanted: Wanted, found: Vec<Pair>) {
        self.link.shared().counts.reads += 1;
        self.change(|record| {
            record.reads.push(Read {
                wanted,
                own: record.writes.clone(),
                found,
            })
        });
    }

    /// Reads the snapshot, without the transaction's writes.
    async fn read_all(self) -> Result<(), Error> {
        let (wanted, own) = (Wanted::all(), isolation::Writes::new());
        let found = Txn::new(self.link.clone())
            .snapshot(self.start_ts)
            .range(wanted.range())
            .await?;
        self.change(|record| record.reads.push(Read { wanted, own, found }));
        Ok(())
    }

    async fn read_held(self) -> Result<(), Violation> {
        while let Err(error) = self.read_all().await {
            if let Error::Refused(refusal) = error {
                let detail = format!("at {}: {refusal}", self.start_ts);
                return Violation::err("a snapshot that is held can be read", detail);
            }
        }
        Ok(())
    }

    pub(super) fn wrote(self, key: Bytes, value: Option<Bytes>) {
        self.change(|record| {
            record.claimed.insert(key.clone());
            record.writes.insert(key, value);
        });
    }

    pub(super) fn ended(self, has_committed: Option<bool>) {
        self.link.shared().counts.unknown += u64::from(has_committed.is_none());
        let told = match has_committed {
            Some(true) => Told::Committed {
                at_us: self.link.now_us(),
            },
            Some(false) => Told::NotApplied,
            None => Told::Unknown,
        };
        self.change(|record| record.told = told);
    }

    /// Checks an error that aborted the transaction. A refusal is only allowed for a snapshot older than the retention.
    async fn failed(self, error: &Error) -> Result<(), Violation> {
        let link = self.link;
        if !matches!(error, Error::Refused(_)) {
            return Ok(());
        }
        let Ok(now_ts) = Txn::new(link.clone()).timestamp().await else {
            return Ok(());
        };
        let kept_from = match link.retention_ms {
            0 => link.shared().released_ts,
            retention_ms => now_ts - (retention_ms << TIMESTAMP_COUNT_BITS),
        };
        if self.start_ts >= kept_from || !is_too_old(error) {
            let detail = format!("transaction {}, at {now_ts}: {error}", self.start_ts);
            return Violation::err("a transaction is not refused within the retention", detail);
        }
        link.shared().counts.too_old += 1;
        Ok(())
    }
}

//! The transactional API: snapshot isolation on ordered keys, with writes buffered until the commit.

#![allow(clippy::missing_errors_doc, reason = "`Error` explains them")]

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::commit::{Change, Commit, LockTiming};
use super::range::Page;
use super::{Link, Pair, Range, Retries, has_code, locks, number, owned, timestamp, txn_command};
use crate::resp::Reply;
use crate::{Effect, Error, Moment, Reason, TransactionId};

/// The key space `txn`. Its transactions give snapshot isolation, which allows write skew: see [`Transaction::lock`].
#[derive(Clone, Debug)]
pub struct Txn<L> {
    link: L,
    lock_ttl: Duration,
}

/// An optimistic transaction, which reads one snapshot and its own writes. The writes are buffered until the commit, so
/// dropping it aborts it.
#[derive(Debug)]
pub struct Transaction<L> {
    txn: Txn<L>,
    start_ts: u64,
    begun: Moment,
    changes: BTreeMap<Bytes, Change>,
}

/// The keys as they were at a timestamp. Below the safe point, reads are refused with the code `TOOOLD`.
#[derive(Debug)]
pub struct Snapshot<L>(Transaction<L>);

impl<L: Link> Txn<L> {
    /// Creates the client, with a lock TTL of 3 s.
    pub fn new(link: L) -> Self {
        Self {
            link,
            lock_ttl: Duration::from_secs(3),
        }
    }

    /// Sets how long a commit may stall before others can roll it back. That is also how long they wait for a client
    /// that has died.
    #[must_use]
    pub fn lock_ttl(mut self, ttl: Duration) -> Self {
        self.lock_ttl = ttl;
        self
    }

    /// Runs `work` in a transaction and commits it. After a conflict it runs it again, until the client's deadline has
    /// passed. At most one run is committed. An error of `work` aborts it; others are those of [`Transaction::commit`].
    pub async fn transaction<T>(
        &self,
        mut work: impl AsyncFnMut(&mut Transaction<L>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut retries = Retries::new(&self.link);
        loop {
            let mut transaction = self.begin().await?;
            let result = work(&mut transaction).await?;
            let Err(error) = transaction.commit().await else {
                return Ok(result);
            };
            let may_repeat = error == Error::NotApplied(Reason::Conflict);
            if !may_repeat || !retries.pause(&self.link).await {
                return Err(error);
            }
        }
    }

    /// Begins a transaction, which sees every commit that was acknowledged before.
    pub async fn begin(&self) -> Result<Transaction<L>, Error> {
        let start_ts = self.timestamp().await?;
        Ok(self.snapshot(start_ts).0)
    }

    /// A timestamp above all that were given out before.
    pub async fn timestamp(&self) -> Result<u64, Error> {
        timestamp(&self.link).await
    }

    /// The snapshot at a timestamp that the cluster has given out, or at an earlier one.
    pub fn snapshot(&self, timestamp: u64) -> Snapshot<L> {
        Snapshot(Transaction {
            txn: self.clone(),
            start_ts: timestamp,
            begun: self.link.now(),
            changes: BTreeMap::new(),
        })
    }

    /// Holds back garbage collection, so that snapshots from `timestamp` on stay readable for `time`. Returns `false`
    /// if it is too late for that. Replaces an earlier hold with this name; a time of zero releases it.
    pub async fn hold(&self, name: &str, timestamp: u64, time: Duration) -> Result<bool, Error> {
        let ttl_ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let mut words = txn_command("HOLD", &[timestamp, ttl_ms]);
        words.insert(2, owned(name));
        Ok(number(&self.link.call(Effect::Read, &words).await?)? <= timestamp)
    }

    /// Whether a transaction with an unknown outcome has committed. If it has not, it never will.
    pub async fn settle(&self, transaction: &TransactionId) -> Result<bool, Error> {
        let mut words = txn_command("ROLLBACK", &[transaction.start_ts]);
        words.push(transaction.primary.clone());
        match self.link.call(Effect::Read, &words).await {
            Err(error) if has_code(&error, "COMMITTED") => Ok(true),
            result => result.map(|_| false),
        }
    }
}

impl<L: Link> Transaction<L> {
    /// The timestamp of its snapshot.
    pub fn start_ts(&self) -> u64 {
        self.start_ts
    }

    /// The value of a key. It waits for an older transaction that is committing the key.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>, Error> {
        match self.changes.get(key.as_ref()) {
            Some(Change::Put(value)) => return Ok(Some(value.clone())),
            Some(Change::Delete) => return Ok(None),
            Some(Change::Lock) | None => {}
        }
        let link = &self.txn.link;
        let mut words = txn_command("GET", &[self.start_ts]);
        words.push(owned(key));
        let mut retries = Retries::new(link);
        loop {
            match link.call(Effect::Read, &words).await? {
                Reply::Nil => return Ok(None),
                Reply::Bulk(value) => return Ok(Some(value.into())),
                lock => locks::clear(link, vec![lock], &mut retries).await?,
            }
        }
    }

    /// All pairs of a range.
    pub async fn range(&self, mut range: Range) -> Result<Vec<Pair>, Error> {
        let mut pairs = Vec::new();
        while let Some(page) = self.page(&mut range).await? {
            pairs.extend(page);
        }
        Ok(pairs)
    }

    /// Reads the next page and removes it from the range, or returns `None` at its end. A page may be empty. An error
    /// leaves the range unchanged.
    pub async fn page(&self, range: &mut Range) -> Result<Option<Vec<Pair>>, Error> {
        if range.is_exhausted() {
            return Ok(None);
        }
        let mut page = self.page_without_locks(range).await?;
        let mut pairs = page.take_pairs()?;
        pairs.retain(|(key, _)| matches!(self.changes.get(key), None | Some(Change::Lock)));
        for (key, change) in self.changes.range(range.covered(page.cursor.clone())) {
            if let Change::Put(value) = change {
                pairs.push((key.clone(), value.clone()));
            }
        }
        Ok(Some(range.advance(pairs, page.cursor)))
    }

    async fn page_without_locks(&self, range: &Range) -> Result<Page, Error> {
        let link = &self.txn.link;
        let words = [txn_command("SCAN", &[self.start_ts]), range.options()].concat();
        let mut retries = Retries::new(link);
        loop {
            let page = Page::read(link.call(Effect::Read, &words).await?)?;
            let locks: Vec<Reply> = page
                .found
                .iter()
                .map(|(_, found)| found)
                .filter(|found| matches!(found, Reply::Array(_)))
                .cloned()
                .collect();
            if locks.is_empty() {
                return Ok(page);
            }
            locks::clear(link, locks, &mut retries).await?;
        }
    }

    /// Sets a key to a value.
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.changes.insert(owned(key), Change::Put(owned(value)));
    }

    /// Removes a key, if it exists.
    pub fn delete(&mut self, key: impl AsRef<[u8]>) {
        self.changes.insert(owned(key), Change::Delete);
    }

    /// Makes a key conflict as if it were written. Use it on keys that a decision depends on: reads alone never conflict.
    pub fn lock(&mut self, key: impl AsRef<[u8]>) {
        self.changes.entry(owned(key)).or_insert(Change::Lock);
    }

    /// Makes all writes visible at one timestamp, and returns that. If its future is dropped, the outcome is unknown.
    ///
    /// # Errors
    ///
    /// [`Error::Unknown`] with [`Reason::Undecided`] if it may have committed; [`Txn::settle`] finds out. After any other
    /// error, such as [`Error::NotApplied`] with [`Reason::Conflict`], none of its writes is ever visible.
    pub async fn commit(self) -> Result<u64, Error> {
        let timing = LockTiming {
            begun: self.begun,
            ttl: self.txn.lock_ttl,
        };
        match Commit::new(&self.txn.link, self.start_ts, timing, self.changes) {
            Some(commit) => commit.run().await,
            None => Ok(self.start_ts),
        }
    }
}

/// A snapshot has the read-only methods of a transaction.
impl<L> std::ops::Deref for Snapshot<L> {
    type Target = Transaction<L>;

    fn deref(&self) -> &Transaction<L> {
        &self.0
    }
}

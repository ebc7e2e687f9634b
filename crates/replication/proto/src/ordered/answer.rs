//! The results of requests on ordered keys.

use bytes::Bytes;

use super::{Assertion, KeyRange, Limit, LockOptions, Ticket, WaitEdge};
use crate::Answer;
use crate::codec::{Added, Fixed, wire};

wire! {
    /// The result of an [`OrderedRead`](super::OrderedRead) or [`OrderedWrite`](super::OrderedWrite).
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum OrderedAnswer {
        /// Success, without a value.
        Done = 1,
        /// Nothing was changed. A prewrite or a pessimistic lock has an error for each key that failed.
        /// Other calls have one.
        Refused(Vec<OrderedError>) = 2,
        /// One for each key of the call, in its order.
        Values(Vec<Found>) = 3,
        /// A page of a scan.
        Page(ScanPage) = 4,
        /// A part of a range is done.
        Step {
            /// What is left, in this shard or the following ones.
            rest: Option<KeyRange>,
        } = 5,
        /// The result of a compare-and-swap.
        Swapped {
            /// Whether it has written.
            succeeded: bool,
            /// What the key held before.
            previous: Option<Bytes>,
        } = 6,
        /// The status of a transaction.
        Status(TxnStatus) = 7,
        /// The locks in a part of a range.
        Locks {
            /// The locks, in key order. May be empty although the rest has some.
            locks: Vec<LockInfo>,
            /// What is left, in this shard or the following ones.
            rest: Option<KeyRange>,
        } = 8,
        /// The deadlock detector knows of no deadlock. The ticket goes into the waiter's next report.
        Waiting(Ticket) = 9,
        /// The waiter is in a deadlock, and must give up. The cycle begins with its own wait, and each holder is the
        /// waiter of the next edge.
        Deadlock(Vec<WaitEdge>) = 10,
    }

    /// What a read finds at a key.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum Found {
        /// No value.
        Nothing = 0,
        /// A value.
        Value(Bytes) = 1,
        /// The key is locked, and its value depends on how that transaction ends.
        Locked(Box<LockInfo>) = 2,
        /// A value, for a read that wants commit timestamps.
        Version {
            /// The value.
            value: Bytes,
            /// When it was committed.
            commit_ts: u64 as Fixed,
        } = 3,
    }

    /// One page of a scan, read from a consistent state of one shard.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct ScanPage {
        /// The pairs in scan order, never with [`Found::Nothing`]. May be empty although the rest has some.
        pub pairs: Vec<(Bytes, Found)>,
        /// What is left of the range.
        pub rest: Option<KeyRange>,
        /// Why the page ends.
        pub stop: Stop,
    }

    /// Why a page ends.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Stop {
        /// The shard has no more keys in the range. Any rest is in other shards.
        End = 0,
        /// It has as many pairs as were wanted.
        Limit = 1,
        /// The page has reached its limit on bytes or work.
        Budget = 2,
    }

    /// A Percolator lock on a key.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct LockInfo {
        /// The key.
        pub key: Bytes,
        /// The transaction's primary key, which decides its outcome.
        pub primary: Bytes,
        /// The transaction's start timestamp, which identifies it.
        pub start_ts: u64 as Fixed,
        /// The lock's time to live, counted from `start_ts`; never 0.
        pub ttl_ms: u64,
        /// 0 in an optimistic transaction.
        pub for_update_ts: u64,
        /// What its prewrite has stored, with `min_commit_ts` as readers have raised it since.
        pub options: LockOptions as Added,
        /// What it is for.
        pub kind: LockKind,
    }

    /// What a lock is for. Only the first two stop readers.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum LockKind {
        /// A new value.
        Put = 0,
        /// A delete.
        Delete = 1,
        /// The key is locked without being changed.
        Lock = 2,
        /// A pessimistic lock, which a prewrite will replace.
        Pessimistic = 3,
    }

    /// The status of a transaction, according to its primary key.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum TxnStatus {
        /// It is alive.
        Locked(LockInfo) = 1,
        /// It has committed, with this timestamp.
        Committed(u64 as Fixed) = 2,
        /// It was rolled back before.
        RolledBack = 3,
        /// Its lock had expired, and this call has rolled it back.
        RolledBackExpired = 4,
        /// The primary key had no lock or record of it, and this request has rolled it back.
        RolledBackMissing = 5,
        /// It is older than the safe point, and no record of it is left. Any remaining locks must be rolled back. If it
        /// has none, it may have committed long ago.
        Forgotten = 6,
        /// Its pessimistic lock had expired, and this request has removed it. This permits removing its other
        /// pessimistic locks only.
        PessimisticExpired = 7,
        /// The primary key had no lock or record of it, and nothing was written. This permits removing its pessimistic
        /// locks only.
        PessimisticMissing = 8,
    }

    /// Why a call on ordered keys was refused. The texts name no keys, so that they can be logged.
    #[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
    pub enum OrderedError {
        /// Another transaction's lock is in the way.
        #[error("the key is locked by another transaction")]
        Locked(LockInfo) = 1,
        /// A write conflict: the key was written, or a write of it was rolled back, too recently.
        #[error("write conflict with transaction {start_ts}, which ended at {commit_ts}")]
        Conflict {
            /// The key.
            key: Bytes,
            /// The start timestamp of the conflicting transaction, which may be the caller's own.
            start_ts: u64 as Fixed,
            /// Its commit timestamp, or its start timestamp if it was rolled back.
            commit_ts: u64 as Fixed,
        } = 2,
        /// The key must have no value, and has one.
        #[error("the key exists already")]
        AlreadyExists {
            /// The key.
            key: Bytes,
        } = 3,
        /// The transaction was rolled back, or has never locked the key.
        #[error("the transaction has no lock on the key: it was rolled back, or never had one")]
        LockNotFound {
            /// The key.
            key: Bytes,
        } = 4,
        /// The transaction cannot be rolled back.
        #[error("the transaction has committed already, at {commit_ts}")]
        Committed {
            /// The commit timestamp.
            commit_ts: u64 as Fixed,
        } = 5,
        /// The primary key has no lock to prolong, or no trace of the transaction.
        #[error("the transaction was not found at its primary key")]
        TxnNotFound = 6,
        /// The key given as primary has this lock of the transaction, which names another primary key.
        #[error("the key is not the primary key of the transaction")]
        PrimaryMismatch(LockInfo) = 7,
        /// The request needs versions that may have been garbage collected. For a commit or rollback, this leaves the
        /// outcome of an earlier attempt unknown.
        #[error("the timestamp is older than the safe point {safe_point}, below which versions are not kept")]
        TooOld {
            /// The shard's safe point.
            safe_point: u64 as Fixed,
        } = 8,
        /// The timestamps of the call cannot be right.
        #[error("timestamps must be below 2^64-1, and a commit's later than its start and the key's last version")]
        BadTimestamp = 9,
        /// A key belongs to another shard, perhaps after a split.
        #[error("the keys of the call lie in more than one shard")]
        OutsideShard {
            /// The first such key.
            key: Bytes,
            /// The keys of the shard that was asked.
            shard: KeyRange,
        } = 10,
        /// The call, or its answer, exceeds a limit.
        #[error("{0}")]
        TooLarge(Limit) = 11,
        /// A reader has passed the transaction's locks. The client must commit again, with a new timestamp.
        #[error("the commit timestamp {commit_ts} is too early: a reader has pushed the transaction to {min_commit_ts}")]
        CommitTsExpired {
            /// The primary key.
            key: Bytes,
            /// The transaction.
            start_ts: u64 as Fixed,
            /// The timestamp that was refused.
            commit_ts: u64 as Fixed,
            /// The lowest timestamp that is accepted.
            min_commit_ts: u64 as Fixed,
        } = 12,
        /// A mutation's assertion is wrong.
        #[error("the assertion about a key's existence is wrong")]
        AssertionFailed {
            /// The key.
            key: Bytes,
            /// What was asserted.
            assertion: Assertion,
            /// The start timestamp of the key's newest version; 0 if it has none.
            start_ts: u64 as Fixed,
            /// The commit timestamp of that version, or 0.
            commit_ts: u64 as Fixed,
        } = 13,
    }
}

impl OrderedAnswer {
    /// The bytes of its keys and values.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match self {
            Self::Refused(errors) => errors.iter().map(OrderedError::bytes).sum(),
            Self::Values(values) => values.iter().map(Found::bytes).sum(),
            Self::Page(page) => page
                .pairs
                .iter()
                .map(|(key, found)| key.len() + found.bytes())
                .sum(),
            Self::Swapped { previous, .. } => previous.as_ref().map_or(0, Bytes::len),
            Self::Status(TxnStatus::Locked(lock)) => lock.bytes(),
            Self::Locks { locks, .. } => locks.iter().map(LockInfo::bytes).sum(),
            Self::Deadlock(cycle) => cycle.iter().map(|edge| edge.key.len()).sum(),
            Self::Done | Self::Step { .. } | Self::Status(_) | Self::Waiting(_) => 0,
        }
    }

    /// Removes the [`LockOptions`] from all its locks, for a program that may be of a release without them.
    pub fn remove_lock_options(&mut self) {
        let remove = |lock: &mut LockInfo| lock.options = LockOptions::default();
        let remove_from = |found: &mut Found| {
            if let Found::Locked(lock) = found {
                remove(lock);
            }
        };
        match self {
            Self::Refused(errors) => {
                for error in errors {
                    if let OrderedError::Locked(lock) | OrderedError::PrimaryMismatch(lock) = error {
                        remove(lock);
                    }
                }
            }
            Self::Values(values) => values.iter_mut().for_each(remove_from),
            Self::Page(page) => page.pairs.iter_mut().for_each(|(_, found)| remove_from(found)),
            Self::Status(TxnStatus::Locked(lock)) => remove(lock),
            Self::Locks { locks, .. } => locks.iter_mut().for_each(remove),
            _ => {}
        }
    }
}

impl From<OrderedAnswer> for Answer {
    fn from(answer: OrderedAnswer) -> Self {
        Self::Ordered(Box::new(answer))
    }
}

impl From<OrderedError> for OrderedAnswer {
    fn from(error: OrderedError) -> Self {
        Self::Refused(vec![error])
    }
}

impl Found {
    /// The bytes of its keys and values.
    #[must_use]
    #[inline]
    pub fn bytes(&self) -> usize {
        match self {
            Self::Nothing => 0,
            Self::Value(value) | Self::Version { value, .. } => value.len(),
            Self::Locked(lock) => lock.bytes(),
        }
    }
}

impl LockInfo {
    /// The bytes of its keys.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.key.len() + self.primary.len()
    }

    /// Whether this lock proves that its transaction is not in the snapshot at `read_ts`, so that the reader may ignore
    /// all its locks. Only the lock of the primary key can, since it shows that the transaction has not committed yet.
    #[must_use]
    pub fn lets_pass(&self, read_ts: u64) -> bool {
        // A read of the newest versions takes place now. A client takes its commit timestamp after it has prewritten the
        // primary key, and so after the timestamp of a reader that finds the lock still pessimistic.
        let commits_later =
            read_ts == u64::MAX || self.kind == LockKind::Pessimistic || read_ts < self.options.min_commit_ts;
        self.key == self.primary && commits_later
    }

    /// Whether the lock's TTL has passed. Only the physical part of the timestamps counts, and `u64::MAX` expires any
    /// lock.
    #[must_use]
    pub fn has_expired(&self, current_ts: u64) -> bool {
        let ms = |ts: u64| ts >> crate::TIMESTAMP_COUNT_BITS;
        current_ts == u64::MAX || ms(self.start_ts).saturating_add(self.ttl_ms) <= ms(current_ts)
    }
}

impl OrderedError {
    /// The bytes of its keys.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match self {
            Self::Locked(lock) | Self::PrimaryMismatch(lock) => lock.bytes(),
            Self::Conflict { key, .. }
            | Self::AlreadyExists { key }
            | Self::LockNotFound { key }
            | Self::CommitTsExpired { key, .. }
            | Self::AssertionFailed { key, .. }
            | Self::OutsideShard { key, .. } => key.len(),
            _ => 0,
        }
    }
}

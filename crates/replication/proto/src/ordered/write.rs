//! Writes of ordered keys: raw writes, and the shard's side of Percolator's two-phase commit, which the client
//! coordinates. A transaction is identified by its start timestamp.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Column, KeyRange};
use crate::codec::{Added, Fixed, wire};
use crate::{Format, ForwardBody, Op};

wire! {
    /// A write of ordered keys. Each variant names the [`OrderedAnswer`](super::OrderedAnswer) that it gets unless it
    /// is refused.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum OrderedWrite {
        /// Puts and deletes pairs, in order. Answers `Done`.
        RawWrite {
            /// The column family.
            column: Column,
            /// Keys and values; `None` deletes.
            changes: Vec<(Bytes, Option<Bytes>)>,
        } = 1,
        /// Deletes the pairs of a range. Answers `Step`.
        RawDeleteRange {
            /// The column family.
            column: Column,
            /// The keys to delete.
            range: KeyRange,
        } = 2,
        /// Writes a key if it holds what is expected. Answers `Swapped`.
        RawCompareAndSwap {
            /// The column family.
            column: Column,
            /// The key.
            key: Bytes,
            /// `None`: the key must be absent.
            expected: Option<Bytes>,
            /// `None` deletes.
            value: Option<Bytes>,
            /// The request is refused if the previous value is longer than this.
            bytes_max: u32,
        } = 3,
        /// The first phase of a commit: checks for conflicts, locks the keys and stores their new values. Answers
        /// `Done`.
        Prewrite(Prewrite) = 4,
        /// The second phase: turns the locks into committed versions. Committing the primary key commits the
        /// transaction. Answers `Done`.
        Commit {
            /// The transaction.
            start_ts: u64 as Fixed,
            /// The commit timestamp, taken after all prewrites were answered.
            commit_ts: u64 as Fixed,
            /// The keys.
            keys: Vec<Bytes>,
        } = 5,
        /// Rolls a transaction back on these keys, and blocks any prewrite of them that arrives later. Answers `Done`.
        Rollback {
            /// The transaction.
            start_ts: u64 as Fixed,
            /// The keys.
            keys: Vec<Bytes>,
        } = 6,
        /// Sent by a client that has met a lock: asks the primary key for the transaction's status, and rolls it back
        /// if it has expired. Answers `Status`.
        CheckStatus(CheckStatus) = 7,
        /// Commits or rolls back the locks that decided transactions have left in a range. Answers `Step`.
        Resolve {
            /// The keys to search.
            range: KeyRange,
            /// For each transaction the timestamp of its commit, or `None` if it was rolled back.
            outcomes: BTreeMap<u64, Option<u64>>,
        } = 8,
        /// Commits or rolls back the locks that one decided transaction has left on these keys. Answers `Done`.
        ResolveKeys {
            /// The transaction.
            start_ts: u64 as Fixed,
            /// The commit timestamp; `None` if the transaction was rolled back.
            commit_ts: Option<u64>,
            /// The keys.
            keys: Vec<Bytes>,
        } = 9,
        /// Locks keys against other writers until the prewrite. Answers `Values`.
        PessimisticLock(PessimisticLock) = 10,
        /// Removes pessimistic locks. The transaction may take them again. Answers `Done`.
        PessimisticRollback {
            /// The transaction.
            start_ts: u64 as Fixed,
            /// Locks that were taken for a later timestamp stay.
            for_update_ts: u64 as Fixed,
            /// The keys.
            keys: Vec<Bytes>,
        } = 11,
        /// Extends the TTL of a primary key's lock while its client is alive. Answers `Status`, which is `Locked`.
        Heartbeat {
            /// The key.
            primary: Bytes,
            /// The transaction.
            start_ts: u64 as Fixed,
            /// The lock's new minimum TTL, counted from `start_ts`.
            ttl_ms: u64,
        } = 12,
        /// Removes keys with their locks and all versions, regardless of any readers. Answers `Step`.
        DestroyRange {
            /// The keys to remove.
            range: KeyRange,
        } = 13,
        /// Raises the shard's safe point. Older reads and new locks of older transactions are
        /// refused from then on. Answers `Step`.
        RaiseSafePoint {
            /// Selects the shards: all that overlap this range.
            range: KeyRange,
            /// The new safe point, which must be in the past.
            ts: u64 as Fixed,
        } = 14,
        /// MVCC garbage collection: removes the versions that no reader at or after the shard's safe point can see.
        /// Answers `Step`.
        Collect {
            /// The keys to collect.
            range: KeyRange,
            /// All locks of transactions older than this have been resolved, in all shards. Nothing newer is removed.
            resolved_ts: u64 as Fixed,
        } = 15,
        /// Like [`OrderedWrite::PessimisticRollback`], for all of the transaction's pessimistic locks in a range. Answers
        /// `Step`.
        PessimisticRollbackRange {
            /// The transaction.
            start_ts: u64 as Fixed,
            /// Locks that were taken for a later timestamp stay.
            for_update_ts: u64 as Fixed,
            /// The keys to search.
            range: KeyRange,
        } = 16,
        /// Prewrites and commits all keys of a transaction at once. Answers `Status`, which is `Committed`, also to a
        /// repeat. Answers `Done` if it could only prewrite them, and the client must go on with the second phase.
        CommitInOnePhase(OnePhase) = 242,
    }

    /// See [`OrderedWrite::CommitInOnePhase`].
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct OnePhase {
        /// The commit timestamp. The shard's leader sets it just before it proposes the write, whatever the client has
        /// sent. With 0 the keys are only prewritten.
        pub commit_ts: u64 as Fixed,
        /// The keys are only prewritten if the commit timestamp is above this, or below the prewrite's `min_commit_ts`.
        /// With 0 the write is a prewrite that differs only in its answer to a transaction that has committed.
        pub max_commit_ts: u64 as Fixed,
        /// All changes of the transaction.
        pub prewrite: Prewrite,
    }

    /// See [`OrderedWrite::Prewrite`].
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Prewrite {
        /// The transaction.
        pub start_ts: u64 as Fixed,
        /// The primary key, whose commit decides the transaction. It may be in any shard.
        pub primary: Bytes,
        /// The locks' TTL, counted from `start_ts`.
        pub ttl_ms: u64,
        /// 0 in an optimistic transaction.
        pub for_update_ts: u64,
        /// What is stored in each lock.
        pub options: LockOptions as Added,
        /// The changes. Of several for one key, the last wins.
        pub mutations: Vec<Mutation>,
    }

    /// What TiKV's clients keep in a lock for those who meet it.
    #[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
    pub struct LockOptions {
        /// The primary key cannot be committed at a lower timestamp. Readers raise it, so that they need not wait. If it
        /// is 0 they must not, because the client does not repeat a commit with a later timestamp.
        pub min_commit_ts: u64,
        /// How many keys the transaction locks in this shard, or 0 if that is not known. Clients resolve the locks of a
        /// large transaction all at once.
        pub txn_size: u64,
    }

    /// What a transaction does to a key.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Mutation {
        /// The key.
        pub key: Bytes,
        /// The change to the key.
        pub change: Change,
        /// What the client believes about the key.
        pub assertion: Assertion as Added,
        /// The conflict check for the key.
        pub guard: Guard,
    }

    /// A client's belief about a key's newest version. A SQL layer uses it to notice that an index and its table disagree.
    #[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
    pub enum Assertion {
        /// Nothing is checked.
        #[default]
        None = 0,
        /// The key has a value.
        Exists = 1,
        /// The key has no value.
        Absent = 2,
    }

    /// A transaction's change to one key.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum Change {
        /// Sets the key to this value.
        Put(Bytes) = 0,
        /// Deletes the key.
        Delete = 1,
        /// Keeps the value, but conflicts like a write.
        Lock = 2,
        /// Sets the key, which must not exist.
        Insert(Bytes) = 3,
        /// Checks that the key does not exist, without locking it.
        CheckAbsent = 4,
    }

    /// The conflict check that a prewrite makes for a key.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Guard {
        /// Optimistic: the key must not have been written since `start_ts`.
        SinceStart = 0,
        /// The transaction must hold a pessimistic lock on the key.
        Locked = 1,
        /// The key must not have been written since `for_update_ts`. For keys that a pessimistic transaction does not
        /// lock.
        SinceForUpdate = 2,
    }

    /// See [`OrderedWrite::CheckStatus`].
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct CheckStatus {
        /// The key that the transaction's locks name.
        pub primary: Bytes,
        /// The transaction.
        pub start_ts: u64 as Fixed,
        /// The current timestamp, against which the TTL is checked. `u64::MAX` expires any lock.
        pub current_ts: u64 as Fixed,
        /// The timestamp of the read that has met the lock, or 0. A live transaction is made to commit after it, if its
        /// lock allows that: see [`LockOptions::min_commit_ts`].
        pub reader_ts: u64 as Added,
        /// Whether to roll back a transaction of which there is no lock or record. Otherwise its prewrite may still
        /// arrive.
        pub rolls_back_missing: bool,
        /// The asker has met a pessimistic lock. Its transaction may have chosen another primary key since, so it is not
        /// rolled back unless it has prewritten this one.
        pub met_pessimistic_lock: bool,
    }

    /// See [`OrderedWrite::PessimisticLock`].
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct PessimisticLock {
        /// The transaction.
        pub start_ts: u64 as Fixed,
        /// The primary key, whose commit will decide the transaction.
        pub primary: Bytes,
        /// The locks' TTL, counted from `start_ts`.
        pub ttl_ms: u64,
        /// A write after this timestamp is a conflict.
        pub for_update_ts: u64 as Fixed,
        /// The keys, each with whether it must have no value.
        pub keys: Vec<(Bytes, bool)>,
        /// Whether to return the keys' values. Otherwise they are returned as empty.
        pub returns_values: bool,
        /// The request is refused if the values are longer than this in total.
        pub bytes_max: u32,
    }
}

impl OrderedWrite {
    /// The kind of write, as text for people.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::RawWrite { .. } => "raw write",
            Self::RawDeleteRange { .. } => "raw delete range",
            Self::RawCompareAndSwap { .. } => "raw compare and swap",
            Self::Prewrite { .. } => "prewrite",
            Self::Commit { .. } => "commit",
            Self::CommitInOnePhase(_) => "one-phase commit",
            Self::Rollback { .. } => "rollback",
            Self::CheckStatus { .. } => "check status",
            Self::Resolve { .. } => "resolve",
            Self::ResolveKeys { .. } => "resolve keys",
            Self::PessimisticLock { .. } => "pessimistic lock",
            Self::PessimisticRollback { .. } => "pessimistic rollback",
            Self::PessimisticRollbackRange { .. } => "pessimistic rollback of a range",
            Self::Heartbeat { .. } => "heartbeat",
            Self::DestroyRange { .. } => "destroy range",
            Self::RaiseSafePoint { .. } => "raise safe point",
            Self::Collect { .. } => "collect",
        }
    }

    /// See [`Op::format`](crate::Op::format).
    #[must_use]
    pub(crate) fn format(&self) -> Format {
        let asserts = |mutation: &Mutation| mutation.assertion != Assertion::None;
        match self {
            Self::CommitInOnePhase(_) => Format::Merges,
            Self::Prewrite(call)
                if call.options != LockOptions::default() || call.mutations.iter().any(asserts) =>
            {
                Format::TikvTransactions
            }
            Self::CheckStatus(CheckStatus { reader_ts: 1.., .. }) | Self::PessimisticRollbackRange { .. } => {
                Format::TikvTransactions
            }
            _ => Format::OrderedKeys,
        }
    }

    /// Whether it is for the key space `raw`, and not for `txn`.
    #[must_use]
    pub fn is_raw(&self) -> bool {
        matches!(
            self,
            Self::RawWrite { .. } | Self::RawDeleteRange { .. } | Self::RawCompareAndSwap { .. }
        )
    }

    /// The keys that the write names, which must all belong to one shard.
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        (0..).map_while(move |at: usize| match self {
            Self::RawWrite { changes, .. } => changes.get(at).map(|(key, _)| key),
            Self::Prewrite(prewrite) | Self::CommitInOnePhase(OnePhase { prewrite, .. }) => {
                prewrite.mutations.get(at).map(|mutation| &mutation.key)
            }
            Self::PessimisticLock(lock) => lock.keys.get(at).map(|(key, _)| key),
            Self::Commit { keys, .. }
            | Self::Rollback { keys, .. }
            | Self::ResolveKeys { keys, .. }
            | Self::PessimisticRollback { keys, .. } => keys.get(at),
            Self::RawCompareAndSwap { key, .. }
            | Self::CheckStatus(CheckStatus { primary: key, .. })
            | Self::Heartbeat { primary: key, .. } => (at == 0).then_some(key),
            Self::RawDeleteRange { .. }
            | Self::Resolve { .. }
            | Self::PessimisticRollbackRange { .. }
            | Self::DestroyRange { .. }
            | Self::RaiseSafePoint { .. }
            | Self::Collect { .. } => None,
        })
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &Bytes> {
        let values = (0..).map_while(move |at: usize| match self {
            Self::RawWrite { changes, .. } => changes.get(at).map(|(_, value)| value.as_ref()),
            Self::RawCompareAndSwap { expected, value, .. } => {
                [expected.as_ref(), value.as_ref()].get(at).copied()
            }
            Self::Prewrite(prewrite) | Self::CommitInOnePhase(OnePhase { prewrite, .. }) => {
                prewrite.mutations.get(at).map(|mutation| match &mutation.change {
                    Change::Put(value) | Change::Insert(value) => Some(value),
                    Change::Delete | Change::Lock | Change::CheckAbsent => None,
                })
            }
            _ => None,
        });
        values.flatten()
    }

    /// The bytes of its keys and values.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.keys().chain(self.values()).map(Bytes::len).sum()
    }

    /// The range that it names.
    #[must_use]
    pub fn range(&self) -> Option<&KeyRange> {
        match self {
            Self::RawDeleteRange { range, .. }
            | Self::Resolve { range, .. }
            | Self::PessimisticRollbackRange { range, .. }
            | Self::DestroyRange { range }
            | Self::RaiseSafePoint { range, .. }
            | Self::Collect { range, .. } => Some(range),
            _ => None,
        }
    }

    /// The key by which the request is routed to a shard.
    #[must_use]
    pub fn routing_key(&self) -> Bytes {
        let start = self.range().map(|range| &range.start);
        start.or(self.keys().next()).cloned().unwrap_or_default()
    }

    /// Whether a full store accepts this write: any that carries no value, since freeing space takes deletes, commits
    /// and garbage collection.
    #[must_use]
    pub fn frees_space(&self) -> bool {
        match self {
            Self::RawCompareAndSwap { value, .. } => value.is_none(),
            _ => self.values().next().is_none(),
        }
    }
}

impl From<OrderedWrite> for ForwardBody {
    fn from(write: OrderedWrite) -> Self {
        Self::Write(Op::Ordered(Box::new(write)))
    }
}

impl From<Prewrite> for OnePhase {
    fn from(prewrite: Prewrite) -> Self {
        Self {
            commit_ts: 0,
            max_commit_ts: u64::MAX,
            prewrite,
        }
    }
}

impl Mutation {
    /// A mutation of an optimistic transaction.
    pub fn new(key: impl Into<Bytes>, change: Change) -> Self {
        Self {
            key: key.into(),
            change,
            assertion: Assertion::None,
            guard: Guard::SinceStart,
        }
    }
}

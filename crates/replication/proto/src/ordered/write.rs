//! Writes on ordered keys. A transaction is named by the timestamp of its start.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Column, KeyRange};
use crate::codec::{Fixed, wire};
use crate::{ForwardBody, Op};

wire! {
    /// A write on ordered keys. Each names the [`OrderedAnswer`](super::OrderedAnswer) that it gets unless it is refused.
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
            /// Where.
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
            /// It is refused if the previous value is longer.
            bytes_max: u32,
        } = 3,
        /// The first phase of a commit: locks keys and puts their values aside. Answers `Done`.
        Prewrite(Prewrite) = 4,
        /// The second phase: turns locks into versions. Answers `Done`.
        Commit {
            /// The transaction.
            start_ts: u64 as Fixed,
            /// Taken after all prewrites were answered.
            commit_ts: u64 as Fixed,
            /// The keys.
            keys: Vec<Bytes>,
        } = 5,
        /// Gives keys up for good, also those whose prewrite has yet to arrive. Answers `Done`.
        Rollback {
            /// The transaction.
            start_ts: u64 as Fixed,
            /// The keys.
            keys: Vec<Bytes>,
        } = 6,
        /// Asks a primary key about its transaction, and ends one that has expired. Answers `Status`.
        CheckStatus(CheckStatus) = 7,
        /// Finishes the locks that ended transactions have left in a range. Answers `Step`.
        Resolve {
            /// Where.
            range: KeyRange,
            /// For each transaction the timestamp of its commit, or `None` if it was rolled back.
            outcomes: BTreeMap<u64, Option<u64>>,
        } = 8,
        /// Finishes the locks that an ended transaction has left on these keys. Answers `Done`.
        ResolveKeys {
            /// The transaction.
            start_ts: u64 as Fixed,
            /// `None` if it was rolled back.
            commit_ts: Option<u64>,
            /// The keys.
            keys: Vec<Bytes>,
        } = 9,
        /// Keeps other writers from keys until the prewrite. Answers `Values`.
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
        /// Prolongs the lock of a primary key. Answers `Status`, which is `Locked`.
        Heartbeat {
            /// The key.
            primary: Bytes,
            /// The transaction.
            start_ts: u64 as Fixed,
            /// The lock lives at least so long after the start.
            ttl_ms: u64,
        } = 12,
        /// Removes keys with their locks and all versions, whoever still reads them. Answers `Step`.
        DestroyRange {
            /// Where.
            range: KeyRange,
        } = 13,
        /// Raises the shard's safe point. Older reads and new locks of older transactions are
        /// refused from then on. Answers `Step`.
        RaiseSafePoint {
            /// The shards.
            range: KeyRange,
            /// A timestamp of the past.
            ts: u64 as Fixed,
        } = 14,
        /// Removes what no reader at the shard's safe point or later can see. Answers `Step`.
        Collect {
            /// Where.
            range: KeyRange,
            /// All locks of older transactions were resolved, in all shards. Nothing newer is removed.
            resolved_ts: u64 as Fixed,
        } = 15,
    }

    /// See [`OrderedWrite::Prewrite`].
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Prewrite {
        /// The transaction.
        pub start_ts: u64 as Fixed,
        /// The key whose commit decides it, in any shard.
        pub primary: Bytes,
        /// How long the locks live after the start.
        pub ttl_ms: u64,
        /// 0 in an optimistic transaction.
        pub for_update_ts: u64,
        /// Of several for one key, the last counts.
        pub mutations: Vec<Mutation>,
    }

    /// What a transaction does to a key.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Mutation {
        /// The key.
        pub key: Bytes,
        /// What becomes of it.
        pub change: Change,
        /// What protects it from other writers.
        pub guard: Guard,
    }

    /// What becomes of a key.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum Change {
        /// It gets this value.
        Put(Bytes) = 0,
        /// It loses its value.
        Delete = 1,
        /// It keeps its value, but conflicts like a write.
        Lock = 2,
        /// It gets this value, and must have none.
        Insert(Bytes) = 3,
        /// It must have no value, and is not locked.
        CheckAbsent = 4,
    }

    /// What a prewrite demands of a key.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Guard {
        /// Nobody has written it since the start: the optimistic way.
        SinceStart = 0,
        /// The transaction has a pessimistic lock on it.
        Locked = 1,
        /// Nobody has written it since `for_update_ts`: for keys that a pessimistic transaction does not lock.
        SinceForUpdate = 2,
    }

    /// See [`OrderedWrite::CheckStatus`].
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct CheckStatus {
        /// The key that the transaction's locks name.
        pub primary: Bytes,
        /// The transaction.
        pub start_ts: u64 as Fixed,
        /// The timestamp by which a lock has expired or not. `u64::MAX` ends any lock.
        pub current_ts: u64 as Fixed,
        /// A transaction without a trace is rolled back. Otherwise its prewrite may still arrive.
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
        /// The key whose commit will decide it.
        pub primary: Bytes,
        /// How long the locks live after the start.
        pub ttl_ms: u64,
        /// A later write is a conflict.
        pub for_update_ts: u64 as Fixed,
        /// The keys, each with whether it must have no value.
        pub keys: Vec<(Bytes, bool)>,
        /// Otherwise values are answered as empty.
        pub returns_values: bool,
        /// It is refused if the values are longer in all.
        pub bytes_max: u32,
    }
}

impl OrderedWrite {
    /// Its kind, for people.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::RawWrite { .. } => "raw write",
            Self::RawDeleteRange { .. } => "raw delete range",
            Self::RawCompareAndSwap { .. } => "raw compare and swap",
            Self::Prewrite { .. } => "prewrite",
            Self::Commit { .. } => "commit",
            Self::Rollback { .. } => "rollback",
            Self::CheckStatus { .. } => "check status",
            Self::Resolve { .. } => "resolve",
            Self::ResolveKeys { .. } => "resolve keys",
            Self::PessimisticLock { .. } => "pessimistic lock",
            Self::PessimisticRollback { .. } => "pessimistic rollback",
            Self::Heartbeat { .. } => "heartbeat",
            Self::DestroyRange { .. } => "destroy range",
            Self::RaiseSafePoint { .. } => "raise safe point",
            Self::Collect { .. } => "collect",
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

    /// The keys that must lie in its shard.
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        (0..).map_while(move |at: usize| match self {
            Self::RawWrite { changes, .. } => changes.get(at).map(|(key, _)| key),
            Self::Prewrite(prewrite) => prewrite.mutations.get(at).map(|mutation| &mutation.key),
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
            Self::Prewrite(prewrite) => prewrite.mutations.get(at).map(|mutation| match &mutation.change {
                Change::Put(value) | Change::Insert(value) => Some(value),
                Change::Delete | Change::Lock | Change::CheckAbsent => None,
            }),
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
            | Self::DestroyRange { range }
            | Self::RaiseSafePoint { range, .. }
            | Self::Collect { range, .. } => Some(range),
            _ => None,
        }
    }

    /// The key to whose shard it goes.
    #[must_use]
    pub fn routing_key(&self) -> Bytes {
        let start = self.range().map(|range| &range.start);
        start.or(self.keys().next()).cloned().unwrap_or_default()
    }

    /// Whether a full store takes it. It brings no value, and space is only freed by deletes that are committed and
    /// collected.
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

impl Mutation {
    /// A mutation of an optimistic transaction.
    pub fn new(key: impl Into<Bytes>, change: Change) -> Self {
        Self {
            key: key.into(),
            change,
            guard: Guard::SinceStart,
        }
    }
}

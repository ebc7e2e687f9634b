//! Reads of ordered keys.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::KeyRange;
use crate::codec::{Added, Fixed, wire};
use crate::{ForwardBody, Query};

wire! {
    /// A read of ordered keys. Each variant names the [`OrderedAnswer`](super::OrderedAnswer) that it gets unless it is
    /// refused.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum OrderedRead {
        /// Reads raw keys. Answers `Values`.
        RawGet {
            /// The column family.
            column: Column,
            /// The keys.
            keys: Vec<Bytes>,
        } = 1,
        /// Scans raw keys. Answers `Page`.
        RawScan {
            /// The column family.
            column: Column,
            /// The range and limits.
            scan: Scan,
        } = 2,
        /// Reads transactional keys at a timestamp. Answers `Values`.
        Get {
            /// The snapshot.
            at: ReadAt,
            /// The keys.
            keys: Vec<Bytes>,
        } = 3,
        /// Scans transactional keys at a timestamp. Answers `Page`, in which a locked key counts as a pair.
        Scan {
            /// The snapshot.
            at: ReadAt,
            /// The range and limits.
            scan: Scan,
        } = 4,
        /// Lists the locks of old transactions. Answers `Locks`.
        ScanLocks {
            /// The keys to search.
            range: KeyRange,
            /// Only locks of transactions that started at or before this timestamp.
            max_ts: u64 as Fixed,
            /// The most locks wanted; 0 for as many as one step finds.
            limit: u32,
        } = 5,
        /// For garbage collection: finds the first key of which a `Collect` may remove something. Answers `Page`, with
        /// at most that key.
        FindOld {
            /// The keys to search.
            range: KeyRange,
            /// The safe point.
            before_ts: u64 as Fixed,
        } = 6,
    }

    /// A column family of the raw key space. Each is a separate set of pairs.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
    pub enum Column {
        /// `default`.
        #[default]
        Default = 0,
        /// `write`.
        Write = 1,
        /// `lock`.
        Lock = 2,
    }

    /// The snapshot that a transaction reads.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct ReadAt {
        /// Commits at or before it are seen; `u64::MAX` for the newest.
        pub ts: u64 as Fixed,
        /// Whether values are answered as [`Found::Version`](super::Found::Version). A lock has no commit timestamp, so
        /// `committed` is then of no help: its locks are reported.
        pub wants_commit_ts: bool as Added,
        /// The start timestamps of transactions known not to commit by `ts`. Their locks are ignored.
        pub ignored: BTreeSet<u64>,
        /// The start timestamps of transactions known to have committed by `ts`. Their locks are read as committed
        /// versions.
        pub committed: BTreeSet<u64>,
    }

    /// A request for one page of a scan.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Scan {
        /// The keys to scan, in either direction.
        pub range: KeyRange,
        /// From the greatest key down.
        pub is_reverse: bool,
        /// Values are answered as empty.
        pub keys_only: bool,
        /// The most pairs wanted; 0 gives none.
        pub limit: u32,
        /// The most bytes wanted, up to [`ANSWER_BYTES_MAX`](super::ANSWER_BYTES_MAX). The first pair may have more.
        pub bytes_max: u32,
    }
}

impl OrderedRead {
    /// Whether it is for the key space `raw`, and not for `txn`.
    #[must_use]
    pub fn is_raw(&self) -> bool {
        matches!(self, Self::RawGet { .. } | Self::RawScan { .. })
    }

    /// The keys that it names.
    #[must_use]
    pub fn keys(&self) -> &[Bytes] {
        match self {
            Self::RawGet { keys, .. } | Self::Get { keys, .. } => keys,
            Self::RawScan { .. } | Self::Scan { .. } | Self::ScanLocks { .. } | Self::FindOld { .. } => &[],
        }
    }

    /// The range that it names.
    #[must_use]
    pub fn range(&self) -> Option<&KeyRange> {
        match self {
            Self::RawScan { scan, .. } | Self::Scan { scan, .. } => Some(&scan.range),
            Self::ScanLocks { range, .. } | Self::FindOld { range, .. } => Some(range),
            Self::RawGet { .. } | Self::Get { .. } => None,
        }
    }

    /// The key by which the request is routed to a shard.
    #[must_use]
    pub fn routing_key(&self) -> Bytes {
        match self {
            Self::RawScan { scan, .. } | Self::Scan { scan, .. } if scan.is_reverse => scan.range.last_key(),
            _ => {
                let start = self.range().map(|range| &range.start);
                start.or(self.keys().first()).cloned().unwrap_or_default()
            }
        }
    }
}

impl From<OrderedRead> for ForwardBody {
    fn from(read: OrderedRead) -> Self {
        Self::Read(Query::Ordered(Box::new(read)))
    }
}

impl Column {
    /// Every column family.
    pub const ALL: [Self; 3] = [Self::Default, Self::Write, Self::Lock];

    /// The name that clients use.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::Write => "write",
            Self::Lock => "lock",
        }
    }

    /// The column family with this name. An empty name means `default`.
    #[must_use]
    pub fn named(name: &[u8]) -> Option<Self> {
        let is_meant = |column: &Self| name.is_empty() || column.name().as_bytes() == name;
        Self::ALL.into_iter().find(is_meant)
    }
}

impl From<u64> for ReadAt {
    fn from(ts: u64) -> Self {
        Self {
            ts,
            wants_commit_ts: false,
            ignored: BTreeSet::new(),
            committed: BTreeSet::new(),
        }
    }
}

impl Scan {
    /// An ascending scan of keys and values, in pages of 1 MiB.
    #[must_use]
    pub fn new(range: KeyRange, limit: u32) -> Self {
        Self {
            range,
            is_reverse: false,
            keys_only: false,
            limit,
            bytes_max: 1 << 20,
        }
    }
}

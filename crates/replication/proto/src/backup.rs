//! Backups: what a shard is asked, and keys in a form that does not depend on how any shard stores them.
//!
//! Files hold [`Moment`]s and [`Record`]s in these bytes for years. See `docs/internals/formats-backup.md` before changing them.

use bytes::Bytes;
use quorate_raft::Index;
use quorate_request::Span;
use quorate_storage::{ClusterId, ShardId};

use crate::codec::{AtMost, DecodeError, Fixed, Wire, wire};
use crate::feature::Feature;
use crate::messages::Row;

/// The first bytes of a backup.
pub const BACKUP_MAGIC: &[u8; 12] = b"QUORATE-BAK\n";

/// The most rows of a page of records. A string is one row, and so is each element of a collection.
pub const PAGE_ROWS_MAX: usize = 4096;

wire! {
    /// A step in reading a shard as it was at one moment.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct BackupQuery {
        /// The first slot that is read. The query is routed by it.
        pub slot: u16,
        /// What is asked.
        pub step: BackupStep,
    }

    /// What a [`BackupQuery`] asks. Each may be repeated. A node that does not have the view answers Nil.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum BackupStep {
        /// Takes a view of the shard. Answers with its number and its [`Moment`].
        Open = 1,
        /// Answers with a page of [`Record`]s, which may be empty, or with Ok behind the last one.
        Page {
            /// The view.
            view: i64,
            /// Counted from 0: the page that was asked for last, or the next one.
            page: u64,
        } = 2,
        /// The view is still wanted. Answers Ok.
        Keep {
            /// The view.
            view: i64,
        } = 3,
        /// Lets the view go. Answers Ok.
        Close {
            /// The view.
            view: i64,
        } = 4,
    }

    /// What a view shows: some slots, at one position of their shard's log.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Moment {
        /// The cluster.
        pub cluster: ClusterId,
        /// The shard.
        pub shard: ShardId,
        /// The part of the shard that was read.
        pub span: Span,
        /// The last entry that was applied.
        pub index: Index,
        /// The leader's wall clock, in milliseconds since the Unix epoch.
        pub wall_ms: u64 as Fixed,
    }

    /// A key with its value, or with some elements of a large collection.
    #[derive(Clone, PartialEq, Debug)]
    pub struct Record {
        /// The database, as the cluster counts.
        pub database: u8,
        /// The key.
        pub key: Bytes,
        /// The key's deadline, in milliseconds since the Unix epoch.
        pub deadline_ms: Option<u64>,
        /// No record before this one has elements of the key.
        pub is_first: bool,
        /// No record behind it has.
        pub is_last: bool,
        /// The value, or the elements.
        pub content: Content,
    }

    /// What a [`Record`] holds.
    #[derive(Clone, PartialEq, Debug)]
    pub enum Content {
        /// A string, always whole.
        String(Bytes) = 0,
        /// Elements of a list, from left to right.
        List(Vec<Bytes> as AtMost<PAGE_ROWS_MAX>) = 1,
        /// Members of a set.
        Set(Vec<Bytes> as AtMost<PAGE_ROWS_MAX>) = 2,
        /// Members of a sorted set, with their scores.
        SortedSet(Vec<(Bytes, f64)> as AtMost<PAGE_ROWS_MAX>) = 3,
        /// Fields of a hash, with their values.
        Hash(Vec<(Bytes, Bytes)> as AtMost<PAGE_ROWS_MAX>) = 4,
        /// Pieces of a stream, in their order. Each says itself what it is.
        Stream(Vec<Bytes> as AtMost<PAGE_ROWS_MAX>) = 5,
        /// Fields of a hash in which some have deadlines. There are none if all that were looked at have expired.
        TimedHash(Vec<Field> as AtMost<PAGE_ROWS_MAX>) = 6,
    }

    /// A field of a hash.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Field {
        /// Its name.
        pub name: Bytes,
        /// Its value.
        pub value: Bytes,
        /// Its deadline, in milliseconds since the Unix epoch.
        pub deadline_ms: Option<u64>,
    }
}

impl Field {
    /// Whether its deadline has passed at this time.
    #[must_use]
    pub fn has_expired(&self, now_ms: u64) -> bool {
        self.deadline_ms.is_some_and(|at_ms| at_ms <= now_ms)
    }
}

impl From<(Bytes, Bytes)> for Field {
    fn from((name, value): (Bytes, Bytes)) -> Self {
        Self {
            name,
            value,
            deadline_ms: None,
        }
    }
}

impl Record {
    /// Appends the record's bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.put(out);
    }

    /// Reads records that were encoded one behind the other; their byte strings are slices of `source`.
    pub fn decode_all(source: Bytes) -> impl Iterator<Item = Result<Self, DecodeError>> {
        let mut row = Row { source, at: 0 };
        std::iter::from_fn(move || row.next("record"))
    }

    /// The newest feature that it takes to load these records.
    pub(crate) fn feature_of_all(source: &Bytes) -> Feature {
        let records = Self::decode_all(source.clone()).map_while(Result::ok);
        let features = records.map(|record| match record.content {
            Content::TimedHash(_) => Feature::FieldDeadlines,
            Content::Stream(_) => Feature::Queues,
            _ => Feature::Backups,
        });
        features
            .max_by_key(|feature| feature.since())
            .unwrap_or(Feature::Backups)
    }
}

impl Content {
    /// The number of elements; 1 for a string.
    #[must_use]
    pub fn rows(&self) -> usize {
        match self {
            Content::String(_) => 1,
            Content::List(elements) | Content::Set(elements) | Content::Stream(elements) => elements.len(),
            Content::SortedSet(members) => members.len(),
            Content::Hash(fields) => fields.len(),
            Content::TimedHash(fields) => fields.len(),
        }
    }
}

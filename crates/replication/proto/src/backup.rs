//! Backups: the requests with which a backup tool reads a shard, and the logical encoding of keys, which does not
//! depend on how shards store them.
//!
//! A backup reads each shard page by page from a *view*, an engine snapshot that the shard's leader keeps for it.
//! Backup files hold [`Moment`]s and [`Record`]s in this encoding for years, so read `docs/internals/formats-backup.md`
//! before changing them.

use bytes::Bytes;
use quorate_raft::Index;
use quorate_request::Span;
use quorate_storage::{ClusterId, ShardId};

use crate::codec::{AtMost, DecodeError, Fixed, Wire, wire};
use crate::format::Format;
use crate::messages::Sequence;

/// The first bytes of a backup.
pub const BACKUP_MAGIC: &[u8; 12] = b"QUORATE-BAK\n";

/// The most rows of a page of records. A string is one row, and so is each element of a collection.
pub const PAGE_ROWS_MAX: usize = 4096;

wire! {
    /// One request of a backup to a shard.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct BackupQuery {
        /// The first slot that is read. The query is routed by it.
        pub slot: u16,
        /// What is asked.
        pub step: BackupStep,
    }

    /// What a [`BackupQuery`] asks. Every step is safe to retry. A node that does not have the view answers Nil.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum BackupStep {
        /// Opens a view of the shard. Answers with the view's number and its [`Moment`].
        Open = 1,
        /// Answers with a page of [`Record`]s, which may be empty, or with Ok after the last page.
        Page {
            /// The view.
            view: i64,
            /// The page's number, from 0. It must be the last one requested (a retry) or the next.
            page: u64,
        } = 2,
        /// Keeps the view from timing out. Answers Ok.
        Keep {
            /// The view.
            view: i64,
        } = 3,
        /// Releases the view. Answers Ok.
        Close {
            /// The view.
            view: i64,
        } = 4,
    }

    /// The point in time that a view shows: a span of a shard, at one index of its log.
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
        /// The database, by the cluster's own number. Clients in single mode see other numbers.
        pub database: u8,
        /// The key.
        pub key: Bytes,
        /// The key's deadline, in milliseconds since the Unix epoch.
        pub deadline_ms: Option<u64>,
        /// This is the key's first record.
        pub is_first: bool,
        /// This is the key's last record.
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
        /// Pieces of a stream, in order. Each piece encodes its own type.
        Stream(Vec<Bytes> as AtMost<PAGE_ROWS_MAX>) = 5,
        /// Fields of a hash in which some have deadlines. Empty if all fields that were examined have expired.
        TimedHash(Vec<Field> as AtMost<PAGE_ROWS_MAX>) = 6,
        /// The text of a JSON document, always whole.
        Json(Bytes) = 7,
        /// Chunks of a Bloom filter in order, each with its cursor, as `BF.SCANDUMP` returns them.
        Bloom(Vec<(u64, Bytes)> as AtMost<PAGE_ROWS_MAX>) = 8,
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

    /// Decodes consecutive records. Their byte strings are slices of `source`.
    pub fn decode_all(source: Bytes) -> impl Iterator<Item = Result<Self, DecodeError>> {
        let mut row = Sequence { source, at: 0 };
        std::iter::from_fn(move || row.next("record"))
    }

    /// The format of the entry that loads these records.
    pub(crate) fn format_of_all(source: &Bytes) -> Format {
        let records = Self::decode_all(source.clone()).map_while(Result::ok);
        let formats = records.map(|record| match record.content {
            Content::TimedHash(_) => Format::FieldDeadlines,
            Content::Json(_) | Content::Bloom(_) => Format::Modules,
            // The kinds of pieces that hold what Redis 8 has added to streams are capital letters.
            Content::Stream(pieces)
                if pieces
                    .iter()
                    .any(|piece| piece.first().is_some_and(u8::is_ascii_uppercase)) =>
            {
                Format::TikvTransactions
            }
            Content::Stream(_) => Format::Scripts,
            _ => Format::Backups,
        });
        formats.max().unwrap_or(Format::Backups)
    }
}

impl Content {
    /// The number of elements; 1 for a string or a document.
    #[must_use]
    pub fn rows(&self) -> usize {
        match self {
            Content::String(_) | Content::Json(_) => 1,
            Content::Bloom(chunks) => chunks.len(),
            Content::List(elements) | Content::Set(elements) | Content::Stream(elements) => elements.len(),
            Content::SortedSet(members) => members.len(),
            Content::Hash(fields) => fields.len(),
            Content::TimedHash(fields) => fields.len(),
        }
    }
}

//! Archives: what an archiver asks of the shards, and the records that it stores.
//!
//! An archive holds a *base* of each shard, which is its state as a Raft snapshot carries it, and the committed entries
//! after that. Archives keep [`ArchiveRecord`]s in this encoding for years, so read `docs/internals/formats-archive.md`
//! before changing them.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_raft::{Entry, Index, SnapshotMeta, Term};
use quorate_request::Span;
use quorate_storage::{ClusterId, ShardId, StoreId};

use crate::codec::{Fixed, wire};
use crate::{Answer, BackupStep, Epoch, FirstRegion, Membership, Merge, encode_archive_answer};

wire! {
    /// An item of an archive. Their order matters.
    #[derive(Clone, PartialEq, Debug)]
    pub enum ArchiveRecord {
        /// Begins a base. It counts once its last [`ArchiveRecord::Rows`] has followed, and is abandoned if the shard
        /// gets another base before that. Any other records may come in between, also the shard's own entries.
        Base(Box<Base>) = 1,
        /// The next rows of the shard's newest base.
        Rows {
            /// The base's shard.
            shard: ShardId,
            /// Rows as in a [`SnapshotChunk`](crate::SnapshotChunk), for [`decode_pairs`](crate::decode_pairs).
            pairs: Bytes,
            /// Whether the base is whole with these.
            is_last: bool,
        } = 2,
        /// Committed entries, without a gap. They follow the shard's previous entries. The first ones, and the first
        /// after a [`ArchiveRecord::Break`], follow its base, or the first state that an archived split has given it.
        Entries {
            /// The shard.
            shard: ShardId,
            /// At least one entry.
            entries: Vec<Entry>,
        } = 3,
        /// What is archived of this shard does not continue: its log was gone, or a forced recovery has changed or
        /// removed it. No later time can be restored until a new checkpoint is whole.
        Break {
            /// The shard.
            shard: ShardId,
        } = 4,
        /// Ends a *round*, in which the logs of all shards were read. Times are by the archiver's clock, in milliseconds
        /// since the Unix epoch, and never fall.
        Complete {
            /// The records so far have every entry that any shard had applied at this time.
            begun_ms: u64 as Fixed,
            /// They were all read before this time.
            ended_ms: u64 as Fixed,
        } = 5,
        /// The users, as a backup holds them. Written with each checkpoint and after each change.
        Users {
            /// When they were read.
            wall_ms: u64 as Fixed,
            /// The reply to `QUORATE USERS DUMP`.
            dump: Bytes,
        } = 6,
        /// Two shards have become a new one. The records before this one have all entries that count of both.
        Merge {
            /// The two shards.
            ended: (ShardId, ShardId),
            /// The new one. Its entries follow the first state that the merge gives it.
            merged: ShardId,
        } = 212,
    }

    /// The state of a shard after one entry of its log, except for the rows.
    #[derive(Clone, PartialEq, Debug)]
    pub struct Base {
        /// The shard.
        pub shard: ShardId,
        /// The last entry that was applied, and the Raft configuration.
        pub meta: SnapshotMeta,
        /// The shard's epoch.
        pub epoch: Epoch,
        /// Its slots or keys.
        pub span: Span,
        /// Its replicas and their stores.
        pub membership: Membership,
        /// The shard's time: the highest stamp of its entries.
        pub stamp_ms: u64 as Fixed,
        /// The leader's wall clock when the state was taken. 0 for the empty state with which a key space begins.
        pub wall_ms: u64 as Fixed,
    }

    /// What an archiver asks a shard, usually its leader. Every step is safe to retry.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum ArchiveQuery {
        /// Reads the applied entries after this one. Answers an [`ArchiveAnswer::Log`], or Nil if the log has no such
        /// entry.
        Log {
            /// The index of the last entry that the archive has.
            index: Index,
            /// Its term.
            term: Term,
        } = 1,
        /// Reads a base from a view, like a backup. Opening answers an [`ArchiveAnswer::Opened`], and a page holds rows.
        Base(BackupStep) = 2,
        /// Like [`ArchiveQuery::Log`], but answered at once by one store, also from the log of a replica that it has removed. A
/// leader that has begun with a snapshot lacks entries that older replicas have.
        /// If the shard no longer exists, the request is addressed to any other. A page has at least one entry.
        KeptLog {
            /// The store.
            store: StoreId,
            /// The shard whose entries are wanted.
            shard: ShardId,
            /// The index of the last entry that the archive has.
            index: Index,
            /// Its term.
            term: Term,
        } = 4,
        /// Like [`ArchiveQuery::KeptLog`], for a shard that a merge has ended. It is sent to any other shard on the store.
        /// Answers an [`ArchiveAnswer::EndedLog`], or Nil if the store does not have these entries.
        EndedLog {
            /// The store.
            store: StoreId,
            /// The shard that has ended.
            shard: ShardId,
            /// The index of the last entry that the archive has.
            index: Index,
            /// Its term.
            term: Term,
        } = 212,
    }

    /// The content of a bulk answer to an archiver.
    #[derive(Clone, PartialEq, Debug)]
    pub enum ArchiveAnswer {
        /// A part of a shard's log.
        Log(Box<LogPage>) = 1,
        /// A view was opened.
        Opened {
            /// The view's number.
            view: i64,
            /// What it shows.
            base: Box<Base>,
        } = 2,
        /// The data shards that a node knows of.
        Shards {
            /// The node's cluster.
            cluster: ClusterId,
            /// Their ids.
            shards: Vec<ShardId>,
        } = 3,
        /// What an archiver needs of the controller.
        Controller {
            /// The key spaces that were made on demand, with their first shards.
            key_spaces: Vec<FirstRegion>,
            /// The number of changes to the users.
            users: u64,
        } = 4,
        /// A part of the log of a shard that a merge has ended.
        EndedLog {
            /// The entries. The last one that counts as applied has frozen the shard.
            page: Box<LogPage>,
            /// The merge.
            merge: Box<Merge>,
        } = 212,
    }

    /// Applied entries of a shard, and the shard as its leader has applied it.
    #[derive(Clone, PartialEq, Debug)]
    pub struct LogPage {
        /// The next entries, if there are any.
        pub entries: Vec<Entry>,
        /// The shard's epoch.
        pub epoch: Epoch,
        /// Its slots or keys.
        pub span: Span,
        /// The bits of the [`UnsplittableSet`](crate::UnsplittableSet) that it has given to dedicated shards.
        pub given_away: u16,
        /// The last entry that it has applied. That is later than the last of `entries` if the page is full.
        pub applied: Index,
    }

    /// Where an archiver resumes. Each piece of an archive ends with this.
    #[derive(Clone, PartialEq, Eq, Debug, Default)]
    pub struct ArchiveState {
        /// The shards whose logs are followed.
        pub cursors: BTreeMap<ShardId, ArchiveCursor>,
        /// The shards that archived splits name and that have no cursor yet, each with its parent.
        pub children: BTreeMap<ShardId, ShardId>,
        /// The checkpoint whose bases are being read.
        pub checkpoint: Option<NextCheckpoint>,
        /// The time since which the records have no break. `None` until a checkpoint is whole.
        pub since_ms: Option<u64>,
        /// When the last complete round began.
        pub begun_ms: u64,
        /// When it ended.
        pub ended_ms: u64,
    }

    /// How far a shard's log is archived.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct ArchiveCursor {
        /// The last entry.
        pub index: Index,
        /// Its term.
        pub term: Term,
        /// How many forced recoveries the shard and its ancestors had been through.
        pub recoveries: u64,
        /// Whether the newest checkpoint, whole or not, has what it needs of the shard.
        pub has_base: bool,
    }

    /// A checkpoint that the archive's catalog may not have yet.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct NextCheckpoint {
        /// Its first piece.
        pub first: u64,
        /// The first time that it can restore, once it is whole.
        pub from_ms: Option<u64>,
    }

    /// How recent the copies of the cluster's data are, as the tools that make them have reported. Times are in
    /// milliseconds since the Unix epoch.
    #[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
    pub struct Copies {
        /// Set while the cluster has an archive. Of several, it is the one that is furthest behind.
        pub archive: Option<ArchiveProgress>,
        /// When the last backup was finished.
        pub backup_ms: Option<u64>,
    }

    /// How far an archive has come.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct ArchiveProgress {
        /// The newest time that can be restored, or when the archive was begun if there is none yet. The shards keep the
        /// entries after it.
        pub time_ms: u64 as Fixed,
        /// Whether any time can be restored.
        pub is_restorable: bool,
    }

    /// A change of the [`Copies`].
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum CopyReport {
        /// An archiver has begun. Counts only if the cluster has no archive, so one that keeps restarting still looks old.
        ArchiveBegun = 1,
        /// The archive can be restored up to this time.
        Archived(u64) = 2,
        /// The cluster has no archive any more.
        ArchiveEnded = 3,
        /// A backup is complete.
        BackedUp = 4,
    }
}

impl From<ArchiveAnswer> for Answer {
    fn from(answer: ArchiveAnswer) -> Self {
        let mut bytes = Vec::new();
        encode_archive_answer(&mut bytes, &answer);
        Self::Bulk(bytes.into())
    }
}

impl Copies {
    /// Takes a report at the controller's time. A tool's clock that is ahead cannot make an archive look newer than
    /// that.
    pub fn take_report(&mut self, report: CopyReport, now_ms: u64) {
        let progress = |time_ms, is_restorable| {
            Some(ArchiveProgress {
                time_ms,
                is_restorable,
            })
        };
        match report {
            CopyReport::ArchiveBegun => self.archive = self.archive.or(progress(now_ms, false)),
            CopyReport::Archived(time_ms) => self.archive = progress(time_ms.min(now_ms), true),
            CopyReport::ArchiveEnded => self.archive = None,
            CopyReport::BackedUp => self.backup_ms = Some(now_ms),
        }
    }
}

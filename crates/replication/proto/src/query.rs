//! Reads.

use bytes::Bytes;
use quorate_request::Address;

use crate::codec::{Fixed, wire};
use crate::locks::{BatchId, LockSlots, OptimisticRead, Release, ValidateRead};
use crate::ordered::OrderedRead;
use crate::{BackupQuery, BackupStep, ControlQuery, CrossShard, Feature, Run, RunIn, Session};

wire! {
    /// A read.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum Query {
        /// The value or Nil.
        Get {
            /// The key.
            key: Bytes,
        } = 1,
        /// 1 or 0.
        Exists {
            /// The key.
            key: Bytes,
        } = 2,
        /// Length in bytes, 0 if absent.
        StrLen {
            /// The key.
            key: Bytes,
        } = 3,
        /// Part of the value as Redis's GETRANGE defines it.
        GetRange {
            /// The key.
            key: Bytes,
            /// First byte; negative counts from the end.
            start: i64,
            /// Last byte, inclusive; negative counts from the end.
            end: i64,
        } = 4,
        /// The deadline in milliseconds since the Unix epoch ([`Answer::Int`](crate::Answer::Int)); -1 without a
        /// deadline, -2 without the key.
        Deadline {
            /// The key.
            key: Bytes,
        } = 5,
        /// Keys of the shard from `from` on, at slots below `end_slot`.
        Scan {
            /// Where to start, inclusive.
            from: ScanPosition,
            /// Exclusive.
            end_slot: u16,
            /// How many keys to look at; a run of equal positions is never cut.
            limit: u32,
            /// Glob; `None` matches all.
            pattern: Option<Bytes>,
            /// Only count them. If any has a deadline, the answer's only key is a [`Tally`].
            count_only: bool,
        } = 6,
        /// A read of the controller's state, for shard 0 only.
        Control(ControlQuery) = 32,
        /// Takes consecutive timestamps that were never given before, above those of all queries that were answered
        /// before this one began. Answers the first ([`Answer::Int`](crate::Answer::Int)). For shard 0 only.
        Timestamps {
            /// How many, 1 to [`TIMESTAMPS_MAX`](crate::TIMESTAMPS_MAX).
            count: u32,
        } = 33,
        /// As [`Query::Timestamps`], but a quorum confirms the leader even if it has a lease. So no wrong clock can give a
        /// transaction a snapshot that lacks an earlier commit.
        TxnTimestamps {
            /// How many, 1 to [`TIMESTAMPS_MAX`](crate::TIMESTAMPS_MAX).
            count: u32,
        } = 56,
        /// A read of ordered keys.
        Ordered(Box<OrderedRead>) = 48,
        /// A step of a backup of raw keys. A page is an [`OrderedPiece`](crate::ordered::OrderedPiece).
        RawBackup {
            /// The first key that is read. The query is routed by it.
            start: Address,
            /// What is asked.
            step: BackupStep,
        } = 49,
        /// Runs commands that only read. Answers with their replies.
        Run(Run) = 8,
        /// Runs commands that only read, on keys of a database from 1 on. Answers with their replies.
        RunIn(RunIn) = 9,
        /// Keys of one database, and perhaps of one type.
        ScanIn(Box<ScanIn>) = 10,
        /// The next part of a long reply. Answers with it ([`Answer::Part`](crate::Answer::Part)), or with nil if the leader no
        /// longer has it.
        Rest(Rest) = 11,
        /// A step of a backup.
        Backup(BackupQuery) = 12,
        /// Waits until a blocking command may find something. Answers Ok then, and Nil if it is left, or
        /// [`Wait::GRACE_MS`] before the request's deadline.
        Wait(Box<Wait>) = 13,
        /// Ends a [`Query::Wait`], or gives up the turn that it has got. Answers Ok.
        Leave {
            /// The slot by which the wait was routed.
            slot: u16,
            /// The seed of its command.
            seed: u64 as Fixed,
        } = 14,
        /// Waits until so many other replicas have all that is committed now, or as long as a [`Query::Wait`]. Answers how
        /// many have it.
        Replicas {
            /// How many.
            wanted: u32,
        } = 15,
        /// Cuts off the script that holds up the shard. Answers 1 if there is one, else 0.
        KillScript = 16,
        /// A page of KEYS or DBSIZE. All pages are read from the view that the first one took, or in database 0 a hold.
        /// Answers nil if the leader does not have it.
        Listing {
            /// The same in all pages, and in no other listing.
            number: u64 as Fixed,
            /// The page.
            page: Box<ScanIn>,
        } = 17,
        /// Holds slots for a batch. Answers with a [`LockedSlots`](crate::LockedSlots), or Nil if the hold is broken.
        LockSlots(Box<LockSlots>) = 64,
        /// Ends a hold. Answers Ok, or Nil if it was broken.
        Release(Box<Release>) = 65,
        /// Asks a coordinator about a batch. Answers 1 if it is committed, 0 if it never will be, and otherwise Nil.
        Decision(BatchId) = 66,
        /// Reads keys from one state. Answers with a [`OptimisticAnswer`](crate::OptimisticAnswer).
        OptimisticRead(Box<OptimisticRead>) = 67,
        /// Answers Ok if slots are unchanged, and Nil if they may have changed.
        ValidateRead(Box<ValidateRead>) = 68,
        /// A transaction for the coordinator that only reads.
        CrossShard(Box<CrossShard>) = 72,
        /// Reads nothing, but confirms that the shard answers, for barriers. Answers Ok.
        Barrier = 7,
        /// Asks what a follower must apply before it serves the reads that it has now. Answers with a
        /// [`ReadIndex`](crate::ReadIndex).
        ReadIndex = 60,
    }

    /// A client that is blocked.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Wait {
        /// The database.
        pub database: u8,
        /// The command that it will send when its turn has come. The seed stands for the client.
        pub run: Run,
        /// When it began to wait, by its node's wall clock.
        pub since_ms: u64 as Fixed,
        /// The identity under which it will send the command, if that came with ONCE. It may have an answer already.
        pub session: Option<Session>,
    }

    /// What follows of a long reply.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct Rest {
        /// The slot by which the command was routed.
        pub slot: u16,
        /// The number that the leader gave the reply.
        pub number: u64,
        /// Where in the collection the next part begins.
        pub at: u64,
    }

    /// What a [`Query::ScanIn`] asks for.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct ScanIn {
        /// The database. Those from 1 on have all their keys at slot 0.
        pub database: u8,
        /// What TYPE answers for the wanted keys; `None` for any.
        pub kind: Option<Bytes>,
        /// Where to start, inclusive.
        pub from: ScanPosition,
        /// Exclusive.
        pub end_slot: u16,
        /// How many keys to look at; a run of equal positions is never cut.
        pub limit: u32,
        /// Glob; `None` matches all.
        pub pattern: Option<Bytes>,
        /// As in [`Query::Scan`].
        pub count_only: bool,
    }

    /// A position in SCAN's order: keys of a slot are ordered by a hash, so that a cursor fits 64 bits.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
    pub struct ScanPosition {
        /// The slot, below 16384.
        pub slot: u16,
        /// The key's hash inside the slot.
        pub hash: u32 as Fixed,
    }
}

impl Wait {
    /// The time that the answer has to get back to the client's node.
    pub const GRACE_MS: u32 = 2_000;
}

impl Query {
    /// The feature without which a cluster must not be asked this.
    #[must_use]
    pub fn feature(&self) -> Option<Feature> {
        match self {
            Query::Ordered(_) | Query::RawBackup { .. } => Some(Feature::OrderedKeys),
            Query::Run(_) => Some(Feature::DataTypes),
            Query::TxnTimestamps { .. } => Some(Feature::OrderedKeys),
            Query::RunIn(_) | Query::ScanIn(_) | Query::Rest(_) => Some(Feature::Databases),
            Query::Control(ControlQuery::Users { .. }) => Some(Feature::Users),
            Query::Control(ControlQuery::SafePoint) => Some(Feature::OrderedKeys),
            Query::Listing { .. } => Some(Feature::Corrections),
            Query::ReadIndex => Some(Feature::FollowerReads),
            Query::Backup(_) => Some(Feature::Backups),
            Query::LockSlots(_)
            | Query::Release(_)
            | Query::Decision(_)
            | Query::CrossShard(_)
            | Query::OptimisticRead(_)
            | Query::ValidateRead(_) => Some(Feature::CrossShard),
            Query::Wait(_) | Query::Leave { .. } | Query::Replicas { .. } | Query::KillScript => {
                Some(Feature::Queues)
            }
            _ => None,
        }
    }
}

/// How many of the counted keys have a deadline.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Tally {
    /// The keys with a deadline.
    pub expiring: u64,
    /// The sum of the milliseconds until then.
    pub left_ms: u64,
}

impl Tally {
    /// As it stands in the answer's keys.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        [self.expiring.to_le_bytes(), self.left_ms.to_le_bytes()]
            .concat()
            .into()
    }

    /// Reads what [`Tally::encode`] writes.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (expiring, left_ms) = bytes.split_first_chunk()?;
        Some(Self {
            expiring: u64::from_le_bytes(*expiring),
            left_ms: u64::from_le_bytes(left_ms.try_into().ok()?),
        })
    }
}

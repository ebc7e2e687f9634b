//! Requests to a shard that do not go through its log. Most are linearizable reads, which the client's node sends to
//! the shard's leader. Others use only the leader's memory: waits of blocked clients, locks, and timestamps.

use bytes::Bytes;
use quorate_request::Address;

use crate::codec::{Fixed, wire};
use crate::locks::{BatchId, LockSlots, OptimisticRead, Release, ValidateRead};
use crate::ordered::{LockWait, OrderedRead};
use crate::{ArchiveQuery, BackupQuery, BackupStep, ControlQuery, CrossShard, Run, RunIn, Session};

wire! {
    /// A request that is answered without a log entry.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum Query {
        /// GET. Answers the value or Nil.
        Get {
            /// The key.
            key: Bytes,
        } = 1,
        /// EXISTS of one key. Answers 1 or 0.
        Exists {
            /// The key.
            key: Bytes,
        } = 2,
        /// STRLEN. Answers the length in bytes, or 0 if the key does not exist.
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
        /// SCAN: a page of the shard's keys from `from` on, in slots below `end_slot`.
        Scan {
            /// Where to start, inclusive.
            from: ScanPosition,
            /// The slot at which to stop, exclusive.
            end_slot: u16,
            /// How many keys to examine. Keys with the same position always stay in one page.
            limit: u32,
            /// Glob; `None` matches all.
            pattern: Option<Bytes>,
            /// Only count them. If any has a deadline, the answer's only key is a [`Tally`].
            count_only: bool,
        } = 6,
        /// A read of the controller's state, for shard 0 only.
        Control(ControlQuery) = 32,
        /// Asks the timestamp oracle (shard 0) for consecutive new timestamps, above those of all queries answered
        /// before this one began. Answers the first ([`Answer::Int`](crate::Answer::Int)).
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
        /// The requests by which a node serves [`Query::TxnTimestamps`] in one round trip, for shard 0 only.
        Oracle(crate::OracleQuery) = 242,
        /// Tells the deadlock detector (shard 0) that a transaction waits for locks. Answers `Waiting` or `Deadlock`
        /// ([`OrderedAnswer`](crate::ordered::OrderedAnswer)).
        LockWait(Box<LockWait>) = 57,
        /// A read of ordered keys.
        Ordered(Box<OrderedRead>) = 48,
        /// A read of another model of an ordered key space.
        Opaque(Box<crate::OpaqueCall>) = 50,
        /// A step of a backup of an ordered shard. Its model encodes the pages: those of raw keys are
        /// [`OrderedPiece`](crate::ordered::OrderedPiece)s.
        RawBackup {
            /// The first key that is read. The query is routed by it.
            start: Address,
            /// What is asked.
            step: BackupStep,
        } = 49,
        /// As [`Query::Opaque`], but reads a view that [`Query::RawBackup`] has opened, in place of the current state.
        /// Answers Nil if the leader does not have that view.
        InView {
            /// The view.
            view: i64,
            /// The read.
            call: Box<crate::OpaqueCall>,
        } = 51,
        /// Runs read-only Redis commands on keys of database 0. Answers with their replies.
        Run(Run) = 8,
        /// Like [`Query::Run`], for one of the databases 1 to 15.
        RunIn(RunIn) = 9,
        /// Like [`Query::Scan`], for a given database and optionally a given type.
        ScanIn(Box<ScanIn>) = 10,
        /// The next part of a long reply. Answers with it ([`Answer::Part`](crate::Answer::Part)), or with nil if the store lacks
        /// its snapshot.
        Rest(Rest) = 11,
        /// A step of a backup.
        Backup(BackupQuery) = 12,
        /// A step of an archiver, for a shard that is addressed by its id.
        Archive(ArchiveQuery) = 18,
        /// Sent for a blocked client, as in BLPOP: waits until its command may succeed. Answers Ok then; the node must
        /// still send the command as a write. Answers Nil after a [`Query::Leave`], or [`Wait::GRACE_MS`] before the
        /// request's deadline.
        Wait(Box<Wait>) = 13,
        /// Cancels a [`Query::Wait`]. If the client was already woken, the next one is woken in its place. Answers Ok.
        Leave {
            /// The slot by which the wait was routed.
            slot: u16,
            /// The random seed of the blocked command, which also serves to identify the waiting client.
            seed: u64 as Fixed,
        } = 14,
        /// WAIT: waits until `wanted` other replicas have everything that is committed now, or as long as a
        /// [`Query::Wait`] would. Answers how many have it.
        Replicas {
            /// The number of replicas to wait for.
            wanted: u32,
        } = 15,
        /// Aborts the script that is blocking the shard. Answers 1 if there is one, else 0.
        KillScript = 16,
        /// A page of KEYS or DBSIZE. All pages are read from one engine snapshot, which the first page takes, or in
        /// database 0 a [`LockSlots`]. Answers Nil if the leader does not have that snapshot.
        Listing {
            /// Identifies the listing, and so its snapshot.
            number: u64 as Fixed,
            /// The page.
            page: Box<ScanIn>,
        } = 17,
        /// One round of a command that reads search indexes. Answers with the command's reply, with a message for the
        /// next round, or with Nil if the leader does not have the snapshot.
        Search(Box<SearchQuery>) = 19,
        /// The coordinator locks slots for a cross-shard batch. Answers with a [`LockedSlots`](crate::LockedSlots), or
        /// Nil if the batch's lock was broken.
        LockSlots(Box<LockSlots>) = 64,
        /// The coordinator releases a lock. Answers Ok, or Nil if it was broken.
        Release(Box<Release>) = 65,
        /// A shard with a prepared batch asks the coordinator for its outcome. Answers 1 if it is committed, 0 if it
        /// never will be, and Nil if it is undecided.
        Decision(BatchId) = 66,
        /// Reads keys from one state of the shard. Answers with an [`OptimisticAnswer`](crate::OptimisticAnswer).
        OptimisticRead(Box<OptimisticRead>) = 67,
        /// Validates an optimistic read. Answers Ok if the slots are unchanged, and Nil if they may have changed.
        ValidateRead(Box<ValidateRead>) = 68,
        /// A read-only transaction, on its way to the coordinator.
        CrossShard(Box<CrossShard>) = 72,
        /// Reads nothing, but confirms that the shard has a leader that serves reads. Answers Ok.
        Barrier = 7,
        /// A follower asks the leader how far it must apply before it serves its waiting reads. Answers with a
        /// [`ReadIndex`](crate::ReadIndex).
        ReadIndex = 60,
        /// Asks the shard that has this address whether it also has the one before. Answers the shard's id if so, and
        /// [`NotHeardYet`](crate::CommandError::NotHeardYet) if the shard begins there.
        ConfirmMerge(Address) = 62,
    }

    /// A blocked client, as its shard's leader sees it.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Wait {
        /// The database.
        pub database: u8,
        /// The command that the client will send once it is woken. Its seed identifies the client.
        pub run: Run,
        /// When it began to wait, by its node's wall clock.
        pub since_ms: u64 as Fixed,
        /// The identity under which it will send the command, if that came with the exactly-once prefix `ONCE`. It may
        /// have an answer already.
        pub session: Option<Session>,
    }

    /// A cursor for the remainder of a long reply.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct Rest {
        /// The slot by which the command was routed.
        pub slot: u16,
        /// The number that the leader gave the reply.
        pub number: u64,
        /// Where in the collection the next part begins.
        pub at: u64,
    }

    /// What a [`Query::Search`] asks for.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct SearchQuery {
        /// A slot of the shard.
        pub slot: u16,
        /// The snapshot that a [`LockSlots`] has taken. Without one, the shard is read as it is.
        pub listing: Option<u64>,
        /// Only the model of search can decode it.
        pub message: Bytes,
    }

    /// What a [`Query::ScanIn`] asks for.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct ScanIn {
        /// The database. The databases 1 to 15 have all their keys in slot 0.
        pub database: u8,
        /// Only keys of this type, as TYPE names it; `None` for any.
        pub kind: Option<Bytes>,
        /// Where to start, inclusive.
        pub from: ScanPosition,
        /// The slot at which to stop, exclusive.
        pub end_slot: u16,
        /// How many keys to examine. Keys with the same position always stay in one page.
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
    /// The time allowed for the answer to get back to the client's node.
    pub const GRACE_MS: u32 = 2_000;
}

/// Expiry statistics of the keys that a scan has counted.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Tally {
    /// The keys with a deadline.
    pub expiring: u64,
    /// The sum of their remaining TTLs, in milliseconds.
    pub left_ms: u64,
}

impl Tally {
    /// Encodes the statistics, to be sent as the only key of an answer.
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

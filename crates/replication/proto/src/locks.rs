//! Messages between a coordinator of cross-shard transactions and the participating shards (rules C). They implement
//! two-phase locking and two-phase commit, for a *batch* of transactions at a time:
//!
//! 1. [`LockSlots`]: the coordinator locks keys at each shard's leader and fetches their rows, then runs the commands
//!    itself. Locks exist only in the leader's memory.
//! 2. [`Prepare`] goes to each shard that the batch writes, which logs the changes. [`Release`] goes to each shard that
//!    it has only read.
//! 3. The coordinator commits the batch with a [`Decide`](crate::Decide) entry in its own log.
//! 4. [`Finish`] makes each prepared shard apply or discard its changes, and unlock.
//!
//! `MGET` and `EXISTS` avoid locks by optimistic concurrency: the client's node sends an [`OptimisticRead`] to each
//! shard, and then a [`ValidateRead`].
//!
//! Rows are named by their engine keys without the shard's prefix, as in [`Ran`](crate::Ran).
//!
//! Codes such as C3 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_raft::{Index, Term};
use quorate_request::{Address, Span};
use quorate_storage::ShardId;

use crate::codec::{Added, DecodeError, Fixed, Reader, Wire, only, wire};
use crate::{Answer, Outcome, Publication, SessionWrite};

wire! {
    /// Identifies a batch of transactions. The ids of one lane increase.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
    pub struct BatchId {
        /// The shard whose leader coordinates it, and whose log decides it.
        pub coordinator: ShardId,
        /// A coordinator runs one batch at a time in each of its lanes, so a shard needs one prepared row for each.
        /// Lanes count from 1. Only old logs have lane 0.
        pub lane: u8 as Added,
        /// The term of that leader.
        pub term: Term,
        /// A sequence number within the term.
        pub number: u64,
    }

    /// A fencing token that proves that a batch's lock on a shard is still unbroken. A leader never locks for a batch
    /// again once it has released it, so the term is enough to tell two locks of one batch apart (C3).
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct LockToken {
        /// The shard.
        pub shard: ShardId,
        /// The term of the leader that granted the lock.
        pub term: Term,
    }

    /// What a batch can lock in a shard. Each lock conflicts with itself and with all that it contains.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
    pub enum Lock {
        /// Everything in the shard.
        Shard = 0,
        /// All keys of a slot.
        Slot(u16) = 1,
        /// A key of database 0, with its elements.
        Key {
            /// The key's slot.
            slot: u16,
            /// The hash by which its row is sorted within the slot. Keys with the same hash share a lock.
            hash: u32,
        } = 2,
        /// The answer to a write of an exactly-once session, by a hash of the session and the sequence number.
        Session(u64) = 3,
    }

    /// Sent by the coordinator to a shard's leader: takes the locks for what it reads, and reads under them. A batch may
    /// send several, as it discovers further rows that it needs. Whatever belongs to another shard is left out of the
    /// answer. If other batches stand in the way of all of it, the answer is [`LockSlots::BUSY`].
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct LockSlots {
        /// The address by which the request is routed.
        pub at: Address,
        /// The batch.
        pub batch: BatchId,
        /// The batch's token for this shard, if it has one already.
        pub lock_token: Option<LockToken>,
        /// The lock times out this long after the answer, unless it is prepared or requested again.
        pub silence_us_max: u64,
        /// Whether to lock all slots of the shard.
        pub is_whole: bool,
        /// Slots to lock entirely. A batch of lane 0 lists the slots of everything requested below.
        pub slots: Vec<u16>,
        /// Rows to read.
        pub rows: Vec<Bytes>,
        /// Ranges to read.
        pub ranges: Vec<RowRange>,
        /// Writes to look up in the session table (which deduplicates retried writes), each with the slot that its
        /// answer belongs to.
        pub sessions: Vec<(u16, SessionWrite)>,
        /// Watched keys to validate.
        pub watched: Vec<WatchedKey>,
        /// Whether to open a view (engine snapshot) for a backup, from `at` on. This locks all slots.
        pub opens_view: bool,
        /// Whether to wait for the locks of undecided batches, instead of doing without them (C17). A batch of lane 0
        /// always waits.
        pub waits: bool as Added,
        /// Opens a view under this number, for [`Query::Listing`](crate::Query::Listing). This locks all slots.
        pub listing: Option<u64>,
    }

    /// A key that a transaction watches.
    #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
    pub struct WatchedKey {
        /// Its database.
        pub database: u8,
        /// The key.
        pub key: Bytes,
        /// The mark that WATCH returned, which identifies the state that it saw.
        pub mark: u128,
    }

    /// Rows of one kind, in `[start, end)`.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct RowRange {
        /// Inclusive.
        pub start: Bytes,
        /// Exclusive.
        pub end: Bytes,
        /// Whether to begin at the end.
        pub is_descending: bool,
        /// The most rows to read.
        pub limit: u32,
        /// Whether string values are returned as empty, for commands that only list keys.
        pub omits_strings: bool,
    }

    /// The answer to a [`LockSlots`]. Once it reaches [its limit](crate::limits::SizeLimits::row_step), further sessions, rows and ranges are
    /// left out.
    #[derive(Clone, PartialEq, Debug)]
    pub struct LockedSlots {
        /// The token for all further requests of the batch to this shard.
        pub lock_token: LockToken,
        /// The shard's span, which does not change while the token is valid.
        pub span: Span,
        /// The shard's time.
        pub shard_ms: u64,
        /// No collection in a locked slot has ever had a higher generation (the number under which its elements are
        /// stored).
        pub generation: u64,
        /// The rows; `None` for one that does not exist.
        pub rows: Vec<(Bytes, Option<Bytes>)>,
        /// The ranges.
        pub ranges: Vec<FetchedRange>,
        /// The writes, each with its outcome; `None` if it may run.
        pub sessions: Vec<(SessionWrite, Option<Outcome>)>,
        /// The watched keys, each with the result of its validation: see [`Run::watched`](crate::Run::watched).
        pub watched: Vec<(WatchedKey, u128)>,
        /// What [`BackupStep::Open`](crate::BackupStep::Open) answers, if a view was asked for.
        pub view: Option<Answer>,
    }

    /// The answer to a [`LockSlots`] that has granted locks.
    #[derive(Clone, PartialEq, Debug)]
    pub struct TimedLockedSlots {
        /// The clients that are blocked on the locked keys.
        pub blocked: BlockedClients as Added,
        /// The locks, with their rows.
        pub held: LockedSlots,
        /// The leader's wall clock when the slots were locked and all their earlier writes applied.
        pub wall_ms: u64 as Fixed,
        /// The locks that the batch does not get, because other batches have them or other requests wait for them.
        /// What they protect is left out of the answer.
        pub refused: Vec<Lock> as Added,
    }

    /// The clients that are blocked on the keys of a [`LockSlots`] (W5).
    #[derive(Clone, PartialEq, Eq, Debug, Default)]
    pub struct BlockedClients {
        /// Their keys.
        pub keys: Vec<AwaitedKey>,
        /// The seeds of the commands of those that have been woken.
        pub woken: Vec<u64>,
    }

    /// A key on which clients are blocked.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct AwaitedKey {
        /// Its name, in any database.
        pub key: Bytes,
        /// For how long the first of them has been blocked.
        pub blocked_us: u64,
        /// Whether a write may have woken clients that are not served yet.
        pub is_ready: bool,
    }

    /// The part of a [`RowRange`] that was read.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct FetchedRange {
        /// Inclusive.
        pub start: Bytes,
        /// Exclusive.
        pub end: Bytes,
        /// Copied from the request.
        pub omits_strings: bool,
        /// All rows in `[start, end)`, in ascending order.
        pub rows: Vec<(Bytes, Bytes)>,
    }

    /// Sent by the coordinator to unlock a shard that a batch has only read. Its success proves that the lock was never
    /// broken.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Release {
        /// The address by which the request is routed.
        pub at: Address,
        /// The batch.
        pub batch: BatchId,
        /// The batch's token for this shard.
        pub lock_token: LockToken,
        /// Whether the batch writes other shards. If so, a quorum must confirm the leader even if it has a lease (C11).
        pub batch_writes: bool,
    }

    /// The first phase of two-phase commit, sent by the coordinator and logged by the shard: the batch's changes to
    /// this shard. They are stored but not applied, and keep their keys locked across leader changes, until a
    /// [`Finish`].
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Prepare {
        /// The address by which the request is routed.
        pub at: Address,
        /// The batch.
        pub batch: BatchId,
        /// The batch's token for this shard.
        pub lock_token: LockToken,
        /// Whether database 0 is emptied before the rows are written.
        pub flushes: bool,
        /// Rows, in the order in which they are written. `None` removes one.
        pub changes: Vec<(Bytes, Option<Bytes>)>,
        /// What the batch publishes through this shard.
        pub publications: Vec<Publication>,
        /// The answers to record in the shard's session table.
        pub answers: Vec<PreparedAnswer>,
        /// The highest generation that the batch has given out, or 0.
        pub generation: u64,
        /// Whether the batch frees space, so that a full store accepts it (H1).
        pub frees_space: bool,
    }

    /// Elements of a large value that a batch stores ahead of its [`Prepare`], under its lock on their slot. No key refers to them
    /// yet, and a garbage marker has them removed unless the batch commits (C23).
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Stage {
        /// The address by which the request is routed. Its slot is that of the elements.
        pub at: Address,
        /// The batch.
        pub batch: BatchId,
        /// The batch's token for this shard.
        pub lock_token: LockToken,
        /// The elements and their marker.
        pub changes: Vec<(Bytes, Option<Bytes>)>,
        /// The highest generation that the batch has given out.
        pub generation: u64,
    }

    /// The answer to a session's write in a batch.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct PreparedAnswer {
        /// The slot that it belongs to.
        pub slot: u16,
        /// The write.
        pub write: SessionWrite,
        /// Its answer.
        pub answer: Answer,
    }

    /// The second phase of two-phase commit, logged by the shard: ends a batch there.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Finish {
        /// The address by which the request is routed.
        pub at: Address,
        /// The batch.
        pub batch: BatchId,
        /// Whether the prepared changes are applied. Otherwise they are discarded, and any lock of the batch is
        /// released.
        pub commits: bool,
    }

    /// The first step of a lock-free cross-shard read (`MGET`, `EXISTS`): the client's node reads the keys of one
    /// shard, and learns the version that it read (C12).
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct OptimisticRead {
        /// Keys of database 0. The request is routed by the first one.
        pub keys: Vec<Bytes>,
        /// True to read each key like GET, false like EXISTS.
        pub wants_values: bool,
    }

    /// The answer to an [`OptimisticRead`].
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct OptimisticAnswer {
        /// The version that was read, for [`ValidateRead`].
        pub mark: ReadVersion,
        /// For each key its answer; `None` if it belongs to another shard, or does not fit into
        /// [its limit](crate::limits::SizeLimits::row_step).
        pub answers: Vec<Option<Answer>>,
    }

    /// The state of a shard that an [`OptimisticRead`] has seen.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct ReadVersion {
        /// The shard.
        pub shard: ShardId,
        /// The term of its leader.
        pub term: Term,
        /// The last entry that was applied.
        pub index: Index,
    }

    /// The second step of a lock-free cross-shard read, sent after all shards have answered the first: asks whether the
    /// slots are unchanged since the [`OptimisticRead`].
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct ValidateRead {
        /// The slots that were read. The request is routed by the first one.
        pub slots: Vec<u16>,
        /// The version from the [`OptimisticAnswer`].
        pub mark: ReadVersion,
    }
}

impl std::fmt::Display for BatchId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "batch {}.{} of shard {}",
            self.term, self.number, self.coordinator
        )
    }
}

impl LockSlots {
    /// The usual [`LockSlots::silence_us_max`].
    pub const SILENCE_US_MAX: u64 = 500_000;

    /// The answer to a request that has got none of the locks that it asks for. The batch keeps its earlier ones.
    pub const BUSY: Answer = Answer::Int(0);

    /// A request that locks and reads nothing. With a token, it keeps the lock from timing out.
    #[must_use]
    pub fn new(at: Address, batch: BatchId, lock_token: Option<LockToken>) -> Self {
        Self {
            at,
            batch,
            lock_token,
            silence_us_max: Self::SILENCE_US_MAX,
            is_whole: false,
            slots: Vec::new(),
            rows: Vec::new(),
            ranges: Vec::new(),
            sessions: Vec::new(),
            watched: Vec::new(),
            opens_view: false,
            waits: false,
            listing: None,
        }
    }
}

/// Implements transport inside an [`Answer::Bulk`]. These types contain answers, so as variants of [`Answer`] they
/// could be nested without bound.
macro_rules! in_bulk {
    ($($type:ident),+) => {$(
        impl $type {
            /// Encodes the value.
            #[must_use]
            pub fn encode(&self) -> Vec<u8> {
                let mut out = Vec::new();
                self.put(&mut out);
                out
            }

            /// Decodes the value.
            ///
            /// # Errors
            ///
            /// Anything but exactly one value.
            pub fn decode(source: &Bytes) -> Result<Self, DecodeError> {
                only(Reader::new(source), stringify!($type))
            }

            /// Wraps the value in an answer.
            #[must_use]
            pub fn to_answer(&self) -> Answer {
                Answer::Bulk(self.encode().into())
            }

            /// Extracts the value from an answer; `None` for a refusal.
            #[must_use]
            pub fn of(answer: &Answer) -> Option<Self> {
                let Answer::Bulk(bytes) = answer else { return None };
                Self::decode(bytes).ok()
            }
        }
    )+};
}

in_bulk!(LockedSlots, TimedLockedSlots, OptimisticAnswer);

/// The newest version of the prepared row that this build reads, and the one it writes.
const ROW_VERSION: u8 = 1;

impl Prepare {
    /// Encodes the row under which a shard stores this, version first.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![ROW_VERSION];
        self.put(&mut out);
        out
    }

    /// Decodes the stored row.
    ///
    /// # Errors
    ///
    /// Anything but exactly one row, of a version this build knows.
    pub fn decode(source: &Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(source);
        reader.version("row version", ROW_VERSION)?;
        only(reader, "prepared row")
    }
}

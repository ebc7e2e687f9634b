//! What the coordinator of transactions over shards says to a shard, and what the shard answers (rules C).
//!
//! Rows are named by their keys without the space, as in [`Ran`](crate::Ran).

use bytes::Bytes;
use quorate_raft::{Index, Term};
use quorate_request::{Address, Span};
use quorate_storage::ShardId;

use crate::codec::{DecodeError, Fixed, Reader, Wire, only, wire};
use crate::{Answer, Outcome, Publication, SessionWrite};

wire! {
    /// The name of a batch of transactions. Each batch of a coordinator has a greater one than those before it.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
    pub struct BatchId {
        /// The shard whose leader coordinates it, and whose log decides it.
        pub coordinator: ShardId,
        /// The term of that leader.
        pub term: Term,
        /// Counts the batches of the term.
        pub number: u64,
    }

    /// Stands for a hold as long as it is unbroken. A leader never holds for a batch again once it has let go, so the
    /// term is enough to tell two holds of a batch apart.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct LockToken {
        /// The shard.
        pub shard: ShardId,
        /// The term of the leader that holds.
        pub term: Term,
    }

    /// Holds slots for a batch, and reads under the hold. What belongs to another shard is left out of the answer.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct LockSlots {
        /// The request is routed by it.
        pub at: Address,
        /// The batch.
        pub batch: BatchId,
        /// The ticket, if the batch has one of this shard.
        pub lock_token: Option<LockToken>,
        /// The hold ends so long after the answer, unless it is prepared or asked for again.
        pub silence_us_max: u64,
        /// Whether all slots of the shard are to be held.
        pub is_whole: bool,
        /// Slots to hold, besides those that the batch has already and those of all that is asked for below.
        pub slots: Vec<u16>,
        /// Rows to read.
        pub rows: Vec<Bytes>,
        /// Ranges to read.
        pub ranges: Vec<RowRange>,
        /// Writes to look up in the session table, each with the slot that its answer belongs to.
        pub sessions: Vec<(u16, SessionWrite)>,
        /// Watches to judge.
        pub watched: Vec<WatchedKey>,
        /// Whether to open a view for a backup, from `at` on. That holds all slots.
        pub opens_view: bool,
        /// The number under which a view is kept for [`Query::Listing`](crate::Query::Listing). That holds all slots.
        pub listing: Option<u64>,
    }

    /// A key that a transaction watches.
    #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
    pub struct WatchedKey {
        /// Its database.
        pub database: u8,
        /// The key.
        pub key: Bytes,
        /// What WATCH got.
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
        /// Whether keys that hold a string come with an empty one, for commands that only list keys.
        pub omits_strings: bool,
    }

    /// The answer to a [`LockSlots`]. Once it has [`LockedSlots::BYTES_MAX`], further sessions, rows and ranges are left out.
    #[derive(Clone, PartialEq, Debug)]
    pub struct LockedSlots {
        /// For all further requests of the batch to this shard.
        pub lock_token: LockToken,
        /// The shard's span. It does not change under the ticket.
        pub span: Span,
        /// The shard's time.
        pub shard_ms: u64,
        /// No collection of a held slot has ever had a higher generation.
        pub generation: u64,
        /// The rows; `None` for one that does not exist.
        pub rows: Vec<(Bytes, Option<Bytes>)>,
        /// The ranges.
        pub ranges: Vec<FetchedRange>,
        /// The writes, each with its outcome; `None` if it may run.
        pub sessions: Vec<(SessionWrite, Option<Outcome>)>,
        /// The watches, each with its verdict: see [`Run::watched`](crate::Run::watched).
        pub watched: Vec<(WatchedKey, u128)>,
        /// What [`BackupStep::Open`](crate::BackupStep::Open) answers, if a view was asked for.
        pub view: Option<Answer>,
    }

    /// The answer to a [`LockSlots`] from [`Feature::ShardClocks`](crate::Feature::ShardClocks) on.
    #[derive(Clone, PartialEq, Debug)]
    pub struct TimedLockedSlots {
        /// The answer of earlier versions. Since neither type reads bytes with more or less behind it, they cannot be confused.
        pub held: LockedSlots,
        /// The leader's wall clock when the slots were held, and all their earlier writes applied.
        pub wall_ms: u64 as Fixed,
    }

    /// The part of a [`RowRange`] that was read.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct FetchedRange {
        /// Inclusive.
        pub start: Bytes,
        /// Exclusive.
        pub end: Bytes,
        /// As it was asked for.
        pub omits_strings: bool,
        /// All rows in `[start, end)`, in ascending order.
        pub rows: Vec<(Bytes, Bytes)>,
    }

    /// Ends the hold on a shard that a batch has only read.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Release {
        /// The request is routed by it.
        pub at: Address,
        /// The batch.
        pub batch: BatchId,
        /// Its ticket.
        pub lock_token: LockToken,
        /// Whether the batch writes other shards. Then a quorum confirms the leader, even if it has a lease.
        pub batch_writes: bool,
    }

    /// What a batch writes in one shard. It is kept aside, and locks its slots, until a [`Finish`].
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Prepare {
        /// The request is routed by it.
        pub at: Address,
        /// The batch.
        pub batch: BatchId,
        /// Its ticket.
        pub lock_token: LockToken,
        /// Whether database 0 is emptied before the rows are written.
        pub flushes: bool,
        /// Rows, in the order in which they are written. `None` removes one.
        pub changes: Vec<(Bytes, Option<Bytes>)>,
        /// What the batch publishes through this shard.
        pub publications: Vec<Publication>,
        /// What the session table is to keep.
        pub answers: Vec<PreparedAnswer>,
        /// The highest generation that the batch has given out, or 0.
        pub generation: u64,
        /// Whether a full store takes it (H1).
        pub frees_space: bool,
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

    /// Ends a batch in one shard.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Finish {
        /// The request is routed by it.
        pub at: Address,
        /// The batch.
        pub batch: BatchId,
        /// Whether what is prepared is written. Otherwise it is discarded, and a hold of the batch ends too.
        pub commits: bool,
    }

    /// The first look of a read that divides by key, at the keys of one shard.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct OptimisticRead {
        /// Keys of database 0. The request is routed by the first one.
        pub keys: Vec<Bytes>,
        /// Whether each is read as by GET. Otherwise as by EXISTS.
        pub wants_values: bool,
    }

    /// The answer to a [`OptimisticRead`].
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct OptimisticAnswer {
        /// For the second look.
        pub mark: ReadVersion,
        /// For each key its answer; `None` if it belongs to another shard, or does not fit into
        /// [`LockedSlots::BYTES_MAX`].
        pub answers: Vec<Option<Answer>>,
    }

    /// The state that a [`OptimisticRead`] has read.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct ReadVersion {
        /// The shard.
        pub shard: ShardId,
        /// The term of its leader.
        pub term: Term,
        /// The last entry that was applied.
        pub index: Index,
    }

    /// Asks whether slots are as a [`OptimisticRead`] has found them.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct ValidateRead {
        /// The request is routed by the first one.
        pub slots: Vec<u16>,
        /// What the first look answered.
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

    /// One that asks for nothing. With a ticket, it keeps the hold from timing out.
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
            listing: None,
        }
    }
}

impl LockedSlots {
    /// The bytes of rows in an answer, unless it has only one.
    pub const BYTES_MAX: usize = 4 << 20;
}

/// These contain answers. As variants of [`Answer`] they could be nested without bound, so they travel as its bytes.
macro_rules! in_bulk {
    ($($type:ident),+) => {$(
        impl $type {
            /// Its bytes.
            #[must_use]
            pub fn encode(&self) -> Vec<u8> {
                let mut out = Vec::new();
                self.put(&mut out);
                out
            }

            /// Reads them.
            ///
            /// # Errors
            ///
            /// Anything but exactly one value.
            pub fn decode(source: &Bytes) -> Result<Self, DecodeError> {
                only(Reader::new(source), stringify!($type))
            }

            /// The answer that carries it.
            #[must_use]
            pub fn to_answer(&self) -> Answer {
                Answer::Bulk(self.encode().into())
            }

            /// What an answer carries; `None` for a refusal.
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
    /// The bytes of its row, version first.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![ROW_VERSION];
        self.put(&mut out);
        out
    }

    /// Reads its row.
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

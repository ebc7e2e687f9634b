//! Requests to the coordinators of cross-shard transactions, and the entries of their logs (rules C).
//!
//! A coordinator is the leader of a special shard. It groups waiting transactions into a *batch*, and runs the batch
//! with two-phase locking and two-phase commit. Its own Raft log records the commit decisions. `locks.rs` has the
//! messages between it and the participating shards.
//!
//! Codes such as S5 name rules in `docs/internals/rules.md`.

use bytes::Bytes;

use crate::codec::{Added, Fixed, wire};
use crate::{BatchId, COORDINATOR_SLOT, ForwardBody, Op, Query, Run};

wire! {
    /// A transaction, sent by the client's node to a coordinator.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct CrossShard {
        /// Identifies the client's connection. Requests of one connection take effect in the order of their arrival.
        pub stream: u64,
        /// The number of the coordinator that the client's node has chosen.
        pub coordinator: u8 as Added,
        /// What is to be done.
        pub work: Work,
    }

    /// The work of a cross-shard transaction. It takes effect atomically in all shards.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum Work {
        /// Runs commands on keys of any slots. Answers like [`Op::Run`], and counts as the same write for a session
        /// (the identity for exactly-once writes).
        Run {
            /// The database that is selected at the start.
            database: u8,
            /// The database of the watched keys.
            watched_in: u8,
            /// The commands.
            run: Run,
        } = 1,
        /// `MSET` or `DEL`: sets keys of database 0, or deletes the keys that have no value. Each key has its own
        /// position in the session, as when they are written one by one (S5). Answers Ok, or the number of deleted
        /// keys.
        Each(Vec<(Bytes, Option<Bytes>)>) = 2,
        /// Like [`Op::Settle`], for a write that was sent to the coordinator.
        Settle {
            /// The slot whose shard stores the write's answer.
            slot: u16,
            /// The write's fingerprint.
            fingerprint: u64 as Fixed,
        } = 3,
        /// Takes a consistent snapshot across shards: the leader of each opens a view while all are locked. Answers
        /// with an array of their replies.
        Moment {
            /// 0 for a backup. Otherwise the views are for the [`Query::Listing`] with this number.
            view: u64,
            /// The databases that have a dedicated shard.
            databases: Vec<u8>,
        } = 4,
    }

    /// An entry of the coordinator's log: the decision record of two-phase commit. Aborts are not logged; a batch
    /// without a decision is presumed aborted (C8).
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Decide {
        /// The batch that this entry commits, with one slot of each shard that has prepared it.
        pub commits: Option<(BatchId, Vec<u16>)>,
        /// Earlier batches that all their shards have finished. Their decisions are dropped (C9).
        pub forgets: Vec<BatchId>,
    }
}

/// Where a request runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Destination {
    /// At the shard that has this slot.
    Shard(u16),
    /// At the coordinator with this number.
    Coordinator(u8),
}

/// What a node knows when it chooses the [`Destination`] of a request on several slots.
pub struct Attempt<'a> {
    /// Whether one known shard has all these slots.
    pub is_one_shard: &'a dyn Fn(&mut dyn Iterator<Item = u16>) -> bool,
    /// Whether the request would keep its order at a shard.
    pub may_try_shard: bool,
    /// The numbers of the coordinators that can be reached.
    pub coordinators: &'a [u8],
    /// The only coordinator that the request may use, if the choice is not free.
    pub required_coordinator: Option<u8>,
}

impl Destination {
    /// Stands for the destination of a request on several slots, until the store chooses it. The first coordinator can run any
    /// request.
    pub const ACROSS_SLOTS: Self = Self::Coordinator(0);

    /// The slot under which the client's node orders the request. All coordinators share one.
    #[inline]
    #[must_use]
    pub fn slot(self) -> u16 {
        match self {
            Self::Shard(slot) => slot,
            Self::Coordinator(_) => COORDINATOR_SLOT,
        }
    }

    /// Whether it is one of the coordinators.
    #[inline]
    #[must_use]
    pub fn is_coordinator(self) -> bool {
        matches!(self, Self::Coordinator(_))
    }
}

impl CrossShard {
    /// A request for the first coordinator. The client's node may choose another one when it sends the request.
    #[must_use]
    pub fn new(stream: u64, work: Work) -> Self {
        Self {
            stream,
            coordinator: 0,
            work,
        }
    }

    /// A transaction that starts in the same database as its watched keys.
    #[must_use]
    pub fn of(stream: u64, database: u8, run: Run) -> Self {
        let work = Work::Run {
            database,
            watched_in: database,
            run,
        };
        Self::new(stream, work)
    }

    /// Wraps this as a request: a write, which runs under a session, or else a read.
    #[must_use]
    pub fn into_body(self, writes: bool) -> ForwardBody {
        if writes {
            ForwardBody::Write(Op::CrossShard(Box::new(self)))
        } else {
            ForwardBody::Read(Query::CrossShard(Box::new(self)))
        }
    }
}

impl Work {
    /// The keys that it declares.
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let (keys, pairs): (&[_], &[_]) = match self {
            Work::Run { run, .. } => (&run.keys, &[]),
            Work::Each(pairs) => (&[], pairs),
            Work::Settle { .. } | Work::Moment { .. } => (&[], &[]),
        };
        keys.iter().chain(pairs.iter().map(|(key, _)| key))
    }
}

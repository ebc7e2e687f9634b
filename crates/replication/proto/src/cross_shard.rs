//! What the coordinator of transactions over shards is asked, and what its log carries (rules C).

use bytes::Bytes;

use crate::codec::{Fixed, wire};
use crate::{BatchId, ForwardBody, Op, Query, Run};

wire! {
    /// A request for the coordinator.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct CrossShard {
        /// The client's connection. Requests of one connection take effect in the order in which they arrive.
        pub stream: u64,
        /// What is to be done.
        pub work: Work,
    }

    /// What takes effect at one moment in all shards.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum Work {
        /// Commands on keys of any slots. Answers as [`Op::Run`], and is the same write for a session.
        Run {
            /// The database that is selected at the start.
            database: u8,
            /// The database of the watched keys.
            watched_in: u8,
            /// The commands.
            run: Run,
        } = 1,
        /// Sets keys of database 0, or deletes those without a value. Each has its own position in the session, as when
        /// they are written one by one (S5). Answers Ok, or how many were deleted.
        Each(Vec<(Bytes, Option<Bytes>)>) = 2,
        /// As [`Op::Settle`].
        Settle {
            /// The slot that has the write's answer.
            slot: u16,
            /// The write's fingerprint.
            fingerprint: u64 as Fixed,
        } = 3,
        /// Has the leader of each shard open a view for a backup. Answers with an array of their replies.
        Moment {
            /// 0 for a backup. Otherwise the views are for the [`Query::Listing`] with this number.
            view: u64,
            /// The databases that have a shard of their own.
            databases: Vec<u8>,
        } = 4,
    }

    /// An entry of the coordinator's log.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Decide {
        /// The batch that is committed by it, with a slot of each shard that has prepared.
        pub commits: Option<(BatchId, Vec<u16>)>,
        /// Earlier batches that all their shards have finished.
        pub forgets: Vec<BatchId>,
    }
}

impl CrossShard {
    /// Commands that begin in the database that has their watched keys.
    #[must_use]
    pub fn of(stream: u64, database: u8, run: Run) -> Self {
        let work = Work::Run {
            database,
            watched_in: database,
            run,
        };
        Self { stream, work }
    }

    /// The request. One that `writes` runs under a session.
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

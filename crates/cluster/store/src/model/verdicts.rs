//! The results that a data model returns to the store, which say what the store must do next.
//!
//! A *data model* is the code that gives requests and rows their meaning. At a leader it may *keep* a request, for example
//! while its key is locked, and *release* it later. The *reactor* is the event loop's thread, and a *job* runs on another.
//!
//! Codes such as R10 name rules in `docs/internals/rules.md`.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use quorate_proto::{Answer, CommandError, Op, Outcome};
use quorate_raft::Index;

use super::reading::Reading;
use crate::api::OwnRequest;
use crate::pending::jobs::JobKind;
use crate::pending::waiters::{PendingRead, QueuedWrite};

/// Whether a leader takes a write.
pub enum Admission {
    /// Yes.
    Now,
    /// The write must be tried again at the next tick.
    Later,
    /// The write is answered with this error.
    Never(CommandError),
}

/// The result of serving a read from the applied state.
pub enum Served {
    /// The read has ended here: with its answer, as too long for its client, or because it needs another replica.
    Done(Outcome),
    /// The read must be served again once this index is applied. The write, if there is one, is to be proposed now, and
    /// gets that index.
    After(Index, Option<Box<Op>>),
    /// The read must be served again after the requests that the model keeps. The write that it needs, if there is
    /// one, must not pass them either.
    AfterQueue(Option<Box<Op>>),
    /// A long poll gets this answer once an entry after this index is applied, or when its time is over.
    Held(Box<Answer>, Index),
    /// The rows are still to be read, on the reactor if the budget allows it.
    Reading(Box<Reading>),
    /// The rows must be read by a job of this kind.
    Job(Box<Reading>, JobKind),
    /// The driver must run this [task](crate::redis_hooks::Task). The store sets the flag once nobody waits for its result.
    Task(Box<dyn Any + Send>, Arc<AtomicBool>),
    /// The model answers the read itself, possibly much later. It gets it once the earlier reads of its connection are answered.
    Kept,
}

impl Served {
    /// This replica cannot answer. The client's node tries the read again at the leader.
    pub const ELSEWHERE: Self = Self::Done(Outcome::NotLeader { leader: None });

    /// The read has this answer.
    #[inline]
    #[must_use]
    pub fn answer(answer: Answer) -> Self {
        Self::Done(Outcome::Done(answer))
    }
}

/// What a model lets go next.
pub enum Released {
    /// A read, and the writes that it must see.
    Read(PendingRead, Awaits),
    /// A write.
    Write(QueuedWrite),
    /// A write that must be proposed before anything else is released, because the rest depends on whether Raft takes it.
    Urgent(QueuedWrite),
    /// A write that its node must route again after a split.
    Moved(QueuedWrite),
    /// Nothing more until Raft has the writes so far. The worker's model then gets
    /// [`WorkerEvent::Logged`](crate::redis_hooks::WorkerEvent::Logged).
    OnceLogged,
    /// The next write [is incomplete](QueuedWrite::is_incomplete). The store tells the worker's model, and then asks again.
    OnceComplete,
    /// A request of the model's own. Its outcome comes as [`ShardEvent::Answered`](super::ShardEvent::Answered), unless the
    /// term ends first.
    Ask(OwnRequest),
}

impl Released {
    /// A read that sees all writes that have gone on before it, unless its wait was optional (R8).
    #[must_use]
    pub fn read(read: PendingRead) -> Self {
        let awaits = if read.is_wait_optional {
            Awaits::Committed
        } else {
            Awaits::All
        };
        Self::Read(read, awaits)
    }
}

/// The writes that a read waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Awaits {
    /// Only the writes of earlier terms (R10).
    EarlierTerms,
    /// The committed writes, as for any linearizable read.
    Committed,
    /// All writes that have gone on before it, even if they are not committed yet.
    All,
}

/// An entry's data that was encoded on another thread.
#[derive(Debug)]
pub struct Encoded {
    /// The timestamp that it contains.
    pub stamp_ms: u64,
    /// The data.
    pub data: Bytes,
}

/// Writes that a model has run at its leader, ready to be proposed together.
pub struct Proposals {
    /// The writes, each with its effects as its operation.
    pub writes: Vec<QueuedWrite>,
    /// The entry for the last of them, if that is large.
    pub last: Option<Encoded>,
    /// The wall clock for their entries.
    pub wall_ms: u64,
}

//! The results that a data model returns to the store, which say what the store must do next.
//!
//! The *store* runs Raft and the storage engine. A *data model*, such as Redis's or etcd's, is the code that gives
//! requests and rows their meaning. At a leader the model may *keep* a request in a queue of its own, for example
//! while its key is locked, and *release* it to the store later. The *reactor* is the event loop's thread, and a
//! *job* runs on another.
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
    /// Example: a GET whose key is in memory.
    Done(Outcome),
    /// The read must be served again once this index is applied. The write, if there is one, is to be proposed now,
    /// and gets that index. Example: a GET finds its key expired, and waits for the write that deletes the key.
    After(Index, Option<Box<Op>>),
    /// The read must be served again after the requests that the model keeps. If it depends on a write, as in
    /// `After`, that write must not overtake them either. Example: a GET finds its key expired while a script is
    /// running, which may have seen the key alive.
    AfterQueue(Option<Box<Op>>),
    /// A long poll gets this answer once an entry after this index is applied, or when its time is over. Redis has no
    /// such read; etcd's model does.
    Held(Box<Answer>, Index),
    /// The rows are still to be read, on the reactor if the budget allows it. Example: FT.SEARCH.
    Reading(Box<Reading>),
    /// The rows must be read by a job of this kind. Example: a GET that needs the disk.
    Job(Box<Reading>, JobKind),
    /// The program around the store (the server or the simulator) must run this [task](crate::redis_hooks::Task). The
    /// store sets the flag once nobody waits for its result. Example: EVAL_RO, which needs a Lua interpreter.
    Task(Box<dyn Any + Send>, Arc<AtomicBool>),
    /// The model answers the read itself, possibly much later. The store hands the read over once the earlier reads
    /// of its connection are answered. Example: the wait of a client that is blocked in BLPOP.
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

/// The next request that a model releases from its queue, or what the model is waiting for.
pub enum Released {
    /// A read to serve, and the writes that it must see. Example: a GET whose key a cross-shard transaction has
    /// unlocked.
    Read(PendingRead, Awaits),
    /// A write to propose. Example: a SET that was queued while a script ran.
    Write(QueuedWrite),
    /// A write that must be proposed before anything else is released, because the rest depends on whether Raft
    /// accepts it. Example: the commit or abort of a prepared cross-shard transaction.
    Urgent(QueuedWrite),
    /// A write that the client's node must route again. Example: an EVAL whose slot a split has moved while it was
    /// queued.
    Moved(QueuedWrite),
    /// Nothing more until the writes so far are in the Raft log. The worker's model (the part of the model that spans
    /// shards) then gets [`WorkerEvent::Logged`](crate::redis_hooks::WorkerEvent::Logged). Example: an EVAL is next,
    /// and must run on the state after those writes.
    OnceLogged,
    /// The next write [is incomplete](QueuedWrite::is_incomplete). The store tells the worker's model, and then asks
    /// again. Example: a PUBLISH that still lacks the number of its receivers.
    OnceComplete,
    /// A request that the model itself makes. Its outcome comes as
    /// [`ShardEvent::Answered`](super::ShardEvent::Answered), unless the term ends first. Redis makes none; TiKV's
    /// one-phase commit asks for a timestamp this way.
    Ask(OwnRequest),
}

impl Released {
    /// Releases a read so that it sees all writes released before it, committed or not. A read that was queued only
    /// to wait for other connections' writes may give that wait up (R8), and needs only the committed ones.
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
    /// All writes that the leader has accepted before the read was released, even if they are not committed yet.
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

//! What a model wants the store to do.

use bytes::Bytes;
use quorate_proto::{Answer, CommandError, Op, Outcome};
use quorate_raft::Index;
use quorate_storage::engine::EngineError;

use super::reading::Reading;
use crate::pending::jobs::JobKind;
use crate::pending::waiters::{NewWrite, PendingRead, QueuedWrite, Waiter};

/// Whether a leader takes a write.
pub(crate) enum Admission {
    Now,
    /// It is to be tried again at the next tick.
    Later,
    Never(CommandError),
}

/// What becomes of a read that is confirmed.
pub(crate) enum Served {
    Done(Outcome),
    /// Its answer would have so many bytes, for which its client has no room.
    TooLong(u32),
    /// This replica no longer leads.
    Elsewhere,
    /// It is served again once this index is applied. The write, if there is one, is to be proposed now, and gets it.
    After(Index, Option<Box<Op>>),
    /// It must wait behind the writes that are held back: `Model::hold_read`. So must the write that it needs.
    Behind(Option<Box<Op>>),
    /// Its rows are still to be read.
    Reading(Box<Reading>),
    /// The same, and not on the store's thread.
    Job(Box<Reading>, JobKind),
    /// The model answers it in its own time: `Model::adopt_read`.
    Adopted,
}

impl Served {
    #[inline]
    pub(super) fn answer(answer: Answer) -> Self {
        Self::Done(Outcome::Done(answer))
    }
}

/// What a model has held back, when its turn has come.
pub(crate) enum Released {
    Read(PendingRead),
    Write(QueuedWrite),
    /// The core is to get it before the next one is released, which depends on whether the core takes it.
    Urgent(QueuedWrite),
    /// A split has given its address away. It has a session, so it is tried again.
    Moved(QueuedWrite),
    /// It follows a script that needs the coordinator, and goes back like that one.
    Left(QueuedWrite),
    /// The driver is to run a round first: `Model::begin_round`.
    Round,
}

/// A request that a model keeps no longer, and of which nothing was proposed.
pub(crate) enum Returned {
    Answered(Waiter, Answer),
    /// Its command has panicked when it was tried out (O4).
    Panicked(Waiter, EngineError),
    /// These two are for another leader, or another shard.
    Read(PendingRead),
    Write(NewWrite),
    /// It would not be proposed before its deadline.
    LateWrite(NewWrite),
    /// It cannot wait here for a held slot, and may come again.
    Unparked(NewWrite),
}

/// The data of an entry, which a round has made for this time of the shard.
#[derive(Debug)]
pub(crate) struct Encoded {
    pub(crate) stamp_ms: u64,
    pub(crate) data: Bytes,
}

/// The writes that a round has decided.
pub(crate) struct Proposals {
    pub(crate) writes: Vec<QueuedWrite>,
    /// The entry for the last of them, if that is large.
    pub(crate) last: Option<Encoded>,
    /// The write behind them, if its script needs the coordinator.
    pub(crate) left: Option<QueuedWrite>,
    /// The wall clock for their entries.
    pub(crate) wall_ms: u64,
    /// How many of them had a script.
    pub(crate) scripts: u64,
}

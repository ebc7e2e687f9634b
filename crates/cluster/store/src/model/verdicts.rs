//! The results that a data model returns to the store, which say what the store must do next.

use bytes::Bytes;
use quorate_proto::{Answer, CommandError, Op, Outcome};
use quorate_raft::Index;

use super::reading::Reading;
use super::redis::script_reads::ScriptRead;
use crate::pending::jobs::JobKind;
use crate::pending::waiters::{PendingRead, QueuedWrite};

/// Whether a leader takes a write.
pub(crate) enum Admission {
    Now,
    /// The write must be tried again at the next tick.
    Later,
    Never(CommandError),
}

/// The result of serving a read from the applied state.
pub(crate) enum Served {
    /// The read has ended here: with its answer, as too long for its client, or because it needs another replica.
    Done(Outcome),
    /// The read must be served again once this index is applied. The write, if there is one, is to be proposed now, and
    /// gets that index.
    After(Index, Option<Box<Op>>),
    /// The read must be served again after the requests that wait in the sequencer. The write that it needs, if there is
    /// one, must not pass them either.
    AfterQueue(Option<Box<Op>>),
    /// A long poll gets this answer once an entry after this index is applied, or when its time is over.
    Held(Box<Answer>, Index),
    /// The rows are still to be read, on the reactor if the budget allows it.
    Reading(Box<Reading>),
    /// The rows must be read by a job of this kind.
    Job(Box<Reading>, JobKind),
    /// The read has a script, which a script thread must run.
    Script(Box<ScriptRead>),
    /// The read concerns the sequencer's state, so `Sequencer::serve` answers it, possibly much later.
    ForSequencer,
}

impl Served {
    /// This replica cannot answer. The client's node tries the read again at the leader.
    pub(crate) const ELSEWHERE: Self = Self::Done(Outcome::NotLeader { leader: None });

    #[inline]
    pub(crate) fn answer(answer: Answer) -> Self {
        Self::Done(Outcome::Done(answer))
    }
}

/// What the sequencer lets go next.
pub(crate) enum Released {
    Read(PendingRead),
    Write(QueuedWrite),
    /// A write that must be proposed before anything else is released, because the rest depends on whether Raft takes it.
    Urgent(QueuedWrite),
    /// A write that its node must route again after a split, such as a script whose keys are in the new shard.
    Moved(QueuedWrite),
    /// Scripts are next, and the driver (the server or the simulator) is to run them: see `Sequencer::begin_round`.
    Round,
}

/// An entry's data that a round has encoded in advance, with the timestamp that it contains.
#[derive(Debug)]
pub(crate) struct Encoded {
    pub(crate) stamp_ms: u64,
    pub(crate) data: Bytes,
}

/// The writes of a finished round, ready to be proposed.
pub(crate) struct Proposals {
    pub(crate) writes: Vec<QueuedWrite>,
    /// The entry for the last of them, if that is large.
    pub(crate) last: Option<Encoded>,
    /// The wall clock for their entries.
    pub(crate) wall_ms: u64,
    /// How many of them had a script.
    pub(crate) scripts: u64,
}

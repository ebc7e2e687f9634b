//! [`Ready`], the batch of work that a member hands to its driver (the application that does the I/O).

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::{Entry, HardState, Index, Message, ReadContext, ReplicaId, Snapshot, Term};

/// A batch of work for the driver, returned by [`crate::RawNode::ready`].
///
/// Messages are split by when they may be sent: `send_now` at once, and [`AppendWork::responses`] only after the write
/// is durable. See the [guide](crate::guide) for the order of the steps.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Ready {
    /// Set when the role or the known leader changed. Not to be stored.
    pub soft_state: Option<SoftState>,
    /// Reads that may be answered once their index is applied.
    pub read_states: Vec<ReadState>,
    /// Messages that may be sent at once, before anything is durable (thesis §10.2.1).
    pub send_now: Vec<Message>,
    /// State to write to stable storage, with the messages that must wait for that write.
    pub append: Option<AppendWork>,
    /// Committed entries to apply, in order. With synchronous writes, store `append` first. With asynchronous writes,
    /// the entries are already durable on this member.
    pub apply: Option<ApplyWork>,
}

/// One atomic write to stable storage. Writes must be done in the order in which they were handed out.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AppendWork {
    /// The hard state to store, if it changed.
    pub hard_state: Option<HardState>,
    /// Entries to append. If they overlap the log, truncate it at the first new index.
    pub entries: Vec<Entry>,
    /// A snapshot to install before appending `entries`. It replaces the whole log.
    pub snapshot: Option<Box<Snapshot>>,
    /// Whether the work must be synced before `responses` may go out. False only when nothing but the
    /// commit index changed.
    pub must_sync: bool,
    /// Messages to send once the write is durable. Pass those addressed to this member to [`crate::RawNode::step`].
    pub responses: Vec<Message>,
    /// With asynchronous writes: pass this to [`crate::RawNode::append_done`] once the write is durable, after handling
    /// `responses`.
    pub done: Option<AppendDone>,
}

/// A receipt for an [`AppendWork`], which the driver returns once the write is durable. With
/// [`crate::Config::gather_appends`] it also serves as the leader's own acknowledgement of its entries.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AppendDone {
    /// The member's term when the work was handed out. Used to detect stale completions.
    pub term: Term,
    /// The last entry then in the log, and its term; `None` when only a snapshot was installed.
    pub last: Option<(Index, Term)>,
    /// The installed snapshot's index.
    pub snapshot: Option<Index>,
}

/// Work for the state machine.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ApplyWork {
    /// The entries to apply. They continue without a gap from the previous batch.
    pub entries: Vec<Entry>,
}

/// A batch of reads that a quorum confirmed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReadState {
    /// Reads may be answered once this is applied.
    pub index: Index,
    /// The context that was passed to [`crate::RawNode::read_index`].
    pub context: ReadContext,
}

/// Volatile state that is useful to observe, but need not be stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SoftState {
    /// The known leader.
    pub leader: Option<ReplicaId>,
    /// This member's role.
    pub role: Role,
}

/// A member's role.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Role {
    /// Follows a leader, or waits for one.
    #[default]
    Follower,
    /// Asks whether it could win, without raising its term.
    PreCandidate,
    /// Asks for votes.
    Candidate,
    /// Accepts proposals and replicates the log.
    Leader,
}

//! The data that members exchange and store: log entries, messages, snapshots and configurations.
//!
//! Codes such as R1 name rules in `docs/internals/rules.md`.

use alloc::boxed::Box;
use alloc::vec::Vec;
use bytes::Bytes;

use crate::{ConfStateError, Index, ReplicaId, Term};

/// One entry of the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// The term of the leader that created it.
    pub term: Term,
    /// The entry's index in the log.
    pub index: Index,
    /// The command or membership change.
    pub payload: Payload,
}

/// What an entry carries.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Payload {
    /// A command of the application; empty for the entry that a new leader appends.
    Normal(Bytes),
    /// A membership change, which takes effect when applied. Boxed, because it is rare and would double the size of
    /// every entry.
    ConfChange(Box<ConfChange>),
}

impl Payload {
    /// The size in bytes that counts against the limits on messages, in-flight appends and uncommitted entries.
    #[must_use]
    pub fn len(&self) -> usize {
        match self {
            Payload::Normal(data) => data.len(),
            // An estimate: 16 bytes for the replica id and the kind of each single change.
            Payload::ConfChange(change) => change.changes.len() * 16 + change.context.len(),
        }
    }

    /// Whether the payload is empty, as in a new leader's first entry and in the change that leaves a joint
    /// configuration. Size limits never refuse an empty payload.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// A membership change.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ConfChange {
    /// The wire format in which the change was proposed.
    pub form: ConfChangeForm,
    /// Whether and how a joint configuration is used.
    pub transition: ConfChangeTransition,
    /// The single changes; empty means: leave the joint configuration.
    pub changes: Vec<ConfChangeSingle>,
    /// Application data, which Raft does not interpret.
    pub context: Bytes,
}

/// The wire format of a membership change, corresponding to etcd's `ConfChange` and `ConfChangeV2`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ConfChangeForm {
    /// One change, never joint.
    V1,
    /// Any number of changes.
    #[default]
    V2,
}

/// How a change enters and leaves the joint configuration.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ConfChangeTransition {
    /// Simple if one change, otherwise joint with automatic leave.
    #[default]
    Auto,
    /// Joint, left automatically.
    Implicit,
    /// Joint, left by a proposed empty change.
    Explicit,
}

/// One step of a membership change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ConfChangeSingle {
    /// The kind of change.
    pub kind: ConfChangeKind,
    /// The member that is changed.
    pub replica: ReplicaId,
}

/// What a single change does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConfChangeKind {
    /// Makes the replica a voter.
    AddVoter,
    /// Makes the replica a learner (a voter is demoted).
    AddLearner,
    /// Removes the replica.
    Remove,
    /// Changes nothing in the configuration; carries a context.
    Update,
}

/// The membership of a group, as it is stored. Each list is sorted and has no duplicates.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ConfState {
    /// Voters (of the incoming half when joint).
    pub voters: Vec<ReplicaId>,
    /// Learners.
    pub learners: Vec<ReplicaId>,
    /// Voters of the outgoing half; empty unless joint.
    pub voters_outgoing: Vec<ReplicaId>,
    /// Voters of the outgoing half that become learners on leaving.
    pub learners_next: Vec<ReplicaId>,
    /// Whether the leader leaves the joint configuration automatically, without a proposal from the application.
    pub auto_leave: bool,
}

/// The state that must be stored durably in addition to the log entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HardState {
    /// The current term.
    pub term: Term,
    /// Whom this member voted for in `term`.
    pub vote: Option<ReplicaId>,
    /// The highest position known to be committed.
    pub commit: Index,
}

/// A snapshot's position and configuration.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SnapshotMeta {
    /// The last entry that the snapshot covers.
    pub index: Index,
    /// That entry's term.
    pub term: Term,
    /// The configuration at `index`.
    pub conf_state: ConfState,
}

/// A snapshot: position, configuration and the application's data.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Snapshot {
    /// Position and configuration.
    pub meta: SnapshotMeta,
    /// The application's serialized state. May be empty if the application transfers it separately.
    pub data: Bytes,
}

/// Identifies a read index request. The application must keep contexts unique across members and restarts (R1).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct ReadContext(pub u128);

/// A message between members, or from a member to itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message {
    /// The sender.
    pub from: ReplicaId,
    /// The receiver.
    pub to: ReplicaId,
    /// The sender's term. A pre-vote request and its grant carry the proposed next term instead, and forwarded
    /// proposals and reads carry zero.
    pub term: Term,
    /// The kind of message and its fields.
    pub body: MessageBody,
}

/// Sent with a rejected append, to tell the leader where the follower's log may match its own.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RejectHint {
    /// The highest position that may match.
    pub index: Index,
    /// The term of the follower's entry at `index`.
    pub term: Term,
}

/// The kinds of messages.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MessageBody {
    /// Leader to follower: append entries after `prev_index` (the paper's AppendEntries).
    Append {
        /// The position before the first entry.
        prev_index: Index,
        /// The term at `prev_index`.
        prev_term: Term,
        /// The leader's commit index.
        commit: Index,
        /// The entries to append. May be empty.
        entries: Vec<Entry>,
    },
    /// Follower to leader: the response to `Append` or `Snapshot`.
    AppendResponse {
        /// Accepted: the last position that matches. Rejected: the `prev_index` that did not.
        index: Index,
        /// Set when rejected.
        reject: Option<RejectHint>,
    },
    /// Leader to follower: asserts leadership, and carries the commit index.
    Heartbeat {
        /// The leader's commit index, capped at the follower's match index.
        commit: Index,
        /// The newest batch of reads waiting for a quorum.
        context: Option<ReadContext>,
    },
    /// Follower to leader: the response to `Heartbeat`.
    HeartbeatResponse {
        /// The heartbeat's context, echoed.
        context: Option<ReadContext>,
    },
    /// Candidate to voter: requests a vote (the paper's RequestVote).
    Vote {
        /// The index of the candidate's last entry.
        last_index: Index,
        /// The term of the candidate's last entry.
        last_term: Term,
        /// The campaign was asked for by the leader (leadership transfer).
        transfer: bool,
    },
    /// Voter to candidate: the response to `Vote`.
    VoteResponse {
        /// The vote was refused.
        reject: bool,
    },
    /// Pre-candidate to voter: asks whether a `Vote` would be granted, without changing any member's term.
    PreVote {
        /// The index of the candidate's last entry.
        last_index: Index,
        /// The term of the candidate's last entry.
        last_term: Term,
        /// The campaign was asked for by the leader.
        transfer: bool,
    },
    /// Voter to pre-candidate: the response to `PreVote`.
    PreVoteResponse {
        /// The vote was refused.
        reject: bool,
    },
    /// Leader to follower: a snapshot, sent because the entries that the follower needs were compacted.
    Snapshot(Box<Snapshot>),
    /// Leader to follower: campaign at once. This is the last step of a leadership transfer.
    TimeoutNow,
    /// Anyone to the leader: hand leadership to `target`.
    TransferLeader {
        /// Who is to lead.
        target: ReplicaId,
    },
    /// Follower to leader: requests a read index.
    ReadIndex {
        /// Echoed in the answer.
        context: ReadContext,
    },
    /// Leader to follower: reads of `context` may be answered once `index` is applied.
    ReadIndexResponse {
        /// The commit index when the request came.
        index: Index,
        /// The request's context, echoed.
        context: ReadContext,
    },
    /// Follower to leader: forwarded proposals; terms and indexes are assigned by the leader.
    Propose {
        /// What is proposed.
        payloads: Vec<Payload>,
    },
}

impl MessageBody {
    /// Whether this message is a response to a request of the receiver.
    #[must_use]
    #[inline]
    pub fn is_response(&self) -> bool {
        match self {
            MessageBody::AppendResponse { .. }
            | MessageBody::HeartbeatResponse { .. }
            | MessageBody::VoteResponse { .. }
            | MessageBody::PreVoteResponse { .. }
            | MessageBody::ReadIndexResponse { .. } => true,
            MessageBody::Append { .. }
            | MessageBody::Heartbeat { .. }
            | MessageBody::Vote { .. }
            | MessageBody::PreVote { .. }
            | MessageBody::Snapshot(_)
            | MessageBody::TimeoutNow
            | MessageBody::TransferLeader { .. }
            | MessageBody::ReadIndex { .. }
            | MessageBody::Propose { .. } => false,
        }
    }

    /// Whether this message is valid with term zero. All others come from a member that has reached term 1 or later.
    #[inline]
    pub(crate) fn may_lack_term(&self) -> bool {
        match self {
            MessageBody::Propose { .. }
            | MessageBody::ReadIndex { .. }
            | MessageBody::TransferLeader { .. } => true,
            // A refusal carries the refusing member's own term, which is zero if it has never seen an election.
            MessageBody::PreVoteResponse { reject } => *reject,
            MessageBody::Append { .. }
            | MessageBody::AppendResponse { .. }
            | MessageBody::Heartbeat { .. }
            | MessageBody::HeartbeatResponse { .. }
            | MessageBody::Vote { .. }
            | MessageBody::VoteResponse { .. }
            | MessageBody::PreVote { .. }
            | MessageBody::Snapshot(_)
            | MessageBody::TimeoutNow
            | MessageBody::ReadIndexResponse { .. } => false,
        }
    }

    /// Whether a member may send this message to itself, which it does to learn that its own entries or vote are
    /// durable. Any other message that names the receiver as its sender is invalid.
    #[inline]
    pub(crate) fn may_be_own(&self) -> bool {
        match self {
            MessageBody::AppendResponse { reject: None, .. }
            | MessageBody::VoteResponse { .. }
            | MessageBody::PreVoteResponse { .. } => true,
            MessageBody::Append { .. }
            | MessageBody::AppendResponse { reject: Some(_), .. }
            | MessageBody::Heartbeat { .. }
            | MessageBody::HeartbeatResponse { .. }
            | MessageBody::Vote { .. }
            | MessageBody::PreVote { .. }
            | MessageBody::Snapshot(_)
            | MessageBody::TimeoutNow
            | MessageBody::TransferLeader { .. }
            | MessageBody::ReadIndex { .. }
            | MessageBody::ReadIndexResponse { .. }
            | MessageBody::Propose { .. } => false,
        }
    }
}

impl ConfState {
    /// Checks that membership changes could have produced this configuration. The empty configuration is valid: it
    /// belongs to a member that has not joined yet, or whose Raft group has no members left.
    ///
    /// # Errors
    ///
    /// [`ConfStateError`] says what is invalid.
    pub fn validate(&self) -> Result<(), ConfStateError> {
        let voters = || self.voters.iter().chain(&self.voters_outgoing);
        let learners = || self.learners.iter().chain(&self.learners_next);
        if voters().chain(learners()).any(|id| *id == ReplicaId(0)) {
            return Err(ConfStateError::ZeroId);
        }
        if self.voters.is_empty() && voters().chain(learners()).next().is_some() {
            return Err(ConfStateError::NoVoters);
        }
        if let Some(id) = voters().find(|id| self.learners.contains(id)) {
            return Err(ConfStateError::VoterAndLearner(*id));
        }
        let stays = |id: &&ReplicaId| !self.voters_outgoing.contains(id) || self.voters.contains(id);
        if let Some(id) = self.learners_next.iter().find(stays) {
            return Err(ConfStateError::NotOutgoing(*id));
        }
        if self.auto_leave && self.voters_outgoing.is_empty() {
            return Err(ConfStateError::NotJoint);
        }
        Ok(())
    }
}

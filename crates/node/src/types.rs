//! Types of the interface: positions, what the stream delivers, membership, status.
//!
//! Codes such as O1 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use quorate_raft::{ConfState, Index, Role, Term};

#[doc(inline)]
pub use quorate_raft::ReplicaId as NodeId;

/// The position of a command among all commands of the group: 1, 2, 3, … on every member, without gaps. Entries of
/// Raft's own, such as a new leader's first one and membership changes, have no such position. Zero is the position
/// before the first command.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct CommandIndex(pub u64);

impl fmt::Display for CommandIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The position that a command got when it was started. It is not committed yet: [`Applied`] says how to find out how
/// it ends.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Started {
    /// The position that the command has if it is committed.
    pub index: CommandIndex,
    /// The term in which it was started. Index and term together identify the command for ever.
    pub term: Term,
}

/// An item of the stream that the application gets. All members get the same commands in the same order.
///
/// For a command that was started at `(index, term)`, they decide the outcome (rule O1):
///
/// - [`Applied::Command`] with this index and this term: it is applied.
/// - [`Applied::Command`] with this index and another term, or any item with a higher term before the command was
///   delivered: it is not applied and never will be.
/// - [`Applied::Snapshot`] that covers the index, or the end of the stream: the outcome is unknown.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Applied {
    /// A committed command, to apply to the application's state.
    Command {
        /// Its position: one more than that of the command before.
        index: CommandIndex,
        /// The term in which it was started.
        term: Term,
        /// The command as it was started.
        data: Bytes,
    },
    /// A snapshot that some member made. It replaces the application's state.
    Snapshot {
        /// The last command that it covers.
        index: CommandIndex,
        /// The term of the last entry that it covers.
        term: Term,
        /// The bytes that the application gave to `snapshot`.
        data: Bytes,
    },
    /// Entries of a new term begin. Commands that were started in earlier terms and were not delivered by now never
    /// will be.
    NewTerm {
        /// The term.
        term: Term,
        /// The last command before the term.
        index: CommandIndex,
    },
    /// This member was removed from the group; nothing follows.
    Removed,
}

/// A change of the membership. Several in one list take effect together, through a joint configuration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// Adds a learner, which gets the log but has no vote, or demotes a voter.
    AddLearner {
        /// The member.
        id: NodeId,
        /// Where it listens, `host:port`.
        address: String,
    },
    /// Adds a voter, or promotes a learner.
    AddVoter {
        /// The member.
        id: NodeId,
        /// Where it listens, `host:port`.
        address: String,
    },
    /// Removes a member for ever. Its id cannot be used again (M3).
    Remove {
        /// The member.
        id: NodeId,
    },
}

impl Change {
    /// The member that is changed.
    #[must_use]
    pub fn id(&self) -> NodeId {
        match self {
            Change::AddLearner { id, .. } | Change::AddVoter { id, .. } | Change::Remove { id } => *id,
        }
    }
}

/// The group's members, as far as this member has applied changes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Membership {
    /// Members with a vote.
    pub voters: BTreeSet<NodeId>,
    /// Members that get the log but have no vote.
    pub learners: BTreeSet<NodeId>,
    /// In a joint configuration, the voters of the old one. Empty otherwise.
    pub voters_outgoing: BTreeSet<NodeId>,
    /// Where members listen.
    pub addresses: BTreeMap<NodeId, String>,
    /// Members that were removed. Their ids cannot be reused.
    pub removed: BTreeSet<NodeId>,
}

impl Membership {
    pub(crate) fn new(
        conf: &ConfState,
        addresses: &BTreeMap<NodeId, String>,
        removed: &BTreeSet<NodeId>,
    ) -> Self {
        Self {
            voters: conf.voters.iter().copied().collect(),
            learners: conf.learners.iter().chain(&conf.learners_next).copied().collect(),
            voters_outgoing: conf.voters_outgoing.iter().copied().collect(),
            addresses: addresses.clone(),
            removed: removed.clone(),
        }
    }

    /// Whether `id` is a voter, a learner, or a voter of the old half of a joint configuration.
    #[must_use]
    pub fn contains(&self, id: NodeId) -> bool {
        self.voters.contains(&id) || self.learners.contains(&id) || self.voters_outgoing.contains(&id)
    }
}

/// The state of a member.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Status {
    /// This member.
    pub id: NodeId,
    /// The current term.
    pub term: Term,
    /// The role.
    pub role: Role,
    /// The known leader.
    pub leader: Option<NodeId>,
    /// The last command delivered to the application.
    pub applied: CommandIndex,
    /// The last command that the newest durable snapshot covers.
    pub snapshot: CommandIndex,
    /// The last position of Raft's log, which also has entries that are not commands.
    pub last_log_index: Index,
    /// The position up to which Raft's log is known to be committed.
    pub committed_log_index: Index,
    /// Bytes of the log entries kept and of the hard state.
    pub log_bytes: u64,
    /// The members.
    pub membership: Membership,
    /// On the leader: the match index of each other member, up to which its log is known to equal the leader's.
    pub matched: BTreeMap<NodeId, Index>,
    /// On the leader: the member to which leadership is being transferred.
    pub transferring_to: Option<NodeId>,
    /// Whether this member was removed from the group.
    pub removed: bool,
    /// Snapshots that this process began to send to others.
    pub snapshots_sent: u64,
    /// Snapshots that this process received and installed.
    pub snapshots_installed: u64,
}

impl Status {
    /// Whether this member leads, as far as it knows.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.role == Role::Leader
    }
}

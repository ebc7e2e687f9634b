//! The crate's error types. Each error names what was found and, where it helps, what was expected.
//!
//! The impls are written by hand, so that users of the crate do not depend on a macro crate.

use alloc::string::String;
use core::error::Error;
use core::fmt;

use crate::{ConfChangeError, Index, ReplicaId, Term};

/// Why a [`crate::Config`] cannot be used.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ConfigError {
    /// `id` is zero, which is never a member.
    NoId,
    /// `heartbeat_ticks` is zero, or is not less than `election_ticks`.
    Ticks {
        /// `election_ticks`.
        election: u32,
        /// `heartbeat_ticks`.
        heartbeat: u32,
    },
    /// The longest election timeout does not fit 32 bits.
    TimeoutTooLong {
        /// `election_ticks`.
        election: u32,
        /// `priority`.
        priority: u8,
    },
    /// A limit on what is in flight is zero: nothing would ever be sent.
    NothingInFlight,
    /// `ReadOnlyOption::LeaseBased` is set without `check_quorum`, so the lease would never end.
    LeaseWithoutCheckQuorum,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoId => f.write_str("id is 0, which is never a member"),
            Self::Ticks { election, heartbeat } => write!(
                f,
                "election_ticks ({election}) must be greater than heartbeat_ticks ({heartbeat}), which must not be 0"
            ),
            Self::TimeoutTooLong { election, priority } => write!(
                f,
                "election_ticks ({election}) times priority ({priority}) plus 2 must be below 2^32"
            ),
            Self::NothingInFlight => f.write_str(
                "max_inflight_messages and max_inflight_bytes must not be 0: nothing would be sent",
            ),
            Self::LeaseWithoutCheckQuorum => {
                f.write_str("read_only is LeaseBased, which needs check_quorum: nothing would end the lease")
            }
        }
    }
}

impl Error for ConfigError {}

/// Why a stored or received [`crate::ConfState`] is invalid: no sequence of membership changes could produce it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ConfStateError {
    /// A member has the id zero.
    ZeroId,
    /// There are members, but no voters.
    NoVoters,
    /// This member is listed both as a voter and as a learner.
    VoterAndLearner(ReplicaId),
    /// This member is in `learners_next`, which is only for outgoing voters that are not also incoming voters.
    NotOutgoing(ReplicaId),
    /// `auto_leave` is set, but the configuration is not joint.
    NotJoint,
}

impl fmt::Display for ConfStateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ZeroId => f.write_str("a member has the invalid id 0"),
            Self::NoVoters => f.write_str("there are members, but nobody votes"),
            Self::VoterAndLearner(id) => write!(f, "member {id} is both a voter and a learner"),
            Self::NotOutgoing(id) => write!(
                f,
                "member {id} is to become a learner, but does not vote in the outgoing half alone"
            ),
            Self::NotJoint => f.write_str("auto_leave is set, but the configuration is not joint"),
        }
    }
}

impl Error for ConfStateError {}

/// Why a member could not start.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum StartError {
    /// The settings are invalid.
    Config(ConfigError),
    /// Storage could not be read.
    Storage(StorageError),
    /// The stored configuration is invalid.
    ConfState(ConfStateError),
    /// The log ends before the stored commit index, so it has lost entries that the member may have acknowledged.
    CommitPastLog {
        /// The commit index in the hard state.
        commit: Index,
        /// The last index of the log.
        last: Index,
    },
    /// The log ends before what the application has applied: its tail was lost.
    AppliedPastLog {
        /// [`crate::Config::applied`].
        applied: Index,
        /// The last index of the log.
        last: Index,
    },
    /// The log begins after the applied index, so the entries in between are lost.
    AppliedBeforeLog {
        /// [`crate::Config::applied`].
        applied: Index,
        /// The first index of the log.
        first: Index,
    },
    /// An entry is of a later term than the hard state: the hard state was lost, and maybe a vote with it.
    HardStateBehindLog {
        /// The hard state's term.
        term: Term,
        /// The last index of the log.
        last: Index,
        /// The term of the last entry.
        last_term: Term,
    },
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Config(error) => error.fmt(f),
            Self::Storage(error) => error.fmt(f),
            Self::ConfState(error) => write!(f, "the stored configuration is invalid: {error}"),
            Self::CommitPastLog { commit, last } => write!(
                f,
                "hard state has commit index {commit}, but the log ends at {last}: its tail was lost"
            ),
            Self::AppliedPastLog { applied, last } => write!(
                f,
                "applied index is {applied}, but the log ends at {last}: its tail was lost"
            ),
            Self::AppliedBeforeLog { applied, first } => write!(
                f,
                "applied index is {applied}, but the log begins at {first}: the entries between are lost"
            ),
            Self::HardStateBehindLog {
                term,
                last,
                last_term,
            } => write!(
                f,
                "hard state has term {term}, but the log ends at {last} with term {last_term}: the hard state was lost"
            ),
        }
    }
}

impl Error for StartError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Config(error) => Some(error),
            Self::Storage(error) => Some(error),
            Self::ConfState(error) => Some(error),
            Self::CommitPastLog { .. }
            | Self::AppliedPastLog { .. }
            | Self::AppliedBeforeLog { .. }
            | Self::HardStateBehindLog { .. } => None,
        }
    }
}

impl From<ConfigError> for StartError {
    fn from(error: ConfigError) -> Self {
        Self::Config(error)
    }
}

impl From<StorageError> for StartError {
    fn from(error: StorageError) -> Self {
        Self::Storage(error)
    }
}

impl From<ConfStateError> for StartError {
    fn from(error: ConfStateError) -> Self {
        Self::ConfState(error)
    }
}

/// Why a message, tick or proposal failed. See [`StepError::is_fatal`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum StepError {
    /// The message contradicts a committed entry; the replica must stop.
    Contradiction(String),
    /// Storage failed; the replica must stop.
    Storage(StorageError),
    /// A proposal was refused. The replica can continue.
    Propose(ProposeError),
}

impl StepError {
    /// Whether the member must stop, because continuing could lose committed entries. A non-fatal error means that one
    /// proposal was refused and nothing changed.
    #[must_use]
    pub fn is_fatal(&self) -> bool {
        match self {
            Self::Contradiction(_) | Self::Storage(_) => true,
            Self::Propose(_) => false,
        }
    }
}

impl fmt::Display for StepError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Contradiction(what) => write!(f, "message contradicts committed state: {what}"),
            Self::Storage(error) => error.fmt(f),
            Self::Propose(error) => error.fmt(f),
        }
    }
}

impl Error for StepError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Contradiction(_) => None,
            // `Display` already shows these errors, so the chain continues with their source.
            Self::Storage(error) => error.source(),
            Self::Propose(error) => error.source(),
        }
    }
}

impl From<StorageError> for StepError {
    fn from(error: StorageError) -> Self {
        Self::Storage(error)
    }
}

impl From<ProposeError> for StepError {
    fn from(error: ProposeError) -> Self {
        Self::Propose(error)
    }
}

/// Why a proposal was refused. It was not appended to the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ProposeError {
    /// This member is not the leader.
    NotLeader {
        /// The leader as far as this member knows. May be out of date.
        leader: Option<ReplicaId>,
    },
    /// Leadership is being transferred. The transfer ends within an election timeout; retry then.
    TransferInProgress {
        /// The member that is to become leader.
        target: ReplicaId,
    },
    /// [`crate::Config::max_uncommitted_bytes`] is reached. Retry when more entries have been applied.
    TooManyUncommittedBytes,
    /// The log may hold a membership change that is not applied yet. Retry when it is.
    ConfChangePending {
        /// The index that must be applied before another change is accepted.
        until: Index,
    },
    /// The configuration is joint, so the only valid change is the one that leaves it.
    ConfChangeInJoint,
    /// The change is invalid for the current configuration.
    ConfChange(ConfChangeError),
}

impl fmt::Display for ProposeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotLeader { leader: None } => f.write_str("not the leader"),
            Self::NotLeader { leader: Some(leader) } => write!(f, "not the leader, which may be {leader}"),
            Self::TransferInProgress { target } => write!(f, "leadership transfer to {target} in progress"),
            Self::TooManyUncommittedBytes => f.write_str("too many uncommitted bytes"),
            Self::ConfChangePending { until } => {
                write!(f, "a membership change may be pending until {until} is applied")
            }
            Self::ConfChangeInJoint => {
                f.write_str("the configuration is joint and must be left before another change")
            }
            Self::ConfChange(error) => error.fmt(f),
        }
    }
}

impl Error for ProposeError {}

/// Why a read from [`crate::Storage`] failed.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum StorageError {
    /// The index was removed by log compaction.
    Compacted {
        /// The first available index.
        first: Index,
        /// The requested index.
        asked: Index,
    },
    /// The index is past the end of the log.
    Unavailable {
        /// The last available index.
        last: Index,
        /// The requested index.
        asked: Index,
    },
    /// A snapshot is being made; ask again later.
    SnapshotTemporarilyUnavailable,
    /// Storage has lost entries that were reported durable. The member must stop.
    LostTail {
        /// The last index that storage has.
        last: Index,
        /// The last index that was reported durable.
        stored: Index,
    },
    /// Any other failure. The member must stop.
    Failed(String),
}

impl fmt::Display for StorageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Compacted { first, asked } => {
                write!(f, "index is compacted: available from {first}, asked for {asked}")
            }
            Self::Unavailable { last, asked } => {
                write!(f, "index is not there yet: last is {last}, asked for {asked}")
            }
            Self::SnapshotTemporarilyUnavailable => f.write_str("snapshot is temporarily unavailable"),
            Self::LostTail { last, stored } => write!(
                f,
                "storage lost its tail: the log was stored up to {stored}, and storage has it up to {last}"
            ),
            Self::Failed(what) => write!(f, "storage failed: {what}"),
        }
    }
}

impl Error for StorageError {}

//! Errors, and what to do about them.
//!
//! Codes such as P7 name rules in `docs/internals/rules.md`.

use std::path::PathBuf;

use quorate_raft::{StepError, Term};
use quorate_storage::log::{LogError, OpenError as LogOpenError};

use crate::{CommandIndex, NodeId};

/// Why a command was not started. Except for [`StartError::Stopped`], it will never be applied.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// Only the leader starts commands.
    #[error("not the leader{}", hinted(*hint))]
    NotLeader {
        /// The leader, if it is known. May be out of date.
        hint: Option<NodeId>,
    },
    /// Leadership is being transferred. Ask the new leader in a moment.
    #[error("leadership is being transferred to member {to}")]
    TransferInProgress {
        /// The member that is to lead.
        to: NodeId,
    },
    /// Too many bytes wait to be committed and applied. Try again later.
    #[error("more than {max} bytes of commands wait to be committed and taken by the application")]
    TooManyUncommittedBytes {
        /// `Config::max_uncommitted_bytes`.
        max: u64,
    },
    /// The command is too long.
    #[error("command of {bytes} bytes, the most is {max}")]
    TooLong {
        /// Its length.
        bytes: usize,
        /// `Config::max_command_bytes`.
        max: usize,
    },
    /// The member is stopped. If it stopped during the call, the outcome is unknown.
    #[error("the member is stopped")]
    Stopped,
}

/// Why a membership change did not happen.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ChangeError {
    /// Only the leader changes the membership. Not applied.
    #[error("not the leader{}", hinted(*hint))]
    NotLeader {
        /// The leader, if it is known. May be out of date.
        hint: Option<NodeId>,
    },
    /// Another change is under way. Not applied.
    #[error("another membership change is pending")]
    Pending,
    /// Leadership is being transferred. Not applied.
    #[error("leadership is being transferred to member {to}")]
    TransferInProgress {
        /// The member that is to lead.
        to: NodeId,
    },
    /// The change is invalid. Not applied.
    #[error("{0}")]
    Invalid(String),
    /// Leadership was lost, and another leader's entry replaced the change. Not applied.
    #[error("another leader's entry took its place")]
    NotApplied,
    /// The change may or may not take effect: it timed out, a snapshot replaced its entry, or this member was removed.
    #[error("the outcome is unknown: {0}")]
    Unknown(&'static str),
    /// The member is stopped.
    #[error("the member is stopped")]
    Stopped,
}

/// Why leadership was not transferred.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TransferError {
    /// Only the leader can transfer leadership.
    #[error("not the leader{}", hinted(*hint))]
    NotLeader {
        /// The leader, if it is known. May be out of date.
        hint: Option<NodeId>,
    },
    /// Only a voter can lead.
    #[error("member {0} is not a voter")]
    NotVoter(NodeId),
    /// The target did not take over within an election timeout. This member may still lead, or another one.
    #[error("member {0} did not take over in time")]
    Failed(NodeId),
    /// The member is stopped.
    #[error("the member is stopped")]
    Stopped,
}

/// Why a read barrier was not reached.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// No leader confirmed it in time.
    #[error("no leader confirmed the read in time{}", hinted(*hint))]
    Timeout {
        /// The leader, if it is known. May be out of date.
        hint: Option<NodeId>,
    },
    /// The member is stopped.
    #[error("the member is stopped")]
    Stopped,
}

/// Why a snapshot of the application was refused.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// The snapshot covers commands that were not delivered yet.
    #[error("snapshot at command {index}, but only {applied} were handed to the application")]
    NotApplied {
        /// The last command that it claims to cover.
        index: CommandIndex,
        /// The last command delivered.
        applied: CommandIndex,
    },
    /// The snapshot is too large.
    #[error("snapshot of {bytes} bytes, the most is {max}")]
    TooLong {
        /// Its length.
        bytes: u64,
        /// `Config::max_snapshot_bytes`.
        max: u64,
    },
    /// The member is stopped.
    #[error("the member is stopped")]
    Stopped,
}

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// An I/O operation failed.
    #[error("{file}: {source}")]
    Io {
        /// The file.
        file: String,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The directory is empty, but the configuration says that the member exists. A member whose disk was wiped must
    /// not come back under its old id (P7).
    #[error("the directory is empty, and the configuration says that the member exists (Start::Resume)")]
    Empty,
    /// The directory has other files, or lacks its identity file.
    #[error("the directory has files ({0}), but no NODE file that says whose they are; give an empty one")]
    NotANode(String),
    /// The directory belongs to another member (P8).
    #[error("{file}: belongs to {found}, this is {expected}")]
    WrongMember {
        /// The file.
        file: String,
        /// The member that it belongs to.
        found: String,
        /// The member that opened it.
        expected: String,
    },
    /// The file was written by a newer version.
    #[error("{file}: format version {found} is newer than {supported}, the newest that this program reads")]
    NewerFormat {
        /// The file.
        file: String,
        /// Its version.
        found: u32,
        /// The newest version that this program reads.
        supported: u32,
    },
    /// The file is damaged. The member must not take part, because it may have forgotten a vote or an entry that it has
    /// acknowledged (P3). Remove it from the group, and add a member with a new id and an empty directory.
    #[error("{file}: {reason}")]
    Damaged {
        /// The file.
        file: String,
        /// What is wrong.
        reason: String,
    },
    /// The member was removed from its group (M4).
    #[error("member {0} was removed from its group; a new member needs a new id and an empty directory")]
    Removed(NodeId),
    /// The Raft log cannot be opened.
    #[error(transparent)]
    Log(LogOpenError),
}

impl From<LogOpenError> for OpenError {
    fn from(error: LogOpenError) -> Self {
        OpenError::Log(error)
    }
}

/// Why a member could not be started.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SpawnError {
    /// The configuration is out of range.
    #[error("{0}")]
    Config(String),
    /// The data directory cannot be used.
    #[error("{}: {source}", path.display())]
    Open {
        /// The directory.
        path: PathBuf,
        /// The cause.
        #[source]
        source: OpenError,
    },
    /// The system refused a socket, a thread or random bytes.
    #[error("{what}: {source}")]
    System {
        /// What was being done.
        what: &'static str,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The stored data is inconsistent.
    #[error(transparent)]
    Fatal(#[from] FatalError),
}

/// Why a running member had to stop.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FatalError {
    /// Raft reported a fatal error. Continuing could lose committed commands.
    #[error("member {id} in term {term}: {source}")]
    Core {
        /// The member.
        id: NodeId,
        /// Its term.
        term: Term,
        /// What the consensus core found.
        #[source]
        source: StepError,
    },
    /// The stored data is inconsistent: part of it was lost.
    #[error("member {id}: {source}")]
    Stored {
        /// The member.
        id: NodeId,
        /// What the consensus core found.
        #[source]
        source: quorate_raft::StartError,
    },
    /// The log could not be written. Nothing is retried, and nothing more is acknowledged (P2).
    #[error(transparent)]
    Log(#[from] LogError),
    /// Another file could not be written (P2).
    #[error("{file}: {source}")]
    File {
        /// The file.
        file: String,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// Committed data cannot be read.
    #[error("{0}")]
    Data(String),
    /// A peer refuses this member, which is of another group or whose disk was wiped (P7).
    #[error("a peer refuses this member: {0}")]
    Identity(String),
    /// The node's thread could not wait for its sockets.
    #[error("waiting for sockets: {0}")]
    Poll(#[source] std::io::Error),
}

fn hinted(hint: Option<NodeId>) -> String {
    hint.map_or_else(String::new, |id| format!("; ask member {id}"))
}

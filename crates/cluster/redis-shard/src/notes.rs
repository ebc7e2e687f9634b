//! Side effects of applied commands on a replica's in-memory state.
//!
//! A command may be undone, or run on another thread, so it must not change that state directly. It leaves
//! *notes* instead, which the replica takes when the command's rows (key-value pairs) are written to the
//! storage engine: see `Redis::take_note`.

use quorate_model_redis::KeyCounts;
use quorate_model_redis::dedicated::MoveState;
use quorate_model_redis::watches::{Before, Hidden};
use quorate_proto::{Decide, EntryMark, Publication};
use quorate_raft::Term;

use crate::expiry::pace::Swept;
use crate::summary::Summary;

/// What consecutive entries have left.
#[derive(Default)]
pub(crate) struct Notes {
    pub(crate) list: Vec<Note>,
    /// Whether a key was converted to a new encoding. From then on each command needs a journal of its rows.
    pub(crate) has_converted: bool,
    /// Whether a database is moving to a dedicated shard; `None` until a command has needed to know.
    pub(crate) move_state: Option<MoveState>,
    /// Stands for the rows, if a job has written them.
    pub(crate) summary: Option<Box<Summary>>,
}

pub(crate) enum Note {
    /// A sweep (an entry that removes expired or deleted data) is applied, and the leader may propose more.
    Swept(Swept),
    /// A step of moving a database to a dedicated shard is applied.
    Staged { database: u8, is_copied: bool },
    /// The write that this random seed identifies has its answer. Its client may have been blocked.
    Answered(u64),
    /// The command has flushed or swapped databases, or converted a key. WATCH cannot tell that from the
    /// changed rows.
    Hidden(Hidden),
    /// The earlier state of watched keys. Always the last note of the entries that are executed together.
    Before(Box<Before>),
    /// The command has changed the commit decisions of a coordinator of cross-shard transactions.
    Decided(Box<Decide>),
    /// The keyspace hits, misses and the like of a command that was proposed in this term.
    Counted(Term, KeyCounts),
    /// All that an entry has published.
    Published(EntryMark, Vec<Publication>),
}

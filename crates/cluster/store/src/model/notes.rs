//! Side effects of applied commands on a replica's in-memory state.
//!
//! A command may be undone, or run on another thread, so it must not change that state directly. It leaves *notes*
//! instead, which the reactor processes when the rows are written.

use quorate_model_redis::KeyCounts;
use quorate_model_redis::watches::{self, Before, Hidden};
use quorate_proto::{Decide, EntryMark, Epoch, Feature, MergeState, Publication};
use quorate_raft::Term;
use quorate_storage::engine::{EngineError, View};

use super::redis::pace::Swept;

pub(crate) enum Note {
    /// Background work of this kind is applied, and the leader may propose more.
    ExpiredSessions,
    Swept(Swept),
    /// A step of moving a database to a dedicated shard is applied.
    Staged {
        database: u8,
        is_copied: bool,
    },
    /// The write that this random seed identifies has its answer. Its client may have been blocked.
    Answered(u64),
    /// The command's rows need a newer cluster version than its entry shows.
    Needs(Feature),
    /// The command has flushed or swapped databases, or converted a key.
    Hidden(Hidden),
    /// The earlier state of watched keys. Always the last note of its run.
    Before(Box<Before>),
    /// The command has changed the coordinator's decisions.
    Decided(Box<Decide>),
    /// The keyspace hits, misses and the like of a command that was proposed in this term.
    Counted(Term, KeyCounts),
    /// All that an entry has published.
    Published(EntryMark, Vec<Publication>),
    /// The shard's epoch and state of merges after a step of a merge.
    Merge(Box<(Epoch, MergeState)>),
}

/// The rows that must be read from the state before a run of entries, to check watches. Any thread can read them.
pub(crate) struct Lookups(pub(super) watches::Lookups);

impl Lookups {
    pub(crate) fn run(&self, before: &dyn View) -> Result<Note, EngineError> {
        self.0.run(before).map(Note::Before)
    }
}

//! What a replica's memory must learn of applied commands, and their rows do not show.
//!
//! A command may be undone, or run on another thread. So it leaves notes, which the reactor takes when the rows are written.

use quorate_model_redis::KeyCounts;
use quorate_model_redis::watches::{self, Before, Hidden};
use quorate_proto::{Decide, EntryMark, Feature, Publication};
use quorate_raft::Term;
use quorate_storage::engine::{EngineError, View};

pub(crate) enum Note {
    /// Background work of this kind is applied, and the leader may propose more.
    ExpiredSessions,
    SweptKeys,
    SweptElements,
    SweptDatabases,
    /// The write with this seed has its answer. Its client may have been blocked.
    Answered(u64),
    /// Its rows need a newer version of the cluster than its entry shows.
    Needs(Feature),
    /// It has flushed or swapped databases, or converted a key.
    Hidden(Hidden),
    /// What was looked up for the watches. It is the last note of its run.
    Before(Box<Before>),
    /// It has changed the coordinator's decisions.
    Decided(Box<Decide>),
    /// What a command that was proposed in this term has found of keys.
    Counted(Term, KeyCounts),
    /// All that an entry has published.
    Published(EntryMark, Vec<Publication>),
}

/// What a model must know of the state before a run. Any thread can read it.
pub(crate) struct Lookups(pub(super) watches::Lookups);

impl Lookups {
    pub(crate) fn run(&self, before: &dyn View) -> Result<Note, EngineError> {
        self.0.run(before).map(Note::Before)
    }
}

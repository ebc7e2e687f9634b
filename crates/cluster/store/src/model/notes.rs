//! Side effects of applied commands on a replica's in-memory state.
//!
//! A command may be undone, or run on another thread, so it must not change that state directly. It leaves *notes*
//! instead, which the reactor processes when the rows are written.

use std::any::Any;

use bytes::Bytes;
use quorate_proto::{Epoch, Feature, MergeState};
use quorate_raft::Term;
use quorate_storage::engine::{EngineError, View};

/// A note for the store.
pub(crate) enum Note {
    /// A removal of sessions is applied, and the leader may propose more.
    ExpiredSessions,
    /// The command's rows need a newer cluster version than its entry shows.
    Needs(Feature),
    /// The shard's epoch and state of merges after a step of a merge.
    Merge(Box<(Epoch, MergeState)>),
}

/// A model's notes on consecutive entries (a *run*), of a type of its choice. A run without any allocates nothing.
#[derive(Default)]
pub struct ModelNotes(Option<Box<dyn Any + Send>>);

const ONE_TYPE: &str = "a model has one type of notes";

#[allow(clippy::missing_panics_doc, reason = "only if a model uses two types")]
impl ModelNotes {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The notes, if there are any.
    #[inline]
    #[must_use]
    pub fn get<T: Any>(&self) -> Option<&T> {
        Some(self.0.as_ref()?.downcast_ref().expect(ONE_TYPE))
    }

    /// The notes, if there are any.
    #[inline]
    pub fn get_mut<T: Any>(&mut self) -> Option<&mut T> {
        Some(self.0.as_mut()?.downcast_mut().expect(ONE_TYPE))
    }

    /// The notes, in order to add to them.
    #[inline]
    pub fn edit<T: Any + Send + Default>(&mut self) -> &mut T {
        let notes = self.0.get_or_insert_with(|| Box::<T>::default());
        notes.downcast_mut().expect(ONE_TYPE)
    }
}

/// Reads rows of the state before a run, and adds what it finds to the run's notes. Any thread can call it. After an error it
/// must have added nothing.
pub type Lookups = Box<dyn Fn(&dyn View, &mut ModelNotes) -> Result<(), EngineError> + Send>;

/// A run of entries that takes effect.
pub struct Adoption<'a> {
    /// What the model has noted.
    pub notes: &'a mut ModelNotes,
    /// The rows that the run writes; `None` if a job has executed it.
    pub rows: Option<&'a [(Bytes, Option<Bytes>)]>,
    /// Whether the run has emptied the shard.
    pub has_flushed: bool,
    /// The last term in which this replica has proposed a write that still waits for its entry, or 0.
    pub proposed_in: Term,
}

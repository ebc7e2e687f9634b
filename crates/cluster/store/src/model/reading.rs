//! A read packaged with its snapshot, so that it can run on the reactor (the event loop's thread) or in a
//! background job (J1). A data model returns a `Reading` in place of an answer. The store runs it on the
//! reactor, and moves it to a job if it exceeds its budget or needs the disk.
//!
//! Codes such as J1 name rules in `docs/internals/rules.md`.

use std::any::Any;

use quorate_model_common::counts::KeyCounts;
use quorate_model_common::{Budgeted, panics};
use quorate_proto::{Answer, Outcome};
use quorate_raft::Index;
use quorate_storage::engine::{Engine, EngineError, Snapshot, View};

type Work = Box<dyn Fn(&dyn View) -> Result<Found, EngineError> + Send>;

/// A snapshot and the function that reads it. It can be run again if an attempt would have blocked.
pub struct Reading {
    view: Snapshot,
    work: Work,
}

/// The result of a [`Reading`].
#[derive(Debug)]
pub enum Found {
    /// The answer, and the hits and misses on the way to it.
    Answer(Answer, KeyCounts),
    /// The answer of a long poll that has found no change in the entries up to this index.
    Unchanged(Answer, Index),
    /// The read ends here without an answer.
    Refused(Outcome),
    /// Something that the leader's model must [conclude](super::ShardModel::conclude), and the least size of the answer.
    ForModel(Box<dyn Any + Send>, usize),
}

impl Found {
    /// The result of a read that a follower cannot answer, and that must go to the leader.
    pub const FOR_LEADER: Self = Self::Refused(Outcome::NotLeader { leader: None });

    /// Drops an answer that exceeds its limit. A job does so at once, since thousands of results may wait for the reactor.
    pub(crate) fn within(self, bytes_max: Option<u32>) -> Self {
        let bytes = match &self {
            Self::Answer(answer, _) | Self::Unchanged(answer, _) => answer.bytes(),
            Self::ForModel(_, bytes) => *bytes,
            Self::Refused(_) => 0,
        };
        if bytes_max.is_some_and(|max| bytes > max as usize) {
            return Self::Refused(Outcome::TooLong(bytes as u32));
        }
        self
    }
}

impl Reading {
    /// Creates a reading on a snapshot of the engine's current state.
    pub fn now(
        engine: &dyn Engine,
        work: impl Fn(&dyn View) -> Result<Found, EngineError> + Send + 'static,
    ) -> Box<Self> {
        Self::of(engine.snapshot(), work)
    }

    /// Creates a reading on a given snapshot.
    pub fn of(
        view: Snapshot,
        work: impl Fn(&dyn View) -> Result<Found, EngineError> + Send + 'static,
    ) -> Box<Self> {
        let work = Box::new(work);
        Box::new(Self { view, work })
    }

    pub(crate) fn view(&self) -> &(dyn View + 'static) {
        &*self.view
    }

    /// Runs the read. `view` must wrap [`Reading::view`]. A panic becomes an error (O4).
    pub(crate) fn run(&self, view: &Budgeted<'_>) -> Result<Found, EngineError> {
        panics::contain(|| (self.work)(view))
    }
}

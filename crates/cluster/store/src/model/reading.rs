//! A read packaged with its snapshot, so that it can run on the reactor or in a background job (J1).
//!
//! Codes such as J1 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_model_common::{Budgeted, Spaces, panics};
use quorate_model_redis::{KeyCounts, Part, ReadTime};
use quorate_proto::Answer;
use quorate_raft::Index;
use quorate_storage::engine::{Engine, EngineError, Snapshot, View};

type Work = Box<dyn Fn(&dyn View) -> Result<Found, EngineError> + Send>;

/// A snapshot and the function that reads it. It can be run again if an attempt would have blocked.
pub(crate) struct Reading {
    pub(super) view: Snapshot,
    work: Work,
}

/// The result of a [`Reading`]. `Expired` and `Partial` need the leader's in-memory state: see `Model::conclude`.
pub(crate) enum Found {
    Answer(Answer, KeyCounts),
    /// The answer of a long poll that has found no change in the entries up to this index.
    Unchanged(Answer, Index),
    /// The length of an answer that exceeded its limit.
    TooLong(u32),
    /// A follower cannot answer.
    ForLeader,
    /// A key of a database must be removed first (T2).
    Expired(u8, Bytes),
    Partial(PartialRead),
}

impl Found {
    /// Drops an answer that exceeds its limit. A job does so at once, since thousands of results may wait for the reactor.
    pub(crate) fn within(self, bytes_max: Option<u32>) -> Self {
        let bytes = match &self {
            Self::Answer(answer, _) | Self::Unchanged(answer, _) => answer.bytes(),
            Self::Partial(PartialRead::FirstPart(part, _)) => part.tokens.as_bytes().len(),
            _ => 0,
        };
        if bytes_max.is_some_and(|max| bytes > max as usize) {
            return Self::TooLong(bytes as u32);
        }
        self
    }
}

/// A partial result that the leader must record before it answers.
pub(crate) enum PartialRead {
    /// The beginning of a long reply.
    FirstPart(Part, (Spaces, ReadTime)),
    /// The fingerprints of a WATCH, and the marks that its keys got when the view was taken.
    Watched(Answer, Vec<u128>),
    /// The rows for a `LockSlots`.
    Fetched(Answer),
}

impl Reading {
    /// Creates a reading on a snapshot of the engine's current state.
    pub(super) fn now(
        engine: &dyn Engine,
        work: impl Fn(&dyn View) -> Result<Found, EngineError> + Send + 'static,
    ) -> Box<Self> {
        Self::of(engine.snapshot(), work)
    }

    pub(super) fn of(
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

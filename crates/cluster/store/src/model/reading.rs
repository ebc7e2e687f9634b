//! A read that needs nothing but its view, so that any thread can do it (J1).

use bytes::Bytes;
use quorate_model_common::{Budgeted, Spaces, panics};
use quorate_model_redis::{KeyCounts, Part, ReadTime};
use quorate_proto::Answer;
use quorate_storage::engine::{Engine, EngineError, Snapshot, View};

type Work = Box<dyn Fn(&dyn View) -> Result<Found, EngineError> + Send>;

/// It can be run again after a postponement.
pub(crate) struct Reading {
    pub(super) view: Snapshot,
    work: Work,
}

/// What a [`Reading`] has found. Its last two kinds need the leader's memory: see `Model::conclude`.
pub(crate) enum Found {
    Answer(Answer, KeyCounts),
    /// A follower cannot answer.
    ForLeader,
    /// A key of a database must be removed first (T2).
    Expired(u8, Bytes),
    Step(Step),
}

/// A step of something that a leader keeps track of.
pub(crate) enum Step {
    /// The beginning of a long reply.
    FirstPart(Part, (Spaces, ReadTime)),
    /// The fingerprints of a WATCH, and the marks that its keys got when the view was taken.
    Watched(Answer, Vec<u128>),
    /// A further part, a page of a listing, or the rows for a hold.
    Next(Answer),
}

impl Reading {
    /// Reads what the engine holds now.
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

    /// `view` lies over [`Reading::view`]. A panic becomes an error (O4).
    pub(crate) fn run(&self, view: &Budgeted<'_>) -> Result<Found, EngineError> {
        panics::contain(|| (self.work)(view))
    }
}

//! The store's internal reads, such as the search for expired exactly-once sessions. They run on the reactor thread if
//! they are quick, and otherwise in a background job (J4).
//!
//! Codes such as J4 name rules in `docs/internals/rules.md`.

use quorate_model_common::Budgeted;
use quorate_storage::engine::EngineError;

use super::jobs::{Awaited, JobKind, Wake};

/// The budgeted view of the engine that a search reads.
pub(crate) type Rows<'a> = Budgeted<'a>;

/// Access to the engine for work that no client's request drives.
pub(crate) trait Searcher {
    /// Runs `work` on this thread. Returns `None` if it exceeds this event-loop iteration's budget or needs the disk.
    fn try_here<T>(
        &mut self,
        work: impl FnOnce(&Rows<'_>) -> Result<T, EngineError>,
    ) -> Result<Option<T>, EngineError>;

    /// Runs `work` in a job, on a snapshot of the engine.
    fn begin_search<T: Send + 'static>(
        &mut self,
        kind: JobKind,
        wake: Wake,
        work: impl FnOnce(&Rows<'_>) -> Result<T, EngineError> + Send + 'static,
    ) -> Search<T>;
}

/// A search that may be running in a job. Its result comes from a snapshot, so the caller must allow for later writes.
#[derive(Debug)]
pub(crate) struct Search<T>(Option<Awaited<Result<T, EngineError>>>);

impl<T> Default for Search<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T: Send + 'static> Search<T> {
    pub(crate) fn of(job: Awaited<Result<T, EngineError>>) -> Self {
        Self(Some(job))
    }

    /// Whether a job was begun whose result was not taken.
    #[inline]
    pub(crate) fn is_under_way(&self) -> bool {
        self.0.is_some()
    }

    /// Takes the result, if the job has ended.
    pub(crate) fn take(&mut self) -> Result<Option<T>, EngineError> {
        self.0
            .take_if(|job| job.has_ended())
            .and_then(|job| job.take())
            .transpose()
    }

    /// Runs `work`, or polls the job that an earlier call started. Call it at each tick until it returns a result.
    pub(crate) fn run(
        &mut self,
        searcher: &mut impl Searcher,
        work: impl Fn(&Rows<'_>) -> Result<T, EngineError> + Send + 'static,
    ) -> Result<Option<T>, EngineError> {
        if self.is_under_way() {
            return self.take();
        }
        let found = searcher.try_here(&work)?;
        if found.is_none() {
            *self = searcher.begin_search(JobKind::Background, Wake::Nobody, work);
        }
        Ok(found)
    }
}

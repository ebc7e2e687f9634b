//! What the store reads for itself: on its own thread if that is quick, and otherwise in a job (J4).

use quorate_model_common::Budgeted;
use quorate_storage::engine::EngineError;

use super::jobs::{Awaited, JobKind, Wake};

/// What a search reads.
pub(crate) type Rows<'a> = Budgeted<'a>;

/// The way to the engine for all that no request drives.
pub(crate) trait Searcher {
    /// Reads within the turn's budget; `None` if that was postponed.
    fn try_here<T>(
        &mut self,
        work: impl FnOnce(&Rows<'_>) -> Result<T, EngineError>,
    ) -> Result<Option<T>, EngineError>;

    /// Has a job read what the engine holds now.
    fn begin_search<T: Send + 'static>(
        &mut self,
        kind: JobKind,
        wake: Wake,
        work: impl FnOnce(&Rows<'_>) -> Result<T, EngineError> + Send + 'static,
    ) -> Search<T>;
}

/// A search that may be under way. Its result is older than the engine, and whoever takes it must allow for that.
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

    /// Does `work`, unless that of an earlier call is under way. It is called at each tick until it has a result.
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

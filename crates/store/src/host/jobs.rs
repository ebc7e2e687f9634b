//! Hands jobs to the driver.

use quorate_storage::engine::{Engine, EngineError};

use super::Host;
use crate::pending::jobs::{Awaited, Job, JobKind, Wake};
use crate::pending::search::{Rows, Search, Searcher};

impl<E: Engine> Host<E> {
    /// Has `work` done on another thread.
    pub(crate) fn begin_job<T: Send + 'static>(
        &mut self,
        kind: JobKind,
        wake: Wake,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Awaited<T> {
        *match kind {
            JobKind::Short => &mut self.counters.short_jobs,
            JobKind::Medium => &mut self.counters.medium_jobs,
            JobKind::Long => &mut self.counters.long_jobs,
            JobKind::Apply => &mut self.counters.apply_jobs,
            JobKind::Background => &mut self.counters.background_jobs,
        } += 1;
        self.counters.jobs += 1;
        let (job, awaited) = Job::new(kind, wake, work);
        self.out.jobs.push(job);
        awaited
    }

    /// Has a value of many parts freed on another thread.
    pub(crate) fn discard(&mut self, value: impl Send + 'static) {
        self.begin_job(JobKind::Short, Wake::Nobody, move || drop(value));
    }
}

impl<E: Engine> Searcher for Host<E> {
    fn try_here<T>(
        &mut self,
        work: impl FnOnce(&Rows<'_>) -> Result<T, EngineError>,
    ) -> Result<Option<T>, EngineError> {
        let rows = self.allowance.rows();
        let view = Rows::new(&self.engine, rows);
        let found = work(&view);
        self.allowance.spend(rows - view.left());
        match found {
            Err(error) if error.is_postponed() => Ok(None),
            found => found.map(Some),
        }
    }

    fn begin_search<T: Send + 'static>(
        &mut self,
        kind: JobKind,
        wake: Wake,
        work: impl FnOnce(&Rows<'_>) -> Result<T, EngineError> + Send + 'static,
    ) -> Search<T> {
        let view = self.engine.snapshot();
        Search::of(self.begin_job(kind, wake, move || work(&Rows::waiting(&view, u64::MAX))))
    }
}

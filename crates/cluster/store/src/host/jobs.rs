//! Starts background jobs, which the driver (the server or the simulator) runs on its thread pools.

use quorate_storage::engine::EngineError;

use super::Host;
use crate::pending::jobs::{Awaited, Job, JobKind, Wake};
use crate::pending::search::{Rows, Search, Searcher};

impl Host {
    /// Queues `work` for another thread. `wake` says whom to resume when it ends.
    pub(crate) fn begin_job<T: Send + 'static>(
        &mut self,
        kind: JobKind,
        wake: Wake,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Awaited<T> {
        let (job, awaited) = self.make_job(kind, wake, work);
        self.out.jobs.push(job);
        awaited
    }

    /// Like [`Self::begin_job`], for a job that the caller hands to the driver later.
    pub(crate) fn make_job<T: Send + 'static>(
        &mut self,
        kind: JobKind,
        wake: Wake,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> (Job, Awaited<T>) {
        *match kind {
            JobKind::Short => &mut self.counters.short_jobs,
            JobKind::Medium => &mut self.counters.medium_jobs,
            JobKind::Long => &mut self.counters.long_jobs,
            JobKind::Apply => &mut self.counters.apply_jobs,
            JobKind::Background => &mut self.counters.background_jobs,
        } += 1;
        self.counters.jobs += 1;
        Job::new(kind, wake, work)
    }

    /// Drops a large value on another thread, because freeing it would stall this one.
    pub(crate) fn discard(&mut self, value: impl Send + 'static) {
        self.begin_job(JobKind::Short, Wake::Nobody, move || drop(value));
    }
}

impl Searcher for Host {
    fn try_here<T>(
        &mut self,
        work: impl FnOnce(&Rows<'_>) -> Result<T, EngineError>,
    ) -> Result<Option<T>, EngineError> {
        let rows = self.read_budget.rows();
        let view = Rows::new(&*self.engine, rows);
        let found = work(&view);
        self.read_budget.spend(rows - view.left());
        match found {
            Err(error) if error.is_would_block() => Ok(None),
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
        Search::of(self.begin_job(kind, wake, move || work(&Rows::waiting(&*view, u64::MAX))))
    }
}

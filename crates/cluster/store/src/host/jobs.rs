//! Starts background jobs, which the driver (the server or the simulator) runs on its thread pools.

use quorate_storage::engine::Engine;

use super::Host;
use crate::pending::jobs::{Awaited, Job, JobKind, Wake};
use crate::pending::read_budget::ReadBudget;
use crate::pending::search::Searcher;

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
        self.count_job(kind);
        Job::new(kind, wake, work)
    }

    fn count_job(&mut self, kind: JobKind) {
        *match kind {
            JobKind::Short => &mut self.counters.short_jobs,
            JobKind::Medium => &mut self.counters.medium_jobs,
            JobKind::Long => &mut self.counters.long_jobs,
            JobKind::Apply => &mut self.counters.apply_jobs,
            JobKind::Background => &mut self.counters.background_jobs,
        } += 1;
        self.counters.jobs += 1;
    }

    pub(crate) fn searcher(&mut self) -> &mut dyn Searcher {
        self
    }

    /// Drops a large value on another thread, because freeing it would stall this one.
    pub(crate) fn discard(&mut self, value: impl Send + 'static) {
        self.begin_job(JobKind::Short, Wake::Nobody, move || drop(value));
    }
}

impl Searcher for Host {
    fn engine_and_budget(&mut self) -> (&dyn Engine, &mut ReadBudget) {
        (&*self.engine, &mut self.read_budget)
    }

    fn begin(&mut self, job: Job) {
        self.count_job(job.kind());
        self.out.jobs.push(job);
    }
}

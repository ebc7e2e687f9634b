//! Starts background jobs, which the driver (the server or the simulator) runs on its thread pools, and extends the
//! deadlines of requests that wait for them.

use quorate_proto::{Feature, Outcome};
use quorate_storage::engine::EngineError;

use super::Host;
use crate::pending::jobs::{Awaited, Job, JobKind, Wake};
use crate::pending::search::{Rows, Search, Searcher};
use crate::pending::waiters::Waiter;

/// The time that a request gets while a long job works for it. It is renewed when half is left.
const PROLONGED_MS: u32 = 4_000;

impl Host {
    /// Queues `work` for another thread. `wake` says whom to resume when it ends.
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

    /// Moves the deadline of a request that waits for a long job, here and at the store that has forwarded it.
    pub(crate) fn prolong(&mut self, waiter: &Waiter, deadline_us: &mut u64, now_us: u64) {
        let more_us = 1_000 * u64::from(PROLONGED_MS);
        if *deadline_us > now_us + more_us / 2 {
            return;
        }
        if let Waiter::Peer { store, id } = *waiter {
            if store != self.id() && !self.knows(Feature::LargeKeys) {
                return;
            }
            self.answer(Waiter::Peer { store, id }, Outcome::Working(PROLONGED_MS));
        } else {
            self.counters.prolonged += 1;
        }
        *deadline_us = now_us + more_us;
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

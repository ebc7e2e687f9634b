//! The store's internal reads, such as the search for expired exactly-once sessions. They run on the reactor thread if
//! they are quick, and otherwise in a background job (J4).
//!
//! Codes such as J4 name rules in `docs/internals/rules.md`.

use quorate_model_common::Budgeted;
use quorate_storage::engine::{Engine, EngineError};

use super::jobs::{Awaited, Job, JobKind, Wake};
use super::read_budget::ReadBudget;

/// The budgeted view of the engine that a search reads.
pub type Rows<'a> = Budgeted<'a>;

/// Access to the engine for work that no client's request drives.
pub trait Searcher {
    /// The engine, and what this iteration of the event loop may still read of it.
    fn engine_and_budget(&mut self) -> (&dyn Engine, &mut ReadBudget);

    /// Hands a job to the driver (the server or the simulator).
    fn begin(&mut self, job: Job);
}

#[allow(clippy::missing_errors_doc, reason = "they are those of `work`")]
impl dyn Searcher + '_ {
    /// Runs `work` on this thread. Returns `None` if it exceeds this event-loop iteration's budget or needs the disk.
    pub fn try_here<T>(
        &mut self,
        work: impl FnOnce(&Rows<'_>) -> Result<T, EngineError>,
    ) -> Result<Option<T>, EngineError> {
        let (engine, budget) = self.engine_and_budget();
        let rows = budget.rows();
        let view = Rows::new(engine, rows);
        let found = work(&view);
        budget.spend(rows - view.left());
        match found {
            Err(error) if error.is_would_block() => Ok(None),
            found => found.map(Some),
        }
    }

    /// Runs `work`, which reads no rows, on this thread. It counts down the steps that this event-loop iteration's budget
    /// allows, of which `steps_per_row` take as long as reading a row.
    pub fn compute_here<T>(&mut self, steps_per_row: usize, work: impl FnOnce(&mut usize) -> T) -> T {
        let budget = self.engine_and_budget().1;
        let allowed = (budget.rows() as usize).saturating_mul(steps_per_row);
        let mut steps = allowed;
        let result = work(&mut steps);
        budget.spend(((allowed - steps) / steps_per_row) as u64);
        result
    }

    /// Runs `work`, which reads no rows, in a job.
    pub fn begin_computing<T: Send + 'static>(
        &mut self,
        kind: JobKind,
        wake: Wake,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Awaited<T> {
        let (job, awaited) = Job::new(kind, wake, work);
        self.begin(job);
        awaited
    }

    /// Runs `work` in a job, on a snapshot of the engine.
    pub fn begin_search<T: Send + 'static>(
        &mut self,
        kind: JobKind,
        wake: Wake,
        work: impl FnOnce(&Rows<'_>) -> Result<T, EngineError> + Send + 'static,
    ) -> Search<T> {
        let view = self.engine_and_budget().0.snapshot();
        let (job, awaited) = Job::new(kind, wake, move || work(&Rows::waiting(&*view, u64::MAX)));
        self.begin(job);
        Search::of(awaited)
    }
}

/// A search that may be running in a job. Its result comes from a snapshot, so the caller must allow for later writes.
#[derive(Debug)]
pub struct Search<T>(Option<Awaited<Result<T, EngineError>>>);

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
    pub fn is_under_way(&self) -> bool {
        self.0.is_some()
    }

    /// Takes the result, if the job has ended.
    pub fn take(&mut self) -> Result<Option<T>, EngineError> {
        self.0
            .take_if(|job| job.has_ended())
            .and_then(|job| job.take())
            .transpose()
    }

    /// Runs `work`, or polls the job that an earlier call started. Call it at each tick until it returns a result.
    pub fn run(
        &mut self,
        searcher: &mut dyn Searcher,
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

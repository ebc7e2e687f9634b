//! Simulates the thread pools for background jobs. A job takes a random virtual time, and is executed when that time is
//! over.

use std::collections::BTreeMap;

use quorate_storage::engine::ModelDisk;
use quorate_store::{Job, JobDone};

use crate::rng::Rng;

/// A worker's background jobs. They are lost when its process dies.
#[derive(Default)]
pub(super) struct Jobs {
    running: BTreeMap<u64, Job>,
    begun: u64,
    /// Results for the worker's next event-loop turn.
    pub(super) ended: Vec<JobDone>,
}

impl Jobs {
    /// Returns the job's number.
    pub(super) fn begin(&mut self, job: Job) -> u64 {
        self.begun += 1;
        self.running.insert(self.begun, job);
        self.begun
    }

    /// Executes a job. Doing this at the job's end makes its view of the engine as stale as possible.
    pub(super) fn end(&mut self, number: u64) {
        self.ended.extend(self.running.remove(&number).map(Job::run));
    }
}

/// How long a job takes. A slow one may outlast an election.
pub(super) fn duration_us(rng: &mut Rng, may_be_slow: bool) -> u64 {
    if may_be_slow && rng.one_in(200) {
        rng.range_log(5_000, 1_000_000)
    } else {
        rng.range_log(10, 2_000)
    }
}

/// Called at each tick. Occasionally changes how many of the engine's rows are not cached, or congests the engine until
/// the next tick.
pub(super) fn vary_engine(engine: &ModelDisk, rng: &mut Rng, may_be_slow: bool) {
    if rng.one_in(50) {
        engine.set_cold(*rng.pick(&[0, 0, 0, 1, 5, 50]), rng.below(1 << 32));
    }
    engine.set_congested(may_be_slow && rng.one_in(100));
}

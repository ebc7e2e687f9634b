//! Simulates the thread pools for background jobs. A job takes a random virtual time, and is executed when that time is
//! over. If the plan has a price for rows, a job takes that for each row that it scans, and first waits for a thread.

use std::collections::BTreeMap;

use quorate_storage::engine::ModelDisk;
use quorate_store::{Job, JobDone, JobKind};

use crate::rng::Rng;

/// The threads of one pool, which take their tasks in order.
#[derive(Default)]
pub(super) struct Pool {
    free_at_us: [u64; 2],
}

impl Pool {
    /// Takes a task that works for `work_us`. Returns in how many microseconds it ends.
    pub(super) fn take(&mut self, now_us: u64, work_us: u64) -> u64 {
        self.free_at_us.sort_unstable();
        self.free_at_us[0] = self.free_at_us[0].max(now_us) + work_us;
        self.free_at_us[0] - now_us
    }
}

/// A worker's background jobs. They are lost when its process dies.
#[derive(Default)]
pub(super) struct Jobs {
    running: BTreeMap<u64, Job>,
    /// The results of priced jobs, until their time is over.
    done: BTreeMap<u64, JobDone>,
    pools: BTreeMap<JobKind, Pool>,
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

    /// Executes a job at once, to learn how long it takes at `row_us` for each row. Returns in how many microseconds it ends.
    pub(super) fn price(&mut self, number: u64, engine: &ModelDisk, row_us: u64, now_us: u64) -> u64 {
        let job = self.running.remove(&number).expect("the job has just begun");
        let (pool, before) = (self.pools.entry(job.kind()).or_default(), engine.rows_scanned());
        self.done.insert(number, job.run());
        pool.take(now_us, (1 + engine.rows_scanned() - before) * row_us)
    }

    /// Executes a job. Doing this at the job's end makes its view of the engine as stale as possible.
    pub(super) fn end(&mut self, number: u64) {
        self.ended.extend(self.running.remove(&number).map(Job::run));
        self.ended.extend(self.done.remove(&number));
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

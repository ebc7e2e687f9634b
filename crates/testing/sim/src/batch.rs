//! Runs a range of seeds on several threads and sums up the results.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::counts::Counts;
use crate::plan::{Options, Profile};
use crate::rng::mix;
use crate::run::{Failure, Report, run};

/// The combined results of a batch of runs.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// Runs that ended.
    pub runs: u64,
    /// The runs that violated a property, sorted by seed.
    pub failures: Vec<Failure>,
    /// A hash over the digests of all successful runs, independent of the order in which they ended.
    pub digest: u64,
    /// Total virtual time.
    pub virtual_us: u64,
    /// Events in the traces.
    pub events: u64,
    /// The sum of the runs' counters.
    pub counts: Counts,
    /// Client operations, each of which was checked.
    pub operations: u64,
    /// Client operations with an unknown outcome.
    pub unknown: u64,
    /// Runs whose history as a whole was beyond the linearizability checker's budget.
    pub unjudged: u64,
    /// The fewest operations of a run, and the fewest faults.
    pub least: Option<(u64, u64)>,
    /// The longest time that a run needed after the faults until writes succeeded through every node.
    pub progress_us_max: u64,
    /// The longest time that a run needed to reach the configured replica placement.
    pub settled_us_max: u64,
    /// The longest time that a run needed, once replicas were placed, for the remaining liveness checks.
    pub convergence_us_max: u64,
    /// Wall time of the slowest run, and its seed.
    pub slowest: (Duration, u64),
    /// Wall time of the whole batch.
    pub wall: Duration,
}

impl Summary {
    fn add(&mut self, report: &Report, took: Duration) {
        self.digest = self.digest.wrapping_add(mix(report.seed, report.digest));
        self.virtual_us += report.virtual_us;
        self.events += report.events;
        self.counts += report.counts;
        let operations = report.outcomes.total();
        self.operations += operations;
        self.unknown += report.outcomes.unknown;
        self.unjudged += report.outcomes.unjudged;
        let least = self.least.unwrap_or((u64::MAX, u64::MAX));
        self.least = Some((least.0.min(operations), least.1.min(report.counts.faults)));
        if let Some(recovery) = report.recovery {
            self.progress_us_max = self.progress_us_max.max(recovery.progress_us);
            self.settled_us_max = self.settled_us_max.max(recovery.settled_us);
            self.convergence_us_max = self.convergence_us_max.max(recovery.convergence_us);
        }
        self.slowest = self.slowest.max((took, report.seed));
    }
}

/// A range of seeds to simulate.
#[derive(Clone, Debug)]
pub struct Batch {
    /// The seeds.
    pub seeds: Range<u64>,
    /// The number of threads. The result of a seed does not depend on it.
    pub threads: usize,
    /// Go on after a failure.
    pub keep_going: bool,
}

impl Batch {
    /// Simulates all seeds. Stops at the first failure unless `keep_going` is set.
    #[must_use]
    pub fn run(&self, profile: Profile, options: &Options) -> Summary {
        let began = Instant::now();
        let next = AtomicU64::new(self.seeds.start);
        let stop = AtomicBool::new(false);
        let summary = Mutex::new(Summary::default());
        let lock = || summary.lock();
        std::thread::scope(|scope| {
            for _ in 0..self.threads.max(1) {
                scope.spawn(|| {
                    while !stop.load(Ordering::Relaxed) {
                        let seed = next.fetch_add(1, Ordering::Relaxed);
                        if seed >= self.seeds.end {
                            return;
                        }
                        let began = Instant::now();
                        let result = run(seed, profile, options);
                        let mut summary = lock();
                        summary.runs += 1;
                        match result {
                            Ok(report) => summary.add(&report, began.elapsed()),
                            Err(failure) => {
                                summary.failures.push(*failure);
                                stop.fetch_or(!self.keep_going, Ordering::Relaxed);
                            }
                        }
                    }
                });
            }
        });
        let mut summary = summary.into_inner();
        summary.failures.sort_by_key(|failure| failure.seed);
        summary.wall = began.elapsed();
        summary
    }
}

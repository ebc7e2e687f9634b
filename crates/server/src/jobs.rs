//! Runs the store's background jobs: reads and applies that take long or wait for the disk.
//!
//! Each [`JobKind`] has its own thread pool, which all workers share. All but short jobs run at a lower priority than the
//! *reactors* (the workers' event loops).
//!
//! Codes such as P7 name rules in `docs/internals/rules.md`.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate_resp::wire::RespValue;
use quorate_storage::StoreId;
use quorate_storage::engine::EngineError;
use quorate_store::{Job, JobDone, JobKind, RequestId, StoreError};
use rustix::process::getpriority_process;

use crate::memory::{Account, Claim, Claimer};
use crate::pool::{Inbox, Options, Pool};

/// Enough for 32,000 reads per second from a disk that takes 2 ms for each.
const SHORT_THREADS: usize = 64;
const APPLY_THREADS: usize = 16;
/// A machine with more cores gets one thread per core.
const MEDIUM_THREADS_MIN: usize = 4;
/// Besides those for clients' reads, so that a digest or a coordinator's fetch need not wait for these.
const SPARE_LONG_THREADS: usize = 1;
const BACKGROUND_THREADS: usize = 4;

/// Added to the nice value of low-priority threads. On a shared core a reactor then gets three times their processor time.
/// A larger value would starve them on a busy machine, at times while they hold one of the engine's locks.
const LOWER_PRIORITY: i32 = 5;

/// Idle threads end, which frees their memory.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of a job.
pub(crate) enum Ended {
    /// With the memory that its result takes.
    Job(JobDone, Option<Claim>),
    /// The reply to a command about this node.
    Reply(RequestId, Result<RespValue, StoreError>),
    /// The engine flush that makes a new peer's binding durable (P7).
    Bound(StoreId, Result<(), EngineError>),
}

/// The job pools of a node.
pub(crate) struct JobPools {
    short: Pool<Ended>,
    medium: Pool<Ended>,
    long: Pool<Ended>,
    apply: Pool<Ended>,
    background: Pool<Ended>,
    account: Arc<Account>,
}

impl JobPools {
    pub(crate) fn new(workers: usize, account: Arc<Account>) -> Arc<Self> {
        // Only Linux has a priority per thread.
        let own = getpriority_process(None)
            .ok()
            .filter(|_| cfg!(target_os = "linux"));
        let lower = own.map(|nice| nice + LOWER_PRIORITY);
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let long_threads = workers * JobKind::long_jobs_of_worker(workers) + SPARE_LONG_THREADS;
        let pool = |name, threads_max, nice| {
            Pool::new(Options {
                nice,
                idle_timeout: IDLE_TIMEOUT,
                ..Options::new(name, threads_max)
            })
        };
        Arc::new(Self {
            short: pool("jobs-short", SHORT_THREADS, None),
            medium: pool("jobs-medium", MEDIUM_THREADS_MIN.max(cores), lower),
            long: pool("jobs-long", long_threads, lower),
            apply: pool("jobs-apply", APPLY_THREADS, lower),
            background: pool("jobs-background", BACKGROUND_THREADS, lower),
            account,
        })
    }

    fn of(&self, kind: JobKind) -> &Pool<Ended> {
        match kind {
            JobKind::Short => &self.short,
            JobKind::Medium => &self.medium,
            JobKind::Long => &self.long,
            JobKind::Apply => &self.apply,
            JobKind::Background => &self.background,
        }
    }
}

/// One worker's access to the job pools. Starting a job fails only if its pool has no thread and cannot start one.
pub(crate) struct Jobs {
    pools: Arc<JobPools>,
    inbox: Arc<Inbox<Ended>>,
}

impl Jobs {
    /// `wake` is called when there is something for [`Jobs::take_ended`].
    pub(crate) fn new(pools: Arc<JobPools>, wake: impl Fn() + Send + Sync + 'static) -> Self {
        let inbox = Inbox::new(wake);
        Self { pools, inbox }
    }

    /// Starts the store's jobs, and empties the list.
    pub(crate) fn begin(&self, jobs: &mut Vec<Job>) -> io::Result<()> {
        while let Some(kind) = jobs.first().map(Job::kind) {
            let of_kind = jobs.extract_if(.., |job| job.kind() == kind);
            let tasks = of_kind.map(|job| {
                let account = Arc::clone(&self.pools.account);
                move |_: &mut ()| {
                    let (done, claim) = account.run(Claimer::Store, |_| {}, || job.run());
                    Ended::Job(done, claim)
                }
            });
            self.pools.of(kind).submit(&self.inbox, tasks)?;
        }
        Ok(())
    }

    /// Starts a job of the server's own.
    pub(crate) fn begin_own(
        &self,
        kind: JobKind,
        job: impl FnOnce() -> Ended + Send + 'static,
    ) -> io::Result<()> {
        self.pools.of(kind).submit(&self.inbox, [|_: &mut ()| job()])
    }

    pub(crate) fn take_ended(&self) -> Vec<Ended> {
        self.inbox.take()
    }
}

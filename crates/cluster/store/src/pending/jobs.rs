//! Background jobs: work that the driver (the server or the simulator) runs on other threads, because it is long or
//! waits for the disk (rules J).
//!
//! A job owns all that it needs, usually a snapshot of the engine. Jobs finish in any order, and are lost in a crash.
//! The result becomes visible only when the driver passes it back to the store, which keeps the store deterministic.
//!
//! The rules are listed in `docs/internals/rules.md`.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_model_common::Budgeted;
use quorate_raft::ReplicaId;
use quorate_storage::ShardId;

use super::waiters::ReadPlace;

/// The class of a job, which selects its threads. Jobs of one kind never wait for those of another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum JobKind {
    /// Reads a bounded number of rows, and spends its time waiting for the disk.
    Short,
    /// A client's read that computes for a bounded time.
    Medium,
    /// A client's read of any length.
    Long,
    /// Applies entries. Their shard waits for it.
    Apply,
    /// Maintenance work for which no client waits.
    Background,
}

impl JobKind {
    /// How many long jobs for clients each of a store's `workers` has at the threads. They are few, because each may hold a large
    /// answer in memory. The driver must run all of them at once, since the store decides whose turn it is (J7).
    #[must_use]
    pub fn long_jobs_of_worker(workers: usize) -> usize {
        (4 / workers).max(2)
    }

    /// The kind of job for a read that could not finish on the event loop's thread (the *reactor*): it either exceeded the
    /// view's budget or needs the disk.
    pub fn after(view: &Budgeted<'_>) -> Self {
        if view.is_spent() {
            Self::Medium
        } else {
            Self::Short
        }
    }
}

/// The component to resume when a job has ended.
#[derive(Clone, Copy, Debug)]
pub enum Wake {
    /// The owner polls for the result at each tick.
    Nobody,
    /// The read at this place of the read queue can go on.
    Read(ReadPlace, JobKind),
    /// Chunks can be sent to this replica.
    Snapshot(ShardId, ReplicaId),
    /// The shard's replica runs in the next iteration of the event loop.
    Replica(ShardId),
    /// The shard's model is told at once.
    Model(ShardId),
    /// The worker's model is told at once.
    WorkerModel,
    /// The first state of a merged shard can be written.
    Merges,
    /// The answer to a write was read back from disk.
    SpilledAnswer,
}

/// Puts a result where its [`Awaited`] finds it.
type Delivery = Box<dyn FnOnce() + Send>;

/// Work for another thread.
pub struct Job {
    kind: JobKind,
    wake: Wake,
    work: Box<dyn FnOnce() -> Option<Delivery> + Send>,
}

/// The result of a [`Job`]. The driver passes it to [`Store::job_ended`](crate::Store::job_ended).
pub struct JobDone {
    wake: Wake,
    delivery: Option<Delivery>,
}

/// A handle to a job's result. Dropping it before the job starts cancels the job.
pub struct Awaited<T>(Arc<Mutex<Option<T>>>);

impl Job {
    pub(crate) fn new<T: Send + 'static>(
        kind: JobKind,
        wake: Wake,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> (Self, Awaited<T>) {
        let awaited = Awaited(Arc::new(Mutex::new(None)));
        let place = Arc::downgrade(&awaited.0);
        let work = Box::new(move || -> Option<Delivery> {
            let is_wanted = || place.strong_count() > 0;
            // A result that nobody wants any more is freed on this thread.
            let result = is_wanted().then(work).filter(|_| is_wanted())?;
            Some(Box::new(move || {
                if let Some(place) = place.upgrade() {
                    *place.lock() = Some(result);
                }
            }))
        });
        (Self { kind, wake, work }, awaited)
    }

    /// The job's kind, which selects the threads that run it.
    #[must_use]
    pub fn kind(&self) -> JobKind {
        self.kind
    }

    /// Does the work.
    #[must_use]
    pub fn run(self) -> JobDone {
        JobDone {
            wake: self.wake,
            delivery: (self.work)(),
        }
    }
}

impl JobDone {
    pub(crate) fn deliver(self) -> Wake {
        if let Some(delivery) = self.delivery {
            delivery();
        }
        self.wake
    }
}

impl<T> Awaited<T> {
    /// Takes the result out, if it is there.
    #[must_use]
    pub fn take(&self) -> Option<T> {
        self.0.lock().take()
    }

    /// Whether the result is there.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.0.lock().is_some()
    }
}

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Job({:?}, {:?})", self.kind, self.wake)
    }
}

impl fmt::Debug for JobDone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JobDone({:?})", self.wake)
    }
}

impl<T> fmt::Debug for Awaited<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Awaited(has_ended: {})", self.has_ended())
    }
}

//! The threads that run the store's jobs: a pool for each kind, which all workers share.
//!
//! A reactor wakes one thread for all the jobs of its turn, and a thread that finds more jobs than the one it takes wakes
//! the next. So reads that the page cache answers are done in a row by few threads, while those that wait for the disk
//! soon have a thread each.

use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use quorate_resp::wire::RespValue;
use quorate_storage::StoreId;
use quorate_storage::engine::EngineError;
use quorate_store::{Job, JobDone, JobKind, RequestId, StoreError};
use rustix::process::{getpriority_process, setpriority_process};

/// With a disk of 2 ms a read, these make 32,000 reads in a second.
const SHORT_THREADS: usize = 64;
const APPLY_THREADS: usize = 16;
/// Or one for each core, if those are more.
const MEDIUM_THREADS: usize = 4;
/// Each may hold a large answer.
const LONG_THREADS: usize = 4;
const BACKGROUND_THREADS: usize = 4;

/// Added to the nice value of threads that work long. On a shared core a reactor gets three times as much as one of them.
/// More would starve them on a busy machine, at times while they hold a lock of the engine.
const LOWER_PRIORITY: i32 = 5;

/// A thread ends after it was idle for so long, which gives its memory back.
const IDLE: Duration = Duration::from_secs(5);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // A panic in a job ends the process.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// One worker's way to the threads and back.
pub(crate) struct Jobs {
    threads: Arc<JobThreads>,
    inbox: Arc<Inbox>,
}

pub(crate) enum Ended {
    Job(JobDone),
    /// The reply to a command about this node.
    Reply(RequestId, Result<RespValue, StoreError>),
    /// The engine was made durable with this peer's binding.
    Bound(StoreId, Result<(), EngineError>),
}

struct Inbox {
    ended: Mutex<Vec<Ended>>,
    wake: Box<dyn Fn() + Send + Sync>,
}

impl Jobs {
    /// `wake` is called when there is something for [`Jobs::take_ended`].
    pub(crate) fn new(threads: Arc<JobThreads>, wake: impl Fn() + Send + Sync + 'static) -> Self {
        let inbox = Arc::new(Inbox {
            ended: Mutex::default(),
            wake: Box::new(wake),
        });
        Self { threads, inbox }
    }

    /// Takes all jobs out, and has them run. Fails only if there is no thread and none can be started.
    pub(crate) fn begin(&self, jobs: &mut Vec<Job>) -> io::Result<()> {
        while let Some(kind) = jobs.first().map(Job::kind) {
            let tasks = jobs.extract_if(.., |job| job.kind() == kind).map(|job| -> Task {
                let inbox = Arc::clone(&self.inbox);
                Box::new(move || inbox.put(Ended::Job(job.run())))
            });
            self.threads.pool(kind).add(tasks)?;
        }
        Ok(())
    }

    /// Has a reply made that takes long.
    pub(crate) fn begin_reply(
        &self,
        id: RequestId,
        reply: impl FnOnce() -> Result<RespValue, StoreError> + Send + 'static,
    ) -> io::Result<()> {
        let inbox = Arc::clone(&self.inbox);
        let task: Task = Box::new(move || inbox.put(Ended::Reply(id, reply())));
        self.threads.long.add(std::iter::once(task))
    }

    /// Has something done that waits for the disk.
    pub(crate) fn begin_wait(&self, wait: impl FnOnce() -> Ended + Send + 'static) -> io::Result<()> {
        let inbox = Arc::clone(&self.inbox);
        let task: Task = Box::new(move || inbox.put(wait()));
        self.threads.short.add(std::iter::once(task))
    }

    pub(crate) fn take_ended(&self) -> Vec<Ended> {
        std::mem::take(&mut *lock(&self.inbox.ended))
    }
}

impl Inbox {
    fn put(&self, done: Ended) {
        let mut ended = lock(&self.ended);
        ended.push(done);
        if ended.len() == 1 {
            drop(ended);
            (self.wake)();
        }
    }
}

/// The threads of a node. They are started when they are needed.
pub(crate) struct JobThreads {
    short: Arc<Pool>,
    medium: Arc<Pool>,
    long: Arc<Pool>,
    apply: Arc<Pool>,
    background: Arc<Pool>,
}

impl JobThreads {
    pub(crate) fn new() -> Arc<Self> {
        // Elsewhere a priority is that of the whole process.
        let own = getpriority_process(None)
            .ok()
            .filter(|_| cfg!(target_os = "linux"));
        let lower = own.map(|nice| nice + LOWER_PRIORITY);
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Arc::new(Self {
            short: Pool::new("jobs-short", SHORT_THREADS, None),
            medium: Pool::new("jobs-medium", MEDIUM_THREADS.max(cores), lower),
            long: Pool::new("jobs-long", LONG_THREADS, lower),
            apply: Pool::new("jobs-apply", APPLY_THREADS, lower),
            background: Pool::new("jobs-background", BACKGROUND_THREADS, lower),
        })
    }

    fn pool(&self, kind: JobKind) -> &Arc<Pool> {
        match kind {
            JobKind::Short => &self.short,
            JobKind::Medium => &self.medium,
            JobKind::Long => &self.long,
            JobKind::Apply => &self.apply,
            JobKind::Background => &self.background,
        }
    }
}

impl Drop for JobThreads {
    /// Waits for the jobs that run, since they hold views of the engine.
    fn drop(&mut self) {
        for pool in [
            &self.short,
            &self.medium,
            &self.long,
            &self.apply,
            &self.background,
        ] {
            pool.close();
        }
    }
}

type Task = Box<dyn FnOnce() + Send>;

struct Pool {
    name: &'static str,
    threads_max: usize,
    nice: Option<i32>,
    state: Mutex<State>,
    called: Condvar,
}

/// Invariant: while tasks wait, a thread is on its way to them, or no further one can be had.
#[derive(Default)]
struct State {
    tasks: VecDeque<Task>,
    threads: usize,
    idle: usize,
    is_one_coming: bool,
    is_closed: bool,
    handles: Vec<JoinHandle<()>>,
}

impl Pool {
    fn new(name: &'static str, threads_max: usize, nice: Option<i32>) -> Arc<Self> {
        Arc::new(Self {
            name,
            threads_max,
            nice,
            state: Mutex::default(),
            called: Condvar::new(),
        })
    }

    fn add(self: &Arc<Self>, tasks: impl Iterator<Item = Task>) -> io::Result<()> {
        let mut state = lock(&self.state);
        state.tasks.extend(tasks);
        self.call_one(state)
    }

    fn call_one(self: &Arc<Self>, mut state: MutexGuard<'_, State>) -> io::Result<()> {
        if state.tasks.is_empty() || state.is_one_coming {
            return Ok(());
        }
        if state.idle > 0 {
            state.is_one_coming = true;
            drop(state);
            self.called.notify_one();
        } else if state.threads < self.threads_max {
            let pool = Arc::clone(self);
            let builder = std::thread::Builder::new().name(self.name.into());
            match builder.spawn(move || pool.work()) {
                Ok(handle) => {
                    state.handles.retain(|handle| !handle.is_finished());
                    state.handles.push(handle);
                    state.threads += 1;
                    state.is_one_coming = true;
                }
                Err(error) if state.threads == 0 => return Err(error),
                Err(_) => {}
            }
        }
        Ok(())
    }

    fn work(self: Arc<Self>) {
        if let Some(nice) = self.nice {
            // Where that is forbidden, the jobs are still done.
            let _ = setpriority_process(None, nice);
        }
        let mut state = lock(&self.state);
        state.is_one_coming = false;
        while !state.is_closed {
            if let Some(task) = state.tasks.pop_front() {
                // It cannot fail while this thread exists.
                let _ = self.call_one(state);
                // As a panic of the reactor would. Otherwise somebody would wait for the job for ever.
                catch_unwind(AssertUnwindSafe(task)).unwrap_or_else(|_| std::process::abort());
                state = lock(&self.state);
                continue;
            }
            state.idle += 1;
            let woken = self.called.wait_timeout(state, IDLE);
            let waited;
            (state, waited) = woken.unwrap_or_else(PoisonError::into_inner);
            state.idle -= 1;
            state.is_one_coming = false;
            if waited.timed_out() && state.tasks.is_empty() {
                break;
            }
        }
        state.threads -= 1;
    }

    fn close(&self) {
        let mut state = lock(&self.state);
        state.is_closed = true;
        state.tasks.clear();
        let handles = std::mem::take(&mut state.handles);
        drop(state);
        self.called.notify_all();
        for handle in handles {
            let _ = handle.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::sync::Barrier;
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn tasks_that_wait_get_a_thread_each_up_to_the_limit() {
        let pool = Pool::new("test", 4, None);
        let (all_four, (done, ended)) = (Arc::new(Barrier::new(4)), channel());
        // The second time, the threads are there and idle.
        for _ in 0..2 {
            let tasks = (0..12).map(|_| -> Task {
                let (all_four, done) = (Arc::clone(&all_four), done.clone());
                Box::new(move || {
                    all_four.wait();
                    done.send(std::thread::current().id()).unwrap();
                })
            });
            pool.add(tasks).unwrap();
            assert_eq!(ended.iter().take(12).collect::<HashSet<_>>().len(), 4);
        }
        pool.close();
        assert_eq!(lock(&pool.state).threads, 0);
    }
}

//! A thread pool for work that would block a *reactor* (a worker's event loop): the store's jobs, Lua scripts and
//! password hashes.
//!
//! Each kind of work has a [`Pool`] of its own, so that one kind cannot starve another. Threads are started on demand.
//! A task's result goes to the [`Inbox`] of the reactor that submitted it.
//!
//! Threads are woken in a chain: a submission wakes one thread, and a thread that takes a task and sees more wakes the
//! next. So quick tasks are run in a row by a few threads, while tasks that block soon have a thread each.
//!
//! A panic in a task aborts the process, because somebody would otherwise wait for its result for ever.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::{JoinHandle, Thread, ThreadId};
use std::time::{Duration, Instant};
use std::{io, thread};

use parking_lot::{Mutex, MutexGuard};
use rustix::process::setpriority_process;

/// The threads of a pool.
pub(crate) struct Options {
    pub(crate) name: &'static str,
    pub(crate) threads_max: usize,
    /// `None` is the standard library's default.
    pub(crate) stack_bytes: Option<usize>,
    /// The threads' nice value. `None` inherits that of the reactors.
    pub(crate) nice: Option<i32>,
    /// A thread ends after it has been idle for this long.
    pub(crate) idle_timeout: Duration,
}

impl Options {
    /// Threads with the usual stack and priority, which never time out.
    pub(crate) fn new(name: &'static str, threads_max: usize) -> Self {
        Self {
            name,
            threads_max,
            stack_bytes: None,
            nice: None,
            idle_timeout: Duration::MAX,
        }
    }
}

/// The results that wait for one reactor.
pub(crate) struct Inbox<T> {
    results: Mutex<Vec<T>>,
    wake: Box<dyn Fn() + Send + Sync>,
}

impl<T> Inbox<T> {
    /// `wake` is called when the inbox stops being empty.
    pub(crate) fn new(wake: impl Fn() + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self {
            results: Mutex::default(),
            wake: Box::new(wake),
        })
    }

    /// Takes all results, in the order in which their tasks finished.
    pub(crate) fn take(&self) -> Vec<T> {
        std::mem::take(&mut *self.results.lock())
    }

    fn put(&self, result: T) {
        let mut results = self.results.lock();
        results.push(result);
        if results.len() == 1 {
            drop(results);
            (self.wake)();
        }
    }
}

/// Runs tasks that return a `T`, starting them in the order of submission. Each thread has a `Local`, which it lends to
/// its tasks.
pub(crate) struct Pool<T, Local = ()>(Arc<Shared<T, Local>>);

type Task<T, Local> = (Box<dyn FnOnce(&mut Local) -> T + Send>, Arc<Inbox<T>>);

struct Shared<T, Local> {
    options: Options,
    state: Mutex<State<T, Local>>,
}

/// Invariant: while tasks are queued, a thread is `waking`, or all threads are busy and no more can be started.
struct State<T, Local> {
    tasks: VecDeque<Task<T, Local>>,
    /// The number of threads, busy or idle.
    threads: usize,
    /// A stack: the thread that worked last is reused first, since its `Local` is the warmest.
    idle: Vec<Thread>,
    /// The thread that has been woken or started, and has not looked at the queue yet.
    waking: Option<ThreadId>,
    is_closed: bool,
    handles: Vec<JoinHandle<()>>,
}

impl<T: Send + 'static, Local: Default + 'static> Pool<T, Local> {
    pub(crate) fn new(options: Options) -> Self {
        let state = Mutex::new(State {
            tasks: VecDeque::new(),
            threads: 0,
            idle: Vec::new(),
            waking: None,
            is_closed: false,
            handles: Vec::new(),
        });
        Self(Arc::new(Shared { options, state }))
    }

    /// A pool whose only thread starts now and never times out, so that [`Pool::submit`] cannot fail.
    pub(crate) fn single(name: &'static str) -> io::Result<Self> {
        let pool = Self::new(Options::new(name, 1));
        pool.0.spawn(&mut pool.0.state.lock())?;
        Ok(pool)
    }

    /// Queues tasks whose results go to `inbox`. Fails only if the pool has no thread and cannot start one.
    pub(crate) fn submit(
        &self,
        inbox: &Arc<Inbox<T>>,
        tasks: impl IntoIterator<Item = impl FnOnce(&mut Local) -> T + Send + 'static>,
    ) -> io::Result<()> {
        let mut state = self.0.state.lock();
        for task in tasks {
            state.tasks.push_back((Box::new(task), Arc::clone(inbox)));
        }
        self.0.wake_one(state)
    }
}

impl<T, Local> Drop for Pool<T, Local> {
    /// Discards the queued tasks, and waits for the running ones, which may hold a view of the engine.
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.is_closed = true;
        state.tasks.clear();
        let handles = std::mem::take(&mut state.handles);
        drop(state);
        for handle in handles {
            handle.thread().unpark();
            let _ = handle.join();
        }
    }
}

impl<T: Send + 'static, Local: Default + 'static> Shared<T, Local> {
    /// Wakes or starts a thread if tasks are queued and no thread is on its way to them.
    fn wake_one(self: &Arc<Self>, mut state: MutexGuard<'_, State<T, Local>>) -> io::Result<()> {
        if state.tasks.is_empty() || state.waking.is_some() {
            return Ok(());
        }
        if let Some(thread) = state.idle.pop() {
            state.waking = Some(thread.id());
            drop(state);
            thread.unpark();
        } else if state.threads < self.options.threads_max
            && let Err(error) = self.spawn(&mut state)
            && state.threads == 0
        {
            return Err(error);
        }
        Ok(())
    }

    fn spawn(self: &Arc<Self>, state: &mut State<T, Local>) -> io::Result<()> {
        let mut builder = thread::Builder::new().name(self.options.name.into());
        if let Some(bytes) = self.options.stack_bytes {
            builder = builder.stack_size(bytes);
        }
        let shared = Arc::clone(self);
        let handle = builder.spawn(move || shared.run())?;
        state.threads += 1;
        state.waking = Some(handle.thread().id());
        state.handles.retain(|handle| !handle.is_finished());
        state.handles.push(handle);
        Ok(())
    }

    fn run(self: Arc<Self>) {
        if let Some(nice) = self.options.nice {
            // If the system forbids this, the tasks run at the normal priority.
            let _ = setpriority_process(None, nice);
        }
        let (this, mut local) = (thread::current(), Local::default());
        while let Some((task, inbox)) = self.next_task(&this) {
            let result = catch_unwind(AssertUnwindSafe(|| task(&mut local)));
            let result = result.unwrap_or_else(|_| std::process::abort());
            // Idle before the reactor sees the result, so that a follow-up task reuses this thread.
            self.state.lock().idle.push(this.clone());
            inbox.put(result);
            // Each thread keeps empty pages for every size that it has allocated, which adds up in a large pool.
            quorate_allocator::tidy_if_due();
        }
    }

    /// Waits for a task. `None` means that the thread must end.
    fn next_task(self: &Arc<Self>, this: &Thread) -> Option<Task<T, Local>> {
        let idle_since = Instant::now();
        loop {
            let mut state = self.state.lock();
            state.waking.take_if(|waking| *waking == this.id());
            state.idle.retain(|idle| idle.id() != this.id());
            if let Some(task) = state.tasks.pop_front() {
                // Cannot fail while this thread exists.
                let _ = self.wake_one(state);
                return Some(task);
            }
            let left = self.options.idle_timeout.saturating_sub(idle_since.elapsed());
            if state.is_closed || left.is_zero() {
                state.threads -= 1;
                return None;
            }
            state.idle.push(this.clone());
            drop(state);
            thread::park_timeout(left);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::sync::Barrier;
    use std::sync::mpsc::channel;

    use super::*;

    /// Submits the tasks, and waits for their results as a reactor does.
    fn run_all<T: Send + 'static, Local: Default + 'static>(
        pool: &Pool<T, Local>,
        tasks: Vec<impl FnOnce(&mut Local) -> T + Send + 'static>,
    ) -> Vec<T> {
        let (count, (wake, woken)) = (tasks.len(), channel());
        let inbox = Inbox::new(move || wake.send(()).unwrap_or_default());
        pool.submit(&inbox, tasks).unwrap();
        let mut results = Vec::new();
        while results.len() < count {
            woken.recv_timeout(Duration::from_secs(60)).unwrap();
            results.extend(inbox.take());
        }
        results
    }

    fn count(runs: &mut usize) -> usize {
        *runs += 1;
        *runs
    }

    #[test]
    fn tasks_that_wait_get_a_thread_each_up_to_the_limit() {
        let pool: Pool<ThreadId> = Pool::new(Options::new("test", 4));
        let all_four = Arc::new(Barrier::new(4));
        // The second time, the threads exist and are idle.
        for _ in 0..2 {
            let tasks = vec![Arc::clone(&all_four); 12].into_iter().map(|all_four| {
                move |_: &mut ()| {
                    all_four.wait();
                    thread::current().id()
                }
            });
            let threads = run_all(&pool, tasks.collect());
            assert_eq!(threads.into_iter().collect::<HashSet<_>>().len(), 4);
        }
        let shared = Arc::clone(&pool.0);
        drop(pool);
        assert_eq!(shared.state.lock().threads, 0);
    }

    #[test]
    fn a_follow_up_task_gets_the_same_thread_and_its_local_state() {
        let pool: Pool<usize, usize> = Pool::new(Options::new("test", 4));
        for runs in 1..=1000 {
            assert_eq!(run_all(&pool, vec![count]), [runs]);
        }
    }

    #[test]
    fn a_single_thread_keeps_the_order_of_its_tasks() {
        let pool: Pool<(usize, usize), usize> = Pool::single("test").unwrap();
        let tasks = (1..=100).map(|number| move |runs: &mut usize| (number, count(runs)));
        let expected = Vec::from_iter((1..=100).zip(1..=100));
        assert_eq!(run_all(&pool, tasks.collect()), expected);
    }

    #[test]
    fn an_idle_thread_ends_and_is_replaced_on_demand() {
        let pool: Pool<usize, usize> = Pool::new(Options {
            idle_timeout: Duration::from_millis(1),
            ..Options::new("test", 1)
        });
        for _ in 0..3 {
            assert_eq!(run_all(&pool, vec![count]), [1]);
            while pool.0.state.lock().threads > 0 {
                thread::sleep(Duration::from_millis(1));
            }
        }
    }
}

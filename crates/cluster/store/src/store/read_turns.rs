//! Lets tenants and their clients take turns at the threads that serve long and cold reads (A11, J7).
//!
//! A thread pool runs its tasks in order, so one pipeline of costly reads would hold up everybody's. A worker therefore hands
//! a pool only a few tasks at a time, and keeps the others here. Tenants take turns, and within a tenant its connections do.
//! The pools already sort reads by cost, so within one each task counts the same.
//!
//! That is not enough for long jobs, which may keep their threads for any time. So a read that waits *preempts* one of a tenant
//! or connection that has more threads than its own: at once if that has two more, and otherwise after a time slice. A paused
//! read would keep its memory, so the preempted one is stopped, and begins anew on the same snapshot. Its next slice is four
//! times as long, so that it ends eventually and repeats a bounded share of its work.
//!
//! Codes such as A11 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_proto::KeySpace;
use quorate_storage::ShardId;

use crate::host::Host;
use crate::pending::fair_queue::{Backlog, Client, FairQueue};
use crate::pending::jobs::{Job, JobKind};
use crate::pending::tasks::Task;
use crate::pending::waiters::ReadPlace;
use crate::records::descriptor::Descriptor;

/// A pool gets more tasks at once while each ends within this time, so that quick ones need not wait for the reactor.
const QUICK_US: u64 = 20_000;

/// By this factor the number of tasks may grow. Tasks that wait for the disk have that many more from the start.
const GROWTH_MAX: usize = 8;

/// The first time slice of a long job, and the factor by which it grows.
const SLICE_US: u64 = 1_000_000;
const SLICE_GROWTH: u64 = 4;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Pool {
    Jobs(JobKind),
    Tasks,
}

/// The clients that share their turns: those of one etcd key space, of one of TiKV's, or of Redis.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Tenant {
    Slots,
    KeySpace(KeySpace),
    Shard(ShardId),
}

impl Tenant {
    pub(super) fn of(shard: &Descriptor) -> Self {
        match shard.span.key_space() {
            None => Self::Slots,
            Some(KeySpace::Etcd) => Self::Shard(shard.shard),
            Some(space) => Self::KeySpace(space),
        }
    }
}

/// On whose behalf a task runs.
pub(super) type Owner = (Tenant, Client);

pub(super) enum Work {
    Job(Job, Attempt),
    Task(Task),
}

/// One run of a read's job.
#[derive(Clone)]
pub(super) struct Attempt {
    /// Once this is set, the job's view refuses further rows.
    pub(super) stop: Arc<AtomicBool>,
    /// How often the read has been preempted.
    pub(super) preemptions: u32,
}

impl Attempt {
    pub(super) fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    fn slice_us(&self) -> u64 {
        SLICE_US.saturating_mul(SLICE_GROWTH.saturating_pow(self.preemptions))
    }
}

struct Queued {
    place: ReadPlace,
    work: Work,
    since_us: u64,
}

/// A task that the driver (the server or the simulator) has. Its read may have ended.
struct Running {
    place: ReadPlace,
    owner: Option<Owner>,
    attempt: Option<Attempt>,
    since_us: u64,
}

impl Running {
    fn is_stopped(&self) -> bool {
        self.attempt.as_ref().is_some_and(Attempt::is_stopped)
    }
}

/// The tasks of one worker for one pool.
pub(super) struct Turns {
    /// The tenants with waiting tasks, the one that was served last at the back. No queue is empty.
    waiting: VecDeque<(Tenant, FairQueue<Queued>)>,
    running: VecDeque<Running>,
    running_min: usize,
    running_max: usize,
    /// Whether the tasks are long jobs. The worker then has a thread for each running one.
    preempts: bool,
    /// When a task last ended.
    pub(super) ended_us: u64,
}

impl Turns {
    pub(super) fn new(host: &Host, pool: Pool) -> Self {
        let jobs = host.options.read_jobs_min;
        let running_min = match pool {
            Pool::Jobs(JobKind::Short) => jobs * GROWTH_MAX,
            Pool::Jobs(JobKind::Long) => jobs.min(JobKind::long_jobs_of_worker(host.worker().count)),
            Pool::Jobs(_) => jobs,
            Pool::Tasks => jobs * 2,
        };
        Self {
            waiting: VecDeque::new(),
            running: VecDeque::new(),
            running_min,
            running_max: running_min,
            preempts: pool == Pool::Jobs(JobKind::Long),
            ended_us: 0,
        }
    }

    /// Takes a task. One without an owner is the store's own, for which others may wait (A7).
    pub(super) fn add(
        &mut self,
        host: &mut Host,
        owner: Option<Owner>,
        (place, work): (ReadPlace, Work),
        now_us: u64,
    ) {
        let Some((tenant, client)) = owner.filter(|_| self.running.len() >= self.running_max) else {
            return self.begin(host, owner, (place, work), now_us);
        };
        host.counters.requests_queued += 1;
        let at = self.waiting.iter().position(|(other, _)| *other == tenant);
        let at = at.unwrap_or_else(|| {
            self.waiting.push_back((tenant, FairQueue::default()));
            self.waiting.len() - 1
        });
        let since_us = now_us;
        self.waiting[at].1.push(
            client,
            Queued {
                place,
                work,
                since_us,
            },
            |_| 1,
        );
        if self.preempts && !self.running.iter().any(Running::is_stopped) {
            self.preempt(now_us);
        }
    }

    /// Notes the end of a task, and begins those whose turn it is.
    pub(super) fn ended(&mut self, host: &mut Host, place: ReadPlace, now_us: u64) {
        let at = self.running.iter().position(|task| task.place == place);
        let ended = (at.and_then(|at| self.running.remove(at))).expect("a task that ends has begun");
        self.ended_us = now_us;
        if now_us.saturating_sub(ended.since_us) > QUICK_US {
            self.running_max = self.running_min.max(self.running_max / 2);
        } else if !self.waiting.is_empty() && !self.preempts {
            self.running_max = (self.running_max + 1).min(GROWTH_MAX * self.running_min);
        }
        while self.running.len() < self.running_max
            && let Some((at, owner)) = self.next()
            && let Some((tenant, mut queue)) = self.waiting.remove(at)
            && let Some(next) = queue.pop(owner.1, |_| 1)
        {
            self.waiting
                .extend((!queue.is_empty()).then_some((tenant, queue)));
            host.counters.queued_us += now_us.saturating_sub(next.since_us);
            self.begin(host, Some(owner), (next.place, next.work), now_us);
        }
    }

    /// Drops the waiting tasks whose reads have ended. Each holds a snapshot, and a pool that hangs would collect them
    /// without bound while their clients retry.
    pub(super) fn drop_ended(&mut self, host: &mut Host, has_ended: impl Fn(&ReadPlace) -> bool) {
        self.waiting.retain_mut(|(_, queue)| {
            for dropped in queue.extract(|_, queued| has_ended(&queued.place)) {
                host.counters.jobs -= u64::from(matches!(dropped.work, Work::Job(..)));
            }
            !queue.is_empty()
        });
    }

    pub(super) fn tick(&mut self, now_us: u64) {
        if self.preempts {
            self.preempt(now_us);
        }
    }

    /// Whose turn it is, with the position of the tenant. Long jobs go to whoever has the fewest threads.
    fn next(&self) -> Option<(usize, Owner)> {
        let (tenants, clients) = match self.preempts {
            true => (usize::MAX, self.running.len() + 1),
            false => (1, 1),
        };
        let threads = |which: &dyn Fn(Owner) -> bool| if self.preempts { self.threads(which) } else { 0 };
        let waiting = self.waiting.iter().enumerate().take(tenants);
        let (at, (tenant, queue)) =
            waiting.min_by_key(|(_, (tenant, _))| threads(&|other| other.0 == *tenant))?;
        let owners = queue
            .turns(None)
            .take(clients)
            .map(|(_, client)| (*tenant, client));
        Some((at, owners.min_by_key(|owner| threads(&|other| other == *owner))?))
    }

    /// How many threads work for these owners, apart from those that are about to be free.
    fn threads(&self, which: &dyn Fn(Owner) -> bool) -> usize {
        let running = self.running.iter().filter(|task| !task.is_stopped());
        running.filter(|task| task.owner.is_some_and(which)).count()
    }

    /// J7: stops a job, if the read whose turn it is has a claim to its thread.
    fn preempt(&self, now_us: u64) {
        let Some((at, next)) = self.next() else { return };
        // Without this wait, a preempted read would preempt another one in turn, and so on.
        let has_waited = self.waiting[at].1.first(next.1).is_some_and(|(queued, _)| {
            matches!(&queued.work, Work::Job(_, attempt)
                if now_us.saturating_sub(queued.since_us) >= attempt.slice_us() / SLICE_GROWTH)
        });
        let surplus = |owner: Owner| {
            let [theirs, own] = match owner.0 == next.0 {
                true => [owner, next].map(|of| self.threads(&|other| other == of)),
                false => [owner, next].map(|of| self.threads(&|other| other.0 == of.0)),
            };
            theirs.saturating_sub(own)
        };
        let candidates = self.running.iter().filter_map(|task| {
            let (surplus, attempt) = (surplus(task.owner?), task.attempt.as_ref()?);
            let is_slice_over = has_waited && now_us.saturating_sub(task.since_us) >= attempt.slice_us();
            (!attempt.is_stopped() && (surplus > 1 || surplus == 1 && is_slice_over))
                .then_some((surplus, attempt))
        });
        // Of equals this takes the last, which has begun latest and so loses the least work.
        if let Some((_, attempt)) = candidates.max_by_key(|(surplus, _)| *surplus) {
            attempt.stop();
        }
    }

    /// What each client has waiting, with the place of its first read. Each task is taken to cost `rows`.
    pub(super) fn backlogs(&self, rows: u64) -> impl Iterator<Item = (ReadPlace, Backlog)> {
        let flows = self.waiting.iter().flat_map(|(_, queue)| queue.flows());
        flows.map(move |(client, tasks, _)| {
            let requests = tasks.len() as u64;
            let backlog = Backlog {
                client,
                requests,
                rows: requests * rows,
                since_us: tasks[0].since_us,
            };
            (tasks[0].place, backlog)
        })
    }

    /// The reads whose tasks the driver has.
    pub(super) fn running(&self) -> BTreeSet<ReadPlace> {
        self.running.iter().map(|task| task.place).collect()
    }

    fn begin(
        &mut self,
        host: &mut Host,
        owner: Option<Owner>,
        (place, work): (ReadPlace, Work),
        now_us: u64,
    ) {
        let attempt = match work {
            Work::Job(job, attempt) => {
                host.out.jobs.push(job);
                Some(attempt)
            }
            Work::Task(task) => {
                host.out.tasks.push(task);
                None
            }
        };
        self.running.push_back(Running {
            place,
            owner,
            attempt,
            since_us: now_us,
        });
    }
}

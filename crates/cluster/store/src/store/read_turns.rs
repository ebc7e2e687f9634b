//! Lets clients take turns at the threads that serve long and cold reads (A11).
//!
//! A thread pool runs its tasks in order, so one pipeline of costly reads would hold up everybody's. A worker therefore hands
//! a pool only a few tasks at a time, and keeps the others in a fair queue. The pools already sort reads by cost, so within
//! one each task counts the same.
//!
//! Codes such as A11 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeSet, VecDeque};

use crate::host::Host;
use crate::pending::fair_queue::{Backlog, Client, FairQueue};
use crate::pending::jobs::{Job, JobKind};
use crate::pending::tasks::Task;
use crate::pending::waiters::ReadPlace;

/// A pool gets more tasks at once while each ends within this time, so that quick ones need not wait for the reactor.
const QUICK_US: u64 = 20_000;

/// By this factor the number of tasks may grow. Tasks that wait for the disk have that many more from the start.
const GROWTH_MAX: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Pool {
    Jobs(JobKind),
    Tasks,
}

pub(super) enum Work {
    Job(Job),
    Task(Task),
}

/// The tasks of one worker for one pool.
pub(super) struct Turns {
    /// Each with the time since which it waits.
    waiting: FairQueue<((ReadPlace, Work), u64)>,
    /// The tasks that the driver (the server or the simulator) has, and since when. Their reads may have timed out.
    running: VecDeque<(ReadPlace, u64)>,
    running_min: usize,
    running_max: usize,
    /// When a task last ended.
    pub(super) ended_us: u64,
}

impl Turns {
    pub(super) fn new(host: &Host, pool: Pool) -> Self {
        let factor = match pool {
            Pool::Jobs(JobKind::Short) => GROWTH_MAX,
            Pool::Jobs(_) => 1,
            Pool::Tasks => 2,
        };
        let running_min = host.options.read_jobs_min * factor;
        Self {
            waiting: FairQueue::default(),
            running: VecDeque::new(),
            running_min,
            running_max: running_min,
            ended_us: 0,
        }
    }

    /// Takes a task. One without a client is the store's own, for which others may wait (A7).
    pub(super) fn add(
        &mut self,
        host: &mut Host,
        client: Option<Client>,
        task: (ReadPlace, Work),
        now_us: u64,
    ) {
        match client {
            Some(client) if self.running.len() >= self.running_max => {
                host.counters.requests_queued += 1;
                self.waiting.push(client, (task, now_us), |_| 1);
            }
            _ => self.begin(host, task, now_us),
        }
    }

    /// Notes the end of a task, and begins those whose turn it is.
    pub(super) fn ended(&mut self, host: &mut Host, place: ReadPlace, now_us: u64) {
        let at = self.running.iter().position(|(other, _)| *other == place);
        let (_, began_us) = (at.and_then(|at| self.running.remove(at))).expect("a task that ends has begun");
        self.ended_us = now_us;
        if now_us.saturating_sub(began_us) > QUICK_US {
            self.running_max = self.running_min.max(self.running_max / 2);
        } else if !self.waiting.is_empty() {
            self.running_max = (self.running_max + 1).min(GROWTH_MAX * self.running_min);
        }
        while self.running.len() < self.running_max
            && let Some((task, since_us)) = self.waiting.pop_next(|_| 1)
        {
            host.counters.queued_us += now_us.saturating_sub(since_us);
            self.begin(host, task, now_us);
        }
    }

    /// Drops the waiting tasks whose reads have ended. Each holds a snapshot, and a pool that hangs would collect them
    /// without bound while their clients retry.
    pub(super) fn drop_ended(&mut self, has_ended: impl Fn(&ReadPlace) -> bool) {
        self.waiting.extract(|_, ((place, _), _)| has_ended(place));
    }

    /// What each client has waiting, with the place of its first read. Each task is taken to cost `rows`.
    pub(super) fn backlogs(&self, rows: u64) -> impl Iterator<Item = (ReadPlace, Backlog)> {
        self.waiting.flows().map(move |(client, tasks, _)| {
            let (((place, _), since_us), requests) = (&tasks[0], tasks.len() as u64);
            let backlog = Backlog {
                client,
                requests,
                rows: requests * rows,
                since_us: *since_us,
            };
            (*place, backlog)
        })
    }

    /// The reads whose tasks the driver has.
    pub(super) fn running(&self) -> BTreeSet<ReadPlace> {
        self.running.iter().map(|(place, _)| *place).collect()
    }

    fn begin(&mut self, host: &mut Host, (place, task): (ReadPlace, Work), now_us: u64) {
        self.running.push_back((place, now_us));
        match task {
            Work::Job(job) => host.out.jobs.push(job),
            Work::Task(task) => host.out.tasks.push(task),
        }
    }
}

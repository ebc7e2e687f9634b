//! Counts a process's memory as the server does, and fails the run if it exceeds the plan's limit (A14, A15).
//!
//! All nodes share one heap here, which also holds their disks. So the count is made of what the stores report and what their jobs
//! claim. `crates/cluster/registry/tests/budget` checks that those claims cover what is really allocated.
//!
//! Codes such as A14 name rules in `docs/internals/rules.md`.

use std::cell::Cell;
use std::rc::Rc;

use quorate_storage::claims::{self, COPIES, Claimant};
use quorate_storage::engine::ModelDisk;

use super::worker::Worker;
use crate::violation::Violation;

/// The account of a process.
#[derive(Clone)]
pub(crate) struct Memory {
    /// What the node can afford for one write.
    budget_bytes: u64,
    /// The largest claim since the last turn. A job is executed at one instant, so jobs never overlap.
    claimed: Rc<Cell<u64>>,
    is_congested: bool,
}

impl Memory {
    pub(super) fn new(budget_bytes: u64) -> Self {
        Self {
            budget_bytes,
            claimed: Rc::default(),
            is_congested: false,
        }
    }

    /// The node's limit. One of 512 MiB has this proportion in its working memory and its reserve.
    fn bytes_max(&self) -> u64 {
        self.budget_bytes / 3 * 10
    }

    /// Runs a job or a round of scripts.
    pub(super) fn run<T>(&self, job: impl FnOnce() -> T) -> T {
        claims::under(self.clone(), 0, job)
    }

    /// Checks the count, and tells the stores whether it leaves too little room for a job. Returns whether it does.
    pub(super) fn check(
        &mut self,
        workers: &mut [Worker],
        engine: &ModelDisk,
        has_limit: bool,
    ) -> Result<bool, Violation> {
        let held: u64 = workers.iter().map(|worker| worker.store.held_bytes()).sum();
        let claimed = COPIES * self.claimed.take();
        if has_limit && held + claimed > self.bytes_max() {
            let detail = format!(
                "its stores hold {held} bytes and a job {claimed}, of {}",
                self.bytes_max()
            );
            return Violation::err("a node stays within its memory", detail);
        }
        // The log keeps entries until they are flushed. A real engine has limited memtables, and so stops the store in time.
        // It lets the store go on after a flush, although entries that are not applied yet may still fill the log.
        let is_congested = has_limit && held > self.budget_bytes && engine.pending() > 0;
        if std::mem::replace(&mut self.is_congested, is_congested) || is_congested {
            engine.set_congested(is_congested);
        }
        // Much sooner than a server, so that the few clients of a run get there.
        let is_short = has_limit && held > self.budget_bytes / 16;
        workers
            .iter_mut()
            .for_each(|worker| worker.store.set_short_of_memory(is_short));
        Ok(is_short)
    }
}

impl Claimant for Memory {
    fn read_bytes_max(&self) -> u64 {
        self.budget_bytes
    }

    fn grow_to(&mut self, bytes: u64, _: Option<&dyn Fn() -> String>) {
        self.claimed.update(|claimed| claimed.max(bytes));
    }
}

//! A worker's part in the node's [`Account`], the shared budget of working memory. The worker's event loop reports how much
//! its store holds, and tells the store and the client connections when the node is short of memory, so that they hold work
//! back.

use std::sync::Arc;

use super::Reactor;
use crate::memory::{Account, Claim};

/// Adding up the logs takes a step for each shard, and measuring the process a few system calls. So both are done only this often.
const LOGS_EVERY_US: u64 = 10_000;

pub(super) struct WorkerMemory {
    account: Arc<Account>,
    /// The memory of the jobs whose results this turn passes on to the engine and the connections.
    pub(super) claims: Vec<Claim>,
    store_bytes: u64,
    logs_due_us: u64,
}

impl WorkerMemory {
    pub(super) fn new(account: Arc<Account>) -> Self {
        Self {
            account,
            claims: Vec::new(),
            store_bytes: 0,
            logs_due_us: 0,
        }
    }
}

impl Reactor {
    #[inline]
    pub(super) fn check_memory(&mut self) {
        let memory = &mut self.memory;
        if self.times.mono_us >= memory.logs_due_us {
            memory.logs_due_us = self.times.mono_us + LOGS_EVERY_US;
            (memory.account).report_store(&mut memory.store_bytes, self.store.held_bytes());
            if self.store.worker().is_first() {
                memory.account.measure();
            }
            // A steady load would otherwise never leave room for a large command.
            let lacks_room = self
                .connections
                .set_node_room(memory.account.room_for_command(), self.times.mono_us);
            let is_short = lacks_room || memory.account.are_stores_short();
            if is_short {
                // What other threads have freed of this one's blocks stays resident until then.
                quorate_allocator::tidy_if_due();
            }
            self.store.set_short_of_memory(is_short);
            (self.store).set_jobs_await_memory(memory.account.do_jobs_wait());
        }
    }
}

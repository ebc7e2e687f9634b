//! Workload and checks for the [size limits](quorate_proto::limits), which these seeds shrink to a few KiB.
//!
//! Its clients store elements whose sizes lie around the limits, by every route. They do not predict which ones a limit
//! refuses. They check what a client is promised: a refused write has changed nothing, and whatever was accepted can be read
//! back, backed up, restored and removed (B4). Meanwhile others ask for replies that are longer than a shard's session table,
//! which must end no other session (S9).
//!
//! | file | subject |
//! | --- | --- |
//! | `element` | an element, and the commands that store, read and remove it |
//! | `programs` | what the clients do and check |
//! | `large` | a client whose collections are larger than the budget of an entry |
//! | `client` | their Redis client, which retries until it knows an outcome |
//!
//! Codes such as B4 name rules in `docs/internals/rules.md`.

mod client;
mod element;
mod large;
mod programs;

use std::cell::RefCell;
use std::rc::Rc;

use quorate_proto::limits;
use quorate_raft::Payload;
use quorate_storage::log::LogOp;

use crate::cluster::Cluster;
use crate::counts::LimitCounts;
use crate::transactions::Transactions;
use crate::violation::Violation;
use client::Client;

/// The number of clients that store elements.
const WRITERS: usize = 3;

/// The workload's counters. Its programs run on the executor of [`Transactions`].
#[derive(Default)]
pub(crate) struct Limits(Rc<RefCell<LimitCounts>>);

impl Limits {
    /// Starts the clients, if the plan has shrunk limits.
    pub(crate) fn new(cluster: &mut Cluster, executor: &mut Transactions) -> Self {
        let all = Self::default();
        if cluster.sim.plan.shrunk_limits.is_some() {
            let harness = executor.harness();
            let client = || Client::new(&harness, &all.0);
            for number in 0..WRITERS {
                executor.begin(cluster, programs::store_elements(client(), number));
            }
            executor.begin(cluster, large::change_large_collections(client()));
            executor.begin(cluster, programs::keep_session(client()));
            executor.begin(cluster, programs::ask_for_long_replies(client()));
        }
        all
    }

    pub(crate) fn counts(&self) -> LimitCounts {
        *self.0.borrow()
    }
}

/// Checks what a node writes to its log. A real node would fail to send a longer entry, and its shard would be stuck.
pub(crate) fn check_entries(log: &[LogOp]) -> Result<(), Violation> {
    for op in log {
        let LogOp::Append { shard, entries } = op else {
            continue;
        };
        for entry in entries {
            if let Payload::Normal(data) = &entry.payload
                && data.len() > limits::current().entry
            {
                let detail = format!("entry {} of shard {shard} has {} bytes", entry.index, data.len());
                return Violation::err("every entry fits into a message", detail);
            }
        }
    }
    Ok(())
}

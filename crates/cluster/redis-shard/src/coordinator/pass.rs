//! A *pass*: one execution of a batch of cross-shard transactions at their coordinator, on the rows fetched from the shards
//! so far. It reports the rows that were missing, which the coordinator fetches for the next pass.
//!
//! A pass may run Lua, so it is packed up here as a task, which the server or the simulator runs on a script thread.

use std::cell::RefCell;
use std::sync::Arc;

use quorate_model_common::Space;
use quorate_model_common::txn::Budget;
use quorate_model_redis::EntryTime;
use quorate_model_redis::cross_shard::{BatchExecutor, Need, Signals, Transaction};
use quorate_model_redis::scripts::{Runner, Setting};
use quorate_proto::{BatchId, KeyEvents};
use quorate_storage::engine::EngineError;

use crate::pubsub::audience::Audience;

pub(crate) struct Pass {
    pub(super) batch: BatchId,
    /// The fetched rows and the results so far. The batch lends it to the pass, and gets it back in the result.
    pub(super) executor: Box<BatchExecutor>,
    /// The transactions that have not completed yet.
    pub(super) transactions: Vec<Arc<Transaction>>,
    pub(super) wall_ms: u64,
    pub(super) key_events: KeyEvents,
    /// The cluster's subscribers, from which a PUBLISH gets its reply.
    pub(super) audience: Arc<Audience>,
    pub(crate) cluster_version: u16,
    pub(crate) budget: Budget,
    /// Shared with the coordinator, which watches the number of misses and can stop the pass.
    pub(crate) signals: Signals,
}

#[derive(Debug)]
pub(crate) struct PassResult {
    pub(crate) batch: BatchId,
    pub(super) executor: Box<BatchExecutor>,
    /// The rows that each attempted transaction missed: see [`BatchExecutor::pass`].
    pub(super) missed: Vec<Vec<Need>>,
    pub(crate) panics: Vec<EngineError>,
}

impl Pass {
    pub(crate) fn run(self, runner: &mut dyn Runner) -> PassResult {
        let Self {
            batch, mut executor, ..
        } = self;
        let setting = Setting {
            spaces: Space::default().into(),
            time: EntryTime {
                shard_ms: self.wall_ms,
                wall_ms: Some(self.wall_ms),
            },
            key_events: self.key_events,
            cluster_version: self.cluster_version,
            budget: self.budget,
            temporaries: None,
            receivers: &|channel, is_sharded| self.audience.receivers(channel, is_sharded),
            counts: &RefCell::default(),
            adds_data: &Default::default(),
            is_out_of_space: false,
            awaited: None,
        };
        let missed = executor.pass(&self.transactions, setting, &self.signals, runner);
        let panics = std::mem::take(&mut executor.panics);
        PassResult {
            batch,
            executor,
            missed,
            panics,
        }
    }
}

impl std::fmt::Debug for Pass {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "pass over {} transactions of {:?}",
            self.transactions.len(),
            self.batch
        )
    }
}

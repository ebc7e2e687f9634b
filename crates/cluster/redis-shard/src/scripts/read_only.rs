//! Serves read-only scripts as reads (X6): without a log entry, and without delaying any write.
//!
//! The leader confirms its leadership for such a read, as for any other. Then it takes a snapshot of the applied state, and
//! the driver (the server or the simulator) runs it on a script thread. The store keeps its place meanwhile, as it does for
//! a job.
//!
//! Codes such as X6 name rules in `docs/internals/rules.md`.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use quorate_model_common::txn::Budget;
use quorate_model_common::{Spaces, panics};
use quorate_model_redis::scripts::{FreeSlots, Runner, Setting};
use quorate_model_redis::{EntryTime, Read, ReadTime, scripts};
use quorate_proto::{CoordinatorReason, KeyEvents, Outcome, Run};
use quorate_storage::claims;
use quorate_storage::engine::{EngineError, Snapshot};
use quorate_store::redis_hooks::Found;

use crate::pubsub::audience::Audience;
use crate::reads::job_results::Finding;

/// A read with a script, and the state that it reads.
pub(crate) struct ScriptRead {
    pub(crate) view: Snapshot,
    pub(crate) spaces: Spaces,
    pub(crate) time: ReadTime,
    pub(crate) database: u8,
    pub(crate) slot: u16,
    pub(crate) free_slots: FreeSlots,
    pub(crate) run: Run,
    pub(crate) audience: Arc<Audience>,
    pub(crate) cluster_version: u16,
    pub(crate) is_killed: Arc<AtomicBool>,
}

/// The read-only scripts of a shard that are under way, oldest first, each with the time at which it began.
#[derive(Default)]
pub(crate) struct ScriptReads(VecDeque<(u64, Weak<AtomicBool>)>);

impl ScriptReads {
    /// Notes that a script begins. Returns the flag that stops it.
    pub(crate) fn begin(&mut self, now_us: u64) -> Arc<AtomicBool> {
        let is_killed = Arc::default();
        self.forget_ended();
        self.0.push_back((now_us, Arc::downgrade(&is_killed)));
        is_killed
    }

    pub(crate) fn forget_ended(&mut self) {
        while self.0.front().is_some_and(|(_, flag)| flag.strong_count() == 0) {
            self.0.pop_front();
        }
    }

    /// Stops the scripts that began until `until_us`. Returns whether there were any.
    pub(crate) fn kill(&self, until_us: u64) -> bool {
        let old = self.0.iter().take_while(|(began_us, _)| *began_us <= until_us);
        let flags = old.filter_map(|(_, flag)| flag.upgrade());
        flags.filter(|flag| !flag.swap(true, Ordering::Relaxed)).count() > 0
    }
}

impl ScriptRead {
    pub(crate) fn run(self, runner: &mut dyn Runner) -> Result<Found, EngineError> {
        let counts = RefCell::default();
        let setting = Setting {
            spaces: self.spaces,
            time: EntryTime {
                shard_ms: self.time.shard_ms,
                wall_ms: Some(self.time.wall_ms),
            },
            key_events: KeyEvents::default(),
            cluster_version: self.cluster_version,
            budget: Budget {
                bytes: claims::read_bytes_max().unwrap_or(u64::MAX),
                ..Budget::UNLIMITED
            },
            temporaries: None,
            receivers: &|channel, is_sharded| self.audience.receivers(channel, is_sharded),
            counts: &counts,
            adds_data: &Default::default(),
            is_out_of_space: false,
            awaited: None,
        };
        let scope = (self.database, self.slot, &self.free_slots);
        let read = panics::contain(|| scripts::read(&*self.view, setting, scope, &self.run, runner));
        Ok(match read? {
            Some(Read::Answer(answer)) => Found::Answer(answer, counts.take()),
            Some(Read::ExpiredByWall { database, key }) => Finding::Expired(database, key).into(),
            None => Found::Refused(Outcome::NeedsCoordinator(CoordinatorReason::UndeclaredData)),
        })
    }
}

impl std::fmt::Debug for ScriptRead {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "read-only script in slot {}", self.slot)
    }
}

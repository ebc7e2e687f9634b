//! Serves read-only scripts as reads (X6): without a log entry, and without delaying any write.
//!
//! Such a read is confirmed like any other. Then it takes a snapshot of the applied state, and the driver (the server or
//! the simulator) runs it on a script thread. `store::read_queue` keeps its place meanwhile, as it does for a job.
//!
//! Codes such as X6 name rules in `docs/internals/rules.md`.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use quorate_model_common::{Spaces, panics};
use quorate_model_redis::scripts::{self, FreeSlots, Runner, Setting};
use quorate_model_redis::{EntryTime, Read, ReadTime};
use quorate_proto::{KeyEvents, Run};
use quorate_storage::engine::{EngineError, Snapshot};

use super::audience::Audience;
use crate::model::reading::Found;
use crate::pending::waiters::ReadPlace;

/// A read with a script, and the state that it reads.
pub(crate) struct ScriptRead {
    pub(super) view: Snapshot,
    pub(super) spaces: Spaces,
    pub(super) time: ReadTime,
    pub(super) database: u8,
    pub(super) slot: u16,
    pub(super) free_slots: FreeSlots,
    pub(super) run: Run,
    pub(super) audience: Arc<Audience>,
    pub(crate) cluster_version: u16,
    pub(crate) is_killed: Arc<AtomicBool>,
}

/// The result of a [`ScriptRead`].
pub(crate) struct ScriptReadEnd {
    pub(crate) place: ReadPlace,
    /// Identifies the read. Another one has its place if it was served again meanwhile.
    is_killed: Arc<AtomicBool>,
    /// `None` if the script needs the coordinator.
    pub(crate) found: Result<Option<Found>, EngineError>,
}

/// The claim to the result of a [`ScriptRead`]. Dropping it stops the script.
pub(crate) struct AwaitedScript(Arc<AtomicBool>);

impl AwaitedScript {
    pub(crate) fn of(read: &ScriptRead) -> Self {
        Self(Arc::clone(&read.is_killed))
    }

    pub(crate) fn is_for(&self, ended: &ScriptReadEnd) -> bool {
        Arc::ptr_eq(&self.0, &ended.is_killed)
    }
}

impl Drop for AwaitedScript {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The read-only scripts of a shard that are under way, oldest first, each with the time at which it began.
#[derive(Default)]
pub(super) struct ScriptReads(VecDeque<(u64, Weak<AtomicBool>)>);

impl ScriptReads {
    /// Notes that a script begins. Returns the flag that stops it.
    pub(super) fn begin(&mut self, now_us: u64) -> Arc<AtomicBool> {
        let is_killed = Arc::default();
        self.forget_ended();
        self.0.push_back((now_us, Arc::downgrade(&is_killed)));
        is_killed
    }

    pub(super) fn forget_ended(&mut self) {
        while self.0.front().is_some_and(|(_, flag)| flag.strong_count() == 0) {
            self.0.pop_front();
        }
    }

    /// Stops the scripts that began until `until_us`. Returns whether there were any.
    pub(super) fn kill(&self, until_us: u64) -> bool {
        let old = self.0.iter().take_while(|(began_us, _)| *began_us <= until_us);
        let flags = old.filter_map(|(_, flag)| flag.upgrade());
        flags.filter(|flag| !flag.swap(true, Ordering::Relaxed)).count() > 0
    }
}

impl ScriptRead {
    pub(crate) fn run(self, place: ReadPlace, runner: &mut dyn Runner) -> ScriptReadEnd {
        let counts = RefCell::default();
        let setting = Setting {
            spaces: self.spaces,
            time: EntryTime {
                shard_ms: self.time.shard_ms,
                wall_ms: Some(self.time.wall_ms),
            },
            key_events: KeyEvents::default(),
            cluster_version: self.cluster_version,
            receivers: &|channel, is_sharded| self.audience.receivers(channel, is_sharded),
            counts: &counts,
            adds_data: &Default::default(),
            awaited: None,
        };
        let scope = (self.database, self.slot, &self.free_slots);
        let read = panics::contain(|| scripts::read(&*self.view, setting, scope, &self.run, runner));
        let found = |read| match read {
            Read::Answer(answer) => Found::Answer(answer, counts.take()),
            Read::ExpiredByWall { database, key } => Found::Expired(database, key),
        };
        ScriptReadEnd {
            place,
            is_killed: self.is_killed,
            found: read.map(|read| read.map(found)),
        }
    }
}

impl std::fmt::Debug for ScriptReadEnd {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "result of the read-only script at {:?}", self.place)
    }
}

impl std::fmt::Debug for ScriptRead {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "read-only script in slot {}", self.slot)
    }
}

//! Applies entries in a background job when they are too large for the reactor thread, or need rows from the disk
//! (rules A).
//!
//! The job executes them on a snapshot of the engine and a copy of the shard's state. It does its own blocking reads,
//! so it makes progress whatever the caches evict. Prefetching only speeds it up, by reading the rows of its later
//! commands in parallel. For a few plain keys the job asks the disk itself, which spares waking a thread for each. Other
//! commands are dry-run by prefetch jobs.
//!
//! Codes such as A3 name rules in `docs/internals/rules.md`.

use std::sync::Arc;

use bytes::Bytes;
use quorate_model_common::txn::Spilling;
use quorate_model_common::{Budgeted, panics};
use quorate_proto::{Command, Commands, KeyEvents, Op, SessionTotals, properties};
use quorate_raft::Entry;
use quorate_storage::engine::{EngineError, PreparedBatch, View};

use super::Replica;
use super::backlog::{JobOutput, PreparedRun, Running};
use super::execute::can_be_undone;
use super::execute::{Attempt, Limits, Run, data_of};
use super::fetched::{Fetched, Fetching};
use super::long_answers::LongAnswers;
use crate::error::StoreError;
use crate::host::Host;
use crate::model::{
    Execution, FreshSpaces, Lookups, Models, Notifications, Outdated, ShardModel, WorkingShard,
};
use crate::pending::jobs::{JobKind, Wake};
use crate::records::descriptor::{Applied, Descriptor};

/// A job starts no further entry after this many entries or rows, because the reactor answers all of them in one turn
/// (event-loop iteration).
const ENTRIES_MAX: usize = 1024;
const ROWS_MAX: u64 = 8192;

/// The most prefetch jobs per shard, and the most bytes of entries that the reactor decodes for them.
const FETCHES_MAX: usize = 16;
const FETCHED_BYTES_MAX: usize = 256 << 10;

/// The most keys that a job prefetches itself. Syncs of the log may wait behind these reads.
const OWN_KEYS_MAX: usize = 16;

/// A follower ignores appends while more than this many entries, or bytes, are committed but not applied.
const WAITING_MAX: u64 = 65_536;
const WAITING_BYTES_MAX: u64 = 128 << 20;
/// A congested engine holds up all shards at once. Each then keeps only this fraction (1/n) of what its worker's log may
/// have in memory, or the minimum.
const CONGESTED_PART: u64 = 8;
const WAITING_BYTES_MIN: u64 = 4 << 20;

/// Why entries need a job: their rows are not in memory (`Cold`), or they exceed the reactor's budget (`Long`).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    Cold,
    Long,
}

/// A job's copy of the replica's state.
struct ReplicaCopy {
    models: Models,
    descriptor: Descriptor,
    applied: Applied,
    sessions: SessionTotals,
    spaces: FreshSpaces,
    key_events: KeyEvents,
    limits: Limits,
    /// Set if the job's work is unbounded.
    spilling: Option<Spilling>,
    /// Whether any client waits for the answers.
    has_waiters: bool,
}

impl ReplicaCopy {
    fn run<'a>(
        &'a self,
        view: &'a dyn View,
        model: &'a mut dyn ShardModel,
        notifications: Notifications,
    ) -> Run<'a> {
        Run {
            execution: Execution::new(view, &self.descriptor, self.sessions, notifications),
            models: self.models,
            model,
            shard: WorkingShard::new(&self.descriptor, self.applied, &self.spaces),
            keeps_results: true,
            results: Vec::new(),
            answers: None,
        }
    }

    fn open_model(&self) -> Box<dyn ShardModel> {
        self.models
            .of(&self.descriptor.span)
            .open(&self.descriptor, self.applied)
    }

    fn apply(&self, view: &dyn View, entries: &[Entry], keys: &[Bytes]) -> Result<JobOutput, StoreError> {
        let mut model = self.open_model();
        model.prefetch(view, &self.descriptor, keys);
        let view = Budgeted::waiting(view, 0);
        let fetched = Fetched::default();
        let fetching = Fetching {
            view: &view,
            rows: &fetched,
        };
        let base: &dyn View = if can_be_undone(&self.descriptor) {
            &view
        } else {
            &fetching
        };
        let notifications = Notifications {
            key_events: self.key_events,
            // A3: a client may begin to track, and read the old value, before the job ends.
            tracks_keys: true,
        };
        let mut run = self.run(base, &mut *model, notifications);
        run.spill_to(self.spilling.clone());
        run.answers = (self.spilling.clone()).map(|spilling| LongAnswers::new(spilling, self.has_waiters));
        Ok(match run.attempt(&view, entries.iter(), self.limits, &mut 0)? {
            Attempt::Done(mut executed, batch) => {
                model.summarize(&batch.changes, &mut executed.model_notes);
                let spill = executed.spill.take().map(|spill| *spill);
                JobOutput::Run(Box::new(PreparedRun {
                    executed,
                    row_count: batch.changes.len() as u64,
                    rows: PreparedBatch::with_spill(batch, spill)?,
                }))
            }
            Attempt::TooLong => JobOutput::TooLong,
            Attempt::Lacking => JobOutput::NeedsMachine(fetched),
        })
    }

    /// Dry-runs each command as if it were the next, only to load its rows into the cache. A command may thus meet
    /// a state that it will never run on, so a panic is only returned (O4).
    fn fetch(&self, view: &dyn View, commands: Vec<Command>) -> Option<EngineError> {
        let mut model = self.open_model();
        let next = (self.applied.index.next(), self.applied.term);
        let notifications = Notifications {
            key_events: self.key_events,
            tracks_keys: false,
        };
        for command in commands {
            let view = Budgeted::waiting(view, self.limits.entry_rows);
            model.forget(&self.descriptor, Outdated::CachedRows);
            let mut run = self.run(&view, &mut *model, notifications);
            (run.execution.entry.index, run.execution.entry.term) = next;
            run.execution.txn.allow(self.limits.entry_rows);
            let tried = panics::contain(|| {
                run.command(next, command)?;
                run.model
                    .end_run(&mut run.execution.txn, self.descriptor.spaces())
            });
            // If another error matters, the job that applies the command meets it too.
            if let Some(panic) = tried.err().filter(panics::is_panic) {
                return Some(panic);
            }
        }
        None
    }
}

/// Divides the commands to prefetch for into the keys for the apply job, and the shares of prefetch jobs.
fn divide(trials: Vec<Command>) -> (Vec<Bytes>, [Vec<Command>; FETCHES_MAX]) {
    let (mut keys, mut shares, mut shared) = (Vec::new(), [const { Vec::new() }; FETCHES_MAX], 0);
    // The apply job begins with the first command anyway.
    for trial in trials.into_iter().skip(1) {
        match trial.op {
            Op::Persist { key } | Op::Set { key, .. } | Op::Increment { key, .. }
                if keys.len() < OWN_KEYS_MAX =>
            {
                keys.push(key)
            }
            _ => {
                shares[shared % FETCHES_MAX].push(trial);
                shared += 1;
            }
        }
    }
    (keys, shares)
}

impl Replica {
    /// Hands the first entries of the backlog to a job.
    #[cold]
    pub(crate) fn apply_in_job(&mut self, host: &mut Host, key_events: KeyEvents, cause: Cause) {
        // Long entries have threads of their own, so that no shard waits for them to get a row from the disk.
        let (kind, entry_rows) = match cause {
            Cause::Cold => (JobKind::Short, host.options.work_rows_max),
            Cause::Long => (JobKind::Apply, u64::MAX),
        };
        let limits = self.limits(entry_rows, ROWS_MAX);
        let (mut entries, mut trials, mut bytes) = (Vec::new(), Vec::new(), 0);
        // A job answers all its entries at its end, so those before a long one get a job of their own.
        let long = self.proposed.later_long_entry(self.applied.index);
        for entry in
            (self.backlog.entries.iter().take(ENTRIES_MAX)).take_while(|entry| Some(entry.index) != long)
        {
            let Some(data) = data_of(entry).filter(|data| limits.admit(data) && bytes < FETCHED_BYTES_MAX)
            else {
                break;
            };
            if cause == Cause::Cold {
                bytes += data.len();
                for command in Commands::decode(data).flatten() {
                    properties::add_prefetches(command, &mut trials);
                }
            }
            entries.push(entry.clone());
        }
        let origin = Arc::new(ReplicaCopy {
            models: host.models,
            descriptor: self.descriptor.clone(),
            applied: self.applied,
            sessions: self.sessions,
            spaces: host.spaces.fresh().clone(),
            key_events,
            limits,
            spilling: host.spilling().filter(|_| cause == Cause::Long),
            has_waiters: self.has_writes(),
        });
        let (own, view) = (Arc::clone(&origin), host.engine.snapshot());
        let wake = Wake::Replica(self.descriptor.shard);
        let (keys, shares) = divide(trials);
        let result = host.begin_job(kind, wake, move || own.apply(&*view, &entries, &keys));
        let fetches = shares.into_iter().filter(|share| !share.is_empty()).map(|share| {
            let (own, view) = (Arc::clone(&origin), host.engine.snapshot());
            host.begin_job(JobKind::Short, Wake::Nobody, move || own.fetch(&*view, share))
        });
        self.backlog.wait_for(Running {
            result,
            fetches: fetches.collect(),
            since_tick: host.ticks(),
            is_long: cause == Cause::Long,
        });
    }

    /// Starts a job for the lookups that must be done before a run can take effect.
    #[cold]
    pub(crate) fn look_up_in_job(&mut self, host: &mut Host, mut run: Box<PreparedRun>, lookups: Lookups) {
        let (view, wake) = (host.engine.snapshot(), Wake::Replica(self.descriptor.shard));
        let result = host.begin_job(JobKind::Short, wake, move || {
            lookups(&*view, &mut run.executed.model_notes)?;
            Ok(JobOutput::Run(run))
        });
        self.backlog.wait_for(Running {
            result,
            fetches: Vec::new(),
            since_tick: host.ticks(),
            is_long: false,
        });
    }

    /// Updates the backpressure flag (A5).
    pub(crate) fn backlog_tick(&mut self, host: &mut Host) {
        if self.backlog.is_empty() {
            return;
        }
        if let Some(since) = self.backlog.waits_since() {
            host.durability.note_running_job(since, host.ticks());
        }
        let (applied, commit) = (self.applied.index, self.raft.commit());
        let unapplied = self
            .raft
            .log()
            .iter()
            .rev()
            .take_while(|entry| entry.index > applied);
        let sizes = unapplied
            .filter(|entry| entry.index <= commit)
            .map(|entry| entry.payload.len() as u64);
        let bytes_max = if host.awaits_flush() {
            (host.options.log_retention_store_bytes / CONGESTED_PART)
                .clamp(WAITING_BYTES_MIN, WAITING_BYTES_MAX)
        } else {
            WAITING_BYTES_MAX
        };
        self.backlog.is_full = commit.0 - applied.0 > WAITING_MAX || sizes.sum::<u64>() > bytes_max;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_but_the_first_is_prefetched_once() {
        let key = |number: usize| Bytes::from(number.to_string());
        let op = |number| match number % 4 {
            3 => Op::Delete { key: key(number) },
            _ => Op::Persist { key: key(number) },
        };
        let divided = |count| {
            divide(
                (0..count)
                    .map(|number| Command::new(0, None, op(number)))
                    .collect(),
            )
        };
        let (keys, shares) = divided(3);
        assert_eq!((keys, shares.concat()), (vec![key(1), key(2)], Vec::new()));
        let (keys, shares) = divided(1 + OWN_KEYS_MAX + 2 * FETCHES_MAX);
        assert_eq!(
            (keys.len(), shares.each_ref().map(Vec::len)),
            (OWN_KEYS_MAX, [2; FETCHES_MAX])
        );
        assert_eq!(shares[0][0].op, op(3));
    }
}

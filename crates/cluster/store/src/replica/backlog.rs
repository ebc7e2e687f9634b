//! The committed entries that a replica has not applied yet, and the background job that is applying them, if
//! any. Entries go to a job if they are too large for the event loop, or need rows (key-value pairs of the
//! engine) from the disk. `store::apply` drains the backlog. A follower may *defer* entries, to apply them in
//! batches; those that must be applied now are *due*.
//!
//! Codes such as A2 name rules in `docs/internals/rules.md`.

use std::collections::VecDeque;

use quorate_raft::{Buffers, Entry, Index};
use quorate_storage::engine::{EngineError, PreparedBatch};

use super::execute::Executed;
use super::fetched::Fetched;
use super::split::PreparedSplit;
use crate::error::StoreError;
use crate::host::Host;
use crate::pending::jobs::Awaited;

/// A replica's queue of entries to apply. The Raft core hands out a few megabytes at a time; further entries wait in
/// the log.
#[derive(Default)]
pub(crate) struct Backlog {
    pub(crate) entries: VecDeque<Entry>,
    /// The entries up to this index are due. A follower defers the later ones (A16).
    pub(super) due_through: Index,
    /// The size of those later entries.
    pub(super) deferred_bytes: usize,
    /// While a job applies entries, nothing else changes the shard's rows (A2).
    job: Option<Box<Running>>,
    /// Whether the shard is in the store's `ApplyQueue`.
    pub(crate) is_queued_to_apply: bool,
    /// Backpressure: so much was unapplied at the last tick that the replica ignores further appends (A5).
    pub(super) is_full: bool,
}

/// A job that is applying the entries at the front of the backlog.
pub(crate) struct Running {
    pub(crate) result: Awaited<Result<JobOutput, StoreError>>,
    /// Jobs that prefetch rows for this one, and return their panic if they have one. Dropping them cancels those that
    /// have not started.
    pub(crate) fetches: Vec<Awaited<Option<EngineError>>>,
    pub(crate) since_tick: u64,
    /// Whether the job's work is unbounded. A bounded job is slow only if the disk is.
    pub(crate) is_long: bool,
}

/// The result of an apply job.
pub(crate) enum JobOutput {
    Run(Box<PreparedRun>),
    Split(Box<PreparedSplit>),
    /// A bounded job met an entry that exceeds its budget.
    TooLong,
    /// The entry needs the controller's state machine, which only the reactor has. These are the rows that it will
    /// read.
    NeedsMachine(Fetched),
}

/// The result of a job's *run* (consecutive entries that it has executed), prepared so that the reactor (the event loop's
/// thread) can adopt it without iterating over its rows.
pub(crate) struct PreparedRun {
    pub(crate) executed: Executed,
    pub(crate) rows: PreparedBatch,
    pub(crate) row_count: u64,
}

impl Backlog {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        self.is_full
    }

    #[inline]
    pub(crate) fn has_due(&self) -> bool {
        self.first().is_some_and(|first| first.index <= self.due_through)
    }

    #[inline]
    pub(crate) fn has_deferred(&self) -> bool {
        (self.entries.back()).is_some_and(|last| last.index > self.due_through)
    }

    /// Whether entries are due and no job is still running.
    #[inline]
    pub(crate) fn can_go_on(&self) -> bool {
        self.has_due() && self.job.as_ref().is_none_or(|job| job.result.has_ended())
    }

    #[inline]
    pub(crate) fn first(&self) -> Option<&Entry> {
        self.entries.front()
    }

    #[inline]
    pub(super) fn add(&mut self, entries: Vec<Entry>) {
        if self.entries.is_empty() {
            self.entries = entries.into();
        } else {
            self.entries.extend(entries);
        }
    }

    /// Removes the entries up to `applied`, passing each to `observe`. Returns whether there were any.
    #[inline]
    pub(crate) fn drop_through(
        &mut self,
        applied: Index,
        buffers: &mut Buffers,
        observe: impl FnMut(&Entry),
    ) -> bool {
        let count = self
            .first()
            .map_or(0, |first| (applied.next().0 - first.index.0) as usize);
        self.entries.range(..count).for_each(observe);
        if count == self.entries.len() {
            self.entries.clear();
            (self.is_full, self.deferred_bytes) = (false, 0);
            buffers.reuse_entries(std::mem::take(&mut self.entries).into());
        } else {
            self.entries.drain(..count);
        }
        count > 0
    }

    pub(crate) fn wait_for(&mut self, job: Running) {
        assert!(self.job.is_none(), "a shard has one job that applies");
        self.job = Some(Box::new(job));
    }

    /// The tick in which the current job started.
    pub(super) fn waits_since(&self) -> Option<u64> {
        self.job.as_ref().map(|job| job.since_tick)
    }

    /// Whether a job is still reading what the next entries need from the disk.
    #[inline]
    pub(super) fn has_cold_job(&self) -> bool {
        (self.job.as_ref()).is_some_and(|job| !job.is_long && !job.result.has_ended())
    }

    /// Whether a job runs that may take long with a good disk. Any job may wait for memory.
    pub(super) fn has_long_job(&self, may_await_memory: bool) -> bool {
        (self.job.as_ref()).is_some_and(|job| job.is_long || may_await_memory)
    }

    /// Takes the job's result, if there was a job. Call it only if [`Self::can_go_on`] is true.
    #[inline]
    pub(crate) fn take_result(&mut self, host: &mut Host) -> Result<Option<JobOutput>, StoreError> {
        let Some(job) = self.job.take() else {
            return Ok(None);
        };
        for panic in job.fetches.iter().filter_map(Awaited::take).flatten() {
            host.note_panic(panic);
        }
        job.result.take().transpose()
    }
}

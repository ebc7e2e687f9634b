//! The committed entries that a replica has not applied yet, and the job that they wait for.

use std::collections::VecDeque;

use quorate_raft::{Buffers, Entry, Index};
use quorate_storage::engine::PreparedBatch;

use super::dividing::Division;
use super::execute::Executed;
use super::fetched::Fetched;
use crate::error::StoreError;
use crate::model::Summary;
use crate::pending::jobs::Awaited;

/// The core hands out a few megabytes at a time. Further entries wait in the log.
#[derive(Default)]
pub(crate) struct Backlog {
    pub(crate) entries: VecDeque<Entry>,
    /// A2: while there is one, nothing else changes the shard's rows.
    job: Option<Box<Running>>,
    /// Whether the store has it in its line of shards that can go on.
    pub(crate) is_in_line: bool,
    /// Whether so much waited at the last tick that the replica takes no more entries (A5).
    pub(super) is_full: bool,
}

/// A job that applies the first entries.
pub(crate) struct Running {
    pub(crate) result: Awaited<Result<Beside, StoreError>>,
    /// Jobs that read ahead for it. Dropping them cancels those that have not begun.
    pub(crate) _fetches: Vec<Awaited<()>>,
    pub(crate) since_tick: u64,
    /// Whether its work has no bound. Any other is slow only if the disk is.
    pub(crate) is_long: bool,
}

/// What such a job has come to.
pub(crate) enum Beside {
    Ran(Box<Ran>),
    Split(Box<Division>),
    /// It was to wait for the disk, and has met a long entry.
    TooLong,
    /// The entry is for the controller's machine, and needs these rows.
    NeedsMachine(Fetched),
}

/// A run, in a form that the reactor takes over without going through its rows.
pub(crate) struct Ran {
    pub(crate) executed: Executed,
    pub(crate) rows: PreparedBatch,
    pub(crate) summary: Summary,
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

    /// Whether it has entries, and no job that is still at work.
    #[inline]
    pub(crate) fn can_go_on(&self) -> bool {
        !self.is_empty() && self.job.as_ref().is_none_or(|job| job.result.has_ended())
    }

    #[inline]
    pub(crate) fn first(&self) -> Option<&Entry> {
        self.entries.front()
    }

    #[inline]
    pub(crate) fn add(&mut self, entries: Vec<Entry>) {
        if self.entries.is_empty() {
            self.entries = entries.into();
        } else {
            self.entries.extend(entries);
        }
    }

    /// Drops the entries up to an index, and shows them to `observe`. Returns whether there were any.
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
            self.is_full = false;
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

    /// The tick in which its job began.
    pub(super) fn waits_since(&self) -> Option<u64> {
        self.job.as_ref().map(|job| job.since_tick)
    }

    pub(super) fn has_long_job(&self) -> bool {
        self.job.as_ref().is_some_and(|job| job.is_long)
    }

    /// The result of its job, if it had one. Only while it [can go on](Self::can_go_on).
    #[inline]
    pub(crate) fn take_result(&mut self) -> Result<Option<Beside>, StoreError> {
        self.job.take().and_then(|job| job.result.take()).transpose()
    }
}

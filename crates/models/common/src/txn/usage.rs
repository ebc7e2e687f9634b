//! Counts the memory and the work of one write or read against its [`Budget`] (A13).
//!
//! The transaction does the counting, so a command is bounded without knowing of it: every row that it reads counts as held until
//! the command ends, and so does every row that it writes, unless that can be spilled to disk. A command that passes over rows
//! without keeping them says so with [`Txn::set_holds_reads`]. One that builds something larger than its rows adds that with
//! [`Txn::hold`].
//!
//! All replicas must refuse the same writes. So the counts depend only on the calls that a command makes, and never on whether a
//! row comes from the engine, an earlier command of the batch, or a spill. That makes them a part of what an entry means: a change
//! to the rows that a command reads needs a new revision of that command.
//!
//! Codes such as A13 name rules in `docs/internals/rules.md`.

use std::cell::Cell;
use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::CommandError;
use quorate_storage::claims;
use quorate_storage::engine::{EngineError, Pairs};

use super::{Savepoint, Txn, length};
use crate::budget::rows_of;
use crate::meter::Meter;

/// The memory of a change besides its key and value: its place in the list and in the indexes, and two allocations.
pub const ROW_BYTES: usize = 128;

/// The same for a key or a value that was read.
const READ_BYTES: usize = 32;

const OVER_BUDGET: &str = "a command has exceeded its budget";

/// What one write or read may use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Budget {
    /// The memory that it may hold at any time.
    pub bytes: u64,
    /// The rows that its commands may read and write together. The dearest command is left out: what one command does grows
    /// only with the data that it names, whereas a transaction can repeat that a million times.
    pub rows: u64,
}

/// The counts at some point of a command.
#[derive(Clone, Copy, Debug, Default)]
pub struct Mark {
    held: u64,
    work: u64,
}

pub(super) struct Usage {
    budget: Budget,
    is_spillable: fn(&[u8]) -> bool,
    /// What the current command has read or built.
    held: Cell<u64>,
    /// What all commands have written, except for rows that can be spilled.
    written: Meter,
    change_count: u64,
    /// The work of the current command; that of the earlier ones; and that of the dearest among those.
    work: Cell<u64>,
    earlier_work: Cell<u64>,
    dearest: Cell<u64>,
    excess: Cell<Option<CommandError>>,
    counts_reads: Cell<bool>,
    holds_reads: Cell<bool>,
    /// Memory that has other limits than the budget, but must be claimed from the node too.
    batch_bytes: Cell<u64>,
    buffer_bytes: Cell<u64>,
    claimed: Cell<u64>,
    /// The state to which a write returns if it exceeds the budget, and the old values of the changes before that.
    start: Savepoint,
    replaced: BTreeMap<usize, Option<Bytes>>,
}

impl Budget {
    /// No limit.
    pub const UNLIMITED: Self = Self {
        bytes: u64::MAX,
        rows: u64::MAX,
    };

    /// Whether work that is [postponed](crate::Budgeted) after so many rows could exceed the budget first. If not, counting it
    /// would be wasted.
    #[must_use]
    #[inline]
    pub fn is_within_reach_of(self, rows: u64) -> bool {
        rows > Self::rows_below(self.bytes).min(self.rows / 4)
    }

    /// How many rows work may read, and as many write, without any chance of holding `bytes`.
    #[must_use]
    #[inline]
    pub fn rows_below(bytes: u64) -> u64 {
        /// A row of a sorted set's tree holds a hundred members.
        const BYTES_PER_ROW_MAX: u64 = 32 << 10;
        bytes / BYTES_PER_ROW_MAX
    }
}

impl Txn<'_> {
    /// Sets the budget of the next write or read, without counting anything.
    #[inline]
    pub fn set_budget(&mut self, budget: Option<Budget>) {
        self.budget = budget;
    }

    /// The budget of the current write or read. Entries of cluster versions before 20 have none.
    #[must_use]
    #[inline]
    pub fn budget(&self) -> Option<Budget> {
        self.budget
    }

    /// Begins to count against the [budget](Self::set_budget). Written rows for which `is_spillable` holds take none of it.
    pub fn begin_counting(&mut self, is_spillable: fn(&[u8]) -> bool) {
        let start = self.position();
        self.usage = Some(Box::new(Usage {
            budget: self.budget.unwrap_or(Budget::UNLIMITED),
            is_spillable,
            held: Cell::new(0),
            written: Meter::default(),
            change_count: 0,
            work: Cell::new(0),
            earlier_work: Cell::new(0),
            dearest: Cell::new(0),
            excess: Cell::new(None),
            counts_reads: Cell::new(true),
            holds_reads: Cell::new(true),
            batch_bytes: Cell::new(self.memory_bytes() as u64),
            buffer_bytes: Cell::new(0),
            claimed: Cell::new(0),
            start,
            replaced: BTreeMap::new(),
        }));
    }

    /// Runs a read under the node's own limit, if this thread is a job's. The reactor postpones any read that comes near it.
    ///
    /// # Errors
    ///
    /// As [`Self::end_counting`].
    #[inline]
    pub fn read_within_limit<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, EngineError>,
    ) -> Result<Result<T, CommandError>, EngineError> {
        let Some(bytes) = claims::read_bytes_max() else {
            return read(self).map(Ok);
        };
        self.budget = Some(Budget {
            bytes,
            ..Budget::UNLIMITED
        });
        self.begin_counting(|_| false);
        let result = read(self);
        self.end_counting(result)
    }

    /// Stops counting. `result` is what the counted work has returned. If that has exceeded the budget, all its changes are
    /// undone, even if it has ignored the error of a read.
    ///
    /// # Errors
    ///
    /// Any other error of `result`.
    pub fn end_counting<T>(
        &mut self,
        result: Result<T, EngineError>,
    ) -> Result<Result<T, CommandError>, EngineError> {
        let excess = self.next_command().err().and(self.excess());
        match (self.usage.take(), excess, result) {
            (_, _, Err(error)) if error.action != OVER_BUDGET => Err(error),
            (Some(usage), Some(excess), _) => {
                for (at, value) in usage.replaced {
                    self.replace(at, value);
                }
                self.truncate(usage.start);
                self.release();
                self.meter = None;
                Ok(Err(excess))
            }
            (_, _, result) => result.map(Ok),
        }
    }

    /// The refusal of the work, if it has exceeded the budget so far.
    #[must_use]
    pub fn excess(&self) -> Option<CommandError> {
        self.usage.as_ref()?.excess.get()
    }

    /// How often a row was written since the counting began, even if that was undone.
    #[must_use]
    pub fn change_count(&self) -> u64 {
        self.usage.as_ref().map_or(0, |usage| usage.change_count)
    }

    /// Ends one command of a transaction or script. What it has read is no longer held.
    ///
    /// # Errors
    ///
    /// If the budget is exceeded.
    #[inline]
    pub fn next_command(&self) -> Result<(), EngineError> {
        self.usage.as_ref().map_or(Ok(()), |usage| usage.next_command())
    }

    /// Counts `rows` of work for the current command, in place of what it reads. For commands whose reads depend on how a
    /// replica has batched its entries. They need a limit of their own on their memory.
    pub fn count_as(&self, rows: u64) {
        if let Some(usage) = &self.usage {
            usage.add_work(rows);
            usage.counts_reads.set(false);
        }
    }

    /// Runs reads that neither count nor fail for the budget. For rows that only some replicas read, because others have them cached.
    pub fn uncounted<T>(&self, read: impl FnOnce() -> T) -> T {
        let counts = self
            .usage
            .as_ref()
            .map(|usage| (usage, usage.counts_reads.replace(false)));
        let found = read();
        if let Some((usage, counts)) = counts {
            usage.counts_reads.set(counts);
        }
        found
    }

    /// Counts memory that the current command is about to allocate.
    ///
    /// # Errors
    ///
    /// If that exceeds the budget, or is too much for this thread.
    #[inline]
    pub fn hold(&self, bytes: usize) -> Result<(), EngineError> {
        match &self.usage {
            Some(usage) => usage.hold(bytes),
            None if bytes < crate::budget::BYTES_PER_ROW => Ok(()),
            None => self.view.charge(rows_of(bytes) / 16),
        }
    }

    /// Tells the node of a buffer that has a limit of its own, such as the reply.
    #[inline]
    pub fn note_buffer(&self, bytes: usize) {
        if let Some(usage) = &self.usage {
            usage.buffer_bytes.set(bytes as u64);
            usage.claim();
        }
    }

    /// The present counts, for [`Self::release_reads`] and [`Self::waive`].
    #[must_use]
    #[inline]
    pub fn mark(&self) -> Mark {
        self.usage.as_ref().map_or(Mark::default(), |usage| Mark {
            held: usage.held.get(),
            work: usage.work.get(),
        })
    }

    /// Says that the command has dropped all that it has read or built since the mark.
    #[inline]
    pub fn release_reads(&self, since: Mark) {
        if let Some(usage) = &self.usage {
            usage.held.set(since.held);
        }
    }

    /// Like [`Self::release_reads`], but the command keeps a part of what it has read, as if it had read a row of `bytes`.
    ///
    /// # Errors
    ///
    /// If the budget is exceeded.
    #[inline]
    pub fn keep_part(&self, since: Mark, bytes: usize) -> Result<(), EngineError> {
        self.release_reads(since);
        self.usage
            .as_ref()
            .map_or(Ok(()), |usage| usage.count_read(bytes, READ_BYTES))
    }

    /// Like [`Self::release_reads`], and does not count the work either. For the removal of rows: each can be removed only once,
    /// and freeing space must never be refused.
    #[inline]
    pub fn waive(&self, since: Mark) {
        if let Some(usage) = &self.usage {
            usage.held.set(since.held);
            usage.work.set(since.work);
        }
    }

    /// Takes up to `rows` off the work of the current command. Like [`Self::waive`], for a removal that may also pass over any
    /// number of rows that stay.
    pub fn refund(&self, rows: u64) {
        if let Some(usage) = &self.usage {
            usage.work.set(usage.work.get().saturating_sub(rows));
        }
    }

    /// Says whether the command keeps the rows that it reads from now on. Each command begins with true. Returns the old value.
    #[inline]
    pub fn set_holds_reads(&self, holds: bool) -> bool {
        (self.usage.as_ref()).is_none_or(|usage| usage.holds_reads.replace(holds))
    }

    /// Adds the work of a [frozen](Self::frozen) copy.
    pub fn add_work_of(&self, frozen: &Self) {
        if let Some((own, other)) = self.usage.as_ref().zip(frozen.usage.as_ref()) {
            own.add_work(other.work.get());
        }
    }
}

impl Usage {
    /// A row is counted after the check. So a command can always read one, however long it is, if it then releases it.
    #[inline(never)]
    pub(super) fn count_found(
        &self,
        found: Result<Option<Bytes>, EngineError>,
    ) -> Result<Option<Bytes>, EngineError> {
        let found = found?;
        self.count_read(length(found.as_ref()), READ_BYTES)
            .map(|()| found)
    }

    pub(super) fn count_pair(&self, bytes: usize) -> Result<(), EngineError> {
        self.count_read(bytes, 2 * READ_BYTES)
    }

    pub(super) fn count_pairs<'p>(&'p self, pairs: Pairs<'p>) -> Pairs<'p> {
        let mut pairs = Some(pairs);
        Box::new(std::iter::from_fn(move || {
            let pair = pairs.as_mut()?.next()?;
            let pair = pair.and_then(|pair| self.count_pair(pair.0.len() + pair.1.len()).map(|()| pair));
            pairs.take_if(|_| pair.is_err());
            Some(pair)
        }))
    }

    fn count_read(&self, bytes: usize, overhead: usize) -> Result<(), EngineError> {
        if !self.counts_reads.get() {
            return Ok(());
        }
        self.check()?;
        self.add_work(rows_of(bytes));
        if self.holds_reads.get() {
            self.held.set(self.held.get() + (bytes + overhead) as u64);
            self.claim();
        }
        Ok(())
    }

    /// Returns whether the written rows are within the budget.
    pub(super) fn count_change(&mut self, key: &Bytes, value_bytes: usize) -> bool {
        self.change_count += 1;
        self.add_work(rows_of(key.len() + value_bytes));
        if !(self.is_spillable)(key) {
            self.written.add(key, value_bytes + ROW_BYTES);
        }
        self.written.bytes() as u64 <= self.budget.bytes || self.check().is_ok()
    }

    pub(super) fn note_replaced(&mut self, at: usize, old: &Option<Bytes>) {
        if at < self.start.changes {
            self.replaced.entry(at).or_insert_with(|| old.clone());
        }
    }

    pub(super) fn note_batch(&self, bytes: usize) {
        self.batch_bytes.set(bytes as u64);
        self.claim();
    }

    pub(super) fn add_work(&self, rows: u64) {
        if self.counts_reads.get() {
            self.work.set(self.work.get().saturating_add(rows));
        }
    }

    fn hold(&self, bytes: usize) -> Result<(), EngineError> {
        self.held.set(self.held.get().saturating_add(bytes as u64));
        self.check()?;
        self.claim();
        Ok(())
    }

    fn next_command(&self) -> Result<(), EngineError> {
        let work = self.work.take();
        self.counts_reads.set(true);
        self.holds_reads.set(true);
        self.held.set(0);
        self.earlier_work
            .set(self.earlier_work.get().saturating_add(work));
        self.dearest.set(self.dearest.get().max(work));
        if self.earlier_work.get() - self.dearest.get() > self.budget.rows {
            self.excess
                .set(self.excess.get().or(Some(CommandError::OverWorkBudget)));
        }
        self.check()
    }

    #[inline]
    fn check(&self) -> Result<(), EngineError> {
        let bytes = self.held.get().saturating_add(self.written.bytes() as u64);
        if bytes <= self.budget.bytes && self.excess.get().is_none() {
            return Ok(());
        }
        self.excess
            .set(self.excess.get().or(Some(CommandError::OverMemoryBudget)));
        Err(EngineError {
            action: OVER_BUDGET,
            reason: String::new(),
        })
    }

    #[inline]
    fn claim(&self) {
        // A buffer is mostly made of the rows that are held.
        let bytes = self
            .held
            .get()
            .max(self.buffer_bytes.get())
            .saturating_add(self.batch_bytes.get());
        if bytes > self.claimed.get() && self.excess.get().is_none() {
            self.claimed.set(claims::held(bytes));
        }
    }
}

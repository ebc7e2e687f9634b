//! Executes the commands of committed entries, on the reactor thread or in a background job.
//!
//! A [`Run`] executes consecutive entries of one shard into a transaction, and does not change the replica. So the
//! reactor can try entries optimistically: if they exceed their budget or need the disk, it drops the run and hands
//! them to a job (A1). This file decodes the entries and enforces the budget. Each command then goes to the
//! shard's model, or to `operations` if it is one of the store's own.
//!
//! The result depends only on the shard's state and the entries, so it is the same on every replica. The exception is
//! `Space`s, the key prefixes under which this store keeps a shard's data, which never leave the store.
//!
//! Codes such as A1 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_model_common::txn::{Budget, Spilling};
use quorate_model_common::{Budgeted, Space, Spaces};
use quorate_proto::{
    Answer, Command, Commands, DecodeError, Op, Outcome, SessionTotals, addressing, limits, properties,
};
use quorate_raft::{Entry, Index, Payload, Term};
use quorate_request::Address;
use quorate_storage::claims;
use quorate_storage::engine::{EngineError, Spill, View, WriteBatch};

use super::description::describe;
use super::long_answers::{LongAnswers, SpilledAnswer};
use super::operations;
use crate::error::StoreError;
use crate::model::rsm::CONTROLLER;
use crate::model::{Execution, ModelNotes, Models, Note, Notifications, Outdated, ShardModel, WorkingShard};
use crate::records::descriptor::{Applied, Descriptor};

/// This many bytes of an entry count as one row of work. They can hold a dozen arguments, each decoded and perhaps
/// written.
pub const ENTRY_BYTES_PER_ROW: usize = 64;

/// The commands of a shared entry may together do this many times the work that is allowed for one.
const SHARED_ENTRY_FACTOR: u64 = 4;

/// A command that may use only so many rows needs no claim on the node's memory.
const UNCOUNTED_ROWS_MAX: u64 = 1 << 14;

/// How much work a run may do, in rows.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    /// The run is abandoned if one command reads or writes more rows than this, or an entry is larger.
    pub(crate) entry_rows: u64,
    /// The run starts no further entry after this many rows in total.
    pub(crate) run_rows: u64,
}

/// Consecutive entries of one shard that are being executed, and the shard's state after them.
pub(crate) struct Run<'a> {
    pub(super) execution: Execution<'a>,
    pub(super) shard: WorkingShard<'a>,
    pub(super) models: Models,
    pub(super) model: &'a mut dyn ShardModel,
    /// Whether anybody may wait for the commands' results. Usually nobody does at a follower.
    pub(super) keeps_results: bool,
    pub(super) results: Vec<CommandResult>,
    /// Set in a job, whose answers may be long.
    pub(super) answers: Option<LongAnswers>,
}

/// The results of a run, other than its rows.
pub(crate) struct Executed {
    pub(super) applied: Applied,
    pub(super) sessions: SessionTotals,
    pub(super) space: Space,
    /// The key prefixes that flushes have abandoned.
    pub(super) dropped: Vec<Spaces>,
    pub(super) results: Vec<CommandResult>,
    pub(super) notes: Vec<Note>,
    pub(crate) model_notes: ModelNotes,
    /// The rows that are on disk.
    pub(super) spill: Option<Box<Spill>>,
}

/// The result of one command.
pub(crate) struct CommandResult {
    pub(super) entry: (Index, Term),
    pub(super) outcome: Outcome,
    /// The command's work.
    pub(super) rows: u64,
    /// Set if the command did not run, because a split has moved its address to another shard.
    pub(super) moved: Option<Box<(Address, Op)>>,
    /// The keys that the command changed, if the run is tracked. `None` means all keys.
    pub(super) changed: Option<Vec<Bytes>>,
    /// The real answer, if it is on disk.
    pub(super) spilled: Option<Box<SpilledAnswer>>,
}

/// How a run has ended.
pub(crate) enum Attempt {
    Done(Executed, WriteBatch),
    /// An entry exceeded the budget.
    TooLong,
    /// An entry needs something that this thread lacks: rows from the disk, or the controller's state machine.
    Lacking,
}

/// The data of an entry, unless it is a split or a membership change, which are applied by themselves.
#[inline]
pub(crate) fn data_of(entry: &Entry) -> Option<&Bytes> {
    match &entry.payload {
        Payload::Normal(data) if !quorate_proto::is_split(data) => Some(data),
        Payload::Normal(_) | Payload::ConfChange(_) => None,
    }
}

impl Executed {
    pub(crate) fn command_count(&self) -> usize {
        self.results.len()
    }
}

impl Limits {
    #[inline]
    pub(super) fn admit(&self, data: &[u8]) -> bool {
        (data.len() / ENTRY_BYTES_PER_ROW) as u64 <= self.entry_rows
    }
}

impl<'a> Run<'a> {
    /// Starts a run of which only the rows are wanted.
    pub(super) fn without_results(
        view: &'a dyn View,
        (descriptor, sessions): (&'a Descriptor, SessionTotals),
        shard: WorkingShard<'a>,
        (models, model): (Models, &'a mut dyn ShardModel),
    ) -> Self {
        Self {
            execution: Execution::new(view, descriptor, sessions, Notifications::default()),
            models,
            model,
            shard,
            keeps_results: false,
            results: Vec::new(),
            answers: None,
        }
    }

    /// Lets the run's rows go to disk if they are many. It must be allowed to wait for the disk.
    pub(super) fn spill_to(&mut self, spilling: Option<Spilling>) {
        if let Some(spilling) = spilling.filter(|_| can_be_undone(&self.shard.descriptor)) {
            self.execution.txn.spill_to(spilling, self.model.spillable_rows());
        }
    }

    /// Executes the first entry, and further ones within `limits`. `view` must be the transaction's view. Adds the work
    /// done to `rows`.
    #[inline]
    pub(crate) fn attempt<'e>(
        mut self,
        view: &Budgeted<'_>,
        entries: impl Iterator<Item = &'e Entry>,
        limits: Limits,
        rows: &mut u64,
    ) -> Result<Attempt, StoreError> {
        let before = self.shard.applied.index;
        match self.entries(view, entries, limits, rows) {
            Ok(()) if self.shard.applied.index == before => Ok(Attempt::TooLong),
            Ok(()) => {
                let output = self.execution.finish();
                let executed = Executed {
                    applied: self.shard.applied,
                    sessions: output.sessions,
                    space: self.shard.descriptor.space,
                    dropped: output.dropped,
                    results: self.results,
                    notes: output.notes,
                    model_notes: output.model_notes,
                    spill: output.spill?.map(Box::new),
                };
                Ok(Attempt::Done(executed, output.rows))
            }
            Err(StoreError::Engine(error)) if error.is_would_block() => {
                self.model.forget(&self.shard.descriptor, Outdated::CachedRows);
                let is_long = view.is_spent() || self.execution.txn.is_spent();
                Ok(if is_long {
                    Attempt::TooLong
                } else {
                    Attempt::Lacking
                })
            }
            Err(error) => Err(error),
        }
    }

    #[inline]
    fn entries<'e>(
        &mut self,
        view: &Budgeted<'_>,
        entries: impl Iterator<Item = &'e Entry>,
        limits: Limits,
        rows: &mut u64,
    ) -> Result<(), StoreError> {
        for entry in entries {
            let Some(data) = data_of(entry).filter(|data| limits.admit(data)) else {
                break;
            };
            self.entry(view, entry, data, limits, rows)?;
            if *rows >= limits.run_rows {
                break;
            }
        }
        // Ending the run reads about as many rows as the entries have written.
        let allowed = limits.entry_rows.saturating_add(2 * *rows);
        view.allow(allowed);
        self.execution.txn.allow(u64::MAX);
        let settled = self
            .model
            .end_run(&mut self.execution.txn, self.shard.descriptor.spaces());
        *rows += allowed - view.left();
        if settled.is_ok() && view.has_postponed() {
            return Err(EngineError::would_block().into());
        }
        Ok(settled?)
    }

    #[inline]
    pub(super) fn entry(
        &mut self,
        view: &Budgeted<'_>,
        entry: &Entry,
        data: &Bytes,
        limits: Limits,
        rows: &mut u64,
    ) -> Result<(), StoreError> {
        let (shard, position) = (self.shard.descriptor.shard, (entry.index, entry.term));
        assert_eq!(
            entry.index,
            self.shard.applied.index.next(),
            "shard {shard}: entries are applied in order and without gaps"
        );
        (self.execution.entry.index, self.execution.entry.term) = position;
        if limits.entry_rows == u64::MAX {
            let (data, model) = (data.clone(), self.model.data_model());
            claims::applying(move || describe(shard, position.0, &data, model));
        }
        if data.is_empty() {
            // A new leader's first entry.
            self.end_unchanged(position, Outcome::Done(Answer::Ok), None);
            *rows += 1;
        }
        let damaged = |error: DecodeError| StoreError::Entry {
            shard,
            index: entry.index,
            reason: error.to_string(),
        };
        let mut commands = Commands::decode(data);
        if let Some(first) = commands.next() {
            let first = first.map_err(damaged)?;
            if let Some(second) = commands.next() {
                let all: Result<_, _> = [Ok(first), second].into_iter().chain(commands).collect();
                self.shared_entry(view, position, all.map_err(damaged)?, limits, rows)?;
            } else {
                self.preload(std::slice::from_ref(&first));
                self.command_within(view, position, first, limits.entry_rows, rows)?;
            }
        }
        (self.shard.applied.index, self.shard.applied.term) = position;
        Ok(())
    }

    fn shared_entry(
        &mut self,
        view: &Budgeted<'_>,
        position: (Index, Term),
        commands: Vec<Command>,
        limits: Limits,
        rows: &mut u64,
    ) -> Result<(), EngineError> {
        self.preload(&commands);
        let rows_max = limits.entry_rows.saturating_mul(SHARED_ENTRY_FACTOR);
        let (rows_before, count) = (*rows, commands.len() as u64);
        for (done, command) in (0..).zip(commands) {
            let spent = *rows - rows_before;
            // Costly commands seldom come alone, and to give up only when the budget is spent would waste all of it.
            if spent > limits.entry_rows / 2 && spent / done * count > rows_max {
                view.charge(u64::MAX)?;
            }
            let allowed = limits.entry_rows.min(rows_max.saturating_sub(spent));
            self.command_within(view, position, command, allowed, rows)?;
        }
        Ok(())
    }

    #[inline]
    fn preload(&mut self, commands: &[Command]) {
        self.model
            .preload(&mut self.execution.txn, &self.shard.descriptor, commands);
    }

    /// Executes a command that may use `allowed` rows, and adds its work to `rows`.
    #[inline(always)]
    fn command_within(
        &mut self,
        view: &Budgeted<'_>,
        position: (Index, Term),
        command: Command,
        allowed: u64,
        rows: &mut u64,
    ) -> Result<(), EngineError> {
        view.allow(allowed);
        self.execution.txn.allow(allowed);
        let budget = command.budget_bytes.map(|bytes| Budget {
            bytes,
            rows: match command.op.call() {
                Some(_) => limits::current().ordered_work_rows,
                None => limits::current().work_rows,
            },
        });
        self.execution.txn.set_budget(budget);
        // Without a budget, a job counts only to claim its memory.
        let ended = if budget.map_or(allowed > UNCOUNTED_ROWS_MAX, |budget| {
            budget.is_within_reach_of(allowed)
        }) {
            self.counted_command(position, command)
        } else {
            self.command(position, command)
        };
        let work = 1 + (allowed - view.left()) + self.execution.txn.work();
        *rows += work;
        ended?;
        if self.keeps_results
            && let Some(result) = self.results.last_mut()
        {
            result.rows = work;
        }
        // Writing that many rows to the engine would take as long again. And a command that ignored a would-block
        // error may have behaved differently than on other replicas.
        if self.execution.txn.is_spent() || view.has_postponed() {
            return Err(EngineError::would_block());
        }
        Ok(())
    }

    /// Executes a command that may be large, and counts what it uses.
    #[inline(never)]
    fn counted_command(&mut self, position: (Index, Term), command: Command) -> Result<(), EngineError> {
        if !can_be_undone(&self.shard.descriptor) {
            return self.command(position, command);
        }
        // A13: a cached row is not read, and so would count on some replicas only. And a refusal undoes what the cache has seen.
        self.model.forget(&self.shard.descriptor, Outdated::CachedRows);
        self.execution.counts = Some(self.model.spillable_rows());
        let ended = self.command(position, command);
        self.execution.counts = None;
        self.model.forget(&self.shard.descriptor, Outdated::CachedRows);
        match (&mut self.answers, self.results.last_mut()) {
            (Some(answers), Some(result)) if ended.is_ok() && self.keeps_results => {
                result.spilled = answers.take(&mut result.outcome)?;
                Ok(())
            }
            _ => ended,
        }
    }

    #[cold]
    fn end_unchanged(&mut self, entry: (Index, Term), outcome: Outcome, moved: Option<Box<(Address, Op)>>) {
        self.results.push(CommandResult {
            entry,
            outcome,
            rows: 0,
            moved,
            changed: Some(Vec::new()),
            spilled: None,
        });
    }

    #[inline]
    pub(super) fn command(&mut self, entry: (Index, Term), command: Command) -> Result<(), EngineError> {
        // T1: the shard's time never goes back, even if a leader did not know the newest stamp.
        self.shard.applied.stamp_ms = self.shard.applied.stamp_ms.max(command.stamp_ms);
        if self.shard.descriptor.frozen().is_some() && !matches!(command.op, Op::Merge(_)) {
            self.skip_frozen(entry, command.op);
            return Ok(());
        }
        // If the address is gone, the leader proposed the entry before it had applied a split.
        if let Some(address) = self
            .models
            .redis
            .moved_address_of_op(&self.shard.descriptor, &command.op)
        {
            // The outcome is replaced when the write is answered.
            self.end_unchanged(entry, Outcome::Busy, Some(Box::new((address, command.op))));
            return Ok(());
        }
        let stamp_ms = self.shard.applied.stamp_ms;
        self.execution.entry.wall_ms = command.wall_ms().unwrap_or(stamp_ms);
        let (outcome, changed) = if operations::is_own(&command.op) {
            (
                operations::execute(self.models, &mut self.execution, &mut self.shard, &command)?,
                Some(Vec::new()),
            )
        } else {
            self.model
                .execute(&mut self.execution, &mut self.shard, &command)?
        };
        if self.keeps_results {
            self.results.push(CommandResult {
                entry,
                outcome,
                rows: 0,
                moved: None,
                changed,
                spilled: None,
            });
        }
        Ok(())
    }

    /// F1: a command that follows a freeze does not run. A client's write is routed again, as if its address had moved.
    #[cold]
    fn skip_frozen(&mut self, entry: (Index, Term), op: Op) {
        let is_on_keys = properties::follows_its_keys(&op);
        let address = addressing::address_of_op(&op)
            .or_else(|| is_on_keys.then(|| self.shard.descriptor.span.start().clone()));
        self.end_unchanged(
            entry,
            Outcome::Busy,
            address.map(|address| Box::new((address, op))),
        );
    }
}

/// Whether a shard's commands change only rows. The controller's also change its state machine, after which they read nothing.
#[inline]
pub(crate) fn can_be_undone(shard: &Descriptor) -> bool {
    shard.shard != CONTROLLER
}

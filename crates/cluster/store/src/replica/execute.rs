//! Executes the commands of committed entries, on the reactor thread or in a background job.
//!
//! A [`Run`] executes consecutive entries of one shard into a transaction, and does not change the replica. So the
//! reactor can try entries optimistically: if they exceed their budget or need the disk, it drops the run and hands
//! them to a job (A1).
//!
//! The result depends only on the shard's state and the entries, so it is the same on every replica. The exception is
//! `Space`s, the key prefixes under which this store keeps a shard's data, which never leave the store.
//!
//! Codes such as A1 name rules in `docs/internals/rules.md`.

use std::borrow::Cow;

use bytes::Bytes;
use quorate_model_common::sessions::{self, OpenSession, Standing};
use quorate_model_common::{Budgeted, Space, Spaces};
use quorate_proto::{Answer, Command, Commands, Finish, Op, Outcome, SessionTotals};
use quorate_raft::{Entry, Index, Payload, Term};
use quorate_request::Address;
use quorate_storage::engine::{EngineError, WriteBatch};

use crate::error::StoreError;
use crate::host::spaces::FreshSpaces;
use crate::model::{self, Applying, Duty, Model, Note, prepared};
use crate::records::descriptor::{Applied, Descriptor};

/// This many bytes of an entry count as one row of work. They can hold a dozen arguments, each decoded and perhaps
/// written.
pub(crate) const ENTRY_BYTES_PER_ROW: usize = 64;

/// The commands of a shared entry may together do this many times the work that is allowed for one.
const SHARED_ENTRY_FACTOR: u64 = 4;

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
    pub(super) state: Applying<'a>,
    pub(super) model: &'a mut Model,
    pub(super) descriptor: Cow<'a, Descriptor>,
    pub(super) applied: Applied,
    pub(super) sessions: SessionTotals,
    /// The session of the last command that had one. Its row is written when another session follows, or the run ends.
    pub(super) session: Option<OpenSession>,
    pub(super) spaces: &'a FreshSpaces,
    /// Whether to find out which keys each command changes (E6).
    pub(super) is_tracked: bool,
    /// Whether anybody may wait for the commands' results. Usually nobody does at a follower.
    pub(super) keeps_results: bool,
    pub(super) dropped: Vec<Spaces>,
    pub(super) results: Vec<CommandResult>,
}

/// The results of a run, other than its rows.
pub(crate) struct Executed {
    pub(super) applied: Applied,
    pub(super) sessions: SessionTotals,
    pub(super) space: Space,
    /// The key prefixes that FLUSH commands have abandoned.
    pub(super) dropped: Vec<Spaces>,
    pub(super) results: Vec<CommandResult>,
    pub(crate) notes: Vec<Note>,
}

/// The result of one command.
pub(crate) struct CommandResult {
    pub(super) entry: (Index, Term),
    pub(super) outcome: Outcome,
    /// Set if the command did not run, because a split has moved its address to another shard.
    pub(super) moved: Option<Box<(Address, Op)>>,
    /// The keys that the command changed, if the run is tracked. `None` means all keys.
    pub(super) changed: Option<Vec<Bytes>>,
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

impl Run<'_> {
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
        let before = self.applied.index;
        match self.entries(view, entries, limits, rows) {
            Ok(()) if self.applied.index == before => Ok(Attempt::TooLong),
            Ok(()) => {
                let executed = Executed {
                    applied: self.applied,
                    sessions: self.sessions,
                    space: self.descriptor.space,
                    dropped: self.dropped,
                    results: self.results,
                    notes: self.state.notes,
                };
                Ok(Attempt::Done(executed, self.state.txn.into_batch()))
            }
            Err(StoreError::Engine(error)) if error.is_would_block() => {
                self.model.forget_cached(&self.descriptor);
                let is_long = view.is_spent() || self.state.txn.is_spent();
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
        // Settling reads about as many rows as the entries have written.
        let allowed = limits.entry_rows.saturating_add(2 * *rows);
        view.allow(allowed);
        self.state.txn.allow(u64::MAX);
        self.close_session();
        let settled = self.state.settle(&self.descriptor);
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
        let (shard, position) = (self.descriptor.shard, (entry.index, entry.term));
        assert_eq!(
            entry.index,
            self.applied.index.next(),
            "shard {shard}: entries are applied in order and without gaps"
        );
        if data.is_empty() {
            // A new leader's first entry.
            self.end_unchanged(position, Outcome::Done(Answer::Ok), None);
            *rows += 1;
        }
        let rows_max = rows.saturating_add(limits.entry_rows.saturating_mul(SHARED_ENTRY_FACTOR));
        for command in Commands::decode(data) {
            let command = command.map_err(|error| StoreError::Entry {
                shard,
                index: entry.index,
                reason: error.to_string(),
            })?;
            let allowed = limits.entry_rows.min(rows_max.saturating_sub(*rows));
            view.allow(allowed);
            self.state.txn.allow(allowed);
            let ended = self.command(position, command);
            *rows += 1 + (allowed - view.left()) + self.state.txn.work();
            ended?;
            // Writing that many rows to the engine would take as long again. And a command that ignored a would-block
            // error may have behaved differently than on other replicas.
            if self.state.txn.is_spent() || view.has_postponed() {
                return Err(EngineError::would_block().into());
            }
        }
        (self.applied.index, self.applied.term) = position;
        Ok(())
    }

    #[cold]
    fn end_unchanged(&mut self, entry: (Index, Term), outcome: Outcome, moved: Option<Box<(Address, Op)>>) {
        self.results.push(CommandResult {
            entry,
            outcome,
            moved,
            changed: Some(Vec::new()),
        });
    }

    #[inline]
    pub(super) fn command(&mut self, entry: (Index, Term), command: Command) -> Result<(), EngineError> {
        // T1: the shard's time never goes back, even if a leader did not know the newest stamp.
        self.applied.stamp_ms = self.applied.stamp_ms.max(command.stamp_ms);
        if self.descriptor.frozen().is_some() && !matches!(command.op, Op::Merge(_)) {
            self.skip_frozen(entry, command.op);
            return Ok(());
        }
        // If the address is gone, the leader proposed the entry before it had applied a split.
        if let Some(address) = model::moved_address_of_op(&self.descriptor, &command.op) {
            // The outcome is replaced when the write is answered.
            self.end_unchanged(entry, Outcome::Busy, Some(Box::new((address, command.op))));
            return Ok(());
        }
        let mirror = match self.state.duty_for(&self.descriptor, &command.op)? {
            Duty::None => None,
            Duty::Mirror(mirror) => Some(mirror),
            Duty::Return => {
                let outcome = self.recorded_outcome(&command)?;
                self.end_unchanged(entry, outcome.unwrap_or(Outcome::LeavesSlot), None);
                return Ok(());
            }
        };
        self.state.begin_command(entry, self.applied.stamp_ms, &command);
        let flushes = self.dropped.len();
        let journal = (self.is_tracked || self.state.has_converted || mirror.is_some())
            .then(|| self.state.txn.begin_journal());
        let outcome = self.once(&command)?;
        if let (Some(mirror), Some(begun)) = (mirror, journal) {
            let written = self.state.txn.journal(begun);
            mirror.repeat(&mut self.state.txn, written)?;
        }
        let changed = match journal {
            Some(begun) if matches!(command.op, Op::Convert { .. } | Op::MoveDatabase { .. }) => {
                // These change how keys are stored, not their values.
                self.state.txn.end_journal(begun);
                Some(Vec::new())
            }
            Some(begun) => self
                .state
                .changed_keys(&self.descriptor, begun)?
                .filter(|_| self.dropped.len() == flushes),
            None => None,
        };
        if self.keeps_results {
            self.results.push(CommandResult {
                entry,
                outcome,
                moved: None,
                changed,
            });
        }
        Ok(())
    }

    /// F1: a command that follows a freeze does not run. A client's write is routed again, as if its address had moved.
    #[cold]
    fn skip_frozen(&mut self, entry: (Index, Term), op: Op) {
        let is_on_keys = model::is_on_keys(&op) || matches!(op, Op::Sets { .. });
        let address =
            model::address_of_op(&op).or_else(|| is_on_keys.then(|| self.descriptor.span.start().clone()));
        self.end_unchanged(
            entry,
            Outcome::Busy,
            address.map(|address| Box::new((address, op))),
        );
    }

    /// Executes a command at most once: a write that its session has already recorded gets the recorded outcome (S4).
    fn once(&mut self, command: &Command) -> Result<Outcome, EngineError> {
        if let Op::Each(pairs) = &command.op {
            return self.each(command, pairs);
        }
        let Some(write) = command.session.filter(|_| !model::is_never_recorded(&command.op)) else {
            // Operations on the whole shard may read or change the session table.
            if self.session.is_some() && !model::is_on_keys(&command.op) {
                self.close_session();
            }
            return self.op(command).map(Outcome::Done);
        };
        let (space, stamp_ms) = (self.descriptor.sessions, self.applied.stamp_ms);
        if !self.session.as_ref().is_some_and(|open| open.has(&write)) {
            self.close_session();
        }
        let get = |key: &[u8]| self.state.txn.get(key);
        let mut session = match self.session.take() {
            Some(session) => session,
            None => OpenSession::load(get, space, write.session.client)?,
        };
        let outcome = match session.outcome(get, space, &self.sessions, stamp_ms, &write, &command.op)? {
            Some(outcome) => outcome,
            None => {
                let answer = self.op(command)?;
                let (txn, address) = (&mut self.state.txn, model::address_of_op(&command.op));
                session.add(txn, space, &mut self.sessions, &write, address, &answer);
                Outcome::Done(answer)
            }
        };
        self.session = Some(session);
        Ok(outcome)
    }

    /// The outcome of an earlier attempt at a write, which may have run while the shard still had all its databases (S4).
    #[cold]
    fn recorded_outcome(&mut self, command: &Command) -> Result<Option<Outcome>, EngineError> {
        let Some(write) = &command.session else {
            return Ok(None);
        };
        self.close_session();
        let (space, stamp_ms) = (self.descriptor.sessions, self.applied.stamp_ms);
        let get = |key: &[u8]| self.state.txn.get(key);
        Ok(
            match sessions::standing(get, space, &self.sessions, stamp_ms, write, &command.op)? {
                Standing::Settled(outcome) => Some(outcome),
                Standing::New(_) => None,
            },
        )
    }

    /// Writes the row of the open session, which completes the session table.
    pub(super) fn close_session(&mut self) {
        if let Some(session) = self.session.take() {
            session.close(&mut self.state.txn, self.descriptor.sessions, &mut self.sessions);
        }
    }

    /// Executes the operations on key prefixes, prepared batches and sessions, and passes all others to the model.
    pub(super) fn op(&mut self, command: &Command) -> Result<Answer, EngineError> {
        let txn = &mut self.state.txn;
        match &command.op {
            Op::Flush => self.flush(),
            Op::Merge(step) => return self.merge_step(step),
            Op::Prepare(prepare) => {
                if prepare.batch.lane > 0 {
                    self.state
                        .notes
                        .push(Note::Needs(quorate_proto::Feature::Coordinators));
                }
                return prepared::put(txn, &self.descriptor, &self.sessions, self.applied, prepare);
            }
            Op::Finish(finish) => return self.finish_batch(finish),
            Op::ExpireSessions { clients } => {
                self.state.notes.push(Note::ExpiredSessions);
                let space = self.descriptor.sessions;
                return sessions::expire(txn, space, &mut self.sessions, clients).map(Answer::Int);
            }
            Op::ForgetSessions { slot } => {
                let are_left = self.forget_sessions(command)?;
                let next = if are_left {
                    *slot
                } else {
                    self.descriptor.span.slots().end
                };
                return Ok(Answer::Int(next.into()));
            }
            Op::ForgetSessionsAt(address) => {
                let are_left = self.forget_sessions(command)?;
                let next = if are_left {
                    address
                } else {
                    self.descriptor.span.end()
                };
                return Ok(next.key().cloned().map_or(Answer::Nil, Answer::Bulk));
            }
            _ => {}
        }
        self.model
            .apply(&mut self.state, &self.descriptor, self.applied.stamp_ms, command)
    }

    /// Empties the shard in constant time, by switching to an unused key prefix.
    #[inline(never)]
    fn flush(&mut self) {
        self.dropped.push(self.descriptor.spaces());
        let descriptor = self.descriptor.to_mut();
        (descriptor.space, descriptor.is_shared) = (self.spaces.take(), false);
    }

    #[inline(never)]
    fn finish_batch(&mut self, finish: &Finish) -> Result<Answer, EngineError> {
        if let Some(prepare) = prepared::take(&mut self.state.txn, &self.descriptor, finish)? {
            if prepare.flushes {
                self.flush();
            }
            let (sessions, stamp_ms) = (&mut self.sessions, self.applied.stamp_ms);
            self.model
                .commit(&mut self.state, &self.descriptor, sessions, stamp_ms, prepare)?;
        }
        Ok(Answer::Ok)
    }

    /// Forgets sessions that were opened until now. Returns whether some are left.
    fn forget_sessions(&mut self, command: &Command) -> Result<bool, EngineError> {
        // Not the shard's time, which a wrong clock may have driven ahead of the sessions to come.
        let now_ms = command.wall_ms().unwrap_or(self.applied.stamp_ms);
        let space = self.descriptor.sessions;
        sessions::forget_through(&mut self.state.txn, space, &mut self.sessions, now_ms)
    }
}

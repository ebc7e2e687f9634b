//! [`Execution`]: the transaction in which consecutive commands of a shard run, each at most once.
//!
//! A *row* is a key-value pair of the engine, and a *space* a key prefix there. A command is looked up in its exactly-once
//! session, in the shard's *session table*. A duplicate gets the recorded outcome, and does not run (S4). Any other is
//! applied, or refused if it exceeds its budget (A13), and its answer is recorded. Nothing takes effect here:
//! [`Execution::finish`] returns the rows, and notes on everything else. If the entries are committed, `Replica::adopt`
//! takes both.
//!
//! | who executes | what is kept |
//! | --- | --- |
//! | `replica::execute`: committed entries, on the reactor or in a job | everything |
//! | `replica::execute_ahead`: entries that are not yet committed | rows, for a model that runs requests before it proposes them |
//! | such a model: the writes that it is about to propose | the same |
//! | `replica::detached`: the replay of an archive | rows |
//! | `replica::apply_job`: prefetching | nothing |
//!
//! Codes such as S4 name rules in `docs/internals/rules.md`.

mod session_table;

use quorate_model_common::{Spaces, Txn};
use quorate_proto::addressing::address_of_op;
use quorate_proto::properties::is_never_recorded;
use quorate_proto::{
    Answer, AnswerId, Command, EntryMark, Feature, KeyEvents, Op, Outcome, SessionTotals, SessionWrite,
};
use quorate_request::Address;
use quorate_storage::engine::{EngineError, Spill, View, WriteBatch};

use self::session_table::SessionTable;
use super::notes::{ModelNotes, Note};
use super::rsm::StateMachine;
use crate::records::descriptor::Descriptor;

/// The transaction and the side effects of consecutive commands of one shard.
pub struct Execution<'a> {
    /// The rows after the commands so far. Those of the session table are incomplete until [`Self::finish`].
    pub txn: Txn<'a>,
    /// The shard before the first command. No command changes its span or its session space.
    pub descriptor: &'a Descriptor,
    /// What clients are to be told.
    pub notifications: Notifications,
    /// The entry of the current command, with its leader's wall clock.
    pub entry: EntryMark,
    /// The model's notes on the commands.
    pub model_notes: ModelNotes,
    pub(crate) notes: Vec<Note>,
    /// The key prefixes that flushes have abandoned.
    pub(crate) dropped: Vec<Spaces>,
    /// The controller's state machine. Only the reactor has it.
    pub(crate) machine: Option<&'a mut dyn StateMachine>,
    /// Set if the current command is to be counted against the transaction's budget. The function selects the rows that may
    /// be spilled to disk, and so take none of it.
    pub counts: Option<fn(&[u8]) -> bool>,
    /// Whether the entries are not committed yet. Their rows then only serve to run further requests, so the model may leave
    /// out those that no request reads.
    pub is_ahead: bool,
    sessions: SessionTable,
}

/// What clients are to be told about the commands. It never affects the rows. The default is nothing.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Notifications {
    /// The kinds of changes that are announced.
    pub key_events: KeyEvents,
    /// Whether to find out which keys each command changes (E6).
    pub tracks_keys: bool,
}

/// What the commands of an [`Execution`] have done together.
pub struct ExecutionOutput {
    /// The rows to write.
    pub rows: WriteBatch,
    /// The changed rows that the transaction has spilled to disk, which `rows` lacks.
    pub(crate) spill: Result<Option<Spill>, EngineError>,
    /// The totals of the session table after them.
    pub sessions: SessionTotals,
    pub(crate) notes: Vec<Note>,
    pub(crate) model_notes: ModelNotes,
    pub(crate) dropped: Vec<Spaces>,
}

#[allow(clippy::missing_errors_doc, reason = "all are the engine's")]
impl<'a> Execution<'a> {
    /// Begins on the rows of `view`, whose session table has the totals `sessions`.
    #[inline]
    pub fn new(
        view: &'a dyn View,
        descriptor: &'a Descriptor,
        sessions: SessionTotals,
        notifications: Notifications,
    ) -> Self {
        Self {
            txn: Txn::new(view),
            descriptor,
            notifications,
            entry: EntryMark::default(),
            model_notes: ModelNotes::default(),
            notes: Vec::new(),
            dropped: Vec::new(),
            machine: None,
            counts: None,
            is_ahead: false,
            sessions: SessionTable::new(descriptor.sessions, sessions),
        }
    }

    /// Keeps this many sessions decoded besides the current one. That saves work if their commands alternate, but leaves
    /// more for [`Self::finish`], which has no budget.
    pub fn cache_sessions(&mut self, count: usize) {
        self.sessions.earlier_max = count;
    }

    /// How often a command has emptied the shard.
    #[inline]
    #[must_use]
    pub fn flushes(&self) -> usize {
        self.dropped.len()
    }

    /// Notes that the command's rows need a newer cluster version than its entry shows.
    pub fn needs(&mut self, feature: Feature) {
        self.notes.push(Note::Needs(feature));
    }

    /// Calls `apply` and records its answer, unless the command has run before. `stamp_ms` is the shard's time.
    #[inline]
    pub fn once(
        &mut self,
        stamp_ms: u64,
        command: &Command,
        apply: impl FnOnce(&mut Self) -> Result<Answer, EngineError>,
    ) -> Result<Outcome, EngineError> {
        let session = command
            .session
            .as_ref()
            .filter(|_| !is_never_recorded(&command.op));
        if let Some(write) = session
            && let Some(recorded) = self.outcome_of(stamp_ms, write, &command.op)?
        {
            return Ok(recorded);
        }
        if let Some(is_spillable) = self.counts {
            self.txn.begin_counting(is_spillable);
        }
        let answer = match apply(self) {
            answer if self.counts.is_none() => answer?,
            answer => self.txn.end_counting(answer)?.unwrap_or_else(Answer::Error),
        };
        if let Some(write) = session {
            self.record(write, address_of_op(&command.op), &answer)?;
        }
        Ok(Outcome::Done(answer))
    }

    /// The outcome of a command whose session shows that it has run before, or must never run (S4).
    pub fn recorded_outcome(
        &mut self,
        stamp_ms: u64,
        command: &Command,
    ) -> Result<Option<Outcome>, EngineError> {
        match &command.session {
            Some(write) => self.outcome_of(stamp_ms, write, &command.op),
            None => Ok(None),
        }
    }

    /// The outcome of a write that has run before or must never run, at the shard's time `stamp_ms` (S4).
    pub fn outcome_of(
        &mut self,
        stamp_ms: u64,
        write: &SessionWrite,
        op: &Op,
    ) -> Result<Option<Outcome>, EngineError> {
        self.sessions.outcome(&mut self.txn, stamp_ms, write, op)
    }

    /// Stores a write's answer in its session. After a split, the shard with `address` keeps it.
    pub fn record(
        &mut self,
        write: &SessionWrite,
        address: Option<Address>,
        answer: &Answer,
    ) -> Result<(), EngineError> {
        self.sessions.record(&mut self.txn, write, address, answer)
    }

    /// Forgets these sessions (S3). Returns how many of them the table had.
    pub(crate) fn expire_sessions(&mut self, clients: &[u128]) -> Result<i64, EngineError> {
        self.notes.push(Note::ExpiredSessions);
        self.sessions.expire(&mut self.txn, clients)
    }

    /// Drops these answers, and keeps their sessions (S3). Returns how many of them the table had.
    pub(crate) fn drop_answers(&mut self, answers: &[AnswerId]) -> Result<i64, EngineError> {
        self.notes.push(Note::ExpiredSessions);
        self.sessions.drop_answers(&mut self.txn, answers)
    }

    /// Forgets sessions that were opened before the command. Returns whether some are left for another command.
    pub(crate) fn forget_sessions(&mut self) -> Result<bool, EngineError> {
        // The shard's time would not do, because a wrong clock may have driven it ahead of the sessions to come.
        self.sessions.forget_through(&mut self.txn, self.entry.wall_ms)
    }

    /// Completes the session table, and returns what the commands have done.
    #[inline(always)]
    #[must_use]
    pub fn finish(mut self) -> ExecutionOutput {
        let sessions = self.sessions.finish(&mut self.txn);
        ExecutionOutput {
            spill: self.txn.take_spill(),
            rows: self.txn.into_batch(),
            sessions,
            notes: self.notes,
            model_notes: self.model_notes,
            dropped: self.dropped,
        }
    }
}

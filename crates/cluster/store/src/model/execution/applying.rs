//! What an operation may change while it is applied: rows, notes and the session table.
//!
//! Codes such as E3 name rules in `docs/internals/rules.md`.

use quorate_model_common::{Spaces, Txn};
use quorate_model_redis::dedicated::MoveState;
use quorate_proto::{
    Answer, AnswerId, EntryMark, KeyEvents, Op, Outcome, PreparedAnswer, Publication, SessionWrite,
};
use quorate_request::Address;
use quorate_storage::engine::{EngineError, View};

use super::session_table::SessionTable;
use crate::model::notes::Note;
use crate::model::rsm::StateMachine;

/// The transaction and side effects of consecutive commands. Only `Execution::execute` gives access to it.
pub(crate) struct Applying<'a> {
    pub(crate) txn: Txn<'a>,
    pub(crate) notes: Vec<Note>,
    /// The key prefixes that FLUSH commands have abandoned.
    pub(crate) dropped: Vec<Spaces>,
    /// Whether a key was converted to a new encoding. From then on each command needs a journal of its rows.
    pub(in crate::model) has_converted: bool,
    /// Whether a database is moving to a dedicated shard; `None` until a command has needed to know.
    pub(in crate::model) move_state: Option<MoveState>,
    /// The controller's state machine. Only the reactor has it.
    pub(in crate::model) machine: Option<&'a mut dyn StateMachine>,
    pub(in crate::model) key_events: KeyEvents,
    /// The entry of the command that is being applied.
    pub(in crate::model) entry: EntryMark,
    pub(super) sessions: SessionTable,
}

impl<'a> Applying<'a> {
    #[inline]
    pub(super) fn new(
        view: &'a dyn View,
        sessions: SessionTable,
        key_events: KeyEvents,
        machine: Option<&'a mut dyn StateMachine>,
    ) -> Self {
        Self {
            txn: Txn::new(view),
            notes: Vec::new(),
            dropped: Vec::new(),
            has_converted: false,
            move_state: None,
            machine,
            key_events,
            entry: EntryMark::default(),
            sessions,
        }
    }

    /// Notes what the command publishes. The commands of an entry share one note, because stores take a second message
    /// for the same entry as a duplicate (E3).
    pub(in crate::model) fn publish(&mut self, publications: Vec<Publication>) {
        match self
            .notes
            .iter_mut()
            .rfind(|note| matches!(note, Note::Published(..)))
        {
            Some(Note::Published(entry, earlier)) if entry.index == self.entry.index => {
                earlier.extend(publications)
            }
            _ => self.notes.push(Note::Published(self.entry, publications)),
        }
    }

    /// The outcome of a write that has run before or must never run, at the shard's time `stamp_ms` (S4).
    #[inline]
    pub(super) fn outcome_of(
        &mut self,
        stamp_ms: u64,
        write: &SessionWrite,
        op: &Op,
    ) -> Result<Option<Outcome>, EngineError> {
        self.sessions.outcome(&mut self.txn, stamp_ms, write, op)
    }

    /// Stores a write's answer in its session. After a split, the shard with `address` keeps it.
    #[inline]
    pub(super) fn record(
        &mut self,
        write: &SessionWrite,
        address: Option<Address>,
        answer: &Answer,
    ) -> Result<(), EngineError> {
        self.sessions.record(&mut self.txn, write, address, answer)
    }

    /// Whether a write that a coordinator has run is still without an outcome in its session.
    pub(in crate::model) fn is_new(
        &mut self,
        stamp_ms: u64,
        prepared: &PreparedAnswer,
    ) -> Result<bool, EngineError> {
        Ok(self.outcome_of(stamp_ms, &prepared.write, &Op::Noop)?.is_none())
    }

    /// Stores the answer of a write that a coordinator has run and committed.
    pub(in crate::model) fn record_prepared(
        &mut self,
        stamp_ms: u64,
        prepared: &PreparedAnswer,
    ) -> Result<(), EngineError> {
        // C10: a row for a session that was forgotten meanwhile would let its other writes run again.
        if self.is_new(stamp_ms, prepared)? {
            self.record(
                &prepared.write,
                Some(Address::from_slot(prepared.slot)),
                &prepared.answer,
            )?;
        }
        Ok(())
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
}

//! Everything that surrounds the execution of a write, whichever route the write has taken.
//!
//! A write must do more than change its keys. [`Execution::execute`] takes these steps for each command:
//!
//! 1. It refuses a command whose databases are no longer in one shard (I4).
//! 2. It looks the command up in its exactly-once session. A duplicate gets the recorded outcome, and does not run (S4).
//! 3. It lets the caller apply the operation, and records the answer in the session.
//! 4. It repeats the changes in the copy of a database that is moving to a dedicated shard (I2).
//! 5. It lists the changed keys for clients that cache them (E6).
//!
//! The transaction can be written only in step 3, so no route can skip the others. Nothing takes effect here:
//! [`Execution::finish`] returns the rows, and notes with the keyspace events and other messages. If the entries are
//! committed, `Replica::adopt` takes both, publishes the messages, breaks watches and wakes blocked clients.
//!
//! | route | how it gets here | what is kept |
//! | --- | --- | --- |
//! | committed entries, also shared ones and batches of SETs | `replica::execute`, on the reactor or in a job | everything |
//! | scripts and gathered pipelines | their effects are an entry, `Op::Ran` | everything |
//! | a coordinator's batches | their effects and answers are applied by an entry, `Op::Finish` | everything |
//! | the writes of a round of scripts, before they are proposed | `redis::round` | rows, for later scripts |
//! | entries that are not yet committed | `replica::execute_ahead` | rows, for later scripts |
//! | the replay of an archive | `replica::detached` | rows |
//! | prefetching | `replica::apply_job` | nothing |
//!
//! Codes such as S4 name rules in `docs/internals/rules.md`.

mod applying;
mod moving_database;
mod session_table;

use bytes::Bytes;
use quorate_model_common::{Spaces, Txn};
use quorate_model_redis as kv;
use quorate_model_redis::sessions::AnswersPerKey;
use quorate_model_redis::watches::Hidden;
use quorate_proto::{
    Answer, Command, CoordinatorReason, KeyEvents, Op, Outcome, Session, SessionTotals, SessionWrite,
};
use quorate_raft::{Index, Term};
use quorate_storage::engine::{EngineError, View, WriteBatch};

pub(crate) use self::applying::Applying;
use self::moving_database::{MoveAction, action_for};
use self::session_table::SessionTable;
use super::notes::Note;
use super::requests::{address_of_op, fingerprint, is_never_recorded};
use super::rsm::StateMachine;
use crate::records::descriptor::Descriptor;

/// If a command changes more keys than this, tracking clients drop their whole caches. Naming each would stall the
/// reactor.
const TRACKED_KEYS_MAX: usize = 16_384;

/// Executes consecutive commands of one shard into one transaction.
pub(crate) struct Execution<'a> {
    state: Applying<'a>,
    /// The shard before the first command. Only its span and session space are used, which no command changes.
    descriptor: &'a Descriptor,
    tracks_keys: bool,
}

/// What clients are to be told about the commands. It never affects the rows. The default is nothing.
#[derive(Clone, Copy, Default)]
pub(crate) struct Notifications {
    pub(crate) key_events: KeyEvents,
    /// Whether to find out which keys each command changes (E6).
    pub(crate) tracks_keys: bool,
}

/// What the commands of an [`Execution`] have done together.
pub(crate) struct ExecutionOutput {
    pub(crate) rows: WriteBatch,
    pub(crate) sessions: SessionTotals,
    pub(crate) notes: Vec<Note>,
    /// The key prefixes that FLUSH commands have abandoned.
    pub(crate) dropped: Vec<Spaces>,
}

impl<'a> Execution<'a> {
    /// Begins on the rows of `view`, whose session table has the totals `sessions`. Only the reactor has `machine`, the
    /// controller's state machine.
    #[inline]
    pub(crate) fn new(
        view: &'a dyn View,
        descriptor: &'a Descriptor,
        sessions: SessionTotals,
        notifications: Notifications,
        machine: Option<&'a mut dyn StateMachine>,
    ) -> Self {
        let sessions = SessionTable::new(descriptor.sessions, sessions);
        Self {
            state: Applying::new(view, sessions, notifications.key_events, machine),
            descriptor,
            tracks_keys: notifications.tracks_keys,
        }
    }

    /// The rows after the commands so far. Those of the session table are incomplete until [`Self::finish`].
    #[inline]
    pub(crate) fn txn(&self) -> &Txn<'a> {
        &self.state.txn
    }

    #[inline]
    pub(crate) fn txn_mut(&mut self) -> &mut Txn<'a> {
        &mut self.state.txn
    }

    /// Sets the budget for the following work: see [`Txn::allow`].
    #[inline]
    pub(crate) fn allow(&mut self, rows: u64) {
        self.state.txn.allow(rows);
    }

    /// Keeps this many sessions decoded besides the current one. That saves work if their commands alternate, but leaves
    /// more for [`Self::finish`], which has no budget.
    pub(super) fn cache_sessions(&mut self, count: usize) {
        self.state.sessions.earlier_max = count;
    }

    /// Whether a command has emptied the shard.
    pub(crate) fn has_flushed(&self) -> bool {
        !self.state.dropped.is_empty()
    }

    /// Names the log entry of the following commands, for their notes.
    #[inline]
    pub(crate) fn begin_entry(&mut self, position: (Index, Term)) {
        (self.state.entry.index, self.state.entry.term) = position;
    }

    /// Executes a command at the shard's time `stamp_ms`. `apply` carries out the operation itself.
    ///
    /// Returns the outcome, and the changed keys if they are tracked. `None` stands for all keys.
    #[inline(always)]
    pub(crate) fn execute(
        &mut self,
        stamp_ms: u64,
        command: &Command,
        apply: impl FnMut(&mut Applying<'a>, &Command) -> Result<Answer, EngineError>,
    ) -> Result<(Outcome, Option<Vec<Bytes>>), EngineError> {
        let mirror = match action_for(&mut self.state, self.descriptor, &command.op)? {
            MoveAction::None => None,
            MoveAction::Mirror(mirror) => Some(mirror),
            MoveAction::Refuse => {
                // An earlier attempt may have run while the shard still had all its databases.
                let outcome = self.recorded_outcome(stamp_ms, command)?;
                let refusal = Outcome::NeedsCoordinator(CoordinatorReason::DatabaseMoved);
                return Ok((outcome.unwrap_or(refusal), Some(Vec::new())));
            }
        };
        self.state.entry.wall_ms = command.wall_ms().unwrap_or(stamp_ms);
        // The client may have been blocked. Its reservation ends even if the command is a duplicate.
        if let Some((_, run)) = command.op.commands() {
            self.state.notes.push(Note::Answered(run.seed));
        }
        let flushes = self.state.dropped.len();
        let journal = (self.tracks_keys || self.state.has_converted || mirror.is_some())
            .then(|| self.state.txn.begin_journal());
        let outcome = self.at_most_once(stamp_ms, command, apply)?;
        let Some(journal) = journal else {
            return Ok((outcome, None));
        };
        if let Some(mirror) = mirror {
            let written = self.state.txn.journal(journal);
            mirror.repeat(&mut self.state.txn, written)?;
        }
        let changed = self.changed_keys(&command.op, journal)?;
        Ok((outcome, changed.filter(|_| self.state.dropped.len() == flushes)))
    }

    /// The outcome of a command whose session shows that it has run before, or must never run (S4).
    pub(super) fn recorded_outcome(
        &mut self,
        stamp_ms: u64,
        command: &Command,
    ) -> Result<Option<Outcome>, EngineError> {
        match &command.session {
            Some(write) => self.state.outcome_of(stamp_ms, write, &command.op),
            None => Ok(None),
        }
    }

    #[inline]
    fn at_most_once(
        &mut self,
        stamp_ms: u64,
        command: &Command,
        mut apply: impl FnMut(&mut Applying<'a>, &Command) -> Result<Answer, EngineError>,
    ) -> Result<Outcome, EngineError> {
        if let Op::Each(pairs) = &command.op {
            return self.at_most_once_per_key(stamp_ms, command, pairs, apply);
        }
        let Some(write) = command
            .session
            .as_ref()
            .filter(|_| !is_never_recorded(&command.op))
        else {
            return apply(&mut self.state, command).map(Outcome::Done);
        };
        if let Some(recorded) = self.state.outcome_of(stamp_ms, write, &command.op)? {
            return Ok(recorded);
        }
        let answer = apply(&mut self.state, command)?;
        self.state.record(write, address_of_op(&command.op), &answer)?;
        Ok(Outcome::Done(answer))
    }

    /// Executes an MSET or a DEL of which each key has its own answer in the session: see [`AnswersPerKey`].
    #[inline(never)]
    fn at_most_once_per_key(
        &mut self,
        stamp_ms: u64,
        command: &Command,
        pairs: &[(Bytes, Option<Bytes>)],
        mut apply: impl FnMut(&mut Applying<'a>, &Command) -> Result<Answer, EngineError>,
    ) -> Result<Outcome, EngineError> {
        let singles = Vec::from_iter((0..).zip(pairs).map(|(nth, pair)| {
            let op = Op::of_each(pair);
            let session = command.session.map(|first| SessionWrite {
                session: Session {
                    position: first.session.position.wrapping_add(nth),
                    ..first.session
                },
                fingerprint: fingerprint(&op),
            });
            Command {
                op,
                session,
                ..*command
            }
        }));
        let recorded = singles
            .iter()
            .map(|single| self.recorded_outcome(stamp_ms, single));
        AnswersPerKey::look_up(recorded)?.complete(|nth| {
            let single = &singles[nth];
            let answer = apply(&mut self.state, single)?;
            if let Some(write) = &single.session {
                self.state.record(write, address_of_op(&single.op), &answer)?;
            }
            Ok(answer)
        })
    }

    /// Ends the journal of a command's rows, and returns their keys. `None` stands for all keys.
    #[cold]
    fn changed_keys(&mut self, op: &Op, journal: usize) -> Result<Option<Vec<Bytes>>, EngineError> {
        let rows = self.state.txn.end_journal(journal);
        // These operations change how keys are stored, not their values.
        if matches!(op, Op::Convert { .. } | Op::MoveDatabase { .. }) {
            return Ok(Some(Vec::new()));
        }
        if self.state.has_converted {
            // V1: a key that was both converted and written must still break its watches.
            let is_outdated =
                |note: &Note| matches!(note, Note::Hidden(Hidden::Converted(row)) if rows.contains(row));
            self.state.notes.retain(|note| !is_outdated(note));
        }
        let keys = kv::changed_keys(&self.state.txn, self.descriptor.sessions, &rows)?;
        Ok(keys.filter(|keys| keys.len() <= TRACKED_KEYS_MAX))
    }

    /// Updates the key statistics, once for all commands. `spaces` are the shard's key prefixes after the last flush.
    #[inline]
    pub(crate) fn update_key_stats(&mut self, spaces: Spaces) -> Result<(), EngineError> {
        kv::key_stats::settle(&mut self.state.txn, spaces)
    }

    /// Completes the session table, and returns what the commands have done.
    #[inline(always)]
    pub(crate) fn finish(mut self) -> ExecutionOutput {
        let sessions = self.state.sessions.finish(&mut self.state.txn);
        ExecutionOutput {
            rows: self.state.txn.into_batch(),
            sessions,
            notes: self.state.notes,
            dropped: self.state.dropped,
        }
    }
}

//! Everything that surrounds the execution of a Redis write, whichever route the write has taken.
//!
//! A write must do more than change its keys. [`Execute::execute`] takes these steps for each command:
//!
//! 1. It refuses a command whose databases are no longer in one shard (I4).
//! 2. It has the store look the command up in its exactly-once session. A duplicate does not run (S4).
//! 3. It lets the caller apply the operation, and the store records the answer.
//! 4. It repeats the changes in the copy of a database that is moving to a dedicated shard (I2).
//! 5. It lists the changed keys for clients that cache them (E6), and the changed rows for search indexes (IX1).
//!
//! Committed entries come here through `shard`. Those include the effects of scripts and gathered pipelines (`Op::Ran`), and of a
//! coordinator's batches (`Op::Finish`). A `scripts::run_round` also executes its writes before they are proposed, and keeps only the rows.
//!
//! Codes such as S4 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_model_redis as kv;
use quorate_model_redis::sessions::{AnswersPerKey, fingerprint};
use quorate_model_redis::watches::Hidden;
use quorate_proto::addressing::address_of_op;
use quorate_proto::{Answer, Command, CoordinatorReason, Op, Outcome, Publication, Session, SessionWrite};
use quorate_storage::engine::EngineError;
use quorate_store::redis_hooks::Execution;

use crate::databases::commands::{MoveAction, action_for};
use crate::notes::{Note, Notes};

/// If a command changes more keys than this, tracking clients drop their whole caches. Naming each would stall the
/// reactor.
const TRACKED_KEYS_MAX: usize = 16_384;

/// What Redis adds to the store's [`Execution`].
pub(crate) trait Execute {
    /// The notes on the commands so far.
    fn notes(&mut self) -> &mut Notes;

    /// Notes what the command publishes. The commands of an entry share one note, because stores take a second message
    /// for the same entry as a duplicate (E3).
    fn publish(&mut self, publications: Vec<Publication>);

    /// Executes a command at the shard's time `stamp_ms`. `apply` carries out the operation itself.
    ///
    /// Returns the outcome, and the changed keys if they are tracked. `None` stands for all keys. `written` receives the changed rows.
    fn execute(
        &mut self,
        stamp_ms: u64,
        command: &Command,
        written: Option<&mut Vec<Bytes>>,
        apply: impl FnMut(&mut Self, &Command) -> Result<Answer, EngineError>,
    ) -> Result<(Outcome, Option<Vec<Bytes>>), EngineError>;
}

impl Execute for Execution<'_> {
    #[inline]
    fn notes(&mut self) -> &mut Notes {
        self.model_notes.edit()
    }

    fn publish(&mut self, publications: Vec<Publication>) {
        let (own, notes) = (self.entry, &mut self.notes().list);
        match notes.iter_mut().rfind(|note| matches!(note, Note::Published(..))) {
            Some(Note::Published(entry, earlier)) if entry.index == own.index => earlier.extend(publications),
            _ => notes.push(Note::Published(own, publications)),
        }
    }

    #[inline(always)]
    fn execute(
        &mut self,
        stamp_ms: u64,
        command: &Command,
        written: Option<&mut Vec<Bytes>>,
        mut apply: impl FnMut(&mut Self, &Command) -> Result<Answer, EngineError>,
    ) -> Result<(Outcome, Option<Vec<Bytes>>), EngineError> {
        let mirror = match action_for(self, &command.op)? {
            MoveAction::None => None,
            MoveAction::Mirror(mirror) => Some(mirror),
            MoveAction::Refuse => {
                // An earlier attempt may have run while the shard still had all its databases.
                let outcome = self.recorded_outcome(stamp_ms, command)?;
                let refusal = Outcome::NeedsCoordinator(CoordinatorReason::DatabaseMoved);
                return Ok((outcome.unwrap_or(refusal), Some(Vec::new())));
            }
        };
        let has_converted = self
            .model_notes
            .get()
            .is_some_and(|notes: &Notes| notes.has_converted);
        // The client may have been blocked. Its reservation ends even if the command is a duplicate.
        if let Some((_, run)) = command.op.commands() {
            self.notes().list.push(Note::Answered(run.seed));
        }
        let (flushes, spilled_bytes) = (self.flushes(), self.txn.spilled_bytes());
        let lists_keys = self.notifications.tracks_keys || has_converted || mirror.is_some();
        let journal = (lists_keys || written.is_some()).then(|| self.txn.begin_journal());
        let outcome = match &command.op {
            Op::Each(pairs) => once_per_key(self, stamp_ms, command, pairs, apply)?,
            _ => self.once(stamp_ms, command, |state| apply(state, command))?,
        };
        let Some(journal) = journal else {
            return Ok((outcome, None));
        };
        if let Some(mirror) = mirror {
            let written = self.txn.journal(journal);
            let has_spilled = self.txn.spilled_bytes() != spilled_bytes;
            mirror.repeat(&mut self.txn, written, has_spilled)?;
        }
        let rows = self.txn.end_journal(journal);
        let changed = if lists_keys {
            changed_keys(self, &command.op, &rows)?
        } else {
            None
        };
        if let Some(written) = written {
            *written = rows;
        }
        Ok((outcome, changed.filter(|_| self.flushes() == flushes)))
    }
}

/// Executes an MSET or a DEL of which each key has its own answer in the session: see [`AnswersPerKey`].
#[inline(never)]
fn once_per_key<'a>(
    state: &mut Execution<'a>,
    stamp_ms: u64,
    command: &Command,
    pairs: &[(Bytes, Option<Bytes>)],
    mut apply: impl FnMut(&mut Execution<'a>, &Command) -> Result<Answer, EngineError>,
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
        .map(|single| state.recorded_outcome(stamp_ms, single));
    AnswersPerKey::look_up(recorded)?.complete(|nth| {
        let single = &singles[nth];
        let answer = apply(state, single)?;
        if let Some(write) = &single.session {
            state.record(write, address_of_op(&single.op), &answer)?;
        }
        Ok(answer)
    })
}

/// The keys of the rows that a command has written. `None` stands for all keys.
#[cold]
fn changed_keys(
    state: &mut Execution<'_>,
    op: &Op,
    rows: &[Bytes],
) -> Result<Option<Vec<Bytes>>, EngineError> {
    // These operations change how keys are stored, not their values.
    if matches!(op, Op::Convert { .. } | Op::MoveDatabase { .. }) {
        return Ok(Some(Vec::new()));
    }
    if let Some(notes) = state
        .model_notes
        .get_mut::<Notes>()
        .filter(|notes| notes.has_converted)
    {
        // V1: a key that was both converted and written must still break its watches.
        let is_outdated =
            |note: &Note| matches!(note, Note::Hidden(Hidden::Converted(row)) if rows.contains(row));
        notes.list.retain(|note| !is_outdated(note));
    }
    let keys = kv::changed_keys(&state.txn, state.descriptor.sessions, rows)?;
    Ok(keys.filter(|keys| keys.len() <= TRACKED_KEYS_MAX))
}

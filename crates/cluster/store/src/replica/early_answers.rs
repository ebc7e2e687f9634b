//! Answers a leader's committed blind writes while a job waits for the disk to apply them, or the entries before them (A12).
//!
//! A blind write, such as a plain SET, has an answer that does not depend on the stored value. The leader goes through its
//! unapplied entries as far as it can tell which commands will run, and which keys they will write. From then on reads wait for
//! those of these entries that concern them. Nothing here changes the replica's rows: the entries are applied as always.
//!
//! Codes such as A12 name rules in `docs/internals/rules.md`.

use quorate_proto::{Answer, Command, Commands, Outcome, Query, properties};
use quorate_raft::{Entry, Index};
use quorate_storage::engine::{Engine, EngineError};

use super::execute::data_of;
use super::proposed::DecidedWrite;
use super::{EarlyAnswers, Replica};
use crate::host::Host;

/// No further entry is examined in a turn (event-loop iteration) after this many bytes.
const TURN_BYTES_MAX: usize = 256 << 10;

impl Replica {
    /// Whether writes of this leader wait for a job that reads from the disk.
    #[inline]
    pub(crate) fn has_writes_behind_disk(&self) -> bool {
        self.backlog.has_cold_job()
            && self.has_writes()
            && self.is_leader()
            && self.applied.term == self.raft.term()
            && self.descriptor.frozen().is_none()
    }

    /// The index that a read must wait for, because of writes that were answered early.
    #[inline]
    pub(super) fn answered_early(&self, query: Option<&Query>) -> Index {
        match (&self.writes.early, query) {
            (None, _) => Index(0),
            (Some(early), None) => early.answered,
            (Some(early), Some(query)) => early.writes.needed_by(query, early.answered, self.applied.index),
        }
    }

    /// Drops what is known of entries that are now applied.
    #[inline]
    pub(super) fn forget_early_answers(&mut self) {
        let applied = self.applied.index;
        (self.writes.early).take_if(|early| early.examined.max(early.obstacle) <= applied);
        if let Some(early) = &mut self.writes.early {
            early.sessions.retain(|_, (_, last)| *last > applied);
        }
    }

    /// Takes out the waiters of the committed writes that will certainly answer OK. Call it only if
    /// [`Self::has_writes_behind_disk`], and while no write has to be reported to anybody before its answer (E6, E9).
    #[cold]
    pub(crate) fn decide_early(&mut self, host: &Host) -> Result<Vec<DecidedWrite>, EngineError> {
        let mut early = self.writes.early.take().unwrap_or_else(|| {
            Box::new(EarlyAnswers {
                examined: Index(0),
                answered: Index(0),
                obstacle: Index(0),
                writes: self.models.redis.unapplied_writes(),
                sessions: Default::default(),
            })
        });
        let (mut decided, mut bytes, applied) = (Vec::new(), 0, self.applied.index);
        while early.obstacle <= applied && bytes < TURN_BYTES_MAX {
            let index = early.examined.max(applied).next();
            let first = self.backlog.first().map_or(index, |first| first.index);
            let Some(entry) = self.backlog.entries.get((index.0 - first.0) as usize) else {
                break;
            };
            assert_eq!(entry.index, index, "the backlog has no gaps");
            let (position, commands) = ((index, entry.term), self.confined_commands(host, &early, entry));
            bytes += entry.payload.len();
            let Some(commands) = commands else {
                early.obstacle = index;
                break;
            };
            for (nth, command) in commands.iter().enumerate() {
                let will_succeed = self.will_succeed(&*host.engine, &early, command)?;
                early.writes.add(&command.op, index, applied);
                if let Some(write) = &command.session {
                    let (highest, last) = early.sessions.entry(write.session.client).or_default();
                    (*highest, *last) = (write.session.seq.max(*highest), index);
                }
                if will_succeed && let Some((waiter, deadline)) = self.proposed.take_waiter(position, nth) {
                    early.answered = index;
                    decided.push(DecidedWrite {
                        spilled: None,
                        replica_index: self.replica_index,
                        waiter,
                        deadline,
                        outcome: Outcome::Done(Answer::Ok),
                        retry: None,
                    });
                }
            }
            early.examined = index;
        }
        self.writes.early = Some(early);
        Ok(decided)
    }

    /// The commands of an entry, if it is short and they change only the keys that they name.
    fn confined_commands(&self, host: &Host, early: &EarlyAnswers, entry: &Entry) -> Option<Vec<Command>> {
        let limits = self.limits(host.options.work_rows_max, 0);
        let data = data_of(entry).filter(|data| limits.admit(data))?;
        let confined = |command: Command| early.writes.is_confined(&command.op).then_some(command);
        Commands::decode(data)
            .map(|command| confined(command.ok()?))
            .collect()
    }

    /// Whether a command that follows the examined ones will run, and answer OK.
    fn will_succeed(
        &mut self,
        engine: &dyn Engine,
        early: &EarlyAnswers,
        command: &Command,
    ) -> Result<bool, EngineError> {
        let op = &command.op;
        if !properties::always_succeeds(op)
            || self
                .models
                .redis
                .moved_address_of_op(&self.descriptor, op)
                .is_some()
        {
            return Ok(false);
        }
        let Some(write) = &command.session else {
            return Ok(true);
        };
        // An unapplied write of the session can record or acknowledge only numbers up to its own (S3, S4).
        let earlier = early.sessions.get(&write.session.client);
        if earlier.is_some_and(|(highest, _)| *highest >= write.session.seq) {
            return Ok(false);
        }
        match self.look_up_session(engine, command.stamp_ms, write, op) {
            Err(error) if error.is_would_block() => Ok(false),
            recorded => Ok(recorded?.is_none()),
        }
    }
}

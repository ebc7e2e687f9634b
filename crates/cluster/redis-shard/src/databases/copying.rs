//! A replica's part in moving one of Redis's databases 1 to 15 to a *dedicated* shard of its own (rules I). They all begin
//! in the shard of slot 0. The move copies the database's rows in steps, each a log entry, and a split then makes the copy
//! a shard. Every replica of the shard of slot 0 applies the steps that copy the database, and `execution` mirrors the
//! writes in between. The leader proposes one step at each tick.
//!
//! The rules are listed in `docs/internals/rules.md`.

use quorate_model_redis::DATABASES_SLOT;
use quorate_model_redis::dedicated::{MoveState, staging};
use quorate_proto::{Answer, CommandError, Op, Outcome, Unsplittable};
use quorate_raft::{Index, Term};
use quorate_storage::engine::EngineError;
use quorate_store::Descriptor;
use quorate_store::redis_hooks::{Execution, NewWrite, Search, Searcher, ShardOutput, ShardState, Tick};

use crate::execution::Execute as _;
use crate::notes::Note;

/// A step copies this many times the rows that one command may use on the event loop's thread.
const STEP_FACTOR: u64 = 5;

/// A request waits for a move of fewer steps than this. A longer move could outlast its timeout.
const AWAITED_STEPS: u64 = 10;

/// What a leader knows of a move that is under way.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DatabaseMove {
    pub(crate) database: u8,
    /// Whether the last step has left nothing to copy, so that the shard can be split.
    pub(crate) is_copied: bool,
    /// How many steps this leader has seen that were not the last.
    pub(crate) steps: u64,
}

/// The leader's state. The move itself is replicated, so a new leader continues it.
#[derive(Debug, Default)]
pub(crate) struct Moving {
    /// `None` if no move is under way, or if this leader has not found out yet.
    pub(crate) current: Option<DatabaseMove>,
    /// The term in which this leader has read whether an earlier one has begun a move.
    known_in: Term,
    /// The read that finds that out, which may need a background job.
    search: Search<MoveState>,
    /// The approximate log position of the last step. An extra step does no harm.
    proposed: (Term, Index),
}

impl Moving {
    /// Whether the shard may hibernate.
    pub(crate) fn is_idle(&self, shard: &ShardState<'_>) -> bool {
        !has_databases(shard.descriptor) || self.known_in == shard.raft.term() && self.current.is_none()
    }

    /// The step to propose at this tick, if a move is under way and the last step is applied.
    pub(crate) fn next_step(
        &mut self,
        searcher: &mut dyn Searcher,
        shard: &ShardState<'_>,
        tick: Tick,
    ) -> Result<Option<Op>, EngineError> {
        let (term, space) = (shard.raft.term(), shard.descriptor.sessions);
        if self.is_idle(shard) || shard.applied.term < term || (term, shard.applied.index) < self.proposed {
            return Ok(None);
        }
        if self.known_in != term {
            let Some(state) = self
                .search
                .run(searcher, move |rows| MoveState::load(rows, space))?
            else {
                return Ok(None);
            };
            (self.known_in, self.current) = (
                term,
                state.database().map(|database| DatabaseMove {
                    database,
                    is_copied: false,
                    steps: 0,
                }),
            );
        }
        let Some(DatabaseMove { database, .. }) = self.current.filter(|_| !tick.is_out_of_space) else {
            return Ok(None);
        };
        self.proposed = (term, shard.last_taken().next());
        Ok(Some(next_step(database, tick.work_rows_max)))
    }

    /// Takes a request to move a database. It is sent back, and so repeated, until the database has its shard. `rows_max` is
    /// `None` if the shard lacks space, and otherwise as for [`next_step`].
    pub(crate) fn request(&self, database: u8, write: NewWrite, rows_max: Option<u64>) -> ShardOutput {
        let mut output = ShardOutput::default();
        let answer = match (self.current, rows_max) {
            (None, None) => (write.waiter, Outcome::DiskFull),
            (Some(long), _) if long.steps >= AWAITED_STEPS => {
                let error = match long.database == database {
                    true => CommandError::DatabaseIsMoving,
                    false => CommandError::SplitUnderWay,
                };
                (write.waiter, Outcome::Done(Answer::Error(error)))
            }
            (current, rows_max) => {
                if let (None, Some(rows_max)) = (current, rows_max) {
                    output.writes.push(next_step(database, rows_max));
                    output.wants_turn = true;
                }
                (write.waiter.retrying(write.request), Outcome::Busy)
            }
        };
        output.answers.push(answer);
        output
    }

    /// Takes the result of a step that was applied.
    pub(crate) fn stepped(&mut self, database: u8, is_copied: bool) {
        let steps = self.current.map_or(0, |current| current.steps) + u64::from(!is_copied);
        self.current = Some(DatabaseMove {
            database,
            is_copied,
            steps,
        });
        // A search that is under way may not have seen the step.
        self.search = Search::default();
    }
}

/// The entry that begins or continues a move. The shard's later entries wait for it, so it copies only a few times as many
/// rows as one command may use on the reactor thread.
pub(crate) fn next_step(database: u8, work_rows_max: u64) -> Op {
    let rows = work_rows_max
        .saturating_mul(STEP_FACTOR)
        .clamp(STEP_FACTOR, u16::MAX.into()) as u16;
    Op::MoveDatabase { database, rows }
}

/// Whether the shard holds the databases that have no dedicated shard.
fn has_databases(shard: &Descriptor) -> bool {
    shard.span.key_space().is_none() && shard.span.slots().contains(&DATABASES_SLOT)
}

/// Applies [`Op::MoveDatabase`].
#[cold]
pub(crate) fn apply_step(
    state: &mut Execution<'_>,
    shard: &Descriptor,
    database: u8,
    rows: u16,
) -> Result<(), EngineError> {
    if has_databases(shard)
        && let Some(is_copied) = staging::step(&mut state.txn, shard.spaces(), database, rows)?
    {
        state.notes().move_state = Some(MoveState::Staging(database));
        state.notes().list.push(Note::Staged { database, is_copied });
    }
    Ok(())
}

/// The number of a database that the store calls an unsplittable key space.
pub(crate) fn database_of(moved: Unsplittable) -> u8 {
    moved.database_number().expect("only databases move")
}

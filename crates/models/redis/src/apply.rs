//! The entry point for writes: applies one operation from the Raft log to a shard's state. Every replica calls it for each
//! committed write. A *row* is a key-value pair of the storage engine, and a *sweep* is an entry that removes expired keys
//! or the rows of deleted values.
//!
//! Codes such as T2 name rules in `docs/internals/rules.md`.

use quorate_proto::{Answer, CommandError, Op, Run, UnsplittableSet};
use quorate_random::Rng;
use quorate_storage::engine::EngineError;

use crate::error::Stop;
use crate::gc::databases::{sweep_due, sweep_garbage};
use crate::gc::elements::sweep_elements;
use crate::key_stats::Index;
use crate::keys::Keys;
use crate::layout::{EntryTime, Generations, Location, Space, Walk};
use crate::txn::Txn;
use crate::{commands, ops};

/// Applies a write at the time of its log entry. The result depends only on the state, the time and the
/// write. Expired keys that the write encounters are removed, so that a key once reported as gone never comes
/// back (T2).
///
/// The caller handles the operations that concern more than keys: [`Op::Flush`] switches the shard to an
/// empty space (row prefix), [`Op::Load`] depends on the shard's slots, and [`Op::Each`], [`Op::ExpireSessions`],
/// [`Op::DropAnswers`], [`Op::ForgetSessions`], [`Op::Control`] and [`Op::Split`] change the session table (which deduplicates retried
/// writes), the controller or two shards. Here they do nothing and answer Ok.
///
/// # Errors
///
/// Fails if the storage engine fails or holds corrupt data. That is local to this replica, and stops it. An
/// error that every replica would produce is returned as an [`Answer::Error`].
pub fn apply(
    txn: &mut Txn<'_>,
    space: Space,
    time: impl Into<EntryTime>,
    generations: &mut Generations,
    op: &Op,
) -> Result<Answer, EngineError> {
    apply_to(&mut Keys::for_write(txn, space, time, generations, 0), op)
}

/// Like [`apply`], but on the caller's [`Keys`], from which it can take the published messages afterwards.
///
/// # Errors
///
/// As [`apply`].
#[inline]
pub fn apply_to(shard: &mut Keys<'_, '_>, op: &Op) -> Result<Answer, EngineError> {
    match op {
        Op::Sets { .. }
        | Op::Set { .. }
        | Op::Append { .. }
        | Op::SetRange { .. }
        | Op::Increment { .. }
        | Op::IncrementFloat { .. }
        | Op::GetDelete { .. }
        | Op::GetExpire { .. }
        | Op::Delete { .. }
        | Op::Expire { .. }
        | Op::Persist { .. }
        | Op::SetAllIfAbsent { .. }
        | Op::CompareAndSet { .. } => ops::apply(shard, op),
        Op::Sweep { due } => {
            let now_ms = shard.now_ms();
            Index::of(shard.location).note_sweep(shard.txn, shard.generations.space(), now_ms)?;
            shard.sweep(due)
        }
        Op::Run(run) => run_all(shard, run),
        Op::RunIn(run_in) => {
            shard.enter(run_in.database)?;
            run_all(shard, &run_in.run)
        }
        Op::SweepElements { slot, generation } => {
            let Location::Sharded(space) = shard.location else {
                unreachable!("only a command enters another database")
            };
            let swept = sweep_elements(shard.txn, space, (*slot, *generation))?;
            Ok(Answer::Int(swept as i64))
        }
        // The sender does not know yet that a database has moved to a dedicated shard.
        Op::FlushDatabases if shard.databases()?.given_away() != UnsplittableSet::NONE => {
            Ok(Answer::Error(CommandError::ShardChanged))
        }
        Op::FlushDatabases => {
            crate::keys::flush_databases(shard)?;
            Ok(Answer::Ok)
        }
        Op::SweepDatabases {
            until_ms,
            due_from,
            buried,
        } => {
            let expired = match due_from {
                Some(from) => sweep_due(shard, from, *until_ms)?,
                None => 0,
            };
            Ok(Answer::Int((expired + sweep_garbage(shard, buried)?) as i64))
        }
        Op::BeginPacking => Walk::begin_packing(shard.txn, shard.generations).map(|()| Answer::Ok),
        Op::ConversionProgress { pass, next } => {
            Walk::advance(shard.txn, shard.generations, *pass, next.clone()).map(|()| Answer::Ok)
        }
        Op::Convert { database, key } => shard.convert_key(*database, key).map(|()| Answer::Ok),
        // A client asks whether an exactly-once write has run, and it has not. The session table stores this answer, so
        // that the write never will.
        Op::Settle { .. } | Op::SettleAt(_) => Ok(Answer::NeverRuns),
        Op::Flush
        | Op::CountKeys
        | Op::IndexStep { .. }
        | Op::MoveDatabase { .. }
        | Op::Noop
        | Op::ExpireSessions { .. }
        | Op::DropAnswers(_)
        | Op::Control(_)
        | Op::Load { .. }
        | Op::ForgetSessions { .. }
        | Op::ForgetSessionsAt(_)
        | Op::Ordered(_)
        | Op::Opaque(_)
        | Op::Stage(_)
        | Op::Prepare(_)
        | Op::Finish(_)
        | Op::CrossShard(_)
        | Op::Decide(_)
        | Op::DecideAndPublish { .. }
        | Op::Overdue(_)
        | Op::Merge(_)
        | Op::Each(_)
        | Op::Ran(_)
        | Op::Split(_) => Ok(Answer::Ok),
    }
}

fn run_all(shard: &mut Keys<'_, '_>, run: &Run) -> Result<Answer, EngineError> {
    shard.random = Rng::new(run.seed);
    match commands::run_all(shard, run) {
        Ok(answer) => Ok(answer),
        Err(Stop::Engine(error)) => Err(error),
        Err(stop) => unreachable!("a write ends with {stop:?}"),
    }
}

//! Applies writes to the state.

use quorate_proto::{Answer, CommandError, Op, Run, UnsplittableSet};
use quorate_random::Rng;
use quorate_storage::engine::EngineError;

use crate::error::Stop;
use crate::gc::databases::{sweep_due, sweep_garbage};
use crate::gc::elements::sweep_elements;
use crate::key_stats::Index;
use crate::keys::Keys;
use crate::layout::Space;
use crate::layout::generations::Generations;
use crate::layout::location::Location;
use crate::layout::times::EntryTime;
use crate::layout::walk::Walk;
use crate::txn::Txn;
use crate::{commands, ops};

/// Applies a write at the time of its entry. The result depends only on the state, the time and the write. If it finds
/// an expired key, it removes it, so that a key that was reported as gone never comes back (T2).
///
/// The caller handles [`Op::Flush`], [`Op::Load`], [`Op::ExpireSessions`], [`Op::ForgetSessions`], [`Op::Control`] and
/// [`Op::Split`], which concern more than the keys: a flush switches the shard to an empty space, a load depends on its
/// slots, and the others change the session table, the controller and two shards. Here they do nothing, and their answer is Ok.
///
/// # Errors
///
/// The engine's, and damage found in it. They are the replica's own, so they stop it; what every replica refuses
/// alike is an [`Answer::Error`].
pub fn apply(
    txn: &mut Txn<'_>,
    space: Space,
    time: impl Into<EntryTime>,
    generations: &mut Generations,
    op: &Op,
) -> Result<Answer, EngineError> {
    apply_to(&mut Keys::for_write(txn, space, time, generations, 0), op)
}

/// Like [`apply`], for a caller that wants what the write publishes.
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
        // Its sender has not heard of a database that has left.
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
        Op::Walked { pass, next } => {
            Walk::advance(shard.txn, shard.generations, *pass, next.clone()).map(|()| Answer::Ok)
        }
        Op::Convert { database, key } => shard.convert_key(*database, key).map(|()| Answer::Ok),
        // The session table keeps this answer, so that the write never runs.
        Op::Settle { .. } | Op::SettleAt(_) => Ok(Answer::NeverRuns),
        Op::Flush
        | Op::CountKeys
        | Op::Noop
        | Op::ExpireSessions { .. }
        | Op::Control(_)
        | Op::Load { .. }
        | Op::ForgetSessions { .. }
        | Op::ForgetSessionsAt(_)
        | Op::Ordered(_)
        | Op::Prepare(_)
        | Op::Finish(_)
        | Op::CrossShard(_)
        | Op::Decide(_)
        | Op::DecideAndPublish { .. }
        | Op::Overdue(_)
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

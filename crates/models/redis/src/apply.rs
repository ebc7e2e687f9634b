//! Applies writes to the state.

mod deadlines;
mod numbers;
mod strings;

use bytes::Bytes;
use quorate_proto::{Answer, CommandError, Expiry, Op, Run, RunIn, SetCondition, SetExpiry, UnsplittableSet};
use quorate_random::Rng;
use quorate_storage::engine::EngineError;

use crate::collections::{Generations, sweep_buried};
use crate::commands::{self, Stop};
use crate::databases;
use crate::forms::Walk;
use crate::home::Home;
use crate::key_events::Class;
use crate::key_stats::Index;
use crate::keys::Keys;
use crate::layout::Space;
use crate::times::EntryTime;
use crate::txn::Txn;

pub(crate) use deadlines::allows;

/// The answer to a string command if the key holds another type.
const WRONG_TYPE: Answer = Answer::Error(CommandError::WrongType);

/// Stands in a sweep for a key that a read has found expired. This deadline has always passed, and no key has it.
const FOUND_BY_READ: u64 = 0;

/// Makes relative deadlines absolute, by the leader's time when it proposes (T1).
#[must_use]
pub fn resolve(mut op: Op, now_ms: u64) -> Op {
    match &mut op {
        Op::Set {
            expiry: SetExpiry::Set(expiry),
            ..
        }
        | Op::GetExpire {
            expiry: Some(expiry), ..
        }
        | Op::CompareAndSet {
            expiry: SetExpiry::Set(expiry),
            ..
        }
        | Op::Expire { expiry, .. } => *expiry = Expiry::At(expiry.absolute_ms(now_ms)),
        Op::Set { .. }
        | Op::Sets { .. }
        | Op::GetExpire { .. }
        | Op::Append { .. }
        | Op::SetRange { .. }
        | Op::Increment { .. }
        | Op::IncrementFloat { .. }
        | Op::GetDelete { .. }
        | Op::Delete { .. }
        | Op::Persist { .. }
        | Op::SetAllIfAbsent { .. }
        | Op::CompareAndSet { .. }
        | Op::Settle { .. }
        | Op::SettleAt(_)
        | Op::Flush
        | Op::Sweep { .. }
        | Op::CountKeys
        | Op::Noop
        | Op::ExpireSessions { .. }
        | Op::Control(_)
        | Op::Run(_)
        | Op::SweepElements { .. }
        | Op::RunIn(_)
        | Op::FlushDatabases
        | Op::Walked { .. }
        | Op::Convert { .. }
        | Op::SweepDatabases { .. }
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
        | Op::Split(_) => {}
    }
    op
}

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
pub fn apply_to(shard: &mut Keys<'_, '_>, op: &Op) -> Result<Answer, EngineError> {
    match op {
        Op::Sets { sets, .. } => {
            for set in sets.iter() {
                let answer = shard.set_unread(set.key, (set.value, sets.bytes()), set.expiry)?;
                debug_assert_eq!(answer, Answer::Ok, "a short SET without conditions cannot fail");
            }
            Ok(Answer::Ok)
        }
        Op::Set {
            key,
            value,
            expiry: SetExpiry::Clear,
            condition: SetCondition::Always,
            get: false,
        } => shard.set_unread(key, (value, value), None),
        Op::Set {
            key,
            value,
            expiry: SetExpiry::Set(at),
            condition: SetCondition::Always,
            get: false,
        } => shard.set_unread(key, (value, value), Some(*at)),
        Op::Set {
            key,
            value,
            expiry,
            condition,
            get: false,
        } => shard.set(key, value, *expiry, *condition),
        Op::Set {
            key,
            value,
            expiry,
            condition,
            get: true,
        } => shard
            .get_set(key, value, *expiry, *condition)
            .inspect(|old| shard.counts.look_up(*old != Answer::Nil)),
        Op::Append { key, value } => shard.append(key, value),
        Op::SetRange { key, offset, value } => shard.set_range(key, *offset, value),
        Op::Increment { key, delta } => shard.increment(key, *delta),
        Op::IncrementFloat { key, delta } => shard.increment_float(key, *delta),
        Op::GetDelete { key } => shard
            .get_delete(key)
            .inspect(|old| shard.counts.look_up(*old != Answer::Nil)),
        Op::GetExpire {
            key,
            expiry: Some(expiry),
        } => shard
            .get_expire(key, *expiry)
            .inspect(|old| shard.counts.look_up(*old != Answer::Nil)),
        Op::GetExpire { key, expiry: None } => shard
            .get_persist(key)
            .inspect(|old| shard.counts.look_up(*old != Answer::Nil)),
        Op::Delete { key } => {
            let was_there = shard.delete(key)?;
            if was_there {
                shard.notify(Class::Generic, "del", key);
            }
            Ok(one_if(was_there))
        }
        Op::Expire {
            key,
            expiry,
            condition,
        } => shard.expire(key, *expiry, *condition),
        Op::Persist { key } => shard.persist(key),
        Op::SetAllIfAbsent { pairs } => shard.set_all_if_absent(pairs),
        Op::CompareAndSet {
            key,
            expected,
            value,
            expiry,
        } => shard.compare_and_set(key, expected, value, *expiry),
        Op::Sweep { due } => {
            let now_ms = shard.now_ms();
            Index::of(shard.home).note_sweep(shard.txn, shard.generations.space(), now_ms)?;
            shard.sweep(due)
        }
        Op::Run(run) => run_all(shard, run),
        Op::RunIn(run_in) => {
            shard.enter(run_in.database)?;
            run_all(shard, &run_in.run)
        }
        Op::SweepElements { slot, generation } => {
            let Home::Slots(space) = shard.home else {
                unreachable!("only a command enters another database")
            };
            let swept = sweep_buried(shard.txn, space, (*slot, *generation))?;
            Ok(Answer::Int(swept as i64))
        }
        // Its sender has not heard of a database that has left.
        Op::FlushDatabases if shard.databases()?.given_away() != UnsplittableSet::NONE => {
            Ok(Answer::Error(CommandError::ShardChanged))
        }
        Op::FlushDatabases => {
            databases::flush_all(shard)?;
            Ok(Answer::Ok)
        }
        Op::SweepDatabases {
            until_ms,
            due_from,
            buried,
        } => {
            let expired = match due_from {
                Some(from) => databases::sweep_due(shard, from, *until_ms)?,
                None => 0,
            };
            Ok(Answer::Int(
                (expired + databases::sweep_gone(shard, buried)?) as i64,
            ))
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

/// The write that removes a key of a database if it has expired by then.
#[must_use]
pub fn removal_of(database: u8, key: Bytes) -> Op {
    if database == 0 {
        return Op::Sweep {
            due: vec![(FOUND_BY_READ, key)],
        };
    }
    // Any write removes an expired key that it meets, even one that changes nothing else.
    let run = Run {
        keys: vec![key.clone()],
        commands: vec![vec![Bytes::from_static(b"touch"), key]],
        is_transaction: false,
        watched: Vec::new(),
        seed: 0,
    };
    Op::RunIn(Box::new(RunIn { database, run }))
}

fn bulk_or_nil(value: Option<Bytes>) -> Answer {
    value.map_or(Answer::Nil, Answer::Bulk)
}

fn one_if(done: bool) -> Answer {
    Answer::Int(i64::from(done))
}

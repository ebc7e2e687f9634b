//! The basic operations on keys, which commands are built from.
//!
//! The most common commands (SET, INCR, EXPIRE, ...) are stored in the Raft log as a compact [`Op`] instead
//! of as their arguments. The same code serves those entries, and the same commands inside transactions and
//! scripts.
//!
//! Codes such as T1 name rules in `docs/internals/rules.md`.

mod copy;
mod deadlines;
mod numbers;
pub(crate) mod scan;
mod strings;
mod swap;

use bytes::Bytes;
use quorate_proto::{Answer, CommandError, Expiry, Op, SetCondition, SetExpiry};
use quorate_storage::engine::EngineError;

use crate::keys::{Class, Keys};

pub(crate) use deadlines::allows;

/// The answer to a string command on a key of another type.
const WRONG_TYPE: Answer = Answer::Error(CommandError::WrongType);

/// Turns relative deadlines into absolute ones, using the leader's time when it proposes the write (T1).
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
        | Op::IndexStep { .. }
        | Op::MoveDatabase { .. }
        | Op::Noop
        | Op::ExpireSessions { .. }
        | Op::DropAnswers(_)
        | Op::Control(_)
        | Op::Run(_)
        | Op::SweepElements { .. }
        | Op::RunIn(_)
        | Op::FlushDatabases
        | Op::BeginPacking
        | Op::ConversionProgress { .. }
        | Op::Convert { .. }
        | Op::SweepDatabases { .. }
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
        | Op::Split(_) => {}
    }
    op
}

/// Applies an operation on named keys.
///
/// # Panics
///
/// If `op` concerns the whole shard or holds commands. `apply_to` handles those.
pub(crate) fn apply(shard: &mut Keys<'_, '_>, op: &Op) -> Result<Answer, EngineError> {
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
        _ => unreachable!("{op:?} is not an operation on named keys"),
    }
}

fn bulk_or_nil(value: Option<Bytes>) -> Answer {
    value.map_or(Answer::Nil, Answer::Bulk)
}

fn one_if(done: bool) -> Answer {
    Answer::Int(i64::from(done))
}

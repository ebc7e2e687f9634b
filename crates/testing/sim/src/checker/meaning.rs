//! Translates the store's requests and answers into the operations of the linearizability checker's key-value model.

use bytes::Bytes;
use quorate_proto::{Answer, ExpireCondition, ForwardBody, Op, Query, SetCondition, SetExpiry};

use crate::linearizability::{self, Command, Condition, Deadline};

/// A request in terms of the model.
pub(crate) enum Meaning {
    /// An operation on a key.
    Command(Bytes, Command),
    /// The request neither changes nor reveals anything that the model tracks.
    Nothing,
    /// The request changes these keys in a way that the model does not cover.
    Beyond(Vec<Bytes>),
}

/// Translates a request. The caller must handle the flush of a shard, which has no key.
pub(crate) fn meaning(body: &ForwardBody) -> Meaning {
    let op = match body {
        ForwardBody::Read(Query::Get { key }) => return Meaning::Command(key.clone(), Command::Get),
        ForwardBody::Read(_) | ForwardBody::Manage(_) => return Meaning::Nothing,
        ForwardBody::Write(op) => op,
    };
    let (key, command) = match op {
        Op::Set {
            key,
            value,
            expiry,
            condition,
            get,
        } => {
            let command = Command::Put {
                value: value.clone(),
                condition: match condition {
                    SetCondition::Always => Condition::Always,
                    SetCondition::IfAbsent => Condition::IfAbsent,
                    SetCondition::IfPresent => Condition::IfPresent,
                },
                deadline: deadline(expiry),
                get: *get,
            };
            (key, command)
        }
        Op::CompareAndSet {
            key,
            expected,
            value,
            expiry,
        } => {
            let command = Command::Put {
                value: value.clone(),
                condition: Condition::IfEquals(expected.clone()),
                deadline: deadline(expiry),
                get: false,
            };
            (key, command)
        }
        Op::Append { key, value } => (key, Command::append(value.clone())),
        Op::SetRange { key, offset, value } => {
            let command = Command::SetRange {
                offset: *offset,
                value: value.clone(),
            };
            (key, command)
        }
        Op::Increment { key, delta } => (key, Command::Increment { delta: *delta }),
        Op::GetDelete { key } => (key, Command::GetDelete),
        Op::GetExpire { key, expiry } => {
            let deadline = if expiry.is_some() {
                Deadline::Set
            } else {
                Deadline::Clear
            };
            (key, Command::GetExpire { deadline })
        }
        Op::Delete { key } => (key, Command::Delete),
        Op::Expire {
            key,
            condition: ExpireCondition::Always,
            ..
        } => (key, Command::Expire),
        Op::Persist { key } => (key, Command::Persist),
        Op::SetAllIfAbsent { pairs } => match pairs.as_slice() {
            [(key, value)] => {
                let command = Command::Put {
                    value: value.clone(),
                    condition: Condition::IfAbsent,
                    deadline: Deadline::Clear,
                    get: false,
                };
                (key, command)
            }
            pairs => return Meaning::Beyond(pairs.iter().map(|(key, _)| key.clone()).collect()),
        },
        Op::Expire { key, .. } | Op::IncrementFloat { key, .. } => return Meaning::Beyond(vec![key.clone()]),
        Op::Run(run) => return Meaning::Beyond(run.keys.clone()),
        Op::Each(_) => return Meaning::Beyond(op.keys().cloned().collect()),
        Op::Flush
        | Op::Sweep { .. }
        | Op::SweepElements { .. }
        // Databases other than 0 are checked as a key group.
        | Op::RunIn(_)
        | Op::CountKeys
        | Op::IndexStep { .. }
 | Op::MoveDatabase { .. }
        | Op::FlushDatabases
        | Op::BeginPacking
        | Op::ConversionProgress { .. }
        | Op::Convert { .. }
        | Op::SweepDatabases { .. }
        | Op::ExpireSessions { .. }
        | Op::DropAnswers(_)
        | Op::ForgetSessions { .. }
        | Op::ForgetSessionsAt(_)
        | Op::Ordered(_) | Op::Opaque(_)
        // No simulated client restores a backup.
        | Op::Load { .. }
        // The result of a script. Its keys are checked in `queues`.
        | Op::Ran(_)
        | Op::Noop
        | Op::Stage(_)
        | Op::Prepare(_)
        | Op::Finish(_) | Op::CrossShard(_) | Op::Decide(_)
        | Op::DecideAndPublish { .. }
        | Op::Overdue(_)
        | Op::Sets { .. }
        | Op::Settle { .. }
        | Op::SettleAt(_)
        | Op::Control(_)
        | Op::Merge(_) | Op::Split(_) => {
            return Meaning::Nothing;
        }
    };
    Meaning::Command(key.clone(), command)
}

fn deadline(expiry: &SetExpiry) -> Deadline {
    match expiry {
        SetExpiry::Clear => Deadline::Clear,
        SetExpiry::Keep => Deadline::Keep,
        SetExpiry::Set(_) => Deadline::Set,
    }
}

/// Translates the answer to a request.
pub(crate) fn told(body: &ForwardBody, answer: &Answer) -> linearizability::Answer {
    use linearizability::Answer as Told;
    let op = match body {
        ForwardBody::Write(op) => Some(op),
        ForwardBody::Read(_) | ForwardBody::Manage(_) => None,
    };
    match (op, answer) {
        (_, Answer::Error(_)) => Told::Refused,
        (Some(Op::Set { get: false, .. }), Answer::Ok | Answer::Nil) => Told::Bool(*answer == Answer::Ok),
        (_, Answer::Bulk(value)) => Told::Value(Some(value.clone())),
        (_, Answer::Nil) => Told::Value(None),
        (
            Some(Op::Delete { .. } | Op::Expire { .. } | Op::Persist { .. } | Op::SetAllIfAbsent { .. }),
            Answer::Int(n),
        ) => Told::Bool(*n == 1),
        (_, Answer::Int(n)) => Told::Int(*n),
        (
            _,
            Answer::Ok
            | Answer::Page { .. }
            | Answer::Reply(_)
            | Answer::Part { .. }
            | Answer::NeverRuns
            | Answer::Dropped
            | Answer::ReadIndex(_)
            | Answer::Ordered(_),
        ) => Told::Done,
    }
}

//! The model of shard 0: passes the controller's commands and queries to its state machine.

use quorate_proto::{ControlCommand, ControlQuery, Op, Outcome, Query};

use super::context::{Context, ShardState};
use super::rsm::{Leadership, Response};
use super::verdicts::{Admission, Served};
use crate::time::Times;

fn leadership(shard: &ShardState<'_>, times: Times) -> Option<Leadership> {
    shard.serves().then(|| Leadership {
        term: shard.raft.term(),
        now_us: times.mono_us,
    })
}

pub(super) fn admit(context: &Context<'_>, command: &mut ControlCommand) -> Admission {
    let shard = &context.shard;
    if depends_on_earlier(command) && shard.applied.index < shard.last_taken() {
        return Admission::Later;
    }
    if let Some(leadership) = leadership(shard, context.times) {
        context.machine.complete(leadership, command);
    }
    match context
        .machine
        .precheck(leadership(shard, context.times), command)
    {
        Ok(()) => Admission::Now,
        Err(reason) => Admission::Never(reason),
    }
}

/// Whether the check of a command depends on earlier ones that are not applied yet. If these were ignored, two groups could
/// leave at once, each because the other stays, and a store could be removed before it is drained.
fn depends_on_earlier(command: &ControlCommand) -> bool {
    match command {
        ControlCommand::Place(_) | ControlCommand::SetStore { .. } | ControlCommand::Recover { .. } => true,
        ControlCommand::Bootstrap(_)
        | ControlCommand::AllocateIds { .. }
        | ControlCommand::Register(_)
        | ControlCommand::SafePoint(_)
        | ControlCommand::Admit(_)
        | ControlCommand::NameSplit { .. }
        | ControlCommand::Switch { .. }
        | ControlCommand::SetUsers { .. }
        | ControlCommand::SetAtomic { .. }
        | ControlCommand::SetRemovedBorders(_)
        | ControlCommand::Copied(_)
        | ControlCommand::TrackArchive(_)
        | ControlCommand::ForgetArchive(_)
        | ControlCommand::MakeKeySpace { .. }
        | ControlCommand::RecordKeySpace(_)
        | ControlCommand::RaiseTimestamps { .. }
        | ControlCommand::ReserveTimestamps { .. } => false,
    }
}

/// Answers a read of the controller's state machine, if this replica still leads. A leader that was deposed may still
/// hold its lease, but it may have applied entries of its successor, and it lacks the heartbeats that the successor got.
pub(super) fn serve(context: &mut Context<'_>, query: &Query) -> Served {
    let Some(leadership) = leadership(&context.shard, context.times) else {
        return Served::ELSEWHERE;
    };
    if let Query::Control(ControlQuery::Merge(border)) = query {
        context.machine.take_merge_request(leadership, border);
    }
    let response = match query {
        Query::Control(query) => Response::Answer(context.machine.query(leadership, query)),
        Query::Timestamps { count } | Query::TxnTimestamps { count } => {
            context.machine.timestamps(leadership, *count)
        }
        Query::LockWait(wait) => Response::Answer(context.machine.take_lock_wait(leadership, wait)),
        query => unreachable!("{query:?} is not the machine's"),
    };
    match response {
        Response::Answer(answer) => Served::Done(Outcome::Done(answer)),
        Response::After(command) => {
            let op = Op::Control(Box::new(command));
            Served::After(context.shard.last_taken().next(), Some(Box::new(op)))
        }
    }
}

//! The model of shard 0: passes the controller's commands and queries to its state machine.
//!
//! The *controller* manages the cluster: it knows the stores, decides where replicas go, and hands out ids and timestamps.
//! A *group* is a set of stores to which shards are assigned.

use quorate_proto::{ControlCommand, ControlQuery, Op, Outcome, Query};

use super::context::ShardState;
use super::rsm::{Leadership, Response, StateMachine};
use super::verdicts::{Admission, Served};
use crate::time::Times;

fn leadership(shard: &ShardState<'_>, times: Times) -> Option<Leadership> {
    shard.serves().then(|| Leadership {
        term: shard.raft.term(),
        now_us: times.mono_us,
    })
}

/// Decides whether the leader proposes a command. The state machine may first add to it what only a leader knows.
pub(super) fn admit(
    machine: &mut dyn StateMachine,
    shard: &ShardState<'_>,
    times: Times,
    command: &mut ControlCommand,
) -> Admission {
    if depends_on_earlier(command) && shard.applied.index < shard.last_taken() {
        return Admission::Later;
    }
    if let Some(leadership) = leadership(shard, times) {
        machine.prepare(leadership, command);
    }
    match machine.precheck(leadership(shard, times), command) {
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
pub(super) fn serve(
    machine: &mut dyn StateMachine,
    shard: &ShardState<'_>,
    times: Times,
    query: &Query,
) -> Served {
    let Some(leadership) = leadership(shard, times) else {
        return Served::ELSEWHERE;
    };
    if let Query::Control(ControlQuery::Merge(border)) = query {
        machine.take_merge_request(leadership, border);
    }
    let response = match query {
        Query::Control(query) => Response::Answer(machine.query(leadership, query)),
        Query::Timestamps { count } | Query::TxnTimestamps { count } => {
            machine.timestamps(leadership, *count)
        }
        Query::LockWait(wait) => Response::Answer(machine.take_lock_wait(leadership, wait)),
        query => unreachable!("{query:?} is not the machine's"),
    };
    match response {
        Response::Answer(answer) => Served::Done(Outcome::Done(answer)),
        // The machine needs a command applied first, for example to reserve timestamps. The read is then served again.
        Response::After(command) => {
            let op = Op::Control(Box::new(command));
            Served::After(shard.last_taken().next(), Some(Box::new(op)))
        }
    }
}

//! Applies the operations that are the store's own, in a shard of any model: the steps of a merge, the
//! removal of exactly-once sessions (the recorded answers that deduplicate retried writes), and the commands
//! of the controller, the shard that manages the cluster. `execute.rs` passes these here, and all other
//! commands to the shard's data model.

use quorate_proto::{Answer, Command, CommandError, Op, Outcome};
use quorate_storage::engine::EngineError;

use super::merge::apply_merge_step;
use crate::model::rsm::CONTROLLER;
use crate::model::{Execution, Models, WorkingShard, rsm};

#[inline]
pub(super) fn is_own(op: &Op) -> bool {
    matches!(
        op,
        Op::Merge(_)
            | Op::ExpireSessions { .. }
            | Op::DropAnswers(_)
            | Op::ForgetSessions { .. }
            | Op::ForgetSessionsAt(_)
            | Op::Control(_)
    )
}

#[inline(never)]
pub(super) fn execute(
    models: Models,
    execution: &mut Execution<'_>,
    shard: &mut WorkingShard<'_>,
    command: &Command,
) -> Result<Outcome, EngineError> {
    let applied = shard.applied;
    execution.once(applied.stamp_ms, command, |execution| match &command.op {
        Op::Merge(step) => apply_merge_step(models, execution, shard.descriptor.to_mut(), applied, step),
        Op::ExpireSessions { clients } => execution.expire_sessions(clients).map(Answer::Int),
        Op::DropAnswers(answers) => execution.drop_answers(answers).map(Answer::Int),
        // The next two answer with the slot or key at which their sender is to continue: the same one if this
        // shard has sessions left, and otherwise the shard's end.
        Op::ForgetSessions { slot } => {
            let are_left = execution.forget_sessions()?;
            let next = if are_left {
                *slot
            } else {
                shard.descriptor.span.slots().end
            };
            Ok(Answer::Int(next.into()))
        }
        Op::ForgetSessionsAt(address) => {
            let are_left = execution.forget_sessions()?;
            let next = if are_left {
                address
            } else {
                shard.descriptor.span.end()
            };
            Ok(next.key().cloned().map_or(Answer::Nil, Answer::Bulk))
        }
        Op::Control(command) if shard.descriptor.shard == CONTROLLER => {
            // Only the event loop has the controller's state machine, so a background job gives up here.
            let machine = execution
                .machine
                .as_deref_mut()
                .ok_or_else(EngineError::would_block)?;
            Ok(rsm::apply(
                &mut execution.txn,
                machine,
                shard.descriptor.sessions,
                applied.stamp_ms,
                command,
            ))
        }
        Op::Control(_) => Ok(Answer::Error(CommandError::NotController)),
        op => unreachable!("{op:?} is for the model"),
    })
}

//! Decides what the move of a Redis database to a dedicated shard means for a command.
//!
//! The databases 1 to 15 begin in the shard of slot 0 (`DATABASES_SLOT`). One moves by being copied there in steps
//! (*staging*); a split then makes the copy a *dedicated* shard of its own. While the database is being copied, writes must
//! be repeated in the copy. Once it has left, a command that uses it together with another database can no longer run in
//! one shard.
//!
//! Codes such as I2 name rules in `docs/internals/rules.md`.

use quorate_model_redis::dedicated::MoveState;
use quorate_model_redis::dedicated::staging::Mirror;
use quorate_model_redis::{DATABASES_SLOT, dedicated};
use quorate_proto::Op;
use quorate_storage::engine::EngineError;
use quorate_store::redis_hooks::Execution;

use crate::notes::Notes;

pub(crate) enum MoveAction {
    None,
    /// Repeat the command's writes in the copy of the moving database (I2).
    Mirror(Mirror),
    /// Do not run the command, because it needs databases of two shards (I4).
    Refuse,
}

/// Must be called before the operation is applied.
#[inline]
pub(crate) fn action_for(state: &mut Execution<'_>, op: &Op) -> Result<MoveAction, EngineError> {
    if may_write_databases(op) && state.descriptor.has_slot(DATABASES_SLOT) {
        return action_in_databases(state, op);
    }
    Ok(MoveAction::None)
}

fn action_in_databases(state: &mut Execution<'_>, op: &Op) -> Result<MoveAction, EngineError> {
    let space = state.descriptor.sessions;
    // The state is a row of the shard. The notes cache it while these entries are applied.
    let move_state = match state.model_notes.edit::<Notes>().move_state {
        Some(known) => known,
        None => MoveState::load(&state.txn, space)?,
    };
    state.model_notes.edit::<Notes>().move_state = Some(move_state);
    let txn = &state.txn;
    Ok(match move_state {
        MoveState::Never => MoveAction::None,
        _ if dedicated::needs_coordinator(txn, space, op)? => MoveAction::Refuse,
        MoveState::Staging(database) => MoveAction::Mirror(Mirror::before_command(txn, space, database)?),
        MoveState::Ended => MoveAction::None,
    })
}

/// Whether an operation can write rows of the databases 1 to 15.
#[inline]
fn may_write_databases(op: &Op) -> bool {
    matches!(
        op,
        Op::RunIn(_)
            | Op::Ran(_)
            | Op::Stage(_)
            | Op::Finish(_)
            | Op::Load { .. }
            | Op::Convert { .. }
            | Op::FlushDatabases
            | Op::SweepDatabases { .. }
    )
}

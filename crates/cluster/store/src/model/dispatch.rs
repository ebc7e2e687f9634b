//! Chooses who checks a write or serves a read at a shard's leader: the controller's state machine, the code that serves
//! the archiver, or otherwise the shard's data model, which gives commands their meaning.
//!
//! The *controller* is shard 0, which manages the cluster. The *archiver* is a client that copies the shards' logs.

use quorate_model_common::Budgeted;
use quorate_proto::{Op, Query};
use quorate_storage::engine::EngineError;

use super::context::{Context, ShardState};
use super::registry::Models;
use super::rsm::{CONTROLLER, StateMachine};
use super::shard_model::ShardModel;
use super::verdicts::{Admission, Served};
use super::{archive, controller};
use crate::pending::waiters::PendingRead;
use crate::time::Times;

/// Completes and checks a write with what only the leader knows.
#[inline]
pub(crate) fn admit(
    (model, shard): (&mut dyn ShardModel, ShardState<'_>),
    machine: &mut dyn StateMachine,
    times: Times,
    op: &mut Op,
) -> Admission {
    match op {
        Op::Control(command) if shard.descriptor.shard == CONTROLLER => {
            controller::admit(machine, &shard, times, command)
        }
        op => model.admit(&shard, times.mono_us, op),
    }
}

/// See [`ShardModel::serve`].
#[inline]
pub(crate) fn serve(
    models: Models,
    (model, context): (&mut dyn ShardModel, &mut Context<'_>),
    machine: &mut dyn StateMachine,
    view: &Budgeted<'_>,
    read: &PendingRead,
) -> Result<Served, EngineError> {
    match &read.query {
        Query::Archive(query) => Ok(archive::serve(models, context, *query)),
        query @ (Query::Control(_)
        | Query::Timestamps { .. }
        | Query::TxnTimestamps { .. }
        | Query::LockWait(_))
            if context.shard.descriptor.shard == CONTROLLER =>
        {
            Ok(controller::serve(machine, &context.shard, context.times, query))
        }
        _ => model.serve(context, view, read),
    }
}

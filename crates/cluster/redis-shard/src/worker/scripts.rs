//! Starts and ends a *round*: the Lua scripts that wait at a shard's leader, which run together on another thread. This file
//! hands the round to the server or the simulator, and proposes the scripts' effects when it has ended.
//! `scripts::scheduling` decides what is in a round.

use quorate_storage::ShardId;
use quorate_store::StoreError;
use quorate_store::redis_hooks::{Io, LookAhead, ShardState, WorkerContext};

use crate::pubsub::PubSub;
use crate::replica::Redis;
use crate::scripts::run_round::ShardRoundResult;
use crate::scripts::tasks::RoundOf;
use crate::sequencer::Sequencer;

/// Calls the *sequencer* of a shard (the leader's concurrency control, in which scripts wait), if its replica is here.
pub(super) fn with_sequencer<T>(
    context: &mut WorkerContext<'_>,
    shard: ShardId,
    call: impl FnOnce(&mut Sequencer, &mut dyn Io, &ShardState<'_>) -> T,
) -> Option<T> {
    context.with_model(shard, |model, io, shard, output| {
        let sequencer = &mut Redis::of_mut(model)?.sequencer;
        let result = call(sequencer, io, shard);
        sequencer.output.pass_on(io, output);
        Some(result)
    })?
}

/// Begins a round, now that the writes before the scripts are in the log.
pub(super) fn begin_round(
    context: &mut WorkerContext<'_>,
    pubsub: &PubSub,
    shard: ShardId,
    look_ahead: LookAhead,
    is_out_of_space: bool,
) -> Result<(), StoreError> {
    let times = context.times;
    with_sequencer(context, shard, |sequencer, io, shard| {
        let (round, overlay) = sequencer.begin_round(io, (shard, pubsub), times, look_ahead, is_out_of_space);
        io.begin_script(RoundOf::Shard(round, overlay).into_task());
    });
    Ok(())
}

/// Takes a round's result from its thread, and proposes the effects unless the sequencer discards them.
pub(crate) fn round_ended(
    context: &mut WorkerContext<'_>,
    mut result: ShardRoundResult,
) -> Result<(), StoreError> {
    if let Some(panic) = result.panic.take() {
        context.io().note_panic(panic);
    }
    let (shard, counts) = (result.shard, result.counts);
    let ended = with_sequencer(context, shard, |sequencer, io, shard| {
        sequencer.round_ended(shard, result, io)
    });
    if let Some((proposals, changes)) = ended.transpose()?.flatten() {
        *context.key_counts += counts;
        context.propose_now(shard, proposals)?;
        with_sequencer(context, shard, |sequencer, _, shard| {
            sequencer.round_proposed(shard, changes)
        });
    }
    Ok(())
}

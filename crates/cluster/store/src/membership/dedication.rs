//! Moves one of Redis's databases 1 to 15, with its keys, into a *dedicated* shard of its own (rules I; see
//! `model::databases`). This runs on the leader of the *home shard*, which has slot 0 and in which these databases begin.
//!
//! 1. A request, by an operator or by the controller, has the model propose the first step. From then on the move is
//!    replicated state.
//! 2. The model of each leader proposes further steps, which copy the database while it serves.
//! 3. Once a step has left nothing to copy, the leader proposes a split, whose new shard begins on the copy.
//!
//! The *model* is the code that gives commands and rows their meaning. `Unsplittable` names the database, which is never
//! divided by slots.
//!
//! The rules are listed in `docs/internals/rules.md`.

use quorate_proto::Unsplittable;

use super::split_checker::request_split;
use crate::error::StoreError;
use crate::host::Host;
use crate::model::ShardEvent;
use crate::pending::waiters::NewWrite;
use crate::replica::Replica;
use crate::shards::Shards;
use crate::time::Times;

/// Takes a request for a move.
pub(super) fn request(
    host: &mut Host,
    replica: &mut Replica,
    times: Times,
    moved: Unsplittable,
    request: NewWrite,
) {
    let is_out_of_space = replica.lacks_space(host);
    let (model, shard) = replica.model_and_state();
    let output = model.on(
        host,
        &shard,
        ShardEvent::Move {
            moved,
            request,
            is_out_of_space,
        },
    );
    replica.take_output(host, times, output);
}

/// Ends a move whose copy is complete. If the shard cannot be split now, the next tick tries again.
pub(crate) fn tick(
    host: &mut Host,
    shards: &mut Shards,
    times: Times,
    replica_index: usize,
) -> Result<(), StoreError> {
    let replica = &shards[replica_index];
    if replica.serves()
        && replica.raft.transferring_to().is_none()
        && let Some(copied) = replica.condition().copied
    {
        return request_split(
            host,
            shards,
            times,
            replica_index,
            Some(&copied.address()),
            None,
            NewWrite::own(),
        );
    }
    Ok(())
}

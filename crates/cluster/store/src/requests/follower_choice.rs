//! Decides whether a read is served by this node's replica instead of the leader (follower reads).
//!
//! An *ordering queue* (one connection's requests for a slot) treats the follower as a separate store (R7). So a read goes
//! there only after the earlier writes of its queue have completed, and its read index covers them. The follower answers in
//! order, and the rules of `ordering_queues` do the rest.
//!
//! Codes such as R7 name rules in `docs/internals/rules.md`.

use quorate_storage::{ShardId, StoreId};

use crate::api::{ClientRequest, ReadFrom};
use crate::host::Host;
use crate::shards::Shards;
use crate::shards::router::ShardLocation;

/// Who serves a request. An ordering queue has requests in flight at only one of these at a time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Server {
    /// The store that is thought to lead the request's shard.
    Leader(StoreId),
    /// This store's follower of a shard. The two shards of a split do not order their reads with each other, and stale reads
    /// would overtake reads that wait for a read index. So each shard and kind of read counts as a server of its own.
    LocalFollower { shard: ShardId, is_stale: bool },
}

/// The local follower, if it should serve the request instead of `leader`.
#[inline]
pub(super) fn follower_for(
    host: &Host,
    shards: &Shards,
    place: Option<ShardLocation>,
    leader: Option<StoreId>,
    request: &ClientRequest,
) -> Option<Server> {
    let is_wanted = match request.read_from {
        ReadFrom::Leader => false,
        ReadFrom::Follower => leader? != host.id(),
        ReadFrom::Stale => true,
    };
    if !is_wanted || !host.models.suits_follower(&request.body) {
        return None;
    }
    let (shard, _) = shards.epoch_of(place?)?;
    let is_stale = request.read_from == ReadFrom::Stale;
    shards
        .is_in_store(shard)
        .then_some(Server::LocalFollower { shard, is_stale })
}

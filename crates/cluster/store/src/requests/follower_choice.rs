//! Decides whether a read is served by this node's replica instead of the leader (follower reads).
//!
//! An ordering queue treats the follower as a separate store (R7). So a read goes there only after the earlier writes
//! of its queue have completed, and its read index covers them. The follower answers in order, and the rules of
//! `ordering_queues` do the rest.
//!
//! Codes such as R7 name rules in `docs/internals/rules.md`.

use quorate_storage::StoreId;

use crate::api::{ClientRequest, ReadFrom};
use crate::host::Host;
use crate::shards::Shards;
use crate::shards::router::Place;

/// If the local replica should serve the request instead of `leader`, returns the pseudo store id that represents that
/// replica in ordering queues.
#[inline]
pub(super) fn follower_for(
    host: &Host,
    shards: &Shards,
    place: Option<Place>,
    leader: Option<StoreId>,
    request: &ClientRequest,
) -> Option<StoreId> {
    let is_wanted = match request.read_from {
        ReadFrom::Leader => false,
        ReadFrom::Follower => leader? != host.id(),
        ReadFrom::Stale => true,
    };
    if !is_wanted || !host.models.suits_follower(&request.body) {
        return None;
    }
    let (shard, _) = shards.epoch_of(place?)?;
    // One id per shard and kind of read: the two shards of a split do not order their reads with each other, and stale
    // reads would overtake reads that wait for a read index.
    let queue = shard.0 << 1 | u64::from(request.read_from == ReadFrom::Stale);
    shards.is_in_store(shard).then_some(StoreId(u64::MAX - queue))
}

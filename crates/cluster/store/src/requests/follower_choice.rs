//! Whether a read goes to the replica on this node.
//!
//! R7: to an ordering queue, a follower is one more store. So a read goes there only when the earlier writes of its ordering queue have ended,
//! and its read index covers them. A follower answers in order, and the rules of `ordering_queues` do the rest.

use quorate_proto::Feature;
use quorate_storage::StoreId;

use crate::api::{ClientRequest, ReadFrom};
use crate::host::Host;
use crate::model;
use crate::shards::Shards;
use crate::shards::router::Place;

/// If the replica on this node is to get a request instead of `leader`: the id that stands for it in ordering queues.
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
        ReadFrom::Follower => leader? != host.id() && host.knows(Feature::FollowerReads),
        ReadFrom::Stale => true,
    };
    if !is_wanted || !model::suits_follower(&request.body) {
        return None;
    }
    let (shard, _) = shards.epoch_of(place?)?;
    // The two shards of a split know nothing of each other's reads, and stale reads would pass those that wait.
    let queue = shard.0 << 1 | u64::from(request.read_from == ReadFrom::Stale);
    shards.is_in_store(shard).then_some(StoreId(u64::MAX - queue))
}

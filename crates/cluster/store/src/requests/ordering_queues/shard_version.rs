//! Keeps a pipeline in order while its shard splits or merges (rule 1 of `ordering_queues`). Each request is tagged with
//! the shard and version by which it is routed. Requests of one ordering queue (a connection's requests for a slot) may be
//! in flight together only if their tags are equal. Otherwise the leader could return an earlier one for its old version,
//! and run a later one.
//!
//! Redis's databases 1 to 15 need more. They are not divided by slots, so each is called an *unsplittable key space*. All
//! requests for them name slot 0 (`HOME_SLOT`), and so share one ordering queue. They begin in the shard of that slot. A
//! split can move one to a shard of its own, a *dedicated shard*; the old shard has then *given it away*.
//!
//! Codes such as I8 name rules in `docs/internals/rules.md`.

use quorate_proto::addressing;
use quorate_request::Unsplittable;
use quorate_storage::ShardId;

use crate::api::{ClientRequest, Target};
use crate::host::Host;
use crate::pending::routed::ShardVersion;
use crate::shards::Shards;
use crate::shards::router::ShardLocation;

/// The [`Routed::shard_version`](crate::pending::routed::Routed::shard_version) of a request that goes to `place`.
///
/// `None` means that the request must be the only one in flight: its shard is not known, or it may end up at the
/// coordinator of cross-shard transactions. `None` matches no tag, not even another `None`.
#[inline]
pub(crate) fn shard_version(
    host: &Host,
    shards: &Shards,
    place: Option<ShardLocation>,
    request: &ClientRequest,
) -> Option<ShardVersion> {
    if request.target == Target::Slot(Unsplittable::HOME_SLOT)
        && may_end_at_coordinator(host, shards, request)
    {
        return None;
    }
    let (shard, epoch) = shards.epoch_for(place?, request.target)?;
    // If another worker (thread) of this store leads the shard, the request is sent with that worker's epoch.
    let neighbor = shards
        .neighbor(shard)
        .filter(|neighbor| neighbor.leader == Some(host.id()));
    let version = neighbor
        .map_or(epoch, |neighbor| neighbor.descriptor.epoch)
        .version;
    if request.target == Target::Slot(Unsplittable::HOME_SLOT) {
        let in_doubt = database_in_doubt(host, shards, shard, version, request);
        // Mixes in the database's number, so that a database which may have moved gets a tag of its own. The number takes
        // bits 24 to 27. So it could cancel out only between two versions that are a multiple of 2^24 splits and merges
        // apart, and those are never in flight together.
        return Some(ShardVersion::new(shard, version ^ u64::from(in_doubt) << 24));
    }
    Some(ShardVersion::new(shard, version))
}

/// The number of the request's database if the shard may have given that away in this version, and otherwise 0.
///
/// A worker can learn of the version before it learns of the dedicated shard, and then still sends that database's requests
/// to the old shard. The leader returns those, but would run the connection's later ones for a database that has stayed
/// (I8). Only a descriptor of the same version shows which have stayed; without one, all are in doubt.
fn database_in_doubt(
    host: &Host,
    shards: &Shards,
    shard: ShardId,
    version: u64,
    request: &ClientRequest,
) -> u8 {
    let known = shards
        .descriptor_of(shard)
        .filter(|known| known.epoch.version == version);
    let space = host.models.redis.database_of(&request.body);
    let in_doubt = space.filter(|space| known.is_none_or(|known| known.given_away.contains(*space)));
    in_doubt.and_then(Unsplittable::database_number).unwrap_or(0)
}

/// Whether a request was made before a database moved, and now goes to the coordinator or may have to, because it can use
/// databases of two shards. Its connection does not expect that, and so has not kept the later requests back.
fn may_end_at_coordinator(host: &Host, shards: &Shards, request: &ClientRequest) -> bool {
    addressing::cross_shard(&request.body).is_some()
        || shards.has_dedicated_shards() && host.models.redis.expects_one_shard(&request.body)
}

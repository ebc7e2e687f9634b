//! Keeps a pipeline in order while its shard splits or merges (rule 1 of `ordering_queues`). Each request is tagged with
//! the shard and version by which it is routed. Requests of one ordering queue (a connection's requests for a slot) may be
//! in flight together only if their tags are equal.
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
    // A request for another worker of this store carries that worker's epoch.
    let neighbor = shards
        .neighbor(shard)
        .filter(|neighbor| neighbor.leader == Some(host.id()));
    let version = neighbor
        .map_or(epoch, |neighbor| neighbor.descriptor.epoch)
        .version;
    if request.target == Target::Slot(Unsplittable::HOME_SLOT) {
        let in_doubt = database_in_doubt(host, shards, shard, version, request);
        // Mixes in the database's number, so that a database which may have moved gets a tag of its own.
        return Some(ShardVersion::new(shard, version ^ u64::from(in_doubt) << 24));
    }
    Some(ShardVersion::new(shard, version))
}

/// The number of the request's database if the shard may have given that away in this version, and otherwise 0. A
/// worker can learn of the version before it learns of the dedicated shard. The leader then returns the requests for that key
/// space, and would run later ones for another (I8).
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

/// Whether a request was made before a key space moved, and goes to the coordinator or may have to. Its connection does
/// not expect that, and so has not kept the later requests back.
fn may_end_at_coordinator(host: &Host, shards: &Shards, request: &ClientRequest) -> bool {
    addressing::cross_shard(&request.body).is_some()
        || shards.has_dedicated_shards() && host.models.redis.expects_one_shard(&request.body)
}

//! Tells which requests of an ordering queue may be in flight together while their shard splits or merges (rule 1).
//!
//! Codes such as I8 name rules in `docs/internals/rules.md`.

use quorate_request::{DATABASES_SLOT, Unsplittable};
use quorate_storage::ShardId;

use crate::api::{ClientRequest, Target};
use crate::host::Host;
use crate::model::{routing, unsplittables};
use crate::shards::Shards;
use crate::shards::router::Place;

/// The [`Routed::shard_version`](crate::pending::routed::Routed::shard_version) of a request that goes to `place`.
#[inline]
pub(crate) fn shard_version(
    host: &Host,
    shards: &Shards,
    place: Option<Place>,
    request: &ClientRequest,
) -> Option<u32> {
    if request.target == Target::Slot(DATABASES_SLOT) && may_end_at_coordinator(shards, request) {
        return None;
    }
    let (shard, epoch) = shards.epoch_of(place?)?;
    // A request for another worker of this store carries that worker's epoch.
    let neighbor = shards
        .neighbor(shard)
        .filter(|neighbor| neighbor.leader == Some(host.id()));
    let version = neighbor
        .map_or(epoch, |neighbor| neighbor.descriptor.epoch)
        .version;
    if request.target == Target::Slot(DATABASES_SLOT) {
        return Some(version as u32 ^ u32::from(database_in_doubt(shards, shard, version, request)) << 24);
    }
    Some(version as u32)
}

/// The request's database if the shard may have given that away in this version, and otherwise 0. A worker can learn of the
/// version before it learns of the dedicated shard. The leader then returns the requests for that database, and would run
/// later ones for another (I8).
fn database_in_doubt(shards: &Shards, shard: ShardId, version: u64, request: &ClientRequest) -> u8 {
    let Some(space @ Unsplittable::Database(database)) = unsplittables::of_body(&request.body) else {
        return 0;
    };
    match shards
        .descriptor_of(shard)
        .filter(|known| known.epoch.version == version)
    {
        Some(known) if !known.given_away.contains(space) => 0,
        _ => database,
    }
}

/// Whether a request was made before a database moved, and goes to the coordinator or may have to. Its connection does
/// not expect that, and so has not kept the later requests back.
fn may_end_at_coordinator(shards: &Shards, request: &ClientRequest) -> bool {
    routing::is_for_coordinator(&request.body)
        || shards.has_dedicated_databases() && routing::expects_one_shard(&request.body)
}

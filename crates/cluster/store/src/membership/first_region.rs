//! Creates a replica of the first shard (*region*) of a key space that exists only once it is used, such as TiKV's or
//! etcd's keys, or a coordinator of cross-shard transactions. The controller, the shard that manages the cluster, instructs
//! each member store to do so.
//!
//! Each member store writes the same empty state, as for the child of a split (P4). A store that misses the instruction
//! gets its replica from the leader, by snapshot. The instruction may be repeated at any later time, so it must be
//! idempotent.
//!
//! Codes such as P4 name rules in `docs/internals/rules.md`.

use quorate_proto::{FirstRegion, SessionTotals};

use super::split::start_new_replica;
use crate::error::StoreError;
use crate::host::Host;
use crate::records::descriptor::{Applied, Descriptor, FIRST_EPOCH};
use crate::shards::Shards;
use crate::time::Times;
use crate::workers::notes::NewReplica;

pub(crate) fn create(
    host: &mut Host,
    shards: &mut Shards,
    times: Times,
    first: &FirstRegion,
) -> Result<(), StoreError> {
    let Some(nth) = first.members.iter().position(|(_, store)| *store == host.id()) else {
        return Ok(());
    };
    let (shard, replica, span) = (first.shard, first.members[nth].0, first.space.span());
    let registry = host.registry().clone();
    let mut registry = registry.lock();
    // A replica that was created a second time would have forgotten its votes and entries.
    let has_begun =
        registry.knows(shard) || registry.was_here(shard, replica) || !registry.is_free(shard, &span);
    let is_outdated = shards
        .reported(shard)
        .is_some_and(|info| info.epoch != FIRST_EPOCH);
    if has_begun || is_outdated || host.is_stopping() {
        return Ok(());
    }
    // A new key prefix in the engine, for the shard's rows. `first.space` is the key space.
    let space = host.spaces.take();
    let descriptor = Descriptor::initial((shard, replica), span, first.members.clone(), space);
    let applied = Applied::first(0);
    let records = [descriptor.record(), applied.record(shard)];
    let batch = host.write(records.map(|(key, value)| (key, Some(value))).into())?;
    registry.written(&descriptor);
    drop(registry);
    host.counters.replicas_created += 1;
    let new_replica = NewReplica {
        descriptor,
        applied,
        sessions: SessionTotals::default(),
        batch,
        campaigns: nth == 0,
        inheritance: Vec::new(),
    };
    start_new_replica(host, shards, times, new_replica)
}

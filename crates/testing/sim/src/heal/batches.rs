//! Liveness check, after the simulator's faults have ended: the two-phase commits of cross-shard transactions, which run in
//! *batches*, leave no locks, prepared writes or commit decisions behind.

use quorate_redis_shard::RedisStore as _;
use quorate_store::Store;

use crate::cluster::Cluster;

/// Describes the first node that has locked slots or a prepared batch.
pub(super) fn held(cluster: &Cluster) -> Option<String> {
    first(cluster, "holds slots", |store| store.held_slots() > 0).or_else(|| {
        first(cluster, "has a prepared batch", |store| {
            store.prepared_batches() > 0
        })
    })
}

/// Describes the first node that still keeps a commit decision.
pub(super) fn decided(cluster: &Cluster) -> Option<String> {
    first(cluster, "keeps a decision", |store| store.kept_decisions() > 0)
}

fn first(cluster: &Cluster, what: &str, is_so: fn(&Store) -> bool) -> Option<String> {
    let mut processes = cluster.nodes.iter().map(|node| node.process.as_ref());
    let node = processes.position(|process| process.is_some_and(|process| process.stores().any(is_so)))?;
    Some(format!("node {} {what}", node + 1))
}

//! Liveness check, after the simulator's faults have ended: all replicas of a shard converge to the same applied index and
//! content, and every store has routes to all shards.

use quorate_raft::Role;
use quorate_request::KeySpace;
use quorate_storage::ShardId;
use quorate_store::SLOTS;

use crate::cluster::{Cluster, node_of};
use crate::oracle::{Oracles, coverage};
use crate::violation::Violation;

/// Describes the first difference between replicas or stores, if any.
pub(super) fn lacks(cluster: &mut Cluster, oracles: &mut Oracles) -> Result<Option<String>, Violation> {
    let mut replicas = cluster.nodes.iter().flat_map(|node| &node.status);
    if let Some(replica) = replicas.find(|replica| replica.frozen || cluster.has_ended(replica.shard)) {
        return Ok(Some(format!(
            "a replica of shard {} is frozen, or has outlived a merge",
            replica.shard
        )));
    }
    if let Some(shard) = cluster.shards().iter().find(|shard| !is_placed(cluster, **shard)) {
        return Ok(Some(format!("shard {shard} is not where its leader wants it")));
    }
    for shard in cluster.shards().to_vec() {
        let mut replicas = (0..cluster.nodes.len()).filter_map(|node| cluster.replica(node, shard));
        let first = replicas.clone().next().map(|replica| replica.applied);
        let is_equal = replicas.all(|replica| {
            !replica.installing && replica.applied == replica.last && Some(replica.applied) == first
        });
        if !is_equal {
            return Ok(Some(format!(
                "replicas of shard {shard} stand at different positions"
            )));
        }
        let shard = ShardId(shard);
        let mut contents = Vec::new();
        for node in 0..cluster.nodes.len() {
            contents.extend(oracles.check_content(cluster, node, shard)?);
        }
        if contents.windows(2).any(|pair| pair[0] != pair[1]) {
            let detail = format!("shard {shard}: {contents:?} at equal positions");
            return Violation::err("equal positions have equal digests", detail);
        }
    }
    for node in cluster.members() {
        let Some(process) = &cluster.nodes[node].process else {
            return Ok(Some(format!("node {} is down", node + 1)));
        };
        let routes = process.last().store.routes();
        let known = routes.iter().map(|r| u64::from(r.span.slot_count()));
        if known.sum::<u64>() >= u64::from(SLOTS) {
            coverage::check(node, &routes)?;
        }
        // A store with outdated routes must eventually learn the new ones.
        let unsplittables = process.last().store.unsplittable_routes();
        let routes = routes
            .iter()
            .chain(&unsplittables)
            .map(|r| (r.shard, r.span.clone()));
        let regions = KeySpace::ALL
            .into_iter()
            .flat_map(|space| process.last().store.regions(space));
        if !routes
            .chain(regions.map(|region| (region.shard, region.span)))
            .eq(oracles.ranges.all())
        {
            return Ok(Some(format!("node {} does not know all shards", node + 1)));
        }
    }
    Ok(None)
}

/// Whether a shard has one leader, and replicas on exactly the nodes in the leader's configuration.
fn is_placed(cluster: &Cluster, shard: u64) -> bool {
    let nodes: Vec<usize> = cluster.holders(shard).into_iter().map(node_of).collect();
    let leads = |node: &&usize| {
        let replica = cluster.replica(**node, shard);
        replica.is_some_and(|replica| replica.role == Role::Leader)
    };
    !nodes.is_empty() && cluster.is_held_by(shard, &nodes) && nodes.iter().filter(leads).count() == 1
}

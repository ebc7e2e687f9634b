//! Liveness check, after the simulator's faults have ended: the controller knows the size of every shard within a fifth (M7
//! in `docs/internals/rules.md`).

use quorate_model_redis as kv;
use quorate_storage::ShardId;

use crate::cluster::Cluster;
use crate::violation::Violation;

/// Describes the first shard whose reported size is wrong, if any.
pub(super) fn lacks(cluster: &Cluster) -> Result<Option<String>, Violation> {
    let Some(rows) = cluster
        .controller_leader()
        .and_then(|leader| cluster.shard_map(leader))
    else {
        return Ok(Some("nobody leads the controller".into()));
    };
    for shard in cluster.shards() {
        let row = rows.iter().find(|row| row.last.shard.0 == *shard);
        match (
            row.and_then(|row| row.last.bytes),
            true_bytes(cluster, ShardId(*shard))?,
        ) {
            (Some(reported), Some(truth)) if 5 * reported.abs_diff(truth) <= truth => {}
            (reported, truth) => {
                return Ok(Some(format!(
                    "shard {shard} has {truth:?} bytes, not {reported:?}"
                )));
            }
        }
    }
    Ok(None)
}

/// The bytes of keys and values in the engine of a shard's leader, if there is one.
fn true_bytes(cluster: &Cluster, shard: ShardId) -> Result<Option<u64>, Violation> {
    let leader = cluster
        .leader_of(shard.0)
        .and_then(|node| cluster.nodes[node].process.as_ref());
    let store = leader.map(|process| process.store_of(shard));
    let Some((store, of)) = store.and_then(|store| Some((store, store.descriptor(shard)?))) else {
        return Ok(None);
    };
    let ranges = match of.span.key_space() {
        Some(_) => cluster.sim.plan.models.0.of(&of.span).sized_ranges(of),
        None => vec![
            kv::own_keys(&of.spaces()),
            kv::own_elements(&of.spaces()),
            kv::database_ranges::keys(of.sessions),
            kv::database_ranges::elements(of.sessions),
        ],
    };
    let mut bytes = 0;
    for pair in ranges
        .iter()
        .flat_map(|(start, end)| store.engine().scan(start, end))
    {
        let (key, value) = pair.map_err(Violation::unreadable)?;
        bytes += (key.len() + value.len()) as u64;
    }
    Ok(Some(bytes))
}

//! Damage at rest: bits of synced log records flip while a machine is down (P3, X-10).

use quorate_storage::engine::ModelDisk;
use quorate_storage::log;

use super::Faults;
use crate::cluster::{Cluster, Death, node_of};

/// Bits flipped at most, in one log.
const FLIPS_MAX: u64 = 4;

impl Faults {
    /// The node goes down and finds synced records of its log damaged when it comes back. Returns whether it
    /// was done: storage loses what was synced on a minority of each shard's nodes at most, until they are rebuilt.
    pub(crate) fn rot(&mut self, cluster: &mut Cluster, node: usize) -> bool {
        if !self.take_down(cluster, node) {
            return false;
        }
        for _ in 0..cluster.sim.rng.range(1, FLIPS_MAX) {
            self.flip_synced_bit(cluster, node);
        }
        cluster.nodes[node].disks.is_damaged
    }

    /// The node goes down and finds its engine empty when it comes back. Returns whether it was done, as for
    /// [`Faults::rot`].
    pub(crate) fn lose_engine(&mut self, cluster: &mut Cluster, node: usize) -> bool {
        let is_down = self.take_down(cluster, node);
        if is_down {
            let disks = &mut cluster.nodes[node].disks;
            disks.engine = ModelDisk::new();
            disks.has_lost_engine = true;
            disks.is_damaged = true;
        }
        is_down
    }

    /// Takes the node down, unless too many are damaged already.
    fn take_down(&mut self, cluster: &mut Cluster, node: usize) -> bool {
        let now_us = cluster.sim.now_us;
        let is_damaged = |other: usize| other == node || cluster.nodes[other].is_damaged(now_us);
        // Of each shard; where they began, since shards do not move while bits rot.
        let is_minority = cluster.bootstrap.members().into_iter().all(|members| {
            let stores = members.iter().map(|(_, store)| *store);
            2 * stores.filter(|store| is_damaged(node_of(*store))).count() < members.len()
        });
        if is_minority && cluster.nodes[node].is_up() {
            let how = Death::any(&mut self.rng);
            cluster.die(node, how, "rots");
        }
        is_minority
    }

    /// One bit of what the log's own records know to be synced. Damage to the newest record, which nothing
    /// vouches for, cannot be told from a torn tail; headers name the store, and a log without them is refused.
    fn flip_synced_bit(&mut self, cluster: &mut Cluster, node: usize) {
        let disks = &mut cluster.nodes[node].disks;
        let segments: Vec<_> = disks
            .log
            .visible()
            .into_iter()
            .filter(|(name, _)| name.starts_with("raft-"))
            .map(|(name, content)| (name, log::vouched(&content)))
            .filter(|(_, vouched)| !vouched.is_empty())
            .collect();
        if segments.is_empty() {
            return;
        }
        let (name, vouched) = self.rng.pick(&segments);
        let bit = self.rng.range(8 * vouched.start, 8 * vouched.end - 1);
        cluster.sim.record(&[13, node as u64, bit], || {
            format!("n{} bit {bit} of {name} flips", node + 1)
        });
        disks.log.flip_bit(name, bit);
        disks.is_damaged = true;
    }
}

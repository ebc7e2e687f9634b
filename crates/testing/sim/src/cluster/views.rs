//! Accessors for the simulated cluster's state, as the nodes themselves report it after each *turn* (iteration of
//! their event loop). Faults, checkers and tests use them. A node is an index into `Cluster::nodes`.

use std::collections::BTreeMap;

use quorate_proto::Service;
use quorate_raft::Role;
use quorate_storage::{ShardId, StoreId};
use quorate_store::ReplicaStatus;

use super::Cluster;

impl Cluster {
    /// Every shard that exists, including the controller's, in ascending order.
    pub(crate) fn shards(&self) -> &[u64] {
        &self.shards
    }

    /// Stores the status of a node's replicas after an event-loop turn.
    pub(crate) fn has_replicas(&mut self, node: usize, replicas: Vec<ReplicaStatus>) {
        for replica in &replicas {
            if let Err(at) = self.shards.binary_search(&replica.shard.0)
                && !self.has_ended(replica.shard)
            {
                self.shards.insert(at, replica.shard.0);
            }
        }
        self.nodes[node].status = replicas;
    }

    /// Takes note of the shards that merges have ended so far. Each merge ends two, and creates one with a new id.
    pub(crate) fn shards_ended(&mut self, ended: &BTreeMap<ShardId, u64>) {
        if ended.len() > self.merged.len() {
            self.merged = ended.keys().copied().collect();
            self.shards.retain(|shard| !ended.contains_key(&ShardId(*shard)));
            self.sim.counts.coverage.merges = ended.len() as u64 / 2;
        }
    }

    pub(crate) fn has_ended(&self, shard: ShardId) -> bool {
        self.merged.binary_search(&shard).is_ok()
    }

    /// The status of a shard's replica on a node after its last turn. `None` while the node is down.
    pub(crate) fn replica(&self, node: usize, shard: u64) -> Option<&ReplicaStatus> {
        let mut replicas = self.nodes[node].status.iter();
        replicas.find(|replica| replica.shard == ShardId(shard))
    }

    /// The node that leads a shard in the newest term.
    pub(crate) fn leader_of(&self, shard: u64) -> Option<usize> {
        let leads = |node: usize| {
            let replica = self.replica(node, shard)?;
            (replica.role == Role::Leader).then_some((replica.term, node))
        };
        let leaders = (0..self.nodes.len()).filter_map(leads);
        leaders.max().map(|(_, node)| node)
    }

    /// The stores that hold a shard, according to its leader.
    pub(crate) fn holders(&self, shard: u64) -> Vec<StoreId> {
        let descriptor = self
            .leader_of(shard)
            .and_then(|leader| self.nodes[leader].process.as_ref())
            .and_then(|process| process.store_of(ShardId(shard)).descriptor(ShardId(shard)));
        let members = descriptor.map_or(&[][..], |descriptor| &descriptor.membership.members);
        members.iter().map(|(_, store)| *store).collect()
    }

    /// Whether exactly these nodes hold a shard, all with the leader's configuration and applied index, and no change
    /// is in progress.
    pub(crate) fn is_held_by(&self, shard: u64, nodes: &[usize]) -> bool {
        let Some(leader) = self.leader_of(shard).and_then(|node| self.replica(node, shard)) else {
            return false;
        };
        !leader.changing
            && (0..self.nodes.len()).all(|node| match self.replica(node, shard) {
                Some(status) => {
                    nodes.contains(&node)
                        && (status.conf_ver, status.applied, status.changing)
                            == (leader.conf_ver, leader.applied, false)
                }
                None => !nodes.contains(&node),
            })
    }

    /// The nodes whose stores are members of the cluster.
    pub(crate) fn members(&self) -> Vec<usize> {
        let nodes = 0..self.nodes.len();
        nodes.filter(|node| self.nodes[*node].is_member()).collect()
    }

    /// The stores in this service state: active, draining or removed.
    pub(crate) fn stores(&self, service: Service) -> Vec<StoreId> {
        let nodes = self.nodes.iter().filter(|node| node.service == Some(service));
        nodes.map(|node| node.identity.store).collect()
    }

    /// A summary of every replica's status, for failure messages.
    pub(crate) fn standing(&self) -> String {
        let mut text = Vec::new();
        for (at, node) in self.nodes.iter().enumerate() {
            if !node.is_up() {
                text.push(format!("n{} is down", at + 1));
            }
            for s in &node.status {
                text.push(format!(
                    "n{} s{} {:?}@{} leader={:?} log=({}, {}] commit={} applied={}{}{}",
                    at + 1,
                    s.shard,
                    s.role,
                    s.term,
                    s.leader.map(|store| store.0),
                    s.log_base,
                    s.last,
                    s.commit,
                    s.applied,
                    if s.installing {
                        " installing"
                    } else if s.frozen {
                        " frozen"
                    } else {
                        ""
                    },
                    s.rebuild
                        .as_ref()
                        .map_or(String::new(), |rebuild| format!(" ({rebuild})"))
                ));
            }
        }
        text.join("; ")
    }
}

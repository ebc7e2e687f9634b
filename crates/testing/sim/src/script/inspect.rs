//! The [`World`] methods with which a scripted test inspects the cluster and waits for conditions.

use quorate_model_redis as kv;
use quorate_proto::Unsent;
use quorate_raft::{Role, Term};
use quorate_redis_shard::RedisStore as _;
use quorate_storage::{ShardId, StoreId};
use quorate_store::{Counters, ReplicaStatus};

use crate::cluster::Traffic;
use crate::violation::Violation;
use crate::world::World;

/// How often a condition is polled, in virtual microseconds.
const LOOK_US: u64 = 1_000;
/// How long an election may take, in election timeouts.
const ELECTION_TIMEOUTS: u64 = 20;

/// Time.
impl World {
    /// Lets so many virtual microseconds pass.
    ///
    /// # Errors
    ///
    /// The first property that does not hold.
    pub fn run_for(&mut self, us: u64) -> Result<(), Violation> {
        self.run_until(self.now_us() + us)
    }

    /// Lets time pass until `is_so` returns true. Returns how long that took.
    ///
    /// # Errors
    ///
    /// The first property that does not hold, or a violation named `what` after `within_us`.
    pub fn wait_until(
        &mut self,
        what: &'static str,
        within_us: u64,
        mut is_so: impl FnMut(&World) -> bool,
    ) -> Result<u64, Violation> {
        let began_us = self.now_us();
        while !is_so(self) {
            if self.now_us() >= began_us + within_us {
                let detail = format!("not within {within_us} us; {}", self.cluster.standing());
                return Violation::err(what, detail);
            }
            self.run_for(LOOK_US)?;
        }
        Ok(self.now_us() - began_us)
    }

    /// Lets time pass until a shard has a leader that a majority of its replicas on nodes that are up follow.
    ///
    /// # Errors
    ///
    /// As [`World::wait_until`].
    pub fn await_leader(&mut self, shard: u64) -> Result<usize, Violation> {
        let within_us = self.cluster.sim.plan.store.election_timeout_us() * ELECTION_TIMEOUTS;
        self.wait_until("a leader is elected", within_us, |world| {
            world.followed_leader(shard).is_some()
        })?;
        // The wait above has made sure that there is one.
        Ok(self.followed_leader(shard).unwrap_or_default())
    }

    /// Lets time pass until a shard is held by these nodes alone.
    ///
    /// # Errors
    ///
    /// As [`World::wait_until`].
    pub fn await_held_by(&mut self, shard: u64, nodes: &[usize], within_us: u64) -> Result<u64, Violation> {
        self.wait_until("a shard gets to where it is wanted", within_us, |world| {
            world.is_held_by(shard, nodes)
        })
    }

    /// Lets time pass until all running replicas of a shard have the same last index and have applied it.
    ///
    /// # Errors
    ///
    /// As [`World::wait_until`].
    pub fn await_equal(&mut self, shard: u64, within_us: u64) -> Result<u64, Violation> {
        self.wait_until("all replicas become equal", within_us, |world| {
            let mut positions = (0..world.node_count()).filter_map(|node| world.replica(node, shard));
            let Some(first) = positions.next() else {
                return false;
            };
            first.applied == first.last
                && positions.all(|s| s.applied == first.applied && s.last == first.last)
        })
    }
}

/// Replicas.
impl World {
    /// How many nodes there are.
    #[must_use]
    pub fn node_count(&self) -> usize {
        self.cluster.nodes.len()
    }

    /// Whether a node's process runs.
    #[must_use]
    pub fn is_up(&self, node: usize) -> bool {
        self.cluster.nodes[node].is_up()
    }

    /// The status of each replica of a node after its last event-loop turn. Empty while the node is down.
    #[must_use]
    pub fn status(&self, node: usize) -> &[ReplicaStatus] {
        &self.cluster.nodes[node].status
    }

    /// The status of a shard's replica on a node after its last turn. `None` while the node is down.
    #[must_use]
    pub fn replica(&self, node: usize, shard: u64) -> Option<&ReplicaStatus> {
        self.cluster.replica(node, shard)
    }

    /// Every shard, including the controller's and those created by splits.
    #[must_use]
    pub fn shards(&self) -> &[u64] {
        self.cluster.shards()
    }

    /// The slots of a shard, by the newest version that any node has.
    #[must_use]
    pub fn slots_of(&self, shard: u64) -> (u16, u16) {
        let slots = self.oracles.ranges.of(shard).slots();
        (slots.start, slots.end)
    }

    /// The stores that hold a shard, according to its leader.
    #[must_use]
    pub fn holders(&self, shard: u64) -> Vec<StoreId> {
        self.cluster.holders(shard)
    }

    /// The node that leads a shard in the newest term, as far as the nodes themselves say.
    #[must_use]
    pub fn leader_of(&self, shard: u64) -> Option<usize> {
        self.cluster.leader_of(shard)
    }

    /// Every node that believes it leads a shard, with its term.
    #[must_use]
    pub fn leaders(&self, shard: u64) -> Vec<(usize, Term)> {
        let leads = |node| {
            let status = self.replica(node, shard)?;
            (status.role == Role::Leader).then_some((node, status.term))
        };
        (0..self.node_count()).filter_map(leads).collect()
    }

    /// The leader whom a majority of the shard's replicas follow in its term, counting itself.
    #[must_use]
    pub fn followed_leader(&self, shard: u64) -> Option<usize> {
        self.leaders(shard).into_iter().find_map(|(leader, term)| {
            let store = self.cluster.nodes[leader].identity.store;
            let follows = |node: &usize| {
                self.replica(*node, shard)
                    .is_some_and(|status| status.term == term && status.leader == Some(store))
            };
            let followers = (0..self.node_count()).filter(follows).count();
            let holders = self.holders(shard).len();
            (followers > holders / 2).then_some(leader)
        })
    }

    /// Whether exactly these nodes hold a shard, all with the leader's configuration and applied index, and no change
    /// is in progress.
    #[must_use]
    pub fn is_held_by(&self, shard: u64, nodes: &[usize]) -> bool {
        self.cluster.is_held_by(shard, nodes)
    }

    /// The digest of a shard on a node that is up, with the applied index.
    ///
    /// # Errors
    ///
    /// When it differs from that of another replica at the same position.
    pub fn content(&mut self, node: usize, shard: u64) -> Result<Option<(u64, u64)>, Violation> {
        self.oracles
            .check_content(&mut self.cluster, node, ShardId(shard))
    }

    /// Bytes and number of the entries that a replica's log keeps.
    #[must_use]
    pub fn log_kept(&self, node: usize, shard: u64) -> Option<(u64, u64)> {
        let status = self.replica(node, shard)?;
        Some((status.log_bytes, status.last.0 - status.log_base.0))
    }

    /// The bytes that a snapshot of a shard would carry now; none while the node is down.
    ///
    /// # Errors
    ///
    /// When the engine cannot be read.
    pub fn snapshot_bytes(&self, node: usize, shard: u64) -> Result<Option<u64>, Violation> {
        let Some(process) = &self.cluster.nodes[node].process else {
            return Ok(None);
        };
        let Some(descriptor) = process.store_of(ShardId(shard)).descriptor(ShardId(shard)) else {
            return Ok(None);
        };
        let exported = kv::export(process.first().engine(), descriptor.spaces(), None, usize::MAX)
            .map_err(Violation::unreadable)?;
        let bytes = exported
            .pairs
            .iter()
            .map(|(key, value)| (key.len() + value.len()) as u64);
        Ok(Some(bytes.sum()))
    }

    /// Bytes of all keys and values that a node's engine holds, of all shards; none while the node is down.
    ///
    /// # Errors
    ///
    /// When the engine cannot be read.
    pub fn engine_bytes(&self, node: usize) -> Result<Option<u64>, Violation> {
        let Some(process) = &self.cluster.nodes[node].process else {
            return Ok(None);
        };
        let pairs = process.first().engine().scan(&[], &[]);
        let bytes: Result<u64, _> = pairs
            .map(|pair| pair.map(|(key, value)| (key.len() + value.len()) as u64))
            .sum();
        bytes.map(Some).map_err(Violation::unreadable)
    }

    /// Reads a key directly from a node's engine, bypassing Raft.
    ///
    /// # Errors
    ///
    /// When the engine cannot be read.
    pub fn local_value(&self, node: usize, shard: u64, key: &[u8]) -> Result<Option<Vec<u8>>, Violation> {
        let Some(process) = &self.cluster.nodes[node].process else {
            return Ok(None);
        };
        let Some(descriptor) = process.store_of(ShardId(shard)).descriptor(ShardId(shard)) else {
            return Ok(None);
        };
        let stored = kv::whole_value(process.first().engine(), descriptor.space, key)
            .map_err(Violation::unreadable)?;
        Ok(stored.map(|stored| stored.payload.to_vec()))
    }

    /// A node's metric counters. `None` while the node is down.
    #[must_use]
    pub fn counters(&self, node: usize) -> Option<&Counters> {
        Some(&self.cluster.nodes[node].process.as_ref()?.counters)
    }

    /// Whether a node is up, and may use a feature.
    #[must_use]
    pub fn knows(&self, node: usize, feature: quorate_proto::Feature) -> bool {
        let process = self.cluster.nodes[node].process.as_ref();
        process.is_some_and(|process| process.stores().all(|store| store.knows(feature)))
    }

    /// The cluster version that all workers of a node have in force; `None` if it is down.
    #[must_use]
    pub fn cluster_version(&self, node: usize) -> Option<u16> {
        self.cluster.nodes[node].cluster_version()
    }

    /// Whether all workers of a node report a held upgrade.
    #[must_use]
    pub fn is_upgrade_held(&self, node: usize) -> bool {
        let process = self.cluster.nodes[node].process.as_ref();
        process.is_some_and(|process| process.stores().all(|store| store.is_upgrade_held()))
    }

    /// Whether every shard has a leader which has seen that its large keys are converted.
    #[must_use]
    pub fn is_converted(&self) -> bool {
        let mut processes = self.cluster.nodes.iter().filter_map(|node| node.process.as_ref());
        self.shards().iter().all(|shard| self.leader_of(*shard).is_some())
            && processes.all(|process| process.stores().all(|store| store.unconverted_shards() == 0))
    }

    /// How long a node's state engine has been stalled, if its store considers it stalled.
    #[must_use]
    pub fn engine_stalled_us(&self, node: usize) -> Option<u64> {
        let process = self.cluster.nodes[node].process.as_ref();
        process.and_then(|process| {
            process
                .stores()
                .filter_map(|store| store.engine_stalled_us())
                .max()
        })
    }

    /// The store of a node's first worker, which reports for the whole node. `None` while the node is down.
    #[must_use]
    pub fn first_worker(&self, node: usize) -> Option<&quorate_store::Store> {
        Some(self.cluster.nodes[node].process.as_ref()?.first())
    }

    /// Messages between two nodes so far, in one direction; bytes are counted once [`World::count_bytes`] was
    /// called.
    #[must_use]
    pub fn traffic(&self, from: usize, to: usize) -> Traffic {
        self.cluster.network.traffic(from, to)
    }

    /// The bytes that wait for the bandwidth of one direction.
    #[must_use]
    pub fn backlog_bytes(&self, from: usize, to: usize) -> usize {
        self.cluster.network.backlog_bytes(from, to)
    }

    /// The messages of a node that were waiting for a moving link at its latest tick, each with the store that it is for.
    #[must_use]
    pub fn unsent(&self, node: usize) -> Vec<(StoreId, Unsent)> {
        let workers = self.cluster.nodes[node]
            .process
            .iter()
            .flat_map(|process| &process.workers);
        workers.flat_map(|worker| worker.unsent.clone()).collect()
    }

    /// From now on the bytes of messages are counted as well.
    pub fn count_bytes(&mut self) {
        self.cluster.network.counts_bytes = true;
    }
}

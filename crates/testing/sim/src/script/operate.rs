//! The [`World`] methods with which a scripted test acts as an operator and inspects the controller.

use quorate_controller::{Voters, Zones};
use quorate_proto::{
    Answer, Config, ControlQuery, ForwardBody, KeySpace, Manage, Region, Service, Session, ShardRow,
    StoreRow, decode_store_rows,
};
use quorate_store::{ClientOutcome, ReadFrom, RequestId, Target};

use crate::operators::Intent;
use crate::world::World;

impl World {
    /// Asks a node for a change of a shard's replicas. Does nothing if the node is down.
    pub fn wish(&mut self, node: usize, shard: u64, wish: Manage) -> RequestId {
        self.operators.shards.ask(&mut self.cluster, node, shard, wish)
    }

    /// Asks a node to split a shard at a slot, with fresh ids for `replicas` replicas.
    pub fn split(&mut self, node: usize, shard: u64, slot: u16, replicas: u64) -> RequestId {
        let split = self.operators.shards.split(slot, replicas);
        self.wish(node, shard, split)
    }

    /// Sends any request through a node, once. No checker sees it.
    pub fn request(&mut self, node: usize, target: Target, body: ForwardBody) -> RequestId {
        self.operators
            .shards
            .send(&mut self.cluster, node, target, body, None)
    }

    /// As [`World::request`], and says which replicas may answer a read.
    pub fn request_from(
        &mut self,
        node: usize,
        from: ReadFrom,
        target: Target,
        body: ForwardBody,
    ) -> RequestId {
        self.operators
            .shards
            .send_to(&mut self.cluster, (node, from), target, body, None)
    }

    /// As [`World::request`], for a write under a session.
    pub fn request_under(
        &mut self,
        node: usize,
        target: Target,
        body: ForwardBody,
        session: Session,
    ) -> RequestId {
        self.operators
            .shards
            .send(&mut self.cluster, node, target, body, Some(session))
    }

    /// The regions of a key space, as the last worker of a node knows them; none while it is down.
    #[must_use]
    pub fn regions(&self, node: usize, space: KeySpace) -> Vec<Region> {
        let process = self.cluster.nodes[node].process.as_ref();
        process.map_or(Vec::new(), |process| process.last().store.regions(space))
    }

    /// The outcome of an operator's request, once it is known.
    #[must_use]
    pub fn told(&self, id: RequestId) -> Option<&ClientOutcome> {
        self.operators.shards.ended(id)
    }

    /// What the controller's leader knows of the shards; none while no node leads.
    #[must_use]
    pub fn shard_map(&self) -> Option<Vec<ShardRow>> {
        self.cluster.shard_map(self.cluster.controller_leader()?)
    }

    /// What the controller's leader knows of the stores; empty while no node leads.
    #[must_use]
    pub fn store_rows(&self) -> Vec<StoreRow> {
        let leader = self.cluster.controller_leader();
        match leader.and_then(|leader| self.cluster.controller_answer(leader, &ControlQuery::Stores)) {
            Some(Answer::Bulk(stores)) => decode_store_rows(&stores).unwrap_or_default(),
            _ => Vec::new(),
        }
    }

    /// The zones whose loss would stop a shard, as reported to operators. `None` if the cluster has no zones, or while
    /// the controller's leader does not know all stores and shards.
    #[must_use]
    pub fn zones_at_risk(&self) -> Option<Vec<String>> {
        let (stores, shards) = (self.store_rows(), self.shard_map()?);
        if stores.len() < self.cluster.members().len() || shards.len() < self.shards().len() {
            return None;
        }
        let zones = Zones::of(&stores)?;
        let mut dependents = zones.dependents(shards.iter().map(|row| Voters::from(&row.last)));
        dependents.retain(|_, shards| !shards.is_empty());
        Some(dependents.into_keys().map(str::to_owned).collect())
    }

    /// Makes a node propose a no-op change of the users with this number. [`World::told`] has the outcome.
    pub fn change_users(&mut self, node: usize, change: u64) -> RequestId {
        let (id, table) = (
            self.operators.shards.next_id(),
            quorate_acl::Table::default().encode().into(),
        );
        self.cluster
            .input(node, quorate_store::Input::ChangeUsers { id, change, table });
        id
    }

    /// Starts an archiver, which continues the archive of any earlier one.
    pub fn start_archiver(&mut self) {
        self.archiver.start(&mut self.cluster);
    }

    /// Kills the archiver.
    pub fn kill_archiver(&mut self) {
        self.archiver.kill();
    }

    /// Asks the controller, once, to drain a node's store.
    pub fn drain(&mut self, node: usize) {
        let store = self.cluster.nodes[node].identity.store;
        self.operators
            .placement
            .set_service(&mut self.cluster, store, Service::Draining);
    }

    /// The newest config, read from the engine of the controller's leader. `None` while there is no leader.
    #[must_use]
    pub fn config(&self) -> Option<Config> {
        let controller = self.cluster.controller_on(self.cluster.controller_leader()?)?;
        Some(controller.history().newest().clone())
    }

    /// Makes a node ask the controller for `count` ids, or with `None` for a second bootstrap. Does nothing if the node
    /// is down.
    pub fn ask_for_ids(&mut self, node: usize, count: Option<u32>) {
        let wish = count.map_or(Intent::Begin, Intent::Ids);
        self.operators.ids.ask(&mut self.cluster, node, wish);
    }

    /// Makes a node ask the controller for `count` timestamps. Does nothing if the node is down.
    pub fn ask_for_timestamps(&mut self, node: usize, count: u32) {
        let wish = Intent::Timestamps(count);
        self.operators.ids.ask(&mut self.cluster, node, wish);
    }

    /// The number of id ranges that the controller allocated, and the number of unanswered requests.
    #[must_use]
    pub fn ids_given(&self) -> (u64, usize) {
        (self.operators.ids.given(), self.operators.ids.under_way())
    }

    /// The number of timestamp ranges that the controller allocated.
    #[must_use]
    pub fn timestamps_given(&self) -> u64 {
        self.operators.ids.timestamps_given()
    }

    /// The highest id that the controller gave.
    #[must_use]
    pub fn last_id_given(&self) -> Option<u64> {
        self.operators.ids.last()
    }
}

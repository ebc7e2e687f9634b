//! What the nodes know as replicas of the controller, and what its leader answers.

use quorate_controller::Controller;
use quorate_proto::{Answer, ControlQuery, ShardRow, decode_shards};
use quorate_store::rsm::{CONTROLLER, StateMachine as _};

use super::Cluster;

impl Cluster {
    /// What the controller's leader on a node answers; none if it does not lead there.
    pub(crate) fn controller_answer(&self, node: usize, query: &ControlQuery) -> Option<Answer> {
        let node = &self.nodes[node];
        let times = node.clock.times(self.sim.now_us);
        node.process.as_ref()?.first().controller_answer(times, query)
    }

    /// What the controller's leader on a node has heard of the shards; none if it does not lead there.
    pub(crate) fn shard_map(&self, node: usize) -> Option<Vec<ShardRow>> {
        match self.controller_answer(node, &ControlQuery::Shards)? {
            Answer::Bulk(bytes) => decode_shards(&bytes).ok(),
            _ => None,
        }
    }

    /// The controller as the state engine of a node holds it; none if that has no replica of it.
    pub(crate) fn controller_on(&self, node: usize) -> Option<Controller> {
        let rows = self.nodes[node].process.as_ref()?.first().controller_rows();
        let mut controller = Controller::default();
        controller.load(&rows.ok()??).ok()?;
        Some(controller)
    }

    /// The node that leads the controller.
    pub(crate) fn controller_leader(&self) -> Option<usize> {
        self.leader_of(CONTROLLER.0)
    }
}

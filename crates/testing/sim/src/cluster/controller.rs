//! Accessors for the state of the controller (the placement service in shard 0) on the simulated nodes. A node's
//! replica of it is always on the first worker, `Process::first`.

use quorate_controller::Controller;
use quorate_proto::{Answer, ControlQuery, ShardRow, decode_shards};
use quorate_store::rsm::{CONTROLLER, StateMachine as _};

use super::Cluster;

impl Cluster {
    /// Queries the controller on a node. `None` if the node is not its leader.
    pub(crate) fn controller_answer(&self, node: usize, query: &ControlQuery) -> Option<Answer> {
        let node = &self.nodes[node];
        let times = node.clock.times(self.sim.now_us);
        node.process.as_ref()?.first().controller_answer(times, query)
    }

    /// The shard map on a node. `None` if the node is not the controller's leader.
    pub(crate) fn shard_map(&self, node: usize) -> Option<Vec<ShardRow>> {
        match self.controller_answer(node, &ControlQuery::Shards)? {
            Answer::Bulk(bytes) => decode_shards(&bytes).ok(),
            _ => None,
        }
    }

    /// Loads the controller's state from a node's engine. `None` if the node is down, has no replica of it, or cannot
    /// read it.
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

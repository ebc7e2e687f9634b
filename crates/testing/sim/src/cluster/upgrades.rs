//! Plays the administrator of a rolling upgrade in the simulator: installs the new release on one node after another, and
//! finishes the upgrade. While an upgrade is *held*, the cluster keeps its old version, and nodes may also be rolled back.

use quorate_proto::CLUSTER_VERSION_MAX;
use quorate_store::Input;

use super::{Cluster, Event, Node};

/// How long the operator waits before looking at the cluster again.
const LOOK_AGAIN_US: u64 = 200_000;

impl Cluster {
    pub(super) fn schedule_upgrade(&mut self) {
        let Some(upgrade) = self.sim.plan.upgrade.clone() else {
            return;
        };
        for (node, at_us) in upgrade.at_us.into_iter().enumerate() {
            self.nodes[node].set_release(upgrade.from);
            self.sim.at(at_us, Event::Upgrade { node });
        }
        for (node, during_us) in upgrade.rollbacks {
            self.sim.at(during_us.start, Event::RollBack { node });
            self.sim.at(during_us.end, Event::Upgrade { node });
        }
        if let Some(at_us) = upgrade.finish_us {
            self.sim.at(at_us, Event::FinishUpgrade);
        }
    }

    /// Installs the newest release on a node.
    pub(crate) fn upgrade(&mut self, node: usize) {
        self.install(node, CLUSTER_VERSION_MAX);
    }

    pub(crate) fn roll_back(&mut self, node: usize) {
        if let Some(from) = self.held_version().filter(|_| !self.sim.is_healing) {
            self.install(node, from);
        }
    }

    /// Asks every node to finish the upgrade until all have switched. Like `ctl finish-upgrade`, it first checks what
    /// the nodes run, because a peer may not have noticed yet that a process was replaced.
    pub(crate) fn finish_upgrade(&mut self) {
        let members = self.members();
        let is_new = |node: &Node| node.release.min(node.installed_release) == CLUSTER_VERSION_MAX;
        if members.iter().all(|node| is_new(&self.nodes[*node])) {
            for node in &members {
                self.input(*node, Input::FinishUpgrade);
            }
        }
        let is_behind = |node: &usize| self.nodes[*node].cluster_version() < Some(CLUSTER_VERSION_MAX);
        if members.iter().any(is_behind) {
            self.sim.after(LOOK_AGAIN_US, Event::FinishUpgrade);
        }
    }

    /// Installs a release on a node, and tells a process of another release to shut down.
    fn install(&mut self, node: usize, release: u16) {
        let state = &mut self.nodes[node];
        state.installed_release = release;
        if state.is_up() && state.release != release {
            self.sim.record(&[13, node as u64], || {
                format!("n{} is to run release {release}", node + 1)
            });
            state.shut_down(&mut self.sim);
        }
    }

    /// The version of the older release, if a running store has it in force.
    fn held_version(&self) -> Option<u16> {
        let from = self.sim.plan.upgrade.as_ref()?.from;
        let mut versions = self.nodes.iter().filter_map(Node::cluster_version);
        versions.find(|version| *version == from)
    }
}

impl Node {
    /// The lowest version that one of its workers has in force; `None` if it is down.
    pub(crate) fn cluster_version(&self) -> Option<u16> {
        self.process.as_ref()?.stores().map(|store| store.version()).min()
    }
}

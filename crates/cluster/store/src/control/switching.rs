//! Raises the cluster version once all stores run a release that supports it, and lets stores without a replica of
//! shard 0 find out. `records/versions.rs` explains what the version controls.
//!
//! A store with the setting `hold_upgrades` says so to each peer when they connect. The controller's leader must be
//! connected to all stores before it switches, so it sees every hold, and one is enough (G1). It then switches only when
//! an operator finishes the upgrade. Nothing about a hold is stored, because the previous release must be able to read
//! all that is.
//!
//! Codes such as G1 name rules in `docs/internals/rules.md`.

use quorate_proto::{CLUSTER_VERSION_MAX, ControlCommand};
use quorate_storage::StoreId;

use super::state::Control;
use crate::error::StoreError;
use crate::host::Host;
use crate::host::pending_actions::Purpose;
use crate::io::HEARTBEAT_EVERY_TICKS;
use crate::model::rsm::CONTROLLER;
use crate::shards::Shards;

/// A store that may have missed a switch registers again this many ticks after a peer has connected, and then with
/// exponential backoff. The answer to a registration carries the version.
const FIRST_ASK_TICKS: u64 = 32;

/// The stores that keep the cluster from switching to the newest version of the controller's leader.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct UpgradeObstacles {
    /// Stores that run an older release.
    pub older: Vec<StoreId>,
    /// Stores that are not connected to the leader. They may come back with an older release.
    pub absent: Vec<StoreId>,
}

impl Control {
    /// Switches the cluster if this store leads the controller, and otherwise asks whether it has switched.
    pub(crate) fn version_tick(&mut self, host: &mut Host, shards: &Shards) -> Result<(), StoreError> {
        host.cluster_switched(self.machine.version())?;
        host.version.is_held = has_hold(host);
        if host.is_stopping() {
            return Ok(());
        }
        let since = host.ticks().saturating_sub(self.peer_connected);
        // A founder may have registered before the controller had logged its first state and version.
        let must_register_again = || {
            self.replicas().is_none() || !host.version.is_confirmed || may_have_missed_a_switch(host, shards)
        };
        if since >= FIRST_ASK_TICKS && since.is_power_of_two() && must_register_again() {
            self.client.register(host);
        }
        if host.ticks().is_multiple_of(HEARTBEAT_EVERY_TICKS) && decides(shards) {
            self.switch_if_due(host);
        }
        Ok(())
    }

    /// On the controller's leader: proposes a switch once every store supports the newer version, unless one holds it.
    fn switch_if_due(&mut self, host: &mut Host) {
        let version = host.version.in_force();
        let command = if version > self.machine.version() {
            // The cluster is new, or comes from an older release. Or the controller has lost its newest entries in a forced
            // recovery (`ctl recover`), including a switch. Stores already write data of that version.
            Some(ControlCommand::Switch { version })
        } else {
            let command = self.machine.version_switch(&|store| version_of(host, store));
            command.filter(|_| !has_hold(host))
        };
        if let Some(command) = command {
            self.propose(host, command);
        }
    }

    /// Handles an operator's request to finish a held upgrade. The request is not remembered, so a refused one cannot take
    /// effect later. It is not forwarded either: a leader of the previous release would log a version that it cannot run.
    pub(crate) fn finish_upgrade(&mut self, host: &mut Host, shards: &Shards) {
        match self.upgrade_obstacles(host, shards) {
            Some(obstacles) if obstacles != UpgradeObstacles::default() => {}
            Some(_) if self.machine.version() < CLUSTER_VERSION_MAX => {
                let version = CLUSTER_VERSION_MAX;
                self.propose(host, ControlCommand::Switch { version });
            }
            None if may_have_missed_a_switch(host, shards) => self.client.register(host),
            _ => {}
        }
    }

    /// `None` unless this store leads the controller.
    pub(crate) fn upgrade_obstacles(&self, host: &Host, shards: &Shards) -> Option<UpgradeObstacles> {
        let mut obstacles = decides(shards).then(UpgradeObstacles::default)?;
        for store in self.machine.remaining_stores() {
            match version_of(host, store) {
                None => obstacles.absent.push(store),
                Some(version) if version < CLUSTER_VERSION_MAX => obstacles.older.push(store),
                Some(_) => {}
            }
        }
        Some(obstacles)
    }

    fn propose(&self, host: &mut Host, command: ControlCommand) {
        if !self.client.is_recording() {
            host.actions.ask_controller(command, Purpose::Record);
        }
    }
}

/// Whether this store leads the controller and has applied all that earlier leaders committed. Before that, its state
/// machine may lack a store.
fn decides(shards: &Shards) -> bool {
    let replica = shards.get(CONTROLLER);
    replica.is_some_and(|replica| replica.serves() && replica.applied().term == replica.raft.term())
}

fn has_hold(host: &Host) -> bool {
    host.options.hold_upgrades || host.peers.any_holds_upgrades() || host.version.is_held_by_driver
}

/// Whether all connected peers support a newer version than the one in force here, and no local replica of shard 0
/// would show a switch.
fn may_have_missed_a_switch(host: &Host, shards: &Shards) -> bool {
    let version = host.version.in_force();
    version < CLUSTER_VERSION_MAX
        && shards.find(CONTROLLER).is_none()
        && host
            .peers
            .all_up()
            .all(|peer| version_of(host, peer) > Some(version))
}

/// The newest version that a store supports; `None` if it is not connected.
fn version_of(host: &Host, store: StoreId) -> Option<u16> {
    if store == host.id() {
        Some(CLUSTER_VERSION_MAX)
    } else {
        host.peers.version(store)
    }
}

//! Raises the cluster version once all stores run a release that supports it, and lets stores without a replica of
//! shard 0 find out. `records/versions.rs` explains what the version controls.

use quorate_proto::{CLUSTER_VERSION_MAX, ControlCommand};
use quorate_storage::StoreId;

use super::heartbeats::leadership;
use super::state::Control;
use crate::error::StoreError;
use crate::host::Host;
use crate::host::pending_actions::Purpose;
use crate::io::HEARTBEAT_EVERY_TICKS;
use crate::model::rsm::CONTROLLER;
use crate::shards::Shards;
use crate::time::Times;

/// A store that may have missed a switch registers again this many ticks after a peer has connected, and then with
/// exponential backoff. The answer to a registration carries the version.
const FIRST_ASK_TICKS: u64 = 32;

impl Control {
    /// Switches the cluster if this store leads the controller, and otherwise asks whether it has switched.
    pub(crate) fn version_tick(
        &mut self,
        host: &mut Host,
        shards: &Shards,
        times: Times,
    ) -> Result<(), StoreError> {
        host.cluster_switched(self.machine.version())?;
        if host.is_stopping() {
            return Ok(());
        }
        let since = host.ticks().saturating_sub(self.peer_connected);
        if since >= FIRST_ASK_TICKS && since.is_power_of_two() && may_have_missed_a_switch(host, shards) {
            self.client.register(host);
        }
        if host.ticks().is_multiple_of(HEARTBEAT_EVERY_TICKS) {
            self.switch(host, shards, times);
        }
        Ok(())
    }

    /// On the controller's leader: proposes a switch once every store supports the newer version.
    fn switch(&mut self, host: &mut Host, shards: &Shards, times: Times) {
        if leadership(shards, times).is_none() || self.client.is_recording() {
            return;
        }
        let version = host.version.in_force();
        let command = if version > self.machine.version() {
            // The controller lost its newest entries in a forced recovery (`ctl recover`), including a switch. Stores
            // have already written data of that version, so the switch is recorded again.
            Some(ControlCommand::Switch { version })
        } else {
            self.machine.version_switch(&|store| version_of(host, store))
        };
        if let Some(command) = command {
            host.actions.ask_controller(command, Purpose::Record);
        }
    }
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

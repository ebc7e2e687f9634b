//! Distributes the cluster setting that makes `MSET`, `DEL`, `UNLINK` and flushes atomic across slots.
//!
//! The setting is recorded in the controller's log, and the controller's leader sends it after each heartbeat. Every
//! store keeps a durable copy, so that it behaves the same after a restart while the controller is unreachable.
//!
//! If the log has no value yet, the controller's leader records its own copy as the default. The stores of a new
//! cluster start with the setting on. Those of an upgraded cluster have no copy, so there it starts off.

use quorate_proto::{ControlCommand, Feature, PeerMessage};
use quorate_storage::StoreId;
use quorate_storage::engine::EngineError;

use super::state::Control;
use crate::host::Host;
use crate::host::pending_actions::Purpose;
use crate::model::rsm::CONTROLLER;
use crate::records::atomic;
use crate::shards::Shards;

impl Control {
    pub(crate) fn is_atomic(&self) -> bool {
        self.atomic == Some(true)
    }

    /// On the controller's leader: updates the local copy from the log, or records the default if the log has no value.
    pub(crate) fn atomic_tick(&mut self, host: &mut Host, shards: &Shards) -> Result<(), EngineError> {
        let leader = shards.get(CONTROLLER).filter(|replica| replica.serves());
        if leader.is_none_or(|leader| leader.applied().term != leader.raft.term()) || host.is_stopping() {
            return Ok(());
        }
        match self.machine.atomic() {
            Some(is_on) => self.keep_atomic(host, is_on)?,
            None if host.knows(Feature::CrossShard) && !self.client.is_recording() => {
                let command = ControlCommand::SetAtomic {
                    is_on: self.is_atomic(),
                    is_default: true,
                };
                host.actions.ask_controller(command, Purpose::Record);
            }
            None => {}
        }
        Ok(())
    }

    pub(crate) fn tell_atomic(&self, host: &mut Host, to: StoreId) {
        if let Some(is_on) = self.atomic
            && host.peers.version(to) >= Some(Feature::CrossShard.since())
        {
            host.send((to, PeerMessage::Atomic(is_on)));
        }
    }

    /// Handles the setting as sent by `from`. Only the controller's leader is believed, except by a store that has just
    /// joined and has no copy: it should know the setting before its first client connects.
    pub(crate) fn take_atomic(
        &mut self,
        host: &mut Host,
        shards: &Shards,
        from: StoreId,
        is_on: bool,
    ) -> Result<(), EngineError> {
        if self.atomic.is_none() || shards.leader_of(CONTROLLER) == Some(from) {
            self.keep_atomic(host, is_on)?;
        }
        Ok(())
    }

    fn keep_atomic(&mut self, host: &mut Host, is_on: bool) -> Result<(), EngineError> {
        if self.atomic.replace(is_on) != Some(is_on) {
            let (key, value) = atomic::record(is_on);
            host.write(vec![(key, Some(value))])?;
            host.durability.request();
        }
        Ok(())
    }
}

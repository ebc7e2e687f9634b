//! Spreads the setting that makes `MSET`, `DEL`, `UNLINK` and flushes over several slots atomic.
//!
//! The controller's log has it, and its leader repeats it after each heartbeat. Every store keeps a copy, so that it serves
//! the same way after a start without the controller. The founders of a cluster begin with a copy that says on, and the log
//! gets the copy of its leader by default. So an upgraded cluster, whose stores have none, begins with off.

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

    /// At the controller's leader, makes the log and the copy agree.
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
                host.pending_actions.ask_controller(command, Purpose::Record);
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

    /// A store that has just joined believes any other, so that it knows the setting before its first client.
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

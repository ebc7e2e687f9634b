//! Tells every store how recent the cluster's archive and last backup are. Stores show these ages, and keep the log
//! entries that the archive lacks (Y6).
//!
//! The archiver and the backup tool report to the controller's log, and its leader passes the result on after each
//! heartbeat. Every store also keeps it in its engine, so that it does not cut its logs after a restart before it has
//! heard from the controller.
//!
//! Codes such as Y6 name rules in `docs/internals/rules.md`.

use quorate_proto::{Copies, PeerMessage};
use quorate_storage::StoreId;
use quorate_storage::engine::EngineError;

use super::state::Control;
use crate::host::Host;
use crate::model::rsm::CONTROLLER;
use crate::records::copies;
use crate::shards::Shards;

impl Control {
    /// On the controller's leader: takes what its log says.
    pub(crate) fn copies_tick(&mut self, host: &mut Host, shards: &Shards) -> Result<(), EngineError> {
        let leader = shards.get(CONTROLLER).filter(|replica| replica.serves());
        match self.machine.copies() {
            Some(copies) if leader.is_some_and(|leader| leader.applied().term == leader.raft.term()) => {
                self.keep_copies(host, copies)
            }
            _ => Ok(()),
        }
    }

    /// A cluster that has never had a report sends nothing.
    pub(super) fn tell_copies(&self, host: &mut Host, to: StoreId) {
        if self.machine.copies().is_some() {
            host.send((to, PeerMessage::Copies(self.copies)));
        }
    }

    pub(crate) fn take_copies(
        &mut self,
        host: &mut Host,
        shards: &Shards,
        from: StoreId,
        copies: Copies,
    ) -> Result<(), EngineError> {
        if shards.leader_of(CONTROLLER) == Some(from) {
            self.keep_copies(host, copies)?;
        }
        Ok(())
    }

    fn keep_copies(&mut self, host: &mut Host, new: Copies) -> Result<(), EngineError> {
        let old = std::mem::replace(&mut self.copies, new);
        if old != new {
            let (key, value) = copies::record(&new);
            host.write(vec![(key, Some(value))])?;
        }
        // A crash may bring back an older time, which only keeps more of the log. But it must not hide the archive.
        if old.archive.is_none() && new.archive.is_some() {
            host.durability.request();
        }
        Ok(())
    }
}

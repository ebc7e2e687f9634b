//! Delays the last step of a coordinator's leadership transfer until its decided batches have their replies (C21).
//!
//! A coordinator that loses its leadership can only say that the outcome of those batches is unknown. A node finds out what
//! became of the writes under its own sessions. But a pipeline under a client's session would get errors, because only its
//! last write can be sent again without changing their order.
//!
//! Codes such as C21 name rules in `docs/internals/rules.md`.

use quorate_raft::Message;

use super::Store;
use crate::error::StoreError;
use crate::time::Times;

/// A `TimeoutNow` that is not sent yet. To Raft that is only a slow network.
pub(super) struct Handover {
    message: Message,
    /// When it is sent in any case, because a stuck disk or subscriber must not prevent the transfer.
    until_us: u64,
}

impl Store {
    pub(super) fn postpone_handover(&mut self, times: Times, replica_index: usize, message: Message) {
        // Raft abandons a transfer after an election timeout.
        let until_us = times.mono_us + self.host.options.election_timeout_us() / 2;
        let shard = self.shards[replica_index].descriptor().shard;
        self.handovers
            .entry(shard)
            .or_insert(Handover { message, until_us });
    }

    /// Sends the messages that need wait no longer, and drops those whose transfer has ended.
    pub(super) fn resume_handovers(&mut self, times: Times) -> Result<(), StoreError> {
        for (shard, handover) in std::mem::take(&mut self.handovers) {
            let is_current = |replica_index: &usize| {
                let (raft, message) = (&self.shards[*replica_index].raft, &handover.message);
                raft.term() == message.term && raft.transferring_to() == Some(message.to)
            };
            let Some(replica_index) = self.shards.find(shard).filter(is_current) else {
                continue;
            };
            if self.coordinator.is_deciding(shard) && times.mono_us < handover.until_us {
                self.handovers.insert(shard, handover);
            } else {
                self.send_raft_now(times, replica_index, handover.message)?;
            }
        }
        Ok(())
    }
}

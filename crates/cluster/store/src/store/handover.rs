//! The last step of a leadership transfer. It waits for what clients would otherwise lose:
//!
//! - A coordinator's decided batches get their replies (C21). A coordinator that loses its leadership can only say that their
//!   outcome is unknown. A node finds out what became of the writes under its own sessions. But a pipeline under a client's
//!   session would get errors, because only its last write can be sent again without changing their order.
//! - A shard applies its log and serves its reads, and then its model passes on what only a leader knows (V5).
//!
//! Codes such as C21 name rules in `docs/internals/rules.md`.

use quorate_raft::Message;

use super::Store;
use crate::error::StoreError;
use crate::model::ShardEvent;
use crate::time::Times;

impl Store {
    /// Sends a `TimeoutNow` of the Raft core, now or later.
    #[cold]
    pub(super) fn begin_handover(
        &mut self,
        times: Times,
        at: usize,
        message: Message,
    ) -> Result<(), StoreError> {
        // Raft abandons a transfer after an election timeout, and a stuck disk or subscriber must not bring that about.
        let until_us = times.mono_us + self.host.options.election_timeout_us() / 2;
        let shard = self.shards[at].descriptor().shard;
        let earlier_us = (self.handovers.get(&shard)).map(|(_, until_us)| *until_us);
        self.handovers
            .insert(shard, (message, earlier_us.unwrap_or(until_us)));
        self.finish_handovers(times)
    }

    /// Sends the messages that need wait no longer, and drops those whose transfer has ended.
    #[cold]
    pub(super) fn finish_handovers(&mut self, times: Times) -> Result<(), StoreError> {
        for (shard, (message, until_us)) in std::mem::take(&mut self.handovers) {
            let is_current = |at: &usize| {
                let raft = &self.shards[*at].raft;
                raft.term() == message.term && raft.transferring_to() == Some(message.to)
            };
            let Some(at) = self.shards.find(shard).filter(is_current) else {
                continue;
            };
            let replica = &mut self.shards[at];
            let is_at_rest =
                replica.applied().index == replica.raft.last_index() && replica.raft.reads().is_empty();
            if times.mono_us < until_us
                && (self.worker_model.owes_answers(shard) || replica.condition().hands_over && !is_at_rest)
            {
                self.handovers.insert(shard, (message, until_us));
                continue;
            }
            if let Some(to) = replica.address_of(message.to) {
                replica.tell_model(&mut self.host, ShardEvent::HandOver(to));
            }
            self.send_raft_now(times, at, message)?;
        }
        Ok(())
    }
}

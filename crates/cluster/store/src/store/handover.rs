//! The last step of a leadership transfer: delays Raft's `TimeoutNow`, by half an election timeout at most, until the old
//! leader has finished what clients would otherwise lose. A *coordinator* commits cross-shard transactions in *batches*.
//!
//! - A coordinator's decided batches get their replies (C21). A coordinator that loses its leadership can
//!   only say that their outcome is unknown. The client's node can resolve that for writes under the
//!   exactly-once sessions that it has opened itself. But a pipeline under a session that the client has
//!   opened would get errors, because only its last write can be sent again without changing their order.
//! - A shard applies its log and serves its reads, and then its data model passes on what only a leader
//!   knows, such as the keys that clients WATCH (V5).
//!
//! Codes such as C21 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_raft::Message;
use quorate_storage::ShardId;

use super::worker_model::WorkerModel;
use crate::host::Host;
use crate::model::ShardEvent;
use crate::shards::Shards;

/// The `TimeoutNow` messages that are not sent yet, each with the time at which it is sent in any case. To Raft that is
/// only a slow network.
#[derive(Default)]
pub(super) struct Handovers(BTreeMap<ShardId, (Message, u64)>);

impl Handovers {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes a `TimeoutNow` of a shard's Raft core.
    pub(super) fn begin(&mut self, host: &Host, now_us: u64, shard: ShardId, message: Message) {
        // Raft abandons a transfer after an election timeout, and a stuck disk or subscriber must not bring that about.
        let until_us = now_us + host.options.election_timeout_us() / 2;
        let earlier_us = self.0.get(&shard).map(|(_, until_us)| *until_us);
        self.0.insert(shard, (message, earlier_us.unwrap_or(until_us)));
    }

    /// Returns the messages that need wait no longer, each with its replica's index. Drops those whose transfer has ended.
    #[cold]
    pub(super) fn take_due(
        &mut self,
        host: &mut Host,
        shards: &mut Shards,
        model: &dyn WorkerModel,
        now_us: u64,
    ) -> Vec<(usize, Message)> {
        let mut due = Vec::new();
        for (shard, (message, until_us)) in std::mem::take(&mut self.0) {
            let is_current = |replica_index: &usize| {
                let raft = &shards[*replica_index].raft;
                raft.term() == message.term && raft.transferring_to() == Some(message.to)
            };
            let Some(replica_index) = shards.find(shard).filter(is_current) else {
                continue;
            };
            let replica = &mut shards[replica_index];
            let is_at_rest =
                replica.applied().index == replica.raft.last_index() && replica.raft.reads().is_empty();
            if now_us < until_us
                && (model.owes_answers(shard) || replica.condition().hands_over && !is_at_rest)
            {
                self.0.insert(shard, (message, until_us));
                continue;
            }
            if let Some(to) = replica.address_of(message.to) {
                replica.tell_model(host, ShardEvent::HandOver(to));
            }
            due.push((replica_index, message));
        }
        due
    }
}

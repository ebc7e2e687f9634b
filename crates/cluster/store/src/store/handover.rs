//! Delays the last step of a coordinator's leadership transfer until its decided batches have their replies (C21).
//!
//! A coordinator that loses its leadership can only say that the outcome of those batches is unknown. A node finds out what
//! became of the writes under its own sessions. But a pipeline under a client's session would get errors, because only its
//! last write can be sent again without changing their order.
//!
//! Codes such as C21 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_raft::Message;
use quorate_storage::ShardId;

use crate::model::coordinator::Coordinators;
use crate::shards::Shards;

/// The `TimeoutNow` messages that are not sent yet, each with the time at which it is sent in any case. To Raft that is only
/// a slow network.
#[derive(Default)]
pub(super) struct Handovers(BTreeMap<ShardId, (Message, u64)>);

impl Handovers {
    pub(super) fn postpone(&mut self, shard: ShardId, message: Message, now_us: u64, election_us: u64) {
        // Raft abandons a transfer after an election timeout, and a stuck disk or subscriber must not bring that about.
        self.0.entry(shard).or_insert((message, now_us + election_us / 2));
    }

    /// Takes the messages that need wait no longer, each with the index of its replica. Drops those whose transfer has ended.
    pub(super) fn take_ready(
        &mut self,
        shards: &Shards,
        coordinators: &Coordinators,
        now_us: u64,
    ) -> Vec<(usize, Message)> {
        let mut ready = Vec::new();
        for (shard, (message, until_us)) in std::mem::take(&mut self.0) {
            let is_current = |replica_index: &usize| {
                let raft = &shards[*replica_index].raft;
                raft.term() == message.term && raft.transferring_to() == Some(message.to)
            };
            let Some(replica_index) = shards.find(shard).filter(is_current) else {
                continue;
            };
            if coordinators.is_deciding(shard) && now_us < until_us {
                self.0.insert(shard, (message, until_us));
            } else {
                ready.push((replica_index, message));
            }
        }
        ready
    }
}

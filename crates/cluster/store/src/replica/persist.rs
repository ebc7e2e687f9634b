//! Appends a replica's entries and hard state to the Raft log.

use quorate_member::{Appended, LogWrites};
use quorate_raft::{AppendWork, Message};

use super::Replica;
use crate::error::StoreError;
use crate::host::Host;

impl Replica {
    /// See [`LogDurability::count_idle`](super::log_durability::LogDurability::count_idle).
    pub(crate) fn count_idle(&mut self, host: &Host, ticks: u64) {
        self.durability.count_idle(host, &self.descriptor, ticks);
    }

    /// Adds the core's work to this event-loop iteration's log writes. Returns the responses that need not wait for a
    /// write.
    pub(crate) fn append(
        &mut self,
        host: &mut Host,
        work: AppendWork,
        writes: &mut LogWrites,
    ) -> Result<Option<Vec<Message>>, StoreError> {
        if let Some(state) = &work.hard_state {
            let is_campaign = state.vote == Some(self.descriptor.replica);
            let is_new = state.term > self.raft.hard_state().term;
            host.counters.elections += u64::from(is_campaign && is_new);
        }
        let appended = self.raft.append(work, writes);
        let Appended { answers, replaced } = appended.map_err(StoreError::raft(self.descriptor.shard))?;
        self.proposed.keep_replaced(replaced);
        Ok(answers)
    }
}

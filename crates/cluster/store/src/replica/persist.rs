//! Appends a replica's entries and hard state to the Raft log, and tracks how much of the log may be compacted.
//!
//! The Raft log doubles as the engine's write-ahead log: applied entries stay in the engine's memory until it flushes.
//! So an entry may be removed from the log only when the engine has made its effects durable.

use quorate_member::{Appended, LogWrites};
use quorate_raft::{AppendWork, Index, Message};
use quorate_storage::engine::BatchSeq;

use super::Replica;
use crate::error::StoreError;
use crate::host::Host;

impl Replica {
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
        self.keep_replaced(replaced);
        Ok(answers)
    }

    /// Counts the bytes of an applied entry. The engine holds them in memory until they are durable.
    pub(super) fn applied_bytes(&mut self, bytes: u64) {
        self.log.bytes_since_durable += bytes;
        self.log.idle_ticks = 0;
        self.size.grow(bytes);
        self.load.counts.written_bytes += bytes;
    }

    /// Counts idle ticks in which all members were reachable, after which the log is shortened. A sole member counts
    /// none, because only its log could restore a lost engine.
    pub(crate) fn count_idle(&mut self, host: &Host, ticks: u64) {
        let members = &self.descriptor.membership.members;
        let counts = members.len() > 1 && members.iter().all(|(_, store)| host.is_reachable(*store));
        self.log.idle_ticks = if counts { self.log.idle_ticks + ticks } else { 0 };
    }

    pub(crate) fn idle_ticks(&self) -> u64 {
        self.log.idle_ticks
    }

    pub(crate) fn bytes_since_durable(&self) -> u64 {
        self.log.bytes_since_durable
    }

    pub(crate) fn take_bytes_since_durable(&mut self) -> u64 {
        std::mem::take(&mut self.log.bytes_since_durable)
    }

    /// Records that the engine was asked to make `batch`, its newest, durable.
    pub(crate) fn durability_requested(&mut self, batch: BatchSeq) {
        self.log.requested = Some((batch, self.applied.index));
        self.log.bytes_since_durable = 0;
    }

    /// Records that the engine is durable up to a batch. Returns whether more of the log may be compacted.
    pub(crate) fn engine_durable(&mut self, up_to: BatchSeq) -> bool {
        let Some((_, applied)) = self.log.requested.take_if(|(batch, _)| *batch <= up_to) else {
            return false;
        };
        self.set_durable(applied);
        true
    }

    /// Lets log GC remove entries up to this index.
    pub(crate) fn set_durable(&mut self, applied: Index) {
        self.log.durable = self.log.durable.max(applied);
    }

    pub(crate) fn durable_index(&self) -> Index {
        self.log.durable
    }
}

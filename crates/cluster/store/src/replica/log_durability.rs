//! Tracks how much of a replica's log may be compacted.
//!
//! The Raft log doubles as the engine's write-ahead log: applied entries stay in the engine's memory until it flushes.
//! So an entry may be removed from the log only when the engine has made its effects durable.

use quorate_raft::Index;
use quorate_storage::engine::BatchSeq;

use crate::host::Host;
use crate::records::descriptor::Descriptor;

/// How much of the applied log is durable in the engine, and can therefore be compacted.
pub(crate) struct LogDurability {
    /// The applied index that is durable in the engine. Log GC may remove entries up to it.
    durable: Index,
    /// The next value of `durable`, once this batch is durable.
    requested: Option<(BatchSeq, Index)>,
    bytes_since_durable: u64,
    /// Ticks since the replica last applied an entry or lacked a connection to a member.
    idle_ticks: u64,
}

impl LogDurability {
    pub(super) fn new(durable: Index) -> Self {
        Self {
            durable,
            requested: None,
            bytes_since_durable: 0,
            idle_ticks: 0,
        }
    }

    /// Counts the bytes of applied entries. The engine holds them in memory until they are durable.
    #[inline]
    pub(super) fn applied(&mut self, bytes: u64) {
        self.bytes_since_durable += bytes;
        self.idle_ticks = 0;
    }

    /// Counts idle ticks in which all members were reachable, after which the log is shortened. A sole member counts
    /// none, because only its log could restore a lost engine.
    pub(crate) fn count_idle(&mut self, host: &Host, shard: &Descriptor, ticks: u64) {
        let members = &shard.membership.members;
        let counts = members.len() > 1 && members.iter().all(|(_, store)| host.is_reachable(*store));
        self.idle_ticks = if counts { self.idle_ticks + ticks } else { 0 };
    }

    pub(crate) fn idle_ticks(&self) -> u64 {
        self.idle_ticks
    }

    pub(crate) fn bytes_since_durable(&self) -> u64 {
        self.bytes_since_durable
    }

    pub(crate) fn take_bytes_since_durable(&mut self) -> u64 {
        std::mem::take(&mut self.bytes_since_durable)
    }

    /// Records that the engine was asked to make `batch`, its newest, durable, when the replica had applied this index.
    pub(crate) fn requested(&mut self, batch: BatchSeq, applied: Index) {
        self.requested = Some((batch, applied));
        self.bytes_since_durable = 0;
    }

    /// Records that the engine is durable up to a batch. Returns whether more of the log may be compacted.
    pub(crate) fn engine_durable(&mut self, up_to: BatchSeq) -> bool {
        let Some((_, applied)) = self.requested.take_if(|(batch, _)| *batch <= up_to) else {
            return false;
        };
        self.set_durable(applied);
        true
    }

    /// Lets log GC remove entries up to this index.
    pub(crate) fn set_durable(&mut self, applied: Index) {
        self.durable = self.durable.max(applied);
    }

    pub(crate) fn durable_index(&self) -> Index {
        self.durable
    }
}

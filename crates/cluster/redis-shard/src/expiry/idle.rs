//! Computes when a Redis shard next has keys to expire. An idle shard *hibernates*, which means that it gets no ticks, and
//! it may do so only until then, and only if it has no other background work (Z4).
//!
//! Codes such as Z4 name rules in `docs/internals/rules.md`.

use quorate_model_redis as kv;
use quorate_store::redis_hooks::ShardState;

use crate::replica::Redis;

impl Redis {
    /// The earliest deadline of a key or a field, by the leader's last searches; `None` while it has background work.
    pub(crate) fn next_sweep_ms(&self, shard: &ShardState<'_>) -> Option<u64> {
        if !self.counting.is_complete || !self.indexing.is_idle() {
            return None;
        }
        if !self.moving.is_idle(shard) {
            return None;
        }
        let frontiers = &self.expiry.frontiers;
        if self.is_converting()
            || self.expiry.is_in_cycle()
            || !frontiers.marks.is_exhausted()
            || !frontiers.database_marks.is_exhausted()
        {
            return None;
        }
        let keys = self
            .expiry
            .no_keys_due
            .filter(|known| known.is_valid_in(shard.raft.term(), shard.descriptor.space))?;
        let databases_ms = kv::first_database_deadline(&frontiers.database_deadlines)?;
        Some(u64::min(keys.until_ms, databases_ms))
    }
}

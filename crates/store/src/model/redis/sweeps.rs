//! Removes expired keys (T3) and what is left of deleted ones, on the leader, through the log and in bounded batches.
//!
//! A removal cannot be undone, and a clock may be wrong for a moment. So removal goes by `SteadyClock`, which
//! believes a clock that jumps ahead only after a while. Reads and writes go by the wall clock, and remove the expired
//! keys that they meet. If a clock is a day ahead for a few seconds, only the keys that are used in these seconds are
//! lost, and not all that have a deadline.
//!
//! A search scans the engine, and may have to wait for its sync. So a leader remembers the time until which a search
//! would find nothing.

use quorate_keyspace as kv;
use quorate_proto::{Feature, Op};
use quorate_shard::Txn;
use quorate_storage::engine::{EngineError, View};

use super::Redis;
use crate::model::context::{ShardState, Tick};
use crate::time::NothingDue;

/// Keys that one entry removes (T3).
const SWEEP_MAX: usize = 256;
/// Ticks between two searches for expired keys.
const SWEEP_TICKS: u64 = 5;

impl Redis {
    pub(crate) fn sweeps(
        &mut self,
        view: &impl View,
        shard: &ShardState<'_>,
        tick: Tick,
    ) -> Result<Vec<Op>, EngineError> {
        let mut sweeps = self.conversions(view, shard, tick)?;
        if (tick.number.is_multiple_of(SWEEP_TICKS) || self.expiry.has_backlog) && !self.expiry.is_sweeping {
            sweeps.extend(self.sweep_keys(view, shard, tick.steady_ms)?);
        }
        if !self.expiry.is_sweeping_elements && self.generations.any(&Txn::new(view))? {
            sweeps.extend(self.sweep_elements(view, shard)?);
        }
        let has_databases =
            shard.descriptor.has_slot(kv::DATABASES_SLOT) && tick.version >= Feature::Databases.since();
        if has_databases && !self.expiry.is_sweeping_databases {
            sweeps.extend(self.sweep_databases(view, shard, tick.steady_ms)?);
        }
        sweeps.extend(self.counting.next_step(view, shard, tick)?);
        Ok(sweeps)
    }

    /// T3: the removal of expired keys.
    fn sweep_keys(
        &mut self,
        view: &impl View,
        shard: &ShardState<'_>,
        now_ms: u64,
    ) -> Result<Option<Op>, EngineError> {
        let spaces = shard.descriptor.spaces();
        let now = NothingDue {
            term: shard.raft.term(),
            space: spaces.data,
            // Not the shard's time, which a wrong clock may have driven ahead. Entries judge deadlines by the wall clock.
            until_ms: now_ms,
        };
        if now.is_covered_by(self.expiry.no_keys_due) {
            return Ok(None);
        }
        let after = match &self.expiry.swept_through {
            Some(entry) => entry.to_vec(),
            None => {
                let known = self
                    .expiry
                    .no_keys_due
                    .filter(|known| (known.term, known.space) == (now.term, now.space));
                let from_ms = known.map_or(0, |known| known.until_ms);
                let until_ms = kv::first_deadline(view, spaces.data, from_ms)?.unwrap_or(u64::MAX);
                self.expiry.no_keys_due = Some(NothingDue { until_ms, ..now });
                kv::expiry_key(spaces.data, until_ms.saturating_sub(1), &[u8::MAX])
            }
        };
        let mut found = kv::due(view, spaces, now_ms, Some(&after), SWEEP_MAX)?;
        self.expiry.has_backlog = found.has_backlog() || found.more.is_some();
        // No time says where to go on among the keys of other shards, or among many that have one deadline.
        let has_one_deadline = found.entries.windows(2).all(|pair| pair[0].0 == pair[1].0);
        let goes_on = spaces.only.is_some() || has_one_deadline && !found.has_backlog();
        self.expiry.swept_through = found.more.take().filter(|_| goes_on);
        found.reach(now_ms);
        let mut due = found.entries;
        due.retain(|(_, key)| !self.holds.is_stalled(kv::slot_of(key)));
        self.expiry.is_sweeping = !due.is_empty();
        Ok(self.expiry.is_sweeping.then_some(Op::Sweep { due }))
    }

    /// The removal of elements of large collections that were deleted, a few with each entry.
    fn sweep_elements(&mut self, view: &impl View, shard: &ShardState<'_>) -> Result<Vec<Op>, EngineError> {
        let frontiers = self.expiry.frontiers.in_term(shard.raft.term());
        let mut sweeps = kv::element_sweeps(view, shard.descriptor.spaces(), &mut frontiers.marks)?;
        sweeps
            .retain(|sweep| !matches!(sweep, Op::SweepElements { slot, .. } if self.holds.is_stalled(*slot)));
        self.expiry.is_sweeping_elements = !sweeps.is_empty();
        Ok(sweeps)
    }

    /// The removal of a few rows that have expired or are gone in the databases from 1 on.
    fn sweep_databases(
        &mut self,
        view: &impl View,
        shard: &ShardState<'_>,
        now_ms: u64,
    ) -> Result<Option<Op>, EngineError> {
        let frontiers = self.expiry.frontiers.in_term(shard.raft.term());
        let (deadlines, marks) = (&mut frontiers.database_deadlines, &mut frontiers.database_marks);
        let sweep = kv::database_sweep(view, shard.descriptor.sessions, now_ms, deadlines, marks)?;
        self.expiry.is_sweeping_databases = sweep.is_some();
        Ok(sweep)
    }
}

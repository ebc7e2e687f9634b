//! Active expiry (T3) and garbage collection. The leader finds expired keys and the elements of deleted collections,
//! and proposes *sweeps*: entries that remove a bounded number of them. `pace` says when, and how many.
//!
//! A removal cannot be undone, and a clock may be wrong for a moment. So sweeps use `SteadyClock`, which accepts a
//! forward jump only after a while. Reads and writes use the wall clock, and remove the expired keys that they meet. If
//! a clock is a day ahead for a few seconds, only the keys used in those seconds are lost, not all that have a
//! deadline.
//!
//! A search scans the engine and may need a background job. So the leader remembers the time until which it would find
//! nothing.
//!
//! Codes such as T3 name rules in `docs/internals/rules.md`.

use quorate_model_common::{Spaces, Txn};
use quorate_model_redis::{self as kv, SweepQuota};
use quorate_proto::Op;
use quorate_storage::engine::EngineError;
use quorate_store::redis_hooks::{JobKind, NothingDue, Rows, Searcher, ShardState, Tick, Wake};

use crate::expiry::state::DueKeys;
use crate::replica::Redis;

/// Ticks between two searches for expired keys, after one that has found none.
const SWEEP_TICKS: u64 = 5;
/// After a split, shards share an expiry index. A search passes over up to this many times its quota of the others' keys.
const SHARED_INDEX_FACTOR: usize = 64;

impl Redis {
    /// The background writes of a tick.
    pub(crate) fn sweeps(
        &mut self,
        searcher: &mut dyn Searcher,
        shard: &ShardState<'_>,
        tick: Tick,
    ) -> Result<Vec<Op>, EngineError> {
        let (generations, locks) = (&mut self.generations, &self.sequencer.locks);
        let mut sweeps = Vec::new();
        if tick.converts_old_data {
            sweeps = self.conversion.next(generations, locks, searcher, shard, tick)?;
        }
        self.expiry.pace.tick(tick.window_rows);
        self.expiry.steady_ms = tick.steady_ms;
        self.expiry.wants_keys |= tick.number.is_multiple_of(SWEEP_TICKS);
        self.take_searches(shard)?;
        if !self.expiry.is_in_cycle() {
            self.begin_cycle(searcher, shard)?;
        }
        sweeps.extend(self.next_slice());
        if tick.converts_old_data {
            sweeps.extend(self.counting.next_step(searcher, shard)?);
        }
        self.indexing.is_out_of_space = tick.is_out_of_space;
        sweeps.extend(self.indexing.next_step(searcher, shard)?);
        sweeps.extend(self.moving.next_step(searcher, shard, tick)?);
        Ok(sweeps)
    }

    /// T8: the sweeps that are not to wait for the next tick. Called when entries were applied, or a search has ended.
    pub(crate) fn further_sweeps(
        &mut self,
        searcher: &mut dyn Searcher,
        shard: &ShardState<'_>,
        wall_ms: u64,
    ) -> Result<Vec<Op>, EngineError> {
        // If the clock was set back since the tick, sweeps would leave their keys, and be proposed again and again.
        self.expiry.steady_ms = self.expiry.steady_ms.min(wall_ms);
        self.take_searches(shard)?;
        if !self.expiry.is_in_cycle() && self.expiry.pace.is_urgent() {
            self.begin_cycle(searcher, shard)?;
        }
        Ok(self.next_slice())
    }

    #[inline]
    pub(crate) fn has_sweep_backlog(&self) -> bool {
        self.expiry.pace.is_behind()
    }

    pub(crate) fn sweep_backlog_ticks(&self) -> u64 {
        self.expiry.pace.backlog_ticks()
    }

    fn begin_cycle(
        &mut self,
        searcher: &mut dyn Searcher,
        shard: &ShardState<'_>,
    ) -> Result<(), EngineError> {
        let quota = self.expiry.pace.begin_cycle(shard.last_taken());
        // Background threads have a low priority, so on a busy node they could fall behind the writers.
        let kind = if self.has_sweep_backlog() {
            JobKind::Short
        } else {
            JobKind::Background
        };
        if std::mem::take(&mut self.expiry.wants_keys) {
            self.search_keys(searcher, shard, quota, kind)?;
        }
        self.search_rows(searcher, shard, quota, kind)
    }

    /// The next sweeps to propose, without the slots that a slow cross-shard batch has locked (C1).
    fn next_slice(&mut self) -> Vec<Op> {
        self.expiry.pace.next_slice(|sweep| match sweep {
            Op::Sweep { mut due } => {
                due.retain(|(_, key)| !self.sequencer.locks.is_stalled(kv::slot_of(key)));
                (!due.is_empty()).then_some(Op::Sweep { due })
            }
            Op::SweepElements { slot, .. } if self.sequencer.locks.is_stalled(slot) => None,
            Op::SweepDatabases { .. } if self.sequencer.locks.is_stalled(kv::DATABASES_SLOT) => None,
            sweep => Some(sweep),
        })
    }

    /// Plans the sweeps of the searches whose jobs have ended.
    fn take_searches(&mut self, shard: &ShardState<'_>) -> Result<(), EngineError> {
        if let Some(found) = self.expiry.search.take()? {
            self.plan_keys(shard, found);
        }
        let frontiers = self.expiry.frontiers.in_term(shard.raft.term());
        if let Some((sweeps, lent)) = frontiers.search.take()? {
            for (frontier, lent) in frontiers.each().into_iter().zip(lent) {
                frontier.take_back(lent);
            }
            self.expiry.pace.plan(sweeps);
        }
        Ok(())
    }

    /// Searches for the expired keys of database 0 (T3).
    fn search_keys(
        &mut self,
        searcher: &mut dyn Searcher,
        shard: &ShardState<'_>,
        quota: SweepQuota,
        kind: JobKind,
    ) -> Result<(), EngineError> {
        let spaces = shard.descriptor.spaces();
        let now = NothingDue {
            term: shard.raft.term(),
            space: spaces.data,
            // Not the shard's time, which a wrong clock may have driven ahead. Entries check deadlines against the wall
            // clock.
            until_ms: self.expiry.steady_ms,
        };
        if now.is_covered_by(self.expiry.no_keys_due) {
            return Ok(());
        }
        let known = self
            .expiry
            .no_keys_due
            .filter(|known| known.is_valid_in(shard.raft.term(), spaces.data));
        let from_ms = known.map_or(0, |known| known.until_ms);
        // J4: until the search ends, this tracks the earliest deadline that is written after its snapshot.
        self.expiry.no_keys_due = Some(NothingDue {
            until_ms: u64::MAX,
            ..now
        });
        let swept_through = self.expiry.swept_through.clone();
        let search =
            move |rows: &Rows<'_>| due_keys(rows, spaces, (from_ms, swept_through.as_deref()), now, quota);
        match searcher.try_here(&search)? {
            Some(found) => self.plan_keys(shard, found),
            None => {
                self.expiry.search = searcher.begin_search(kind, Wake::Model(shard.descriptor.shard), search)
            }
        }
        Ok(())
    }

    fn plan_keys(&mut self, shard: &ShardState<'_>, found: DueKeys) {
        if !found
            .searched
            .is_valid_in(shard.raft.term(), shard.descriptor.space)
        {
            return;
        }
        let first_ms = found.first_ms;
        if let Some(known) = &mut self.expiry.no_keys_due {
            known.until_ms = known.until_ms.min(first_ms);
        }
        self.expiry.swept_through = found.swept_through;
        // Only the next search can tell whether a swept hash has more expired fields.
        self.expiry.wants_keys |= found.sweeps.is_cut_short || !found.sweeps.ops.is_empty();
        self.expiry.pace.plan(found.sweeps);
    }

    /// Searches for the elements of deleted large collections, and for the expired or deleted rows of the databases from
    /// 1 on.
    fn search_rows(
        &mut self,
        searcher: &mut dyn Searcher,
        shard: &ShardState<'_>,
        quota: SweepQuota,
        kind: JobKind,
    ) -> Result<(), EngineError> {
        let of_elements = searcher.try_here(|rows| self.generations.any(&Txn::new(rows)))? != Some(false);
        let of_databases = shard.descriptor.has_slot(kv::DATABASES_SLOT);
        let (spaces, now_ms) = (shard.descriptor.spaces(), self.expiry.steady_ms);
        let search = move |rows: &Rows<'_>, [marks, database_marks, deadlines]: [&mut kv::SweepCursor; 3]| {
            let mut sweeps = kv::Sweeps::default();
            if of_elements {
                sweeps = kv::element_sweeps(rows, spaces, marks, quota)?;
            }
            if of_databases {
                let cursors = [deadlines, database_marks];
                sweeps.append(kv::database_sweeps(
                    rows,
                    spaces.sessions,
                    now_ms,
                    cursors,
                    quota,
                )?);
            }
            Ok::<_, EngineError>(sweeps)
        };
        let frontiers = &mut self.expiry.frontiers;
        if let Some(sweeps) = searcher.try_here(|rows| search(rows, frontiers.each()))? {
            self.expiry.pace.plan(sweeps);
            return Ok(());
        }
        let mut lent = frontiers.each().map(kv::SweepCursor::lend);
        frontiers.search = searcher.begin_search(kind, Wake::Model(shard.descriptor.shard), move |rows| {
            Ok((search(rows, lent.each_mut())?, lent))
        });
        Ok(())
    }
}

/// Finds the keys that have expired by `now`. No key expires before `from_ms`, and the last search has stopped at
/// `swept_through` if that is set.
fn due_keys(
    rows: &Rows<'_>,
    spaces: Spaces,
    (from_ms, swept_through): (u64, Option<&[u8]>),
    now: NothingDue,
    quota: SweepQuota,
) -> Result<DueKeys, EngineError> {
    let (first_ms, after) = match swept_through {
        Some(entry) => (from_ms, entry.to_vec()),
        None => {
            let first_ms = kv::first_deadline(rows, spaces.data, from_ms)?.unwrap_or(u64::MAX);
            (
                first_ms,
                kv::expiry_key(spaces.data, first_ms.saturating_sub(1), &[u8::MAX]),
            )
        }
    };
    let mut found = kv::due(rows, spaces, now.until_ms, Some(&after), quota.keys)?;
    for _ in 0..SHARED_INDEX_FACTOR {
        let Some(after) = found.more.as_ref().filter(|_| found.entries.len() < quota.keys) else {
            break;
        };
        let next = kv::due(rows, spaces, now.until_ms, Some(after), quota.keys)?;
        found.entries.extend(next.entries);
        found.more = next.more;
    }
    // A time cannot mark where to continue among other shards' keys, or among many keys with one deadline. An engine
    // key does.
    let has_one_deadline = found.entries.windows(2).all(|pair| pair[0].0 == pair[1].0);
    let goes_on = spaces.only.is_some() || has_one_deadline && !found.has_backlog();
    Ok(DueKeys {
        searched: now,
        sweeps: found.sweeps(now.until_ms, quota),
        first_ms,
        swept_through: found.more.filter(|_| goes_on),
    })
}

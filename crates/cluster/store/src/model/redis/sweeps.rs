//! Active expiry (T3) and garbage collection. The leader finds expired keys and the elements of deleted collections,
//! and proposes *sweeps*: entries that remove a bounded number of them.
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

use quorate_model_common::Txn;
use quorate_model_redis as kv;
use quorate_proto::{Feature, Op};
use quorate_storage::engine::EngineError;

use super::Redis;
use crate::model::context::{ShardState, Tick};
use crate::pending::jobs::{JobKind, Wake};
use crate::pending::search::{Rows, Searcher};
use crate::time::NothingDue;

/// Keys that one entry removes (T3).
const SWEEP_MAX: usize = 256;
/// Ticks between two searches for expired keys.
const SWEEP_TICKS: u64 = 5;

impl Redis {
    pub(crate) fn sweeps(
        &mut self,
        searcher: &mut impl Searcher,
        shard: &ShardState<'_>,
        tick: Tick,
    ) -> Result<Vec<Op>, EngineError> {
        let (generations, locks) = (&mut self.generations, &self.sequencer.locks);
        let mut sweeps = self.conversion.next(generations, locks, searcher, shard, tick)?;
        let goes_on = self.expiry.has_backlog || self.expiry.search.is_under_way();
        if (tick.number.is_multiple_of(SWEEP_TICKS) || goes_on) && !self.expiry.is_sweeping {
            sweeps.extend(self.sweep_keys(searcher, shard, tick.steady_ms)?);
        }
        for sweep in self.sweep_rows(searcher, shard, tick)? {
            match sweep {
                Op::SweepElements { slot, .. } if self.sequencer.locks.is_stalled(slot) => continue,
                Op::SweepElements { .. } => self.expiry.is_sweeping_elements = true,
                _ => self.expiry.is_sweeping_databases = true,
            }
            sweeps.push(sweep);
        }
        let pace = &mut self.expiry.frontiers.in_term(shard.raft.term()).pace;
        pace.repeat(&mut sweeps, shard.applied.index.0, shard.last_taken().0);
        sweeps.extend(self.counting.next_step(searcher, shard, tick)?);
        Ok(sweeps)
    }

    /// Searches for expired keys, and returns the entry that removes them (T3).
    fn sweep_keys(
        &mut self,
        searcher: &mut impl Searcher,
        shard: &ShardState<'_>,
        now_ms: u64,
    ) -> Result<Option<Op>, EngineError> {
        let spaces = shard.descriptor.spaces();
        let now = NothingDue {
            term: shard.raft.term(),
            space: spaces.data,
            // Not the shard's time, which a wrong clock may have driven ahead. Entries check deadlines against the wall
            // clock.
            until_ms: now_ms,
        };
        let is_valid = |known: &NothingDue| (known.term, known.space) == (now.term, now.space);
        let from_ms = self
            .expiry
            .no_keys_due
            .filter(is_valid)
            .map_or(0, |known| known.until_ms);
        if !self.expiry.search.is_under_way() {
            if now.is_covered_by(self.expiry.no_keys_due) {
                return Ok(None);
            }
            // J4: until the search ends, this tracks the earliest deadline that is written after its snapshot.
            self.expiry.no_keys_due = Some(NothingDue {
                until_ms: u64::MAX,
                ..now
            });
        }
        let swept_through = self.expiry.swept_through.clone();
        let found = self.expiry.search.run(searcher, move |rows| {
            let (first_ms, after) = match &swept_through {
                Some(entry) => (from_ms, entry.to_vec()),
                None => {
                    let first_ms = kv::first_deadline(rows, spaces.data, from_ms)?.unwrap_or(u64::MAX);
                    (
                        first_ms,
                        kv::expiry_key(spaces.data, first_ms.saturating_sub(1), &[u8::MAX]),
                    )
                }
            };
            Ok((
                now,
                kv::due(rows, spaces, now_ms, Some(&after), SWEEP_MAX)?,
                first_ms,
            ))
        })?;
        let Some((then, mut found, first_ms)) = found.filter(|(then, ..)| is_valid(then)) else {
            return Ok(None);
        };
        if let Some(known) = &mut self.expiry.no_keys_due {
            known.until_ms = known.until_ms.min(first_ms);
        }
        self.expiry.has_backlog = found.has_backlog() || found.more.is_some();
        // A time cannot mark where to continue among other shards' keys, or among many keys with one deadline. An
        // engine key does.
        let has_one_deadline = found.entries.windows(2).all(|pair| pair[0].0 == pair[1].0);
        let goes_on = spaces.only.is_some() || has_one_deadline && !found.has_backlog();
        self.expiry.swept_through = found.more.take().filter(|_| goes_on);
        found.reach(then.until_ms);
        let mut due = found.entries;
        due.retain(|(_, key)| !self.sequencer.locks.is_stalled(kv::slot_of(key)));
        self.expiry.is_sweeping = !due.is_empty();
        Ok(self.expiry.is_sweeping.then_some(Op::Sweep { due }))
    }

    /// Returns the entries that remove some elements of deleted large collections, and some expired or deleted rows of
    /// the databases from 1 on.
    fn sweep_rows(
        &mut self,
        searcher: &mut impl Searcher,
        shard: &ShardState<'_>,
        tick: Tick,
    ) -> Result<Vec<Op>, EngineError> {
        let frontiers = self.expiry.frontiers.in_term(shard.raft.term());
        if let Some((sweeps, lent)) = frontiers.search.take()? {
            for (frontier, lent) in frontiers.each().into_iter().zip(lent) {
                frontier.take_back(lent);
            }
            return Ok(sweeps);
        }
        if frontiers.search.is_under_way() {
            return Ok(Vec::new());
        }
        let of_elements = !self.expiry.is_sweeping_elements
            && searcher.try_here(|rows| self.generations.any(&Txn::new(rows)))? != Some(false);
        let of_databases = !self.expiry.is_sweeping_databases
            && shard.descriptor.has_slot(kv::DATABASES_SLOT)
            && tick.version >= Feature::Databases.since();
        let spaces = shard.descriptor.spaces();
        let search = move |rows: &Rows<'_>, [marks, database_marks, deadlines]: [&mut kv::SweepCursor; 3]| {
            let mut sweeps = Vec::new();
            if of_elements {
                sweeps = kv::element_sweeps(rows, spaces, marks)?;
            }
            if of_databases {
                let sweep =
                    kv::database_sweep(rows, spaces.sessions, tick.steady_ms, deadlines, database_marks)?;
                sweeps.extend(sweep);
            }
            Ok::<_, EngineError>(sweeps)
        };
        if let Some(sweeps) = searcher.try_here(|rows| search(rows, frontiers.each()))? {
            return Ok(sweeps);
        }
        let mut lent = frontiers.each().map(kv::SweepCursor::lend);
        frontiers.search = searcher.begin_search(JobKind::Background, Wake::Nobody, move |rows| {
            Ok((search(rows, lent.each_mut())?, lent))
        });
        Ok(Vec::new())
    }
}

//! Decides how much garbage a leader removes at a time, so that sweeps keep up with any rate of writes (T8).
//!
//! A *sweep* is a log entry that removes a bounded amount of expired or deleted data. The leader works in *cycles*: it
//! searches, proposes sweeps for what it has found, and waits until they are applied. While garbage is left, the next
//! cycle begins at once instead of at the next tick.
//!
//! A cycle has a small fixed quota, plus twice the future garbage that the shard's clients have written during the
//! previous cycle. Sweeps and writes share the log, so the faster clients write, the more they wait for sweeps, and the
//! backlog shrinks at any rate. A burst, such as a flushed database, adds nothing to the quota. It is worked off in
//! small cycles, between which other writes go on.
//!
//! Codes such as T8 name rules in `docs/internals/rules.md`.

use std::collections::VecDeque;

use quorate_model_redis::{FutureGarbage, SweepQuota, Sweeps};
use quorate_proto::Op;
use quorate_raft::Index;

/// The fixed quota of a cycle, which takes a few milliseconds to apply.
const KEYS: usize = 512;
const MARKS: usize = 64;
const ROWS: usize = 2_000;
/// How often the fixed quota of keys and rows doubles while nobody else writes to the shard.
const DOUBLINGS_MAX: u32 = 3;
/// A cycle may remove this many times what clients have written. More than 1, because the sizes of sweeps are estimates.
const CATCH_UP_FACTOR: usize = 2;
/// The assumed size of a deleted collection, until one has been swept.
const FIRST_ROWS_PER_MARK: usize = 250;
/// The reactor proposes about this many keys at a time, where an entry counts as [`KEYS_PER_ENTRY`] more. That is more
/// than one step of applying can write, and each such step is followed by another slice.
const SLICE_KEYS: usize = 4_096;
const KEYS_PER_ENTRY: usize = 4;

/// What an applied sweep has done.
pub(crate) struct Swept {
    /// The rows of a deleted collection or database that it has removed.
    pub(crate) marked_rows: usize,
    /// What it has written itself, such as the next deadline of a hash.
    pub(crate) written: FutureGarbage,
}

/// A leader's current cycle, and what it has learned from the earlier ones.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    cycle: Cycle,
    /// Whether this cycle or the previous one has left garbage. Only then are writes counted.
    is_behind: bool,
    doublings: u32,
    /// How often the fixed quota may double and still fit into the shard's window. A client that comes during a cycle then
    /// waits no longer for it than for the writes of others.
    doublings_max: u32,
    /// The average of the last cycle that has swept collections.
    rows_per_mark: Option<usize>,
    /// Ticks since the leader last had no backlog.
    backlog_ticks: u64,
    /// A collection that was unfinished then. Some collection may always be, so only this one prolongs the backlog.
    oldest_unfinished: Option<Op>,
}

#[derive(Debug, Default)]
struct Cycle {
    /// The end of the log when it began.
    began_at: Index,
    /// Sweeps that are not proposed yet.
    planned: VecDeque<Op>,
    proposed: u64,
    applied: u64,
    /// See [`Sweeps`].
    is_cut_short: bool,
    unfinished: Vec<Op>,
    /// What was applied meanwhile, and the part of it that the sweeps have written.
    written: FutureGarbage,
    written_by_sweeps: FutureGarbage,
    /// How many sweeps have removed rows of collections, and how many rows.
    swept_marks: usize,
    marked_rows: usize,
}

impl Cycle {
    fn leaves_garbage(&self) -> bool {
        self.is_cut_short || !self.unfinished.is_empty()
    }
}

impl Pace {
    /// Begins the next cycle, and returns its quota. `last_index` is the end of the log.
    pub(crate) fn begin_cycle(&mut self, last_index: Index) -> SweepQuota {
        assert!(self.is_cycle_applied(), "cycles do not overlap");
        let next = Cycle {
            began_at: last_index,
            ..Cycle::default()
        };
        let last = std::mem::replace(&mut self.cycle, next);
        self.is_behind = last.leaves_garbage();
        let was_alone = last_index.0 <= last.began_at.0 + last.proposed;
        self.doublings = if self.is_behind && was_alone {
            self.doublings_max.min(self.doublings + 1)
        } else {
            0
        };
        self.rows_per_mark = (last.marked_rows.checked_div(last.swept_marks)).or(self.rows_per_mark);
        let is_oldest_left =
            (self.oldest_unfinished.as_ref()).is_some_and(|old| last.unfinished.contains(old));
        if !last.is_cut_short && !is_oldest_left {
            (self.backlog_ticks, self.oldest_unfinished) = (0, last.unfinished.first().cloned());
        }
        // Without this subtraction, sweeps of hashes would raise their own quota. The markers of expired collections do
        // count: no client writes them, and the quota of rows limits their sweeps.
        let deadlines = (last.written.deadlines).saturating_sub(last.written_by_sweeps.deadlines);
        let rows = last.written.rows.saturating_sub(last.written_by_sweeps.rows);
        let rows = (ROWS << self.doublings) + CATCH_UP_FACTOR * rows;
        let rows_per_mark = self.rows_per_mark.unwrap_or(FIRST_ROWS_PER_MARK);
        SweepQuota {
            keys: (KEYS << self.doublings) + CATCH_UP_FACTOR * deadlines,
            marks: (rows / rows_per_mark).clamp(1, MARKS + CATCH_UP_FACTOR * last.written.marks),
            rows,
            rows_per_mark,
        }
    }

    /// Adds the result of one of the cycle's searches.
    pub(crate) fn plan(&mut self, mut sweeps: Sweeps) {
        self.cycle.planned.extend(sweeps.ops);
        self.cycle.is_cut_short |= sweeps.is_cut_short;
        self.cycle.unfinished.append(&mut sweeps.unfinished);
        self.is_behind |= self.cycle.leaves_garbage();
    }

    /// Takes out the next planned sweeps, which the caller must propose. `admit` may change or drop each.
    pub(crate) fn next_slice(&mut self, admit: impl Fn(Op) -> Option<Op>) -> Vec<Op> {
        let (mut slice, mut keys) = (Vec::new(), 0);
        while keys < SLICE_KEYS
            && let Some(sweep) = self.cycle.planned.pop_front()
        {
            keys += KEYS_PER_ENTRY + sweep.keys().count();
            slice.extend(admit(sweep));
        }
        self.cycle.proposed += slice.len() as u64;
        slice
    }

    /// Counts an applied sweep, unless it is an earlier leader's or that of an abandoned cycle.
    pub(crate) fn applied(&mut self, swept: &Swept) {
        let cycle = &mut self.cycle;
        if cycle.applied < cycle.proposed {
            cycle.applied += 1;
            cycle.written_by_sweeps += swept.written;
            cycle.swept_marks += usize::from(swept.marked_rows > 0);
            cycle.marked_rows += swept.marked_rows;
        }
    }

    /// Counts applied writes, if there is a backlog.
    #[inline]
    pub(crate) fn count(&mut self, written: impl FnOnce() -> FutureGarbage) {
        if self.is_behind {
            self.cycle.written += written();
        }
    }

    /// Whether all sweeps that were planned so far are applied.
    pub(crate) fn is_cycle_applied(&self) -> bool {
        self.cycle.planned.is_empty() && self.cycle.applied == self.cycle.proposed
    }

    /// Whether there may be sweeps to propose before the next tick.
    #[inline]
    pub(crate) fn is_behind(&self) -> bool {
        self.is_behind
    }

    /// Whether the next cycle should follow this one at once. Not if this one could propose nothing, since the next
    /// would find the same.
    pub(crate) fn is_urgent(&self) -> bool {
        self.cycle.leaves_garbage() && self.cycle.proposed > 0
    }

    pub(crate) fn tick(&mut self, window_rows: u64) {
        self.doublings_max = DOUBLINGS_MAX.min((window_rows / ROWS as u64).max(1).ilog2());
        self.backlog_ticks += 1;
    }

    /// For how many ticks the sweeps have not caught up.
    pub(crate) fn backlog_ticks(&self) -> u64 {
        self.backlog_ticks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sweep(generation: u64) -> Op {
        Op::SweepElements { slot: 0, generation }
    }

    /// Plays a cycle with one sweep, and returns the quota of the next.
    fn cycle(pace: &mut Pace, found: Sweeps, swept: &Swept, by_clients: Option<FutureGarbage>) -> SweepQuota {
        pace.tick(100_000);
        pace.plan(Sweeps {
            ops: vec![sweep(0)],
            ..found
        });
        assert_eq!(pace.next_slice(Some).len(), 1);
        assert!(!pace.is_cycle_applied());
        pace.applied(swept);
        pace.count(|| swept.written);
        pace.count(|| by_clients.unwrap_or_default());
        pace.begin_cycle(Index(pace.cycle.began_at.0 + 1 + u64::from(by_clients.is_some())))
    }

    fn cut_short() -> Sweeps {
        Sweeps {
            is_cut_short: true,
            ..Sweeps::default()
        }
    }

    fn garbage(deadlines: usize, marks: usize, rows: usize) -> FutureGarbage {
        FutureGarbage {
            deadlines,
            marks,
            rows,
        }
    }

    #[test]
    fn the_quota_follows_what_clients_write_and_not_what_sweeps_write() {
        let mut pace = Pace::default();
        let swept = Swept {
            marked_rows: 10,
            written: garbage(500, 0, 500),
        };
        let quota = cycle(&mut pace, cut_short(), &swept, Some(garbage(0, 0, 0)));
        assert_eq!((quota.keys, quota.marks, quota.rows), (KEYS, MARKS, ROWS));
        let quota = cycle(
            &mut pace,
            cut_short(),
            &swept,
            Some(garbage(9_000, 5_000, 20_000)),
        );
        assert_eq!((quota.keys, quota.marks), (KEYS + 18_000, 4_200));
        let alone = [(); 4].map(|()| cycle(&mut pace, cut_short(), &swept, None).keys / KEYS);
        assert_eq!(alone, [2, 4, 8, 8]);
        assert_eq!(pace.backlog_ticks(), 6);
        assert_eq!(cycle(&mut pace, Sweeps::default(), &swept, None).keys, KEYS);
        assert_eq!(pace.backlog_ticks(), 0);
    }

    #[test]
    fn the_fixed_quota_grows_only_as_far_as_the_window() {
        let mut pace = Pace::default();
        let rows = [100_000, 100_000, 100_000, 9_000, 1_442, 0].map(|window_rows| {
            pace.tick(window_rows);
            pace.plan(cut_short());
            pace.begin_cycle(Index(0)).rows
        });
        assert_eq!(rows, [4_000, 8_000, 16_000, 8_000, 2_000, 2_000]);
    }

    #[test]
    fn only_the_same_unfinished_collection_prolongs_the_backlog() {
        let mut pace = Pace::default();
        let swept = Swept {
            marked_rows: 1_000,
            written: FutureGarbage::default(),
        };
        let ticks = [1, 2, 3, 3, 3, 4].map(|generation| {
            let found = Sweeps {
                unfinished: vec![sweep(generation)],
                ..Sweeps::default()
            };
            cycle(&mut pace, found, &swept, None);
            pace.backlog_ticks()
        });
        assert_eq!(ticks, [0, 0, 0, 1, 2, 0]);
    }
}

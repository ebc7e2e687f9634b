//! WATCH at the leader (rules V): when the in-memory table of watched keys can be trusted, and how its size is bounded.
//!
//! WATCH gives the client a *mark* for each key, which stays in the table until the key is written, and EXEC brings the
//! marks back. The leader checks them just before it proposes the transaction, and puts the verdicts into the entry, so
//! that all replicas agree.
//!
//! A key is *in doubt* while an entry that may write it is in the log and not applied. Its watches cannot be checked until
//! then.
//!
//! The rules are listed in `docs/internals/rules.md`.

use quorate_model_redis::watches::{self, BYTES_MAX, Origin, Watches};
use quorate_proto::{Answer, Op, Query};
use quorate_store::Times;
use quorate_store::redis_hooks::ShardState;

use crate::sequencer::Sequencer;

/// A leader hears neither of UNWATCH nor of closed connections, so it forgets a key that no WATCH has named for so long.
const LIFE_US: u64 = 3_600_000_000;

/// Ticks between two searches for such keys.
const AGING_TICKS: u64 = 1024;

/// The state from which a WATCH is answered now.
pub(crate) fn origin_of(shard: &ShardState<'_>, times: Times) -> Origin {
    let applied = shard.applied;
    Origin {
        state: [
            shard.descriptor.shard.0,
            applied.term.0,
            applied.index.0,
            applied.stamp_ms,
        ],
        proposed: shard.last_taken().0,
        now_us: times.mono_us,
    }
}

impl Sequencer {
    /// The table of watches. Applied entries break them whoever leads, but only a leader knows which keys the unapplied
    /// entries write, and only for those of its own term (V4).
    pub(crate) fn own_watches(&mut self, shard: &ShardState<'_>) -> &mut Watches {
        let leads_in = shard.serves().then(|| shard.raft.term());
        if std::mem::replace(&mut self.watches_term, leads_in) != leads_in && leads_in.is_some() {
            self.watches.doubt_all(shard.last_taken().0);
        }
        &mut self.watches
    }

    /// Adds the marks to the answer of a WATCH. Returns any other answer unchanged.
    #[inline]
    pub(crate) fn mark_watched(
        &mut self,
        shard: &ShardState<'_>,
        times: Times,
        query: &Query,
        answer: Answer,
    ) -> Answer {
        let Some(asked) = watches::asked(query) else {
            return answer;
        };
        self.own_watches(shard)
            .watch(asked, &answer, origin_of(shard, times))
    }

    /// Whether this write's watches can be checked: every entry that may break one is applied (V2).
    pub(crate) fn can_check_watches(&self, shard: &ShardState<'_>, op: &Op) -> bool {
        // Writes that Raft has refused never got their index.
        self.watches.in_doubt_until(op).min(shard.last_taken().0) <= shard.applied.index.0
    }
}

/// V4: forgets the watches that are too old, and the oldest ones while there are too many.
pub(crate) fn bound_watches(all: &mut [(&mut Sequencer, ShardState<'_>)], ticks: u64, now_us: u64) {
    let forget_through = |all: &mut [(&mut Sequencer, ShardState<'_>)], through_us| {
        for (sequencer, shard) in all {
            sequencer.own_watches(shard).forget_through(through_us);
        }
    };
    if ticks.is_multiple_of(AGING_TICKS) {
        forget_through(all, now_us.saturating_sub(LIFE_US));
    }
    while all
        .iter()
        .map(|(sequencer, _)| sequencer.watches.bytes())
        .sum::<usize>()
        > BYTES_MAX
    {
        let oldest = all
            .iter()
            .filter_map(|(sequencer, _)| sequencer.watches.oldest_us())
            .min();
        // Drop half of the age range at once, because each pass visits every key.
        let through_us = oldest.map_or(now_us, |oldest| oldest.midpoint(now_us).max(oldest));
        forget_through(all, through_us);
    }
}

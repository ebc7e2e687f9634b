//! Keeps the cross-shard transactions that a coordinator commits together (a *batch*) from delaying each other.
//!
//! A transaction leaves the batch if a shard refuses one of its locks, or if a blocked client (BLPOP and the like) must be
//! served first. If a shard or a script turns out slow, the whole batch is aborted and *regrouped*: its transactions return
//! to the queue, from which the slow ones get separate batches.
//!
//! A *member* is a transaction, its `origin` its client's connection, and its `needs` what must be locked and fetched for
//! it. The first `executor.count()` members have completed, and stay. `executor.refusal` is an error that the next one is
//! to get.
//!
//! Codes such as C17 name rules in `docs/internals/rules.md`.

use std::collections::BTreeSet;

use super::batch::{Batch, Phase, Shared};
use super::io::{Environment, Outbox};
use super::member::Member;
use super::pace::Pace;

/// One execution of a batch starts no transaction after 10 ms. If it still runs after this long, a single transaction is slow.
const SLOW_PASS_US: u64 = 50_000;

impl Batch {
    /// C17: takes out the transactions that need a refused lock, and the later ones of their connections.
    pub(super) fn remove_refused(
        &mut self,
        env: &Environment<'_>,
        shared: &mut Shared<'_>,
        out: &mut Outbox,
    ) {
        let refused = std::mem::take(&mut self.refused);
        if refused.locks.is_empty() && refused.requests.is_empty() {
            return;
        }
        let shards = BTreeSet::from_iter(refused.requests.iter().map(|slot| (env.shard_of)(*slot)));
        let mut origins = BTreeSet::new();
        let must_leave = |member: &mut Member| {
            let lacking = Vec::from_iter(member.needs.iter().filter_map(|need| {
                (need.lock()).filter(|lock| {
                    refused.locks.contains(*lock) || shards.contains(&(env.shard_of)(need.slot()))
                })
            }));
            if !lacking.is_empty() {
                // If a batch of this coordinator has them, the transaction then waits for that one instead of asking again.
                member.locks.extend(lacking);
                member.refusals += 1;
                origins.insert(member.origin);
                out.output.conflicts += 1;
            }
            origins.contains(&member.origin)
        };
        let ran = self.executor.count();
        let next = self.members().get(ran).map(|next| next.origin);
        let left = Vec::from_iter(self.admitted.members.extract_if(ran.., must_leave));
        if left.first().map(|first| first.origin) == next {
            // The error was meant for a transaction that may have left.
            self.executor.refusal = None;
        }
        shared.queue.take_refused(left, env, shared.pace, out);
    }

    /// W5: takes out the transactions that must let a blocked client go first, and the later ones of their connections.
    /// They pause, so that the client's command gets the locks.
    pub(super) fn remove_yielding(&mut self, env: &Environment<'_>, shared: &mut Shared<'_>) {
        let mut origins = BTreeSet::new();
        let must_leave = |member: &mut Member| {
            if std::mem::take(&mut member.must_yield) {
                member.yields += 1;
                member.yields_since_us.get_or_insert(env.times.mono_us);
                member.paused_until_us =
                    env.times.mono_us + shared.pace.pause_us(member.yields, env.timeouts.tick_us);
                origins.insert(member.origin);
            }
            origins.contains(&member.origin)
        };
        let ran = self.executor.count();
        if self.members().get(ran).is_some_and(|next| next.must_yield) {
            // The error was meant for that transaction.
            self.executor.refusal = None;
        }
        let left = Vec::from_iter(self.admitted.members.extract_if(ran.., must_leave));
        shared.queue.put_back(left);
    }

    /// The time from which the present step counts as slow. `None` if regrouping would not help: all transactions depend on
    /// each other (the batch is not *mixed*), or it was found slow before.
    pub(super) fn slow_from_us(&self, pace: &Pace) -> Option<u64> {
        match self.phase {
            _ if !self.admitted.is_mixed || self.id.lane == 0 || self.is_slow => None,
            Phase::Locking if !self.participants.have_answered() => Some(self.asked_us + pace.late_us()),
            Phase::Running { since_us, .. } if self.members().iter().any(|member| member.has_script) => {
                Some(since_us + SLOW_PASS_US)
            }
            _ => None,
        }
    }

    /// Checks whether the batch has just turned out slow, and marks the cause. Returns whether to abort and regroup it.
    pub(super) fn regroups(&mut self, env: &Environment<'_>, pace: &mut Pace) -> bool {
        let now_us = env.times.mono_us;
        if self.slow_from_us(pace).is_none_or(|from_us| now_us < from_us) {
            return false;
        }
        self.is_slow = true;
        if matches!(self.phase, Phase::Running { .. }) {
            let may = pace.may_regroup(now_us);
            self.admitted
                .members
                .iter_mut()
                .for_each(|member| member.is_apart |= may);
            return may;
        }
        let known = pace.slow_shards.len();
        pace.slow_shards
            .extend(self.participants.awaited().map(env.shard_of));
        pace.slow_shards.len() > known && pace.may_regroup(now_us)
    }
}

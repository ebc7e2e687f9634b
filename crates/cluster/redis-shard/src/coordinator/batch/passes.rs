//! Begins, ends and stops the *passes* of a batch of cross-shard transactions at their coordinator.
//!
//! A pass executes the transactions on a script thread, on the rows fetched from the shards so far. Reading any other row is
//! a *miss*: the coordinator then fetches the row, and begins another pass. SCRIPT KILL is handled here too.
//!
//! The batch's *members* are its transactions, of which the first `executor.count()` have completed. A transaction *yields*
//! if it leaves the batch so that a blocked client (BLPOP and the like) is served first.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate_model_redis::cross_shard::{LocalTime, RecentKeys, Signals};
use quorate_store::Times;
use quorate_store::redis_hooks::yields_until_us;

use super::{Batch, Phase};
use crate::coordinator::io::{Environment, Outbox};
use crate::coordinator::member::Member;
use crate::coordinator::pass::{Pass, PassResult};
use crate::coordinator::queue::Queue;

/// A pass is stopped this many ticks after its first miss, even if it keeps finding others.
const MISSING_TICKS_MAX: u32 = 10;

/// A batch that has run for this long keeps only the transactions that its last pass reached.
const RUNNING_US_MAX: u64 = 40_000;

/// SCRIPT KILL spares a batch younger than this, so that it does not hit other clients' quick scripts.
const KILLED_FROM_US: u64 = 100_000;
const KILLED: &str = "ERR Script killed by user with SCRIPT KILL; it has changed nothing";

impl Batch {
    /// Begins a pass, unless the clock of a shard must be read again first.
    pub(super) fn begin_pass(&mut self, env: &Environment<'_>, out: &mut Outbox) {
        let Times { mono_us, wall_ms } = env.times;
        let unconfirmed = self.executor.choose_times(LocalTime { mono_us, wall_ms });
        if !unconfirmed.is_empty() {
            let timeout = self.lock_timeout(env);
            return self.participants.ask_for_clocks(&unconfirmed, timeout, out);
        }
        self.began_us.get_or_insert(mono_us);
        self.passes += 1;
        self.run_pass(Signals::default(), env, out);
    }

    /// Begins the batch with a pass on old values, which predicts the rows that its transactions will read.
    pub(in crate::coordinator) fn begin_reconnaissance(
        &mut self,
        recent: Arc<RecentKeys>,
        env: &Environment<'_>,
        out: &mut Outbox,
    ) {
        self.executor.recent = Some(recent);
        // Nothing of this pass counts, so it starts with a miss, and `watch_pass` stops it like any pass that has one.
        let signals = Signals::default();
        signals.misses.store(1, Ordering::Relaxed);
        self.run_pass(signals, env, out);
    }

    fn run_pass(&mut self, signals: Signals, env: &Environment<'_>, out: &mut Outbox) {
        let left = &self.admitted.members[self.executor.count()..];
        // A transaction yields to the clients that blocked before it arrived. `None` once it has yielded for long enough.
        let arrival_us = |member: &Member| {
            let since_us = member.yields_since_us.unwrap_or(env.times.mono_us);
            (env.times.mono_us < yields_until_us(since_us, member.deadline)).then_some(member.since_us)
        };
        self.executor.precedence.arrivals_us = left.iter().map(arrival_us).collect();
        out.output.passes.push(Pass {
            batch: self.id,
            transactions: left
                .iter()
                .map(|member| Arc::clone(&member.transaction))
                .collect(),
            executor: std::mem::take(&mut self.executor),
            wall_ms: env.times.wall_ms,
            key_events: env.pubsub.key_events(),
            audience: Arc::clone(env.pubsub.audience()),
            cluster_version: env.cluster_version,
            budget: env.budget,
            signals: signals.clone(),
        });
        self.phase = Phase::Running {
            since_us: env.times.mono_us,
            signals,
            misses: 0,
            missing_ticks: 0,
        };
    }

    pub(in crate::coordinator) fn passed(&mut self, passed: PassResult, now_us: u64, queue: &mut Queue) {
        let Phase::Running { since_us, .. } = self.phase else {
            unreachable!("{:?} has one pass at a time", self.id)
        };
        self.passes_us += now_us.saturating_sub(since_us);
        (self.executor, self.phase) = (passed.executor, Phase::Locking);
        let ran = self.executor.count();
        for at in std::mem::take(&mut self.executor.precedence.yielding) {
            self.admitted.members[ran + at].must_yield = true;
        }
        if self.executor.is_full || self.is_killed || self.has_run_for(RUNNING_US_MAX, now_us) {
            self.cut(ran + passed.missed.len(), queue);
        }
        let (completed, others) = self.admitted.members.split_at_mut(ran);
        completed.iter_mut().for_each(|member| member.needs.clear());
        for (member, needs) in others.iter_mut().zip(passed.missed) {
            member.add_needs(needs);
        }
        // The killed script's run may have been discarded, so it is refused explicitly.
        if std::mem::take(&mut self.is_killed) {
            self.kill_next();
        }
    }

    /// Handles SCRIPT KILL. Returns whether a script is killed.
    pub(in crate::coordinator) fn kill_script(&mut self, now_us: u64) -> bool {
        let is_old = self.has_run_for(KILLED_FROM_US, now_us);
        if !matches!(self.phase, Phase::Running { .. }) {
            return is_old && self.kill_next();
        }
        self.is_killed = is_old && self.admitted.members.iter().any(|member| member.has_script);
        if self.is_killed {
            self.stop_pass();
        }
        self.is_killed
    }

    /// Between two passes, refuses the next transaction if it has a script. Returns whether it did.
    fn kill_next(&mut self) -> bool {
        let next = self.admitted.members.get(self.executor.count());
        let has_script = next.is_some_and(|next| next.has_script);
        if has_script {
            self.refuse_next(KILLED);
        }
        has_script
    }

    pub(super) fn stop_pass(&self) {
        if let Phase::Running { signals, .. } = &self.phase {
            signals.is_killed.store(true, Ordering::Relaxed);
        }
    }

    /// A script that missed a row runs on a guessed value, and may loop for ever on it. So the pass goes on only
    /// while it finds further misses.
    pub(super) fn watch_pass(&mut self) {
        if let Phase::Running {
            signals,
            misses,
            missing_ticks,
            ..
        } = &mut self.phase
            && let found @ 1.. = signals.misses.load(Ordering::Relaxed)
        {
            *missing_ticks += 1;
            if std::mem::replace(misses, found) == found || *missing_ticks >= MISSING_TICKS_MAX {
                self.stop_pass();
            }
        }
    }
}

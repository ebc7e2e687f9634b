//! The cross-shard transactions that wait at a coordinator for a *batch*: a set that locks its keys and commits together.
//! `admission` chooses those that enter the next one.
//!
//! Three kinds are held back, so that they do not stall the others. One that needs an unresponsive shard waits until that
//! shard answers a probe. One that was refused a lock pauses, or is *sent back* to its node to go to the first coordinator.
//! One that was *preempted*, because it needed many round trips, goes to the end. In each case the later transactions of the
//! same connection follow it, to keep their order.
//!
//! A `Member` is a transaction, and its `origin` its client's connection. A cluster may have several coordinators;
//! conflicts are settled at the first.
//!
//! Codes such as C20 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use quorate_model_redis::cross_shard::Transaction;
use quorate_proto::{CoordinatorReason, ForwardBody, Outcome, Query};
use quorate_storage::ShardId;
use quorate_store::redis_hooks::Progress;

use super::io::{BACKGROUND, Environment, Outbox, Purpose, Timeout};
use super::member::{Member, Origin};
use super::pace::Pace;

/// For so long a coordinator remembers that it has sent back a connection's transaction. Later ones are on their way for
/// a much shorter time. If one comes after that and runs, its node fails the earlier one.
const SENT_BACK_US: u64 = 30_000_000;

/// The waiting transactions. Invariant: those of one connection are in arrival order, after any in a batch, and at most
/// one batch has transactions of a connection.
#[derive(Default)]
pub(super) struct Queue {
    pub(super) waiting: VecDeque<Member>,
    /// How many have come or come back since `admission` has last looked.
    pub(super) arrived: usize,
    /// The shards that did not answer in time, each with a slot by which to probe it. `None` while a probe is in
    /// flight.
    pub(super) unresponsive: BTreeMap<ShardId, Option<u16>>,
    /// For each shard that a transaction waits for, when it last got closer to answering (O5).
    pub(super) awaited_us: BTreeMap<ShardId, u64>,
    /// The connections of which a transaction was sent back to go to the first coordinator, and when.
    sent_back: BTreeMap<Origin, u64>,
}

impl Queue {
    /// Takes a new transaction. `in_order` says that earlier ones of its connection were in flight when it was sent.
    pub(super) fn push(&mut self, mut member: Member, in_order: bool, out: &mut Outbox) {
        if !in_order {
            self.sent_back.remove(&member.origin);
        } else if self.sent_back.contains_key(&member.origin) {
            // C20: it must not overtake the one that was sent back.
            return member.answer(Outcome::NeedsCoordinator(CoordinatorReason::Conflict), out);
        }
        self.waiting.push_back(member);
        self.arrived += 1;
    }

    pub(super) fn is_unresponsive(&self, env: &Environment<'_>, shard: ShardId) -> bool {
        self.unresponsive.contains_key(&shard) || (env.outage)(shard, 0).is_some()
    }

    pub(super) fn shard_progressed(&mut self, shard: ShardId, at_us: u64) {
        let known_us = self.awaited_us.entry(shard).or_default();
        *known_us = at_us.max(*known_us);
    }

    /// The waiting transactions that have left a batch to let a blocked client go first (W5).
    pub(super) fn yielding(&self) -> Vec<Arc<Transaction>> {
        let members = self.waiting.iter().filter(|member| member.yields > 0);
        members.map(|member| Arc::clone(&member.transaction)).collect()
    }

    /// Returns transactions to the head of the queue, in their order. What they must fetch is worked out again.
    pub(super) fn put_back(&mut self, members: Vec<Member>) {
        for mut member in members.into_iter().rev().filter(|member| !member.is_answered()) {
            member.needs = Vec::new();
            self.waiting.push_front(member);
            self.arrived += 1;
        }
    }

    /// Takes the transactions that have left a batch because it was refused locks. The first coordinator tries them
    /// again. The others send them there, so that those with a common key meet in one batch instead of taking turns.
    pub(super) fn take_refused(
        &mut self,
        mut members: Vec<Member>,
        env: &Environment<'_>,
        pace: &Pace,
        out: &mut Outbox,
    ) {
        let now_us = env.times.mono_us;
        if env.is_first {
            for member in members.iter_mut().filter(|member| member.refusals > 0) {
                member.paused_until_us = now_us + pace.pause_us(member.refusals, env.timeouts.tick_us);
            }
            return self.put_back(members);
        }
        let origins = BTreeSet::from_iter(members.iter().map(|member| member.origin));
        for member in members.iter_mut().chain(&mut self.waiting) {
            if origins.contains(&member.origin) {
                member.answer(Outcome::NeedsCoordinator(CoordinatorReason::Conflict), out);
            }
        }
        self.waiting.retain(|member| !member.is_answered());
        self.sent_back
            .extend(origins.into_iter().map(|origin| (origin, now_us)));
    }

    /// Moves the preempted transactions behind all others, together with the later ones of their connections. So the
    /// others get their turn between any two time slices.
    pub(super) fn defer_preempted(&mut self) {
        let mut origins = BTreeSet::new();
        let (deferred, others): (VecDeque<_>, _) = self.waiting.drain(..).partition(|member| {
            if member.was_preempted() {
                origins.insert(member.origin);
            }
            origins.contains(&member.origin)
        });
        self.waiting = others;
        self.waiting.extend(deferred);
    }

    /// Refuses the transactions whose shard has had no leader for too long, and probes the unresponsive shards.
    pub(super) fn tick(&mut self, env: &Environment<'_>, out: &mut Outbox) {
        self.sent_back
            .retain(|_, at_us| env.times.mono_us < *at_us + SENT_BACK_US);
        self.waiting.retain_mut(|member| {
            if member
                .waits_for
                .and_then(|shard| (env.outage)(shard, member.progress_us))
                == Some(true)
            {
                member.time_out(Progress::NotProposed, out);
            }
            !member.is_answered()
        });
        let awaited = BTreeSet::from_iter(self.waiting.iter().filter_map(|member| member.waits_for));
        self.awaited_us.retain(|shard, _| awaited.contains(shard));
        for shard in awaited {
            self.shard_progressed(shard, (env.election_progress_us)(shard));
        }
        for (shard, slot) in &mut self.unresponsive {
            if let Some(slot) = slot.take() {
                let body = ForwardBody::Read(Query::Barrier);
                let timeout = Timeout {
                    is_renewed: true,
                    ..BACKGROUND
                };
                out.ask(slot, body, timeout, Purpose::Probe(env.shard, *shard));
            }
        }
    }
}

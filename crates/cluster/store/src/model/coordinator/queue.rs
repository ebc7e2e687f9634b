//! The transactions that wait for a batch, and the choice of those that enter the next one.
//!
//! A transaction that needs an unresponsive shard is set aside until that shard answers a probe, so that it does not
//! stall the others. Later transactions of the same connection wait with it, to keep their order. So they do behind
//! one that was *preempted*: it has needed so many round trips that its batch was dropped to let others run.
//!
//! Codes such as C10 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use quorate_model_redis::cross_shard::{Fetched, Need, Transaction};
use quorate_proto::{CrossShard, ForwardBody, Outcome, Query, Session, Work};
use quorate_storage::{ShardId, StoreId};

use super::io::{BACKGROUND_MS, Environment, Outbox, Purpose};
use crate::pending::waiters::Waiter;
use crate::pending::waiting::{Interruption, Progress, Timeouts};

/// A batch admits no further transaction once it has this many, or once they are known to need `NEEDS_MAX` keys and
/// exactly-once sessions.
const MEMBERS_MAX: usize = 256;
const NEEDS_MAX: usize = 2048;

/// A transaction's first time slice, its second and all later ones are its whole time divided by these numbers.
const SLICE_SHARES: [u64; 3] = [32, 8, 3];

/// A transaction in the queue or in a batch, with the client that waits for it.
pub(crate) struct Member {
    pub(super) transaction: Arc<Transaction>,
    /// `None` once it is answered.
    waiter: Option<Waiter>,
    /// Identifies the client's connection: the store that forwarded the transaction, and the stream there.
    origin: (Option<StoreId>, u64),
    since_us: u64,
    deadline_us: u64,
    /// The size limit of a read's answer.
    bytes_max: Option<u32>,
    /// The rows that the batch must still fetch for this transaction.
    pub(super) needs: Vec<Need>,
    /// Whether a pass has found that it reads more than its declared keys.
    pub(super) reads_undeclared: bool,
    /// What the transaction had fetched or missed when its last time slice ended.
    pub(super) resumes_with: Vec<Need>,
    /// How many of its time slices have ended.
    preemptions: usize,
    /// How many batches with this transaction have failed.
    pub(super) failures: u32,
    /// The unresponsive shard for which the transaction was set aside.
    pub(super) waits_for: Option<ShardId>,
    /// Whether it needs a batch of its own.
    pub(super) is_alone: bool,
    /// Whether a shard panicked while reading this transaction's rows. Its next batch only replies with an error.
    pub(super) has_panicked: bool,
}

impl Member {
    pub(crate) fn new(
        cross_shard: CrossShard,
        session: Option<Session>,
        waiter: Waiter,
        (since_us, deadline_us): (u64, u64),
        bytes_max: Option<u32>,
    ) -> Self {
        let store = if let Waiter::Peer { store, .. } = waiter {
            Some(store)
        } else {
            None
        };
        Self {
            is_alone: matches!(cross_shard.work, Work::Moment { .. }),
            transaction: Arc::new(Transaction::new(cross_shard.work, session)),
            waiter: Some(waiter),
            origin: (store, cross_shard.stream),
            since_us,
            deadline_us,
            bytes_max,
            needs: Vec::new(),
            reads_undeclared: false,
            resumes_with: Vec::new(),
            preemptions: 0,
            failures: 0,
            waits_for: None,
            has_panicked: false,
        }
    }

    pub(super) fn answer(&mut self, outcome: Outcome, out: &mut Outbox) {
        let outcome = match (outcome, self.bytes_max) {
            (Outcome::Done(answer), Some(max)) if answer.bytes() > max as usize => {
                Outcome::TooLong(answer.bytes() as u32)
            }
            (outcome, _) => outcome,
        };
        out.output
            .answers
            .extend(self.waiter.take().map(|waiter| (waiter, outcome)));
    }

    /// Adds the needs that a pass has found.
    pub(super) fn add_needs(&mut self, found: Vec<Need>) {
        let is_undeclared = |need: &Need| !matches!(need, Need::Slot(_)) && !self.needs.contains(need);
        self.reads_undeclared = self.reads_undeclared || found.iter().any(is_undeclared);
        self.needs.extend(found);
    }

    /// Splits needs that span several shards at the shard borders, so that all shards are asked in parallel.
    pub(super) fn divide_needs(&mut self, env: &Environment<'_>) {
        let mut parts = Vec::new();
        self.needs.retain(|need| {
            let Some(Range { mut start, end }) = need.parallel_slots() else {
                return true;
            };
            while start < end {
                let shard = (env.shard_of)(start);
                let border = (start..end)
                    .find(|slot| (env.shard_of)(*slot) != shard)
                    .unwrap_or(end);
                parts.push(need.part_in(start..border));
                start = border;
            }
            false
        });
        self.needs.append(&mut parts);
    }

    /// How long a batch may run for this transaction alone before it makes way for others. The slices grow, so that it
    /// gets through even if its keys change between them.
    pub(super) fn time_slice_us(&self) -> u64 {
        let share = SLICE_SHARES[self.preemptions.min(SLICE_SHARES.len() - 1)];
        self.deadline_us.saturating_sub(self.since_us) / share
    }

    /// Prepares the transaction to continue in a later batch, which begins by fetching what this one has.
    pub(super) fn preempt(&mut self, fetched: &Fetched) {
        self.resumes_with = fetched.needs_to_repeat();
        self.resumes_with.append(&mut self.needs);
        self.preemptions += 1;
        self.is_alone = true;
    }

    pub(super) fn was_preempted(&self) -> bool {
        self.preemptions > 0
    }

    pub(super) fn is_answered(&self) -> bool {
        self.waiter.is_none()
    }

    pub(super) fn has_expired(&self, progress: Progress, timeouts: Timeouts) -> bool {
        match progress {
            Progress::NotProposed => timeouts.has_expired(self.since_us, self.deadline_us),
            Progress::Proposed => timeouts.has_passed(self.deadline_us),
        }
    }

    fn time_out(&mut self, out: &mut Outbox) {
        self.answer(
            Interruption::Timeout(self.waits_for).outcome(Progress::NotProposed),
            out,
        );
    }
}

/// The waiting transactions. Invariant: those of one connection are in arrival order, after any in the current batch.
#[derive(Default)]
pub(super) struct Queue {
    pub(super) waiting: VecDeque<Member>,
    /// The shards that did not answer in time, each with a slot by which to probe it. `None` while a probe is in
    /// flight.
    pub(super) unresponsive: BTreeMap<ShardId, Option<u16>>,
}

impl Queue {
    pub(super) fn is_unresponsive(&self, env: &Environment<'_>, shard: ShardId) -> bool {
        self.unresponsive.contains_key(&shard) || (env.outage)(shard, 0).is_some()
    }

    /// Moves the transactions that can run now to a batch.
    pub(super) fn admit(&mut self, env: &Environment<'_>, members: &mut Vec<Member>, out: &mut Outbox) {
        let mut identities =
            BTreeSet::from_iter(members.iter().flat_map(|member| member.transaction.identities()));
        let (mut aside, mut blocked, mut needs) = (Vec::new(), BTreeSet::new(), 0);
        while members.len() < MEMBERS_MAX
            && needs < NEEDS_MAX
            && !members.first().is_some_and(|first| first.is_alone)
            && let Some(mut next) = self.waiting.pop_front()
        {
            let may_run = !blocked.contains(&next.origin)
                && (!next.is_alone || members.is_empty())
                && self.has_its_shards(env, &mut next)
                // C10: a retry of a write in this batch waits for a later batch, which finds the recorded answer.
                && next.transaction.identities().into_iter().all(|identity| identities.insert(identity));
            if may_run && env.timeouts.expires_soon(next.since_us, next.deadline_us) {
                // Admission control: if it timed out in the batch, all transactions of the batch would have to run again.
                next.time_out(out);
            } else if may_run {
                needs += next.needs.len();
                members.push(next);
            } else {
                blocked.insert(next.origin);
                aside.push(next);
            }
        }
        self.put_back(aside);
    }

    fn has_its_shards(&self, env: &Environment<'_>, member: &mut Member) -> bool {
        if !member
            .waits_for
            .is_some_and(|shard| self.is_unresponsive(env, shard))
        {
            member.needs = member.transaction.needs();
            member.needs.extend_from_slice(&member.resumes_with);
            member.divide_needs(env);
            let mut shards = Vec::from_iter(member.needs.iter().map(|need| (env.shard_of)(need.slot())));
            shards.dedup();
            member.waits_for = shards.into_iter().find(|shard| self.is_unresponsive(env, *shard));
        }
        member.waits_for.is_none()
    }

    pub(super) fn put_back(&mut self, members: Vec<Member>) {
        for mut member in members.into_iter().rev().filter(|member| !member.is_answered()) {
            member.needs = Vec::new();
            self.waiting.push_front(member);
        }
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
        self.waiting.retain_mut(|member| {
            if member
                .waits_for
                .and_then(|shard| (env.outage)(shard, member.since_us))
                == Some(true)
            {
                member.time_out(out);
            }
            !member.is_answered()
        });
        for (shard, slot) in &mut self.unresponsive {
            if let Some(slot) = slot.take() {
                let body = ForwardBody::Read(Query::Barrier);
                out.ask(slot, body, BACKGROUND_MS, Purpose::Probe(*shard));
            }
        }
    }
}

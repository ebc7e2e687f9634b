//! `Member`: one cross-shard transaction at its coordinator, with the rows and locks that it needs, its failed attempts, and
//! the client that waits for it.
//!
//! It waits in the queue, and then runs in a *batch* of transactions that commit together. A *pass* executes a batch on the
//! rows fetched so far, and finds further *needs*: rows to lock and fetch. A transaction that takes many passes is
//! *preempted*, and continues in batches of its own, each limited to a time slice.
//!
//! Codes such as C17 name rules in `docs/internals/rules.md`.

use std::ops::Range;
use std::sync::Arc;

use quorate_model_redis::cross_shard::locks::LockSet;
use quorate_model_redis::cross_shard::{Fetched, Need, Transaction};
use quorate_proto::{CrossShard, Delay, Outcome, Session, Work};
use quorate_storage::{ShardId, StoreId};
use quorate_store::redis_hooks::{Client, Cost, Deadline, Interruption, Progress, Renew, Timeouts, Waiter};

use super::io::{Environment, Outbox};

/// A transaction with more keys or bytes than this has a batch of its own, since it would delay all others in it.
const SHARED_KEYS_MAX: usize = 1024;
const SHARED_BYTES_MAX: usize = 1 << 20;

/// C17: after so many refused locks, a transaction gets a batch that waits for them.
const REFUSALS_MAX: u32 = 3;

/// Identifies a client's connection: the store that forwards its transactions (`None` for a client of this worker), and the
/// connection's number there.
pub(super) type Origin = (Option<StoreId>, u64);

/// A transaction's first time slice, its second and all later ones are its whole time divided by these numbers.
const SLICE_SHARES: [u64; 3] = [32, 8, 3];

/// A transaction in the queue or in a batch, with the client that waits for it.
pub(crate) struct Member {
    pub(super) transaction: Arc<Transaction>,
    /// `None` once it is answered.
    waiter: Option<Waiter>,
    pub(super) origin: Origin,
    /// When it arrived, by the monotonic clock.
    pub(super) since_us: u64,
    pub(super) deadline: Deadline,
    /// When it arrived, or last made progress.
    pub(super) progress_us: u64,
    /// Who has sent it, and the cost at which it was admitted.
    pub(super) client: Option<Client>,
    pub(super) cost: Cost,
    /// The size limit of a read's answer. A longer one is replaced by `Outcome::TooLong`, and its node asks again.
    bytes_max: Option<u32>,
    /// The rows that the batch must still fetch for this transaction.
    pub(super) needs: Vec<Need>,
    /// The locks that it is known to need before it runs.
    pub(super) locks: LockSet,
    pub(super) has_script: bool,
    /// Whether a pass has found that it reads more than its declared keys.
    pub(super) reads_undeclared: bool,
    /// What the transaction had fetched or missed when its last time slice ended.
    pub(super) resumes_with: Vec<Need>,
    /// How many of its time slices have ended.
    preemptions: usize,
    /// How many batches with this transaction have failed.
    pub(super) failures: u32,
    /// How often it has left a batch because a shard refused one of its locks.
    pub(super) refusals: u32,
    /// Whether it must leave its batch to let a blocked client go first (W5), and how often it has done so.
    pub(super) must_yield: bool,
    pub(super) yields: u32,
    /// When it first had to yield (W6).
    pub(super) yields_since_us: Option<u64>,
    /// It joins no batch before this time, because that would probably fail like the last.
    pub(super) paused_until_us: u64,
    /// Whether it shares a batch only with transactions that it has a lock or a connection in common with.
    pub(super) is_apart: bool,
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
        (since_us, deadline): (u64, Deadline),
        (client, cost): (Option<Client>, Cost),
        bytes_max: Option<u32>,
    ) -> Self {
        let store = if let Waiter::Peer { store, .. } = waiter {
            Some(store)
        } else {
            None
        };
        let needs_all_shards = matches!(cross_shard.work, Work::Moment { .. });
        let transaction = Transaction::new(cross_shard.work, session);
        let needs = transaction.needs();
        Self {
            is_alone: needs_all_shards || is_large(transaction.work()),
            locks: needs.iter().filter_map(Need::lock).collect(),
            has_script: transaction.has_script(),
            transaction: Arc::new(transaction),
            waiter: Some(waiter),
            origin: (store, cross_shard.stream),
            since_us,
            deadline,
            progress_us: since_us,
            client,
            cost,
            bytes_max,
            needs,
            reads_undeclared: false,
            resumes_with: Vec::new(),
            preemptions: 0,
            failures: 0,
            // One that needs all shards would hardly ever find them free, so it waits for its locks from the start.
            refusals: if needs_all_shards { REFUSALS_MAX } else { 0 },
            must_yield: false,
            yields: 0,
            yields_since_us: None,
            paused_until_us: 0,
            is_apart: false,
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
                // A shard's slots are consecutive, so a binary search finds the first one that it lacks.
                let (shard, mut inside, mut border) = ((env.shard_of)(start), start, end);
                while border - inside > 1 {
                    let middle = inside.midpoint(border);
                    match (env.shard_of)(middle) == shard {
                        true => inside = middle,
                        false => border = middle,
                    }
                }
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
        self.deadline.at_us().saturating_sub(self.since_us) / share
    }

    /// Prepares the transaction to continue in a later batch, which begins by fetching what this one has.
    pub(super) fn preempt(&mut self, fetched: &Fetched) {
        self.resumes_with = fetched.needs_to_repeat();
        self.resumes_with.append(&mut self.needs);
        self.locks.extend(self.resumes_with.iter().filter_map(Need::lock));
        self.preemptions += 1;
        self.is_alone = true;
    }

    pub(super) fn was_preempted(&self) -> bool {
        self.preemptions > 0
    }

    pub(super) fn renew(&mut self, progress_us: u64, renew: &mut Renew<'_>) {
        self.progress_us = self.progress_us.max(progress_us);
        if let Some(waiter) = &self.waiter {
            renew(waiter, &mut self.deadline, progress_us);
        }
    }

    /// Whether a batch with this transaction has failed, or has waited for its locks in vain.
    pub(super) fn is_delayed(&self) -> bool {
        self.failures > 0 || self.refusals > REFUSALS_MAX
    }

    pub(super) fn must_wait_for_locks(&self) -> bool {
        self.refusals >= REFUSALS_MAX
    }

    pub(super) fn is_answered(&self) -> bool {
        self.waiter.is_none()
    }

    pub(super) fn has_expired(&self, progress: Progress, timeouts: Timeouts) -> bool {
        match progress {
            Progress::NotProposed => timeouts.has_expired(self.since_us, self.deadline),
            Progress::Proposed => timeouts.has_passed(self.deadline),
        }
    }

    pub(super) fn time_out(&mut self, progress: Progress, out: &mut Outbox) {
        let cause = match self.waits_for {
            Some(shard) => Interruption::Timeout(Some(shard)),
            None => Interruption::Delayed(Delay::Coordinator),
        };
        self.answer(cause.outcome(progress), out);
    }
}

fn is_large(work: &Work) -> bool {
    work.bytes() > SHARED_BYTES_MAX || work.keys().count() > SHARED_KEYS_MAX
}

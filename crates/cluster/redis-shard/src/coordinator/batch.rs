//! The state machine of one *batch* at a coordinator: a set of cross-shard transactions (its *members*) that lock their keys
//! at the shards, run one after another, and commit together.
//!
//! A script's keys are not all known in advance. So the batch alternates between locking keys, which also fetches their
//! rows, and a *pass*, which executes its transactions on the rows fetched so far. Once no transaction misses a row, the
//! batch commits in two phases. A transaction that needs many round trips gets batches of its own, each for a time slice.
//! One that needs too much data is refused. The shards that a batch locks are its *participants*, and a request to one is
//! routed by any of its slots.
//!
//! Codes such as O4 name rules in `docs/internals/rules.md`.

mod copying;
mod passes;

use std::collections::VecDeque;

use quorate_model_redis::cross_shard::locks::LockSet;
use quorate_model_redis::cross_shard::{
    BatchExecutor, ClockReading, DeferredCopy, Need, OVER_BUDGET, Signals,
};
use quorate_proto::{BatchId, FetchedRange, Lock, Outcome, RowRange, Work};
use quorate_raft::Index;
use quorate_store::redis_hooks::Cost;
use quorate_store::{ClientOutcome, Refusal, Times};

use super::admitted::Admitted;
use super::decisions::Decisions;
use super::io::{Environment, Outbox, Timeout};
use super::member::Member;
use super::pace::Pace;
use super::participants::Participants;
use super::queue::Queue;
use super::read_ahead::ReadAhead;
use crate::two_phase::{LockResult, Vote};

/// After this many passes, or fetches that follow the first pass, the transactions that have completed commit
/// without waiting for the others.
const SHARED_PASSES_MAX: u32 = 8;
/// They also commit without the others once the batch has made two passes and has run for this long.
const SHARED_US_MAX: u64 = 500_000;

/// A transaction that has fetched or written so many bytes is long, however few passes it needs.
const LONG_BYTES_MIN: usize = 1 << 20;

/// A large transaction that has found its node short of memory pauses this long.
const MEMORY_PAUSE_US: u64 = 200_000;

/// The lock timeout doubles for each failed batch of a transaction, at most this many times.
const DOUBLINGS_MAX: u32 = 3;

/// The lock timeout grows by 1 ms for so many keys, up to `KEYS_MS_MAX`, or a busy shard would never be in time for a large
/// MSET.
const KEYS_PER_MS: usize = 4;
const KEYS_MS_MAX: usize = 3_000;

pub(super) struct Batch {
    pub(super) id: BatchId,
    /// The transactions, in order. Those that the executor has completed come first.
    pub(super) admitted: Admitted,
    /// The locks that it has asked for or is about to. No other batch of its coordinator begins with one of them.
    pub(super) locks: LockSet,
    pub(super) refused: Refused,
    /// Holds the fetched rows and the results so far. Its `count()` is the number of completed transactions, and its
    /// `refusal` an error that the next one gets instead of running. Moved into the pass while one runs.
    pub(super) executor: Box<BatchExecutor>,
    /// The memory of the fetched rows, also while a pass has them.
    pub(super) fetched_bytes: usize,
    pub(super) participants: Participants,
    pub(super) phase: Phase,
    pub(super) created_us: u64,
    /// When it began, or last made progress.
    pub(super) progress_us: u64,
    /// When the first pass began, by the monotonic clock. `None` until then.
    began_us: Option<u64>,
    /// When the outstanding `LockSlots` requests were sent. No others are sent until all are answered.
    pub(super) asked_us: u64,
    passes: u32,
    /// How long the passes have taken together.
    passes_us: u64,
    /// How often rows were asked for after the first pass.
    fetches: u32,
    /// Whether the batch will still admit the transactions that arrive while it waits for its first locks.
    is_open: bool,
    /// Whether SCRIPT KILL has stopped the pass that is running.
    is_killed: bool,
    /// Whether one of its steps has turned out slow.
    pub(super) is_slow: bool,
    /// The first reason for which the batch must be aborted. The next step returns it.
    failure: Option<End>,
}

/// The locks that a batch's last requests did not get.
#[derive(Default)]
pub(super) struct Refused {
    pub(super) locks: LockSet,
    /// The routing slots of the requests that got none.
    pub(super) requests: Vec<u16>,
}

/// What a batch shares with the other batches of its coordinator.
pub(super) struct Shared<'a> {
    pub(super) queue: &'a mut Queue,
    pub(super) decisions: &'a mut Decisions,
    /// Predicts which rows the transactions will read.
    pub(super) ahead: &'a mut ReadAhead,
    /// The waiting times, which follow the measured commit time.
    pub(super) pace: &'a mut Pace,
    pub(super) others: &'a VecDeque<Batch>,
    /// Whether a decision that publishes may be proposed now.
    pub(super) may_publish: bool,
}

pub(super) enum Phase {
    /// Locks and rows are requested, or the next pass is about to begin.
    Locking,
    /// A pass runs on a script thread. A *miss* is its read of a row that is not fetched yet.
    Running {
        since_us: u64,
        signals: Signals,
        /// How many misses the pass had at the last tick.
        misses: usize,
        /// The ticks since its first miss.
        missing_ticks: u32,
    },
    /// All transactions have run, and the elements of a large value are on their way to another key.
    Copying(Box<Copying>),
    /// Prepare and Release are sent. Holds one slot of each written shard.
    Voting(Vec<u16>),
    /// Decide is proposed, so only the log can end the batch.
    Deciding {
        /// One slot of each written shard, to which Finish is sent.
        written: Vec<u16>,
        /// Whether the decision carries pub/sub messages.
        publishes: bool,
        since_us: u64,
        /// The end of the log at the first step after the proposal. If that is applied without the decision, Raft has
        /// refused it.
        log_end: Option<Index>,
    },
}

/// How a batch ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Committed,
    /// Aborted without a failure. The remaining transactions run in another batch.
    Dropped,
    /// A shard refused a lock or voted no, or Raft refused the decision.
    Refused,
    /// The shard with this slot did not answer in time.
    Unresponsive(u16),
}

/// How far a batch has got with copying a large value, which it does page by page after its transactions have run.
pub(super) struct Copying {
    copy: DeferredCopy,
    /// The elements that are not staged yet.
    rest: RowRange,
    /// The answer to the last request for them, once it has come.
    fetched: Option<Vec<FetchedRange>>,
}

impl Batch {
    pub(super) fn new(id: BatchId, admitted: Admitted, now_us: u64) -> Self {
        let mut batch = Self {
            id,
            locks: admitted
                .members
                .iter()
                .flat_map(|member| member.locks.iter())
                .collect(),
            admitted,
            refused: Refused::default(),
            executor: Box::default(),
            fetched_bytes: 0,
            participants: Participants::new(id, now_us),
            phase: Phase::Locking,
            created_us: now_us,
            progress_us: now_us,
            began_us: None,
            asked_us: now_us,
            passes: 0,
            passes_us: 0,
            fetches: 0,
            is_open: true,
            is_killed: false,
            is_slow: false,
            failure: None,
        };
        if batch.members()[0].has_panicked {
            batch.refuse_next(quorate_model_common::panics::REPLY);
        }
        batch
    }

    pub(super) fn members(&self) -> &[Member] {
        &self.admitted.members
    }

    pub(super) fn is_deciding(&self) -> bool {
        matches!(self.phase, Phase::Deciding { .. })
    }

    /// Whether its decision is proposed, and has messages.
    pub(super) fn is_publishing(&self) -> bool {
        matches!(self.phase, Phase::Deciding { publishes: true, .. })
    }

    pub(super) fn is_delayed(&self) -> bool {
        self.members().iter().any(Member::is_delayed)
    }

    pub(super) fn waits_for_locks(&self) -> bool {
        self.admitted.kind.waits
    }

    /// Advances the batch until it must wait. Returns how it ended, if it has.
    pub(super) fn step(
        &mut self,
        env: &Environment<'_>,
        shared: &mut Shared<'_>,
        out: &mut Outbox,
    ) -> Option<End> {
        if self.is_deciding() {
            return self.follow_decision(env, shared, out);
        }
        if self.regroups(env, shared.pace) {
            self.fail(End::Dropped);
        }
        loop {
            match &self.phase {
                _ if self.failure.is_some() => return self.failure,
                _ if self.has_lost_members() => return Some(End::Dropped),
                Phase::Running { .. } | Phase::Deciding { .. } => return None,
                _ if !self.participants.have_answered() => return None,
                _ if self.is_in_commit_wait(env.times.mono_us) => return None,
                Phase::Locking => self.go_on(env, shared, out),
                Phase::Copying(_) => self.copy_on(env, out),
                Phase::Voting(written) if written.is_empty() => return Some(End::Committed),
                // Raft would refuse the decision.
                Phase::Voting(_) if env.is_handing_over => return None,
                Phase::Voting(_) if !shared.may_publish && !self.participants.left_to_decision.is_empty() => {
                    return None;
                }
                Phase::Voting(written) => {
                    let (written, publications) = (
                        written.clone(),
                        std::mem::take(&mut self.participants.left_to_decision),
                    );
                    let (publishes, commits) = (!publications.is_empty(), Some((self.id, written.clone())));
                    shared.decisions.propose(env.shard, commits, publications, out);
                    self.phase = Phase::Deciding {
                        written,
                        publishes,
                        since_us: env.times.mono_us,
                        log_end: None,
                    };
                    return None;
                }
            }
        }
    }

    /// Ends the batch once its Decide is applied and the subscribers' nodes have acknowledged its messages (E12), or once
    /// the log shows that Raft did not accept the entry.
    fn follow_decision(
        &mut self,
        env: &Environment<'_>,
        shared: &mut Shared<'_>,
        out: &mut Outbox,
    ) -> Option<End> {
        let Phase::Deciding {
            written,
            publishes,
            since_us,
            log_end,
        } = &mut self.phase
        else {
            unreachable!("{} has proposed no decision", self.id)
        };
        if !shared.decisions.is_kept(self.id) {
            let log_end = env.log_end.min(*log_end.get_or_insert(env.log_end));
            return (env.applied >= log_end).then_some(End::Refused);
        }
        if *publishes && !env.has_receipts {
            return None;
        }
        shared.pace.note_commit(env.times.mono_us - *since_us);
        shared.decisions.finish(self.id, std::mem::take(written), out);
        Some(End::Committed)
    }

    /// When the batch needs a step although no message may come.
    pub(super) fn alarm_us(&self, now_us: u64, pace: &Pace) -> Option<u64> {
        let commit_wait = self
            .is_in_commit_wait(now_us)
            .then(|| self.executor.times_reached_us());
        commit_wait.into_iter().chain(self.slow_from_us(pace)).min()
    }

    /// Whether the batch must wait for a leader's clock to reach its time (T5).
    ///
    /// The votes need not wait: a shard in which a key was found expired is written, and so stays locked until the
    /// decision. Only a transaction that lists keys, as with KEYS, skips expired ones without writing their shard.
    fn is_in_commit_wait(&self, now_us: u64) -> bool {
        let have_all_run = || {
            self.admitted.members[self.executor.count()..]
                .iter()
                .all(Member::is_answered)
        };
        now_us < self.executor.times_reached_us()
            && (matches!(self.phase, Phase::Voting(_)) || self.executor.has_listed_keys() && have_all_run())
    }

    /// Whether no client waits for the batch, or it contains the effects of a transaction that has already timed out.
    fn has_lost_members(&self) -> bool {
        self.admitted.members.iter().all(Member::is_answered)
            || self.admitted.members[..self.executor.count()]
                .iter()
                .any(Member::is_answered)
    }

    /// Once all lock requests are answered: asks for votes, fetches more rows, or begins a pass.
    fn go_on(&mut self, env: &Environment<'_>, shared: &mut Shared<'_>, out: &mut Outbox) {
        self.remove_yielding(env, shared);
        self.remove_refused(env, shared, out);
        if self.has_lost_members() {
            return;
        }
        let (ran, queue) = (self.executor.count(), &mut *shared.queue);
        if self.admitted.members.get(ran).is_some_and(Member::is_answered) {
            self.executor.refusal = None;
        }
        self.admitted.members.retain(|member| !member.is_answered());
        if ran == self.admitted.members.len() {
            return self.copy_or_vote(env, out);
        }
        let fetched = self.executor.fetched.bytes() as u64;
        if ran == 0 && fetched > env.budget.bytes / 8 && fetched < env.largest_batch_bytes {
            // A15: the node is short of memory, so the batch is dropped. It must not wait with its locks, which the requests
            // that have the memory may need. The largest batch goes on, because its own rows may be what makes memory short.
            self.cut(1, queue);
            self.admitted.members[0].paused_until_us = env.times.mono_us + MEMORY_PAUSE_US;
            return self.fail(End::Dropped);
        }
        let is_too_large = fetched > env.budget.bytes;
        if self.executor.refusal.is_none() && (self.is_long(env.times.mono_us) || is_too_large) {
            let next = &mut self.admitted.members[ran];
            if ran > 0 || is_too_large && !std::mem::replace(&mut next.is_alone, true) {
                return self.cut(ran, queue);
            }
            self.cut(1, queue);
            if is_too_large {
                self.refuse_next(OVER_BUDGET);
            } else if self.has_run_for(self.admitted.members[0].time_slice_us(), env.times.mono_us) {
                // C14: its time slice is over, and others may be waiting for its keys.
                self.admitted.members[0].preempt(&self.executor.fetched);
                return self.fail(End::Dropped);
            }
        }
        self.asked_us = env.times.mono_us;
        self.fetch(env, queue, shared.ahead, out);
        if !self.participants.have_answered() {
            self.fetches += u32::from(self.passes > 0);
            return;
        }
        // Nothing was asked for. So if the next transaction still lacks something, its shard is unresponsive.
        if let Some(need) = self.admitted.members[ran].needs.first() {
            self.admitted.members[ran].waits_for = Some((env.shard_of)(need.slot()));
            self.cut(ran, queue);
        } else if std::mem::take(&mut self.is_open) {
            // The first locks had to wait for the previous batch, whose clients have sent new transactions by now.
            let known = self.members().len();
            queue.admit(&mut self.admitted, (shared.others, shared.pace), env, out);
            let new = &self.admitted.members[known..];
            self.locks
                .extend(new.iter().flat_map(|member| member.locks.iter()));
        } else {
            if self.executor.precedence.has_clients() {
                self.executor.precedence.paused = queue.yielding();
            }
            self.begin_pass(env, out);
        }
    }

    fn is_long(&self, now_us: u64) -> bool {
        self.passes.max(self.fetches) >= SHARED_PASSES_MAX
            || self.passes > 1 && self.has_run_for(SHARED_US_MAX, now_us)
    }

    /// Whether it is at work for a single transaction that is long. Each step of such work has a time limit of its own.
    pub(super) fn is_at_long_work(&self, now_us: u64) -> bool {
        let is_large = self.executor.fetched.bytes().max(self.executor.bytes()) >= LONG_BYTES_MIN;
        self.members().len() == 1
            && match self.phase {
                Phase::Running { .. } | Phase::Copying(_) => true,
                Phase::Locking | Phase::Voting(_) => is_large || self.is_long(now_us),
                Phase::Deciding { .. } => false,
            }
    }

    /// Keeps the first `kept` transactions and returns the rest to the queue.
    fn cut(&mut self, kept: usize, queue: &mut Queue) {
        queue.put_back(self.admitted.members.split_off(kept));
    }

    fn refuse_next(&mut self, error: &'static str) {
        self.executor.refusal = Some(error);
        self.admitted.members[self.executor.count()].needs.clear();
    }

    /// Locks and fetches the rows that the transactions lack, except from unresponsive shards.
    fn fetch(&mut self, env: &Environment<'_>, queue: &Queue, ahead: &mut ReadAhead, out: &mut Outbox) {
        for member in &mut self.admitted.members {
            member.divide_needs(env);
            member.needs.retain_mut(|need| self.executor.fetched.lacks(need));
        }
        let needs = self.admitted.members.iter().flat_map(|member| &member.needs);
        self.locks.extend(needs.clone().filter_map(Need::lock));
        let timeout = self.lock_timeout(env);
        for (shard, mut lock) in self.participants.lock_requests(env, needs) {
            if lock.lock_token.is_some() || !queue.is_unresponsive(env, shard) {
                // A backup (view 0) or a KEYS needs a snapshot of every shard at one moment. Each takes its own under the
                // lock.
                if let Work::Moment { view, .. } = *self.admitted.members[0].transaction.work() {
                    (lock.opens_view, lock.listing) = (view == 0, (view > 0).then_some(view));
                }
                lock.waits = self.waits_for_locks() && self.id.lane > 0;
                ahead.add_to(&mut lock);
                self.participants.lock(lock, timeout, out);
            }
        }
    }

    /// How long a shard may take to answer a `LockSlots`. A first attempt gives way soon, because the batch may have locks in
    /// other shards. A later one waits while the shard makes progress, or a busy shard would never be in time.
    fn lock_timeout(&self, env: &Environment<'_>) -> Timeout {
        let failures = self.admitted.members.iter().map(|member| member.failures).max();
        let keys: usize = self
            .admitted
            .members
            .iter()
            .map(|member| member.transaction.work().keys().count() + member.resumes_with.len())
            .sum();
        let first_ms = (env.election_us / 2_000) as u32 + (keys / KEYS_PER_MS).min(KEYS_MS_MAX) as u32;
        Timeout {
            ms: first_ms.max(1) << failures.unwrap_or(0).min(DOUBLINGS_MAX),
            is_renewed: self.is_delayed(),
        }
    }

    /// Handles the response to a `LockSlots` that was routed by `slot` and asked for all of `slots`. `None` means all of the
    /// shard.
    pub(super) fn held(
        &mut self,
        times: Times,
        (slot, mut slots): (u16, Option<Vec<u16>>),
        outcome: &ClientOutcome,
        pace: &mut Pace,
    ) {
        let ClientOutcome::Done(answer) = outcome else {
            return self.fail(End::Unresponsive(slot));
        };
        let asked_us = self.asked_us;
        let (mut held, wall_ms) = match LockResult::from(answer) {
            LockResult::Granted(timed) => {
                self.refused.locks.extend(timed.refused.iter().copied());
                if let Some(slots) = &mut slots {
                    slots.retain(|slot| !timed.refused.contains(&Lock::Slot(*slot)));
                }
                self.executor.precedence.add(timed.blocked, self.asked_us);
                (timed.held, timed.wall_ms)
            }
            LockResult::Busy if matches!(self.phase, Phase::Copying(_)) => return self.fail(End::Refused),
            LockResult::Busy => {
                self.refused.requests.push(slot);
                return self.participants.succeeded(slot);
            }
            LockResult::Lost => return self.fail(End::Refused),
            LockResult::Panicked => {
                // O4: the shard cannot tell which transaction's rows made it panic, so each is retried in a batch of its
                // own.
                let is_alone = self.admitted.members.len() == 1;
                for member in &mut self.admitted.members {
                    (member.is_alone, member.has_panicked) = (true, is_alone);
                }
                return self.fail(End::Refused);
            }
        };
        if !self.participants.join(&held) {
            return self.fail(End::Refused);
        }
        self.participants.drop_repeated_view(&mut held);
        self.participants.succeeded(slot);
        if let Phase::Copying(copying) = &mut self.phase {
            copying.fetched = Some(held.ranges);
            return;
        }
        if !self.waits_for_locks() {
            pace.note_answer(held.lock_token.shard, times.mono_us - self.asked_us);
        }
        let clock = ClockReading {
            wall_ms,
            asked_us,
            answered_us: times.mono_us,
        };
        self.executor.fetched.add(slots.as_deref(), held, clock);
        self.fetched_bytes = self.executor.fetched.bytes();
    }

    /// Handles a vote: the response to a Prepare or a Release.
    pub(super) fn voted(&mut self, slot: u16, outcome: &ClientOutcome, out: &mut Outbox) {
        match (outcome, self.participants.of(slot)) {
            (ClientOutcome::Done(answer), _) => match Vote::from(answer) {
                Vote::Yes => self.participants.succeeded(slot),
                Vote::No => self.fail(End::Refused),
            },
            (ClientOutcome::NotApplied(Refusal::DiskFull), Some((slots, _))) => {
                for (member, _) in self
                    .admitted
                    .members
                    .iter_mut()
                    .zip(self.executor.needs_space(slots))
                    .filter(|(_, needs)| *needs)
                {
                    member.answer(Outcome::DiskFull, out);
                }
                self.fail(End::Refused);
            }
            _ => self.fail(End::Unresponsive(slot)),
        }
    }

    fn has_run_for(&self, us: u64, now_us: u64) -> bool {
        self.began_us.is_some_and(|began_us| now_us >= began_us + us)
    }

    fn fail(&mut self, end: End) {
        self.failure.get_or_insert(end);
    }

    pub(super) fn tick(&mut self, env: &Environment<'_>, out: &mut Outbox) {
        if self.is_deciding() {
            return;
        }
        self.watch_pass();
        self.participants.tick(env.times.mono_us, out);
    }

    /// Replies to the clients of a committed batch. No result leaves the batch anywhere else (C11).
    pub(super) fn reply(mut self, out: &mut Outbox) {
        assert_eq!(
            self.admitted.members.len(),
            self.executor.count(),
            "{:?} commits what has run",
            self.id
        );
        out.output.committed += 1;
        out.output.transactions += self.admitted.members.len() as u64;
        out.output.key_counts += self.executor.key_counts();
        // Only the whole batch is measured. Its work is shared out in proportion to the estimates.
        let rows =
            self.passes_us + Cost::of_bytes(self.executor.fetched.bytes() + self.executor.bytes()).rows();
        let costs = self.admitted.members.iter().map(|member| member.cost);
        let estimated = costs.clone().map(Cost::rows).sum::<u64>().max(1);
        (out.output.costs).extend(costs.map(|cost| (cost, rows.saturating_mul(cost.rows()) / estimated)));
        for (member, outcome) in self.admitted.members.iter_mut().zip(self.executor.outcomes()) {
            member.answer(outcome.clone(), out);
        }
    }

    /// Aborts an undecided batch. Returns its transactions.
    pub(super) fn abort(self, out: &mut Outbox) -> Vec<Member> {
        self.stop_pass();
        self.participants.abort(out);
        out.output.aborted += 1;
        self.admitted.members
    }
}

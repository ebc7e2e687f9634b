//! The main loop of one coordinator of cross-shard transactions, for one Raft term of its leader.
//!
//! It takes waiting transactions from its queue, and begins a *batch* for them: a set that locks its keys and commits
//! together. It advances the running batches, and ends each by replying or by putting its transactions back. Each running
//! batch occupies a numbered *lane*. A shard admits only one batch of a lane at a time.
//!
//! Codes such as C8 name rules in `docs/internals/rules.md`.

use std::collections::VecDeque;

use quorate_proto::{Answer, BatchId};
use quorate_raft::Term;
use quorate_storage::ShardId;
use quorate_store::redis_hooks::{Interruption, Progress, Timeouts};
use quorate_store::{ClientOutcome, Times};

use super::admission::MEMBERS_MAX;
use super::admitted::Admitted;
use super::batch::{Batch, End, Shared};
use super::decisions::Decisions;
use super::growth::Rate;
use super::io::{Environment, Outbox, Purpose};
use super::member::Member;
use super::pace::Pace;
use super::pass::PassResult;
use super::queue::Queue;
use super::read_ahead::ReadAhead;
use crate::two_phase::Decision;

/// How many batches run at once, in the lanes from 1 on.
const LANES: u8 = 128;

/// Once the batches that have just begun have so many transactions, further ones are collected for a while.
const LINGERS_FROM: usize = 4;

/// If this many transactions wait and none can run, arrivals are ignored for a while, so that not each causes a scan of the
/// queue.
const RESTS_FROM: usize = 64;

pub(super) struct Coordinator {
    shard: ShardId,
    pub(super) term: Term,
    pub(super) queue: Queue,
    pub(super) batches: VecDeque<Batch>,
    /// When a batch last committed, and when there last was evidence that delayed transactions make progress; see `progress`.
    pub(super) committed_us: u64,
    pub(super) evidence_us: u64,
    /// The lane of the newest batch; 0 before the first.
    last_lane: u8,
    pub(super) decisions: Decisions,
    ahead: ReadAhead,
    pace: Pace,
    /// The time of the first step.
    elected_us: Option<u64>,
    pub(super) rate: Rate,
    /// When something other than an arrival may let a waiting transaction run: the end of a pause, or 0 for now. `None` if
    /// there is no such time.
    retries_at_us: Option<u64>,
    /// Arrivals begin no batch before this time; see [`RESTS_FROM`].
    rests_until_us: u64,
    /// When the next step is needed although no message may come.
    pub(super) alarm_us: Option<u64>,
    /// Whether a tick has come since the last step.
    has_ticked: bool,
}

impl Coordinator {
    pub(super) fn new(shard: ShardId, term: Term) -> Self {
        Self {
            shard,
            term,
            queue: Queue::default(),
            batches: VecDeque::new(),
            committed_us: 0,
            evidence_us: 0,
            last_lane: 0,
            decisions: Decisions::default(),
            ahead: ReadAhead::default(),
            pace: Pace::default(),
            elected_us: None,
            rate: Rate::default(),
            retries_at_us: None,
            rests_until_us: 0,
            alarm_us: None,
            has_ticked: false,
        }
    }

    pub(super) fn is_deciding(&self) -> bool {
        self.batches.iter().any(Batch::is_deciding)
    }

    /// Ends all waits, and aborts the batches whose decision is not proposed.
    pub(super) fn resign(mut self, out: &mut Outbox) {
        self.interrupt(Interruption::LostLeadership(None), out);
        for batch in self.batches.into_iter().filter(|batch| !batch.is_deciding()) {
            batch.abort(out);
        }
    }

    pub(super) fn interrupt(&mut self, cause: Interruption, out: &mut Outbox) {
        for (member, progress) in self.members() {
            member.answer(cause.outcome(progress), out);
        }
        self.queue.waiting.clear();
    }

    pub(super) fn tick(&mut self, timeouts: Timeouts, out: &mut Outbox) {
        for (member, progress) in self.members() {
            if member.has_expired(progress, timeouts) {
                member.time_out(progress, out);
            }
        }
        self.queue.waiting.retain(|member| !member.is_answered());
        self.has_ticked = true;
    }

    /// All transactions, in batches and in the queue. Those of a batch count as proposed once its decision is.
    fn members(&mut self) -> impl Iterator<Item = (&mut Member, Progress)> {
        let in_batches = self.batches.iter_mut().flat_map(|batch| {
            let progress = if batch.is_deciding() {
                Progress::Proposed
            } else {
                Progress::NotProposed
            };
            (batch.admitted.members.iter_mut()).map(move |member| (member, progress))
        });
        let waiting = self.queue.waiting.iter_mut();
        in_batches.chain(waiting.map(|member| (member, Progress::NotProposed)))
    }

    /// What a participant that has prepared a batch is to do with it (C8).
    ///
    /// No quorum need confirm this leader: a later one decides no batch of this term or an earlier one.
    pub(super) fn decision(&self, batch: BatchId) -> Decision {
        let is_under_way = self.batches.iter().any(|own| own.id == batch);
        if self.decisions.is_kept(batch) {
            // E12: the batch's keys stay locked until the subscribers' nodes have acknowledged its pub/sub messages
            // (*receipts*).
            return if is_under_way {
                Decision::Pending
            } else {
                Decision::Commit
            };
        }
        let knows_term = batch.coordinator == self.shard && self.term >= batch.term;
        if knows_term && self.decisions.are_loaded && !is_under_way {
            Decision::Abort
        } else {
            Decision::Pending
        }
    }

    pub(super) fn kill_script(&mut self, now_us: u64) -> bool {
        let killed = self.batches.iter_mut().map(|batch| batch.kill_script(now_us));
        killed.filter(|is_killed| *is_killed).count() > 0
    }

    /// Handles a shard's response. Returns whether a step is due.
    pub(super) fn answered(
        &mut self,
        times: Times,
        (slot, purpose): (u16, Purpose),
        outcome: &ClientOutcome,
        out: &mut Outbox,
    ) -> bool {
        let is_ok = *outcome == ClientOutcome::Done(Answer::Ok);
        let batch = purpose
            .batch()
            .and_then(|id| self.batches.iter_mut().find(|batch| batch.id == id));
        match (purpose, batch) {
            (Purpose::LockSlots(_, slots), Some(batch)) => {
                batch.held(times, (slot, slots), outcome, &mut self.pace)
            }
            (Purpose::Vote(_), Some(batch)) => batch.voted(slot, outcome, out),
            (Purpose::Probe(_, shard), _) if is_ok => {
                self.queue.unresponsive.remove(&shard);
                self.retry_now();
            }
            (Purpose::Probe(_, shard), _) => _ = self.queue.unresponsive.insert(shard, Some(slot)),
            (Purpose::Commit(id), _) => {
                self.decisions.shard_answered(id, slot, is_ok);
                return false;
            }
            (Purpose::LockSlots(..) | Purpose::Vote(_) | Purpose::Notice, _) => return false,
        }
        true
    }

    pub(super) fn passed(&mut self, passed: PassResult, now_us: u64) {
        if let Some(batch) = self.batches.iter_mut().find(|batch| batch.id == passed.batch) {
            batch.passed(passed, now_us, &mut self.queue);
        }
    }

    fn retry_now(&mut self) {
        (self.retries_at_us, self.rests_until_us) = (Some(0), 0);
    }

    /// Advances the batches, and begins further ones, until all must wait.
    pub(super) fn step(&mut self, env: &Environment<'_>, out: &mut Outbox) {
        let now_us = env.times.mono_us;
        let elected_us = *self.elected_us.get_or_insert(now_us);
        if env.has_applied_all {
            self.decisions.catch_up();
            // The time that the term's first entry took is the first estimate of the commit time.
            self.pace.begin_with(now_us - elected_us);
        }
        let has_ticked = std::mem::take(&mut self.has_ticked);
        if has_ticked {
            self.retry_now();
            self.decisions.tick(out);
            self.batches.iter_mut().for_each(|batch| batch.tick(env, out));
        }
        self.step_batches(Batch::is_deciding, false, env, out);
        // E12: a shard's receipts are awaited as a whole. So the decisions that publish are proposed in groups, each
        // once the last has its receipts.
        let may_publish = !self.batches.iter().any(Batch::is_publishing);
        self.step_batches(|batch| !batch.is_deciding(), may_publish, env, out);
        self.begin_batches(env, out);
        if has_ticked {
            self.queue.tick(env, out);
            // Deletes the records of finished batches. While batches are deciding, a later entry does that.
            if !self.is_deciding() {
                self.decisions.propose(env.shard, None, Vec::new(), out);
            }
        }
        let alarms = self
            .batches
            .iter()
            .filter_map(|batch| batch.alarm_us(now_us, &self.pace));
        self.alarm_us = alarms
            .chain(self.admits_at_us(env).filter(|at_us| *at_us > now_us))
            .min();
    }

    fn step_batches(
        &mut self,
        which: impl Fn(&Batch) -> bool,
        may_publish: bool,
        env: &Environment<'_>,
        out: &mut Outbox,
    ) {
        for _ in 0..self.batches.len() {
            match self.batches.pop_front() {
                Some(batch) if which(&batch) => self.step_batch(batch, may_publish, env, out),
                other => self.batches.extend(other),
            }
        }
    }

    fn step_batch(&mut self, mut batch: Batch, may_publish: bool, env: &Environment<'_>, out: &mut Outbox) {
        let mut shared = Shared {
            queue: &mut self.queue,
            decisions: &mut self.decisions,
            ahead: &mut self.ahead,
            pace: &mut self.pace,
            others: &self.batches,
            may_publish,
        };
        let Some(end) = batch.step(env, &mut shared, out) else {
            return self.batches.push_back(batch);
        };
        let had_time_slice = batch.members().iter().any(Member::was_preempted);
        self.end(env, batch, end, out);
        if had_time_slice {
            self.queue.defer_preempted();
        }
        self.retry_now();
    }

    /// When the waiting transactions are to be looked at next, unless something else happens before.
    fn admits_at_us(&self, env: &Environment<'_>) -> Option<u64> {
        let may_begin =
            self.decisions.are_loaded && !env.is_handing_over && self.batches.len() < LANES.into();
        if !may_begin || self.queue.waiting.is_empty() {
            return None;
        }
        let at_us = match self.queue.arrived {
            0 => self.retries_at_us?,
            1..MEMBERS_MAX => self.rests_until_us,
            _ => return Some(0),
        };
        let ends_us = |batch: &Batch| batch.created_us + self.pace.linger_us();
        let young = self
            .batches
            .iter()
            .filter(|batch| ends_us(batch) > env.times.mono_us);
        // Once the recently begun batches have enough transactions, the next one waits to collect more.
        let lingers = young.clone().map(|batch| batch.members().len()).sum::<usize>() >= LINGERS_FROM;
        Some(young.filter(|_| lingers).map(ends_us).fold(at_us, u64::max))
    }

    fn begin_batches(&mut self, env: &Environment<'_>, out: &mut Outbox) {
        let now_us = env.times.mono_us;
        if self.admits_at_us(env).is_none_or(|at_us| at_us > now_us) {
            return;
        }
        let mut has_begun = false;
        while let Some(batch) = self.begin(env, out) {
            self.step_batch(batch, false, env, out);
            has_begun = true;
        }
        let pauses = self.queue.waiting.iter().map(|member| member.paused_until_us);
        self.retries_at_us = pauses.filter(|until_us| *until_us > now_us).min();
        let rests = !has_begun && self.queue.waiting.len() >= RESTS_FROM;
        (self.queue.arrived, self.rests_until_us) =
            (0, if rests { now_us + self.pace.linger_us() } else { 0 });
    }

    fn begin(&mut self, env: &Environment<'_>, out: &mut Outbox) -> Option<Batch> {
        let lane = self.free_lane()?;
        let mut admitted = Admitted::default();
        self.queue
            .admit(&mut admitted, (&self.batches, &self.pace), env, out);
        admitted.members.first()?;
        (self.last_lane, out.batches) = (lane, out.batches + 1);
        let id = BatchId {
            coordinator: self.shard,
            lane,
            term: self.term,
            number: out.batches,
        };
        let mut batch = Batch::new(id, admitted, env.times.mono_us);
        // Scripts that read undeclared keys first run without locks on recent values, to find out what to fetch.
        if let Some(recent) = self.ahead.keys_to_predict(batch.members()) {
            batch.begin_reconnaissance(recent, env, out);
        }
        Some(batch)
    }

    /// The lanes are used in turn, so that a batch seldom has to wait at a shard for the Finish of its predecessor.
    fn free_lane(&self) -> Option<u8> {
        let mut lanes = (self.last_lane + 1..=LANES).chain(1..=self.last_lane);
        lanes.find(|lane| self.batches.iter().all(|batch| batch.id.lane != *lane))
    }

    /// Replies to a committed batch's clients. Otherwise aborts it, and returns its transactions to the queue.
    fn end(&mut self, env: &Environment<'_>, batch: Batch, end: End, out: &mut Outbox) {
        if end == End::Committed {
            self.ahead.learn(batch.members(), &batch.executor);
            self.rate.add(batch.members().len() as u64);
            self.committed_us = env.times.mono_us;
            if batch.is_delayed() {
                self.evidence_us = self.committed_us;
            }
            return batch.reply(out);
        }
        if let End::Unresponsive(slot) = end {
            self.queue
                .unresponsive
                .entry((env.shard_of)(slot))
                .or_insert(Some(slot));
        }
        let mut members = batch.abort(out);
        for member in members.iter_mut().filter(|_| end != End::Dropped) {
            member.failures += 1;
            if member.failures > 1 {
                member.paused_until_us = env.times.mono_us + env.timeouts.tick_us;
            }
        }
        self.queue.put_back(members);
    }
}

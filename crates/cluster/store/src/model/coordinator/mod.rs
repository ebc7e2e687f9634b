//! The coordinator of cross-shard transactions: two-phase locking and two-phase commit, in batches (rules C,
//! docs/internals/transactions.md).
//!
//! A command, MULTI or script whose keys are in several slots must take effect atomically. All such transactions go to
//! one coordinator: the leader of a dedicated shard, whose Raft log holds only commit decisions. It runs one batch at a
//! time, so there are no deadlocks, and runs the transactions of a batch serially, so they cannot conflict. A batch
//! takes these steps:
//!
//! 1. `LockSlots` locks the slots at each shard's leader and fetches their rows.
//! 2. A *pass* executes the transactions on the fetched rows. If one misses a row, the batch locks and fetches more,
//!    and makes another pass.
//! 3. `Prepare` makes the writes durable at each written shard, and `Release` confirms that a shard that was only read
//!    still had its lock. These are the votes.
//! 4. `Decide`, in the coordinator's own log, is the commit point.
//! 5. `Finish` has the written shards apply the writes and unlock.
//!
//! Until `Decide` is proposed, a batch can be aborted and its transactions run in another one. A batch without a
//! recorded decision counts as aborted (presumed abort). The shards' side is in `model::redis::participant`.
//!
//! | file | what it has |
//! | --- | --- |
//! | `queue` | waiting transactions, and unresponsive shards |
//! | `batch` | the steps of a batch, and its limits |
//! | `participants` | the requests to a batch's shards |
//! | `read_ahead` | what earlier batches tell about the reads of the next one |
//! | `pass` | one execution of the transactions, on a script thread |
//! | `decisions` | the replicated commit decisions, and their deletion |
//! | `io` | inputs from the store, and outputs to it |
//!
//! Codes such as C8 name rules in `docs/internals/rules.md`.

mod batch;
pub(crate) mod decisions;
pub(crate) mod io;
mod participants;
pub(crate) mod pass;
pub(crate) mod queue;
mod read_ahead;

use quorate_model_common::Space;
use quorate_proto::{Answer, BatchId, Decide};
use quorate_raft::Term;
use quorate_storage::ShardId;
use quorate_storage::engine::EngineError;

use self::batch::{Batch, End};
use self::decisions::Decisions;
use self::io::{Environment, Outbox, Output, Purpose};
use self::pass::PassResult;
use self::queue::{Member, Queue};
use self::read_ahead::ReadAhead;
use crate::api::{ClientOutcome, RequestId};
use crate::pending::search::Searcher;
use crate::pending::waiting::{Interruption, Progress, Timeouts};
use crate::time::Times;

/// The coordinator's in-memory state. Each worker has one, which is idle unless the worker leads the coordinator's
/// shard.
#[derive(Default)]
pub(crate) struct Coordinator {
    /// The shard and term in which this worker leads. When they change, all fields except `batches` and `out` are
    /// reset.
    leads: Option<(ShardId, Term)>,
    batches: u64,
    queue: Queue,
    batch: Option<Batch>,
    decisions: Decisions,
    ahead: ReadAhead,
    out: Outbox,
    is_due: bool,
    /// When the batch's commit wait ends, which no message announces.
    alarm_us: Option<u64>,
    has_ticked: bool,
    /// Set after repeated failures: no batch begins before the next tick, since it would probably fail too.
    is_paused: bool,
}

impl Coordinator {
    /// Whether [`Coordinator::step`] must be called in this iteration of the event loop.
    #[inline]
    pub(crate) fn is_due(&self) -> bool {
        self.is_due
    }

    /// Schedules a step if a commit wait has ended. Otherwise returns how long it still lasts.
    #[inline]
    pub(crate) fn check_alarm(&mut self, now_us: u64) -> Option<u64> {
        self.is_due |= self.alarm_us.take_if(|alarm_us| *alarm_us <= now_us).is_some();
        self.alarm_us.map(|alarm_us| alarm_us - now_us)
    }

    /// Reports that a replica has applied entries. Schedules a step if it is the coordinator's own.
    #[inline]
    pub(crate) fn applied(&mut self, shard: ShardId) {
        if self.leads.is_some_and(|(own, _)| own == shard) {
            self.is_due = true;
        }
    }

    /// Reports that the coordinator's replica has applied a decision.
    pub(crate) fn decided(&mut self, decide: &Decide) {
        self.decisions.applied(decide);
    }

    /// Answers the transactions that have timed out. The rest of a tick's work is left to the next step.
    pub(crate) fn tick(&mut self, timeouts: Timeouts) {
        for (member, progress) in members(&mut self.batch, &mut self.queue) {
            if member.has_expired(progress, timeouts) {
                member.answer(
                    Interruption::Timeout(member.waits_for).outcome(progress),
                    &mut self.out,
                );
            }
        }
        self.queue.waiting.retain(|member| !member.is_answered());
        self.has_ticked = self.leads.is_some();
        self.is_due |= self.has_ticked;
    }

    /// Sets the shard and term in which this worker leads, if any. A change ends all waits and aborts an undecided
    /// batch.
    pub(crate) fn lead(&mut self, leads: Option<(ShardId, Term)>) {
        if self.leads == leads {
            return;
        }
        self.interrupt(Interruption::LostLeadership(None));
        if let Some(batch) = self.batch.take().filter(|batch| !batch.is_deciding()) {
            batch.abort(&mut self.out);
        }
        self.out.asked.clear();
        *self = Self {
            leads,
            batches: self.batches,
            out: std::mem::take(&mut self.out),
            is_due: true,
            ..Self::default()
        };
    }

    /// Answers all waiting transactions with `cause`. The current batch is then dropped, unless its decision is already
    /// proposed.
    pub(crate) fn interrupt(&mut self, cause: Interruption) {
        for (member, progress) in members(&mut self.batch, &mut self.queue) {
            member.answer(cause.outcome(progress), &mut self.out);
        }
        self.queue.waiting.clear();
    }

    pub(crate) fn take(&mut self, member: Member) {
        self.queue.waiting.push_back(member);
        self.is_due |= self.batch.is_none();
    }

    /// Whether a batch is committed; `None` if that cannot be said yet (C8).
    ///
    /// No quorum need confirm this leader: a later one decides no batch of this term or an earlier one.
    pub(crate) fn decision(&self, batch: BatchId) -> Option<bool> {
        let is_under_way = self.batch.as_ref().is_some_and(|own| own.id == batch);
        if self.decisions.is_kept(batch) {
            // E12: the batch's slots stay locked while its messages wait for receipts.
            return (!is_under_way).then_some(true);
        }
        let knows_term = self
            .leads
            .is_some_and(|(shard, term)| shard == batch.coordinator && term >= batch.term);
        (knows_term && self.decisions.are_loaded && !is_under_way).then_some(false)
    }

    pub(crate) fn kill_script(&mut self, now_us: u64) -> bool {
        self.batch.as_mut().is_some_and(|batch| batch.kill_script(now_us))
    }

    /// Handles a shard's response to a request of the coordinator.
    pub(crate) fn answered(&mut self, times: Times, id: RequestId, outcome: &ClientOutcome) {
        let Some((slot, purpose)) = self.out.asked.remove(&id) else {
            return;
        };
        let is_ok = *outcome == ClientOutcome::Done(Answer::Ok);
        match (purpose, &mut self.batch) {
            (Purpose::LockSlots(id, slots), Some(batch)) if batch.id == id => {
                batch.held(times, slot, slots.as_deref(), outcome);
            }
            (Purpose::Vote(id), Some(batch)) if batch.id == id => batch.voted(slot, outcome, &mut self.out),
            (Purpose::Probe(shard), _) if is_ok => _ = self.queue.unresponsive.remove(&shard),
            (Purpose::Probe(shard), _) => _ = self.queue.unresponsive.insert(shard, Some(slot)),
            (Purpose::Commit(id), _) if is_ok => return self.decisions.shard_finished(id, slot),
            (Purpose::Commit(id), _) => return self.decisions.shard_failed(id, slot),
            (Purpose::LockSlots(..) | Purpose::Vote(_) | Purpose::Notice, _) => return,
        }
        self.is_due = true;
    }

    pub(crate) fn passed(&mut self, passed: PassResult, now_us: u64) {
        if let Some(batch) = self.batch.as_mut().filter(|batch| batch.id == passed.batch) {
            batch.passed(passed, now_us, &mut self.queue);
            self.is_due = true;
        }
    }

    /// Loads the decisions of earlier leaders. Called before each step, once the leader has applied its whole log.
    pub(crate) fn load(&mut self, searcher: &mut impl Searcher, space: Space) -> Result<(), EngineError> {
        self.decisions.load(searcher, space, &mut self.out)
    }

    /// Advances the current batch, and begins further ones, until something must be waited for.
    pub(crate) fn step(&mut self, env: &Environment<'_>) {
        if env.has_applied_all {
            self.decisions.catch_up();
        }
        let has_ticked = std::mem::take(&mut self.has_ticked);
        if has_ticked {
            self.is_paused = false;
            self.decisions.tick(&mut self.out);
            if let Some(batch) = &mut self.batch {
                batch.tick(env, &mut self.out);
            }
        }
        while let Some(mut batch) = self.batch.take().or_else(|| self.begin(env)) {
            let parts = (&mut self.queue, &mut self.decisions, &mut self.ahead);
            let Some(end) = batch.step(env, parts, &mut self.out) else {
                let waits = batch.is_in_commit_wait(env.times.mono_us);
                self.alarm_us = waits.then(|| batch.executor.times_reached_us());
                self.batch = Some(batch);
                break;
            };
            let had_time_slice = batch.members.iter().any(Member::was_preempted);
            self.end(env, batch, end);
            if had_time_slice {
                self.queue.defer_preempted();
            }
        }
        if has_ticked {
            self.queue.tick(env, &mut self.out);
            // While a decision is in flight, nothing else is proposed: the batch would have to wait for that entry too.
            if !self.batch.as_ref().is_some_and(Batch::is_deciding) {
                self.decisions.propose(None, Vec::new(), &mut self.out);
            }
        }
    }

    fn begin(&mut self, env: &Environment<'_>) -> Option<Batch> {
        let may_begin = self.decisions.are_loaded && !self.is_paused && !env.is_handing_over;
        let (coordinator, term) = self.leads.filter(|_| may_begin)?;
        let mut members = Vec::new();
        self.queue.admit(env, &mut members, &mut self.out);
        members.first()?;
        self.batches += 1;
        let id = BatchId {
            coordinator,
            term,
            number: self.batches,
        };
        let mut batch = Batch::new(id, members, env.times.mono_us);
        if let Some(recent) = self.ahead.keys_to_predict(&batch.members) {
            batch.begin_reconnaissance(recent, env, &mut self.out);
        }
        Some(batch)
    }

    fn end(&mut self, env: &Environment<'_>, batch: Batch, end: End) {
        if end == End::Committed {
            self.ahead.learn(&batch.members, &batch.executor);
            return batch.reply(&mut self.out);
        }
        if let End::Unresponsive(slot) = end {
            self.queue
                .unresponsive
                .entry((env.shard_of)(slot))
                .or_insert(Some(slot));
        }
        let mut members = batch.abort(&mut self.out);
        for member in members.iter_mut().filter(|_| end != End::Dropped) {
            member.failures += 1;
            self.is_paused |= member.failures > 1;
        }
        self.queue.put_back(members);
    }

    /// Takes the requests, proposals, passes and answers that the store must carry out.
    pub(crate) fn take_output(&mut self) -> Output {
        self.is_due = false;
        std::mem::take(&mut self.out.output)
    }

    /// The pending output, from which a store that ticks or stops takes only the answers.
    pub(crate) fn output(&mut self) -> &mut Output {
        &mut self.out.output
    }
}

/// All transactions, in the batch and in the queue. Those of a batch count as proposed once its decision is.
fn members<'a>(
    batch: &'a mut Option<Batch>,
    queue: &'a mut Queue,
) -> impl Iterator<Item = (&'a mut Member, Progress)> {
    let in_batch = batch.iter_mut().flat_map(|batch| {
        let progress = if batch.is_deciding() {
            Progress::Proposed
        } else {
            Progress::NotProposed
        };
        batch.members.iter_mut().map(move |member| (member, progress))
    });
    let waiting = queue.waiting.iter_mut();
    in_batch.chain(waiting.map(|member| (member, Progress::NotProposed)))
}

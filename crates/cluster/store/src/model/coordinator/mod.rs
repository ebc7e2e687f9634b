//! The coordinator of transactions over shards (rules C, docs/internals/transactions.md).
//!
//! It is the leader of a shard of its own, whose log has nothing but decisions. It runs one batch at a time, so nothing
//! deadlocks, and the transactions of a batch one after the other, so they cannot conflict.
//!
//! | file | what it has |
//! | --- | --- |
//! | `queue` | the transactions that wait, and the shards that are silent |
//! | `batch` | the steps of a batch, and its limits |
//! | `participants`, `read_ahead` | what the shards of a batch are asked |
//! | `pass` | a run of the transactions, beside the store |
//! | `decisions` | the replicated state, and how it is forgotten |
//! | `io` | what the store tells, and is told |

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
use self::io::{Outbox, Output, Purpose, Surroundings};
use self::pass::Passed;
use self::queue::{Member, Queue};
use self::read_ahead::ReadAhead;
use crate::api::{ClientOutcome, RequestId};
use crate::pending::search::Searcher;
use crate::pending::waiting::{Interruption, Progress, Timeouts};
use crate::time::Times;

/// Each worker has one, which is idle unless a replica of that worker leads the coordinator's shard.
#[derive(Default)]
pub(crate) struct Coordinator {
    /// The shard and the term in which it leads. All else but `batches` and `out` begins anew with them.
    leads: Option<(ShardId, Term)>,
    batches: u64,
    queue: Queue,
    batch: Option<Batch>,
    decisions: Decisions,
    ahead: ReadAhead,
    out: Outbox,
    is_due: bool,
    has_ticked: bool,
    /// No batch begins before the next tick, because it would fail like the last ones.
    is_paused: bool,
}

impl Coordinator {
    /// Whether this turn is to call [`Coordinator::step`].
    #[inline]
    pub(crate) fn is_due(&self) -> bool {
        self.is_due
    }

    /// A replica has applied entries.
    #[inline]
    pub(crate) fn applied(&mut self, shard: ShardId) {
        if self.leads.is_some_and(|(own, _)| own == shard) {
            self.is_due = true;
        }
    }

    /// The replica of its shard has applied this.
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

    /// Says in which term it leads now, if at all.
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

    /// Ends the waits of all transactions. A batch that is not being decided is dropped for that.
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
            // E12: its slots stay closed while its messages wait for receipts.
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

    /// Takes the outcome of one of its requests.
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
            (Purpose::Probe(shard), _) if is_ok => _ = self.queue.silent.remove(&shard),
            (Purpose::Probe(shard), _) => _ = self.queue.silent.insert(shard, Some(slot)),
            (Purpose::Commit(id), _) if is_ok => return self.decisions.shard_finished(id, slot),
            (Purpose::Commit(id), _) => return self.decisions.shard_failed(id, slot),
            (Purpose::LockSlots(..) | Purpose::Vote(_) | Purpose::Notice, _) => return,
        }
        self.is_due = true;
    }

    pub(crate) fn passed(&mut self, passed: Passed, now_us: u64) {
        if let Some(batch) = self.batch.as_mut().filter(|batch| batch.id == passed.batch) {
            batch.passed(passed, now_us, &mut self.queue);
            self.is_due = true;
        }
    }

    /// Comes before each step of a leader that has applied its whole log.
    pub(crate) fn load(&mut self, searcher: &mut impl Searcher, space: Space) -> Result<(), EngineError> {
        self.decisions.load(searcher, space, &mut self.out)
    }

    /// Goes on as far as it can.
    pub(crate) fn step(&mut self, around: &Surroundings<'_>) {
        if around.has_applied_all {
            self.decisions.catch_up();
        }
        let has_ticked = std::mem::take(&mut self.has_ticked);
        if has_ticked {
            self.is_paused = false;
            self.decisions.tick(&mut self.out);
            if let Some(batch) = &mut self.batch {
                batch.tick(around, &mut self.out);
            }
        }
        while let Some(mut batch) = self.batch.take().or_else(|| self.begin(around)) {
            let parts = (&mut self.queue, &mut self.decisions, &mut self.ahead);
            let Some(end) = batch.step(around, parts, &mut self.out) else {
                self.batch = Some(batch);
                break;
            };
            self.end(around, batch, end);
        }
        if has_ticked {
            self.queue.tick(around, &mut self.out);
            // Otherwise the batch would wait for this entry too.
            if !self.batch.as_ref().is_some_and(Batch::is_deciding) {
                self.decisions.propose(None, Vec::new(), &mut self.out);
            }
        }
    }

    fn begin(&mut self, around: &Surroundings<'_>) -> Option<Batch> {
        let may_begin = self.decisions.are_loaded && !self.is_paused && !around.is_handing_over;
        let (coordinator, term) = self.leads.filter(|_| may_begin)?;
        let mut members = Vec::new();
        self.queue.admit(around, &mut members, &mut self.out);
        members.first()?;
        self.batches += 1;
        let id = BatchId {
            coordinator,
            term,
            number: self.batches,
        };
        Some(Batch::new(id, members, around.times.mono_us))
    }

    fn end(&mut self, around: &Surroundings<'_>, batch: Batch, end: End) {
        if end == End::Committed {
            self.ahead.learn(&batch.draft);
            return batch.reply(&mut self.out);
        }
        if let End::Silent(slot) = end {
            self.queue
                .silent
                .entry((around.shard_of)(slot))
                .or_insert(Some(slot));
        }
        let mut members = batch.abort(&mut self.out);
        for member in members.iter_mut().filter(|_| end != End::Dropped) {
            member.failures += 1;
            self.is_paused |= member.failures > 1;
        }
        self.queue.put_back(members);
    }

    /// What the store is to do now.
    pub(crate) fn take_output(&mut self) -> Output {
        self.is_due = false;
        std::mem::take(&mut self.out.output)
    }

    /// The answers alone, for a store that ticks or stops.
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
    in_batch.chain(
        queue
            .waiting
            .iter_mut()
            .map(|member| (member, Progress::NotProposed)),
    )
}

//! Decides which requests pass while a batch has slots of the shard, and takes the batch from one phase to the next.

use quorate_model_redis::batches::slot_of_row;
use quorate_proto::{Answer, Feature, Finish, LockSlots, Op, Prepare, Query, Release};
use quorate_raft::{Entry, Payload, Term};
use quorate_storage::engine::EngineError;

use super::holds::{Batch, Phase, ticket_of};
use super::parking::Parked;
use super::prepared;
use super::slots::Slots;
use crate::model::context::ShardState;
use crate::model::redis::Redis;
use crate::model::verdicts::{Released, Returned};
use crate::pending::deadlines::Deadlines;
use crate::pending::jobs::{JobKind, Wake};
use crate::pending::search::{Rows, Searcher};
use crate::pending::waiters::{PendingRead, QueuedWrite};
use crate::time::Times;

/// What becomes of a request.
enum Verdict {
    /// It goes into the queue, behind all that has passed before it.
    Pass,
    Park,
    Answer(Answer),
}

const BROKEN: Verdict = Verdict::Answer(Answer::Nil);

/// Whether an entry may be a Prepare or a Finish.
fn may_be_of_batch(entry: &Entry) -> bool {
    matches!(&entry.payload, Payload::Normal(data) if quorate_proto::feature_of(data) == Some(Feature::CrossShard))
}

/// Requests that come.
impl Redis {
    /// Whether a read must go to [`Redis::hold_read`], even if it may overtake others.
    #[cold]
    pub(crate) fn stops_read(&mut self, shard: &ShardState<'_>, query: &Query) -> bool {
        if let Query::LockSlots(hold) = query {
            // C2: only for further slots there are earlier writes to wait for.
            let batch = hold
                .lock_token
                .and_then(|lock_token| self.holds.unbroken(shard, hold.batch, lock_token));
            return !batch.is_some_and(|batch| batch.was_granted(&Slots::asked_by(hold, shard.descriptor)));
        }
        self.holds.known_in != shard.raft.term()
            || self.holds.parks_read(query)
            || self.holds.awaits_finish(query, shard.applied.index)
    }

    pub(crate) fn hold_read(&mut self, shard: &ShardState<'_>, read: PendingRead) {
        let verdict = match &read.query {
            _ if self.holds.known_in != shard.raft.term() => Verdict::Park,
            Query::LockSlots(hold) => self.mark(shard, hold, read.deadline_us),
            // The follower then sends its reads here, where those of other slots pass.
            Query::ReadIndex if self.holds.slow_batch().is_some() => Verdict::Answer(Answer::Nil),
            query if self.holds.parks_read(query) => Verdict::Park,
            _ => Verdict::Pass,
        };
        match verdict {
            Verdict::Pass => self.queue.hold_read(read),
            Verdict::Park => self.holds.park(Parked::Read(read)),
            Verdict::Answer(answer) => self.holds.returned.push(Returned::Answered(read.waiter, answer)),
        }
    }

    pub(crate) fn hold_write(&mut self, shard: &ShardState<'_>, queued: QueuedWrite) {
        let verdict = match &queued.op {
            _ if self.holds.known_in != shard.raft.term() => Verdict::Park,
            Op::Prepare(prepare) => self.take_prepare(shard, prepare),
            Op::Finish(finish) => self.take_finish(shard, finish),
            op if self.holds.parks_write(op) => Verdict::Park,
            _ => Verdict::Pass,
        };
        match verdict {
            Verdict::Pass => {
                if let Some(queued) = self.waits.promises.hold(queued) {
                    self.queue.hold_write(queued);
                }
            }
            Verdict::Park => self.holds.park(Parked::Write(queued)),
            Verdict::Answer(answer) => self
                .holds
                .returned
                .push(Returned::Answered(queued.write.waiter, answer)),
        }
    }

    /// Takes a pop that has waited for earlier ones. A hold may have come meanwhile.
    pub(crate) fn queue_pop(&mut self, pop: QueuedWrite) {
        if self.holds.parks_write(&pop.op) {
            self.holds.park(Parked::Write(pop));
        } else {
            self.queue.hold_write(pop);
        }
    }

    /// Marks the slots of a LockSlots, if it is the turn of its batch.
    fn mark(&mut self, shard: &ShardState<'_>, hold: &LockSlots, deadline_us: u64) -> Verdict {
        let is_new = hold.lock_token.is_none() && Some(hold.batch) > self.holds.ended;
        // The coordinator has given that one up.
        if is_new
            && self
                .holds
                .batch
                .as_ref()
                .is_some_and(|batch| batch.id < hold.batch && batch.is_unprepared())
        {
            self.end_batch(shard);
        }
        let phase = Phase::Locked {
            until_us: deadline_us,
        };
        match &self.holds.batch {
            Some(batch) if is_new && batch.id < hold.batch => return Verdict::Park,
            None if is_new => {
                self.holds.batch = Some(Batch::new(hold.batch, phase));
                self.holds.open_in = Term(0);
                self.holds.counts.begun += 1;
            }
            _ => {}
        }
        let Some(batch) = self
            .holds
            .unbroken(shard, hold.batch, hold.lock_token.unwrap_or(ticket_of(shard)))
        else {
            return BROKEN;
        };
        // The coordinator is not silent while it waits for an answer.
        batch.phase = phase;
        batch.marked.add(Slots::asked_by(hold, shard.descriptor));
        Verdict::Pass
    }

    fn take_prepare(&mut self, shard: &ShardState<'_>, prepare: &Prepare) -> Verdict {
        let Some(batch) = self.holds.unbroken(shard, prepare.batch, prepare.lock_token) else {
            return BROKEN;
        };
        let written = Slots::written_by(prepare);
        // Sessions and the count of generations change beside the batch, so it must not bring their rows.
        let has_slots = prepare.changes.iter().all(|(row, _)| slot_of_row(row).is_some());
        if !(has_slots && written.are_in(shard.descriptor) && batch.was_granted(&written)) {
            return BROKEN;
        }
        batch.phase = Phase::Prepared;
        Verdict::Pass
    }

    fn take_finish(&mut self, shard: &ShardState<'_>, finish: &Finish) -> Verdict {
        let batch = self.holds.batch.as_ref().filter(|batch| batch.id == finish.batch);
        // C9: only an applied entry shows that no other leader has the row.
        if finish.commits || batch.is_some_and(|batch| !batch.is_unprepared()) {
            return Verdict::Pass;
        }
        if batch.is_some() {
            self.end_batch(shard);
        }
        // Its LockSlots may still be on the way.
        self.holds.ended = self.holds.ended.max(Some(finish.batch));
        Verdict::Answer(Answer::Ok)
    }

    /// Answers a Release for which the leadership is confirmed.
    pub(crate) fn take_release(&mut self, shard: &ShardState<'_>, release: &Release) -> Answer {
        if self
            .holds
            .unbroken(shard, release.batch, release.lock_token)
            .is_none()
        {
            return Answer::Nil;
        }
        self.end_batch(shard);
        Answer::Ok
    }
}

/// Requests that go on.
impl Redis {
    /// C5: a new leader finds out what is prepared, once no entry that it has inherited can change that.
    pub(crate) fn inherit_holds(
        &mut self,
        searcher: &mut impl Searcher,
        shard: &ShardState<'_>,
    ) -> Result<(), EngineError> {
        let mut unapplied = shard
            .raft
            .log()
            .iter()
            .rev()
            .take_while(|entry| entry.index > shard.applied.index);
        if self.holds.known_in == shard.raft.term()
            || !shard.descriptor.span.is_empty() && unapplied.any(may_be_of_batch)
        {
            return Ok(());
        }
        let descriptor = shard.descriptor.clone();
        let load = move |rows: &Rows<'_>| {
            Ok(prepared::load(rows, &descriptor)?.map(|prepare| {
                let marked = Slots::written_by(&prepare);
                Batch {
                    granted: Some(marked.clone()),
                    marked,
                    ..Batch::new(prepare.batch, Phase::Prepared)
                }
            }))
        };
        let found = match &mut self.holds.inheriting {
            _ if shard.descriptor.span.is_empty() => Some(None),
            // All requests are parked meanwhile, so the row stays as it is.
            (term, search) if *term == shard.raft.term() => search.take()?,
            inheriting => searcher.try_here(&load)?.or_else(|| {
                let wake = Wake::Replica(shard.descriptor.shard);
                *inheriting = (
                    shard.raft.term(),
                    searcher.begin_search(JobKind::Short, wake, load),
                );
                None
            }),
        };
        let Some(inherited) = found else { return Ok(()) };
        self.holds.known_in = shard.raft.term();
        self.holds.batch = inherited;
        self.unpark(shard);
        Ok(())
    }

    /// Says how to propose a write that leaves the queue.
    pub(crate) fn let_go(&mut self, shard: &ShardState<'_>, queued: QueuedWrite) -> Released {
        assert!(
            !self
                .holds
                .granted()
                .is_some_and(|slots| slots.stop_write(&queued.op)),
            "a held slot takes no other write (C1): shard {}",
            shard.descriptor.shard
        );
        match (&queued.op, &mut self.holds.batch) {
            (Op::Finish(finish), Some(batch))
                if batch.id == finish.batch && batch.phase == Phase::Prepared =>
            {
                batch.phase = Phase::Finishing(shard.last_taken().next());
                Released::Urgent(queued)
            }
            _ => Released::Write(queued),
        }
    }

    /// Frees the slots once their Finish is in the log, so that the parked writes share its sync.
    pub(crate) fn follow_finish(&mut self, shard: &ShardState<'_>) {
        if let Some(batch) = &mut self.holds.batch
            && let Phase::Finishing(index) = batch.phase
        {
            if shard.raft.last_index() >= index {
                self.holds.finishing = Some((std::mem::take(&mut batch.marked), index));
                self.end_batch(shard);
            } else {
                batch.phase = Phase::Prepared;
            }
        }
        let holds = &mut self.holds;
        holds
            .finishing
            .take_if(|(_, index)| *index <= shard.applied.index);
        if holds.batch.is_none() && holds.finishing.is_none() && holds.known_in == shard.raft.term() {
            assert!(
                holds.parking.is_empty(),
                "requests are parked only behind a batch"
            );
            holds.open_in = holds.known_in;
        }
    }

    fn end_batch(&mut self, shard: &ShardState<'_>) {
        if let Some(batch) = self.holds.batch.take() {
            assert!(
                batch.phase != Phase::Prepared,
                "only Finish ends a prepared batch (C6): {}",
                batch.id
            );
            self.holds.ended = self.holds.ended.max(Some(batch.id));
            self.unpark(shard);
        }
    }

    /// Takes the parked requests anew. The next batch comes last, so none of them waits for two.
    fn unpark(&mut self, shard: &ShardState<'_>) {
        let holds = self.holds.parking.take(Parked::is_hold);
        for requests in [self.holds.parking.take_all(), holds] {
            for request in requests {
                match request {
                    Parked::Write(queued) => self.hold_write(shard, queued),
                    Parked::Read(read) => self.hold_read(shard, read),
                }
            }
            self.queue_due_pops();
        }
    }

    /// Ends a hold whose coordinator is silent, and turns away the requests whose deadline is not after `soon_us`.
    pub(crate) fn tick_holds(
        &mut self,
        shard: &ShardState<'_>,
        deadlines: &Deadlines,
        times: Times,
        soon_us: u64,
    ) {
        if let Some(batch) = &mut self.holds.batch {
            batch.ticks += 1;
            if matches!(batch.phase, Phase::Locked { until_us } if deadlines.is_late(until_us, times.mono_us))
            {
                self.holds.counts.timed_out += 1;
                self.end_batch(shard);
            }
        }
        let is_slow = self.holds.slow_batch().is_some();
        let goes = |request: &Parked| {
            let by_us = if matches!(request, Parked::Write(_)) {
                soon_us
            } else {
                times.mono_us
            };
            deadlines.is_late(request.deadline_us(), by_us) || is_slow && request.is_sweep()
        };
        let late = self.holds.parking.take(goes);
        self.holds
            .returned
            .extend(late.into_iter().map(Parked::turn_away));
    }
}

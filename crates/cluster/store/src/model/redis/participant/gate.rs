//! Enforces slot locks at the leader: decides which requests pass while a cross-shard batch has locked slots, and moves
//! the batch from locked to prepared to finished.
//!
//! Locking takes two steps. A `LockSlots` first *marks* its slots, so that later requests for them wait. It then queues
//! behind the earlier requests, and is *granted* (in `fetch`) when those have completed.
//!
//! Codes such as C2 name rules in `docs/internals/rules.md`.

use quorate_model_redis::cross_shard::participant::slot_of_row;
use quorate_proto::{Answer, Feature, Finish, LockSlots, Op, Prepare, Query, Release};
use quorate_raft::{Entry, Payload, Term};
use quorate_storage::engine::EngineError;

use super::locks::{Batch, Phase, SLOW_TICKS, lock_token_of};
use super::prepared;
use super::slots::Slots;
use crate::model::context::ShardState;
use crate::model::redis::sequencer::Sequencer;
use crate::model::verdicts::Released;
use crate::pending::jobs::{JobKind, Wake};
use crate::pending::search::{Rows, Searcher};
use crate::pending::waiters::QueuedWrite;
use crate::pending::waiting::{Interruption, Timeouts, Waiting};

/// What happens to an intercepted request.
enum Verdict {
    /// The request joins the main queue, after all that passed before it.
    Pass,
    /// The request waits in the lock queue.
    Wait,
    Answer(Answer),
}

const BROKEN: Verdict = Verdict::Answer(Answer::Nil);

/// Whether an entry may be a Prepare or a Finish.
fn may_be_of_batch(entry: &Entry) -> bool {
    matches!(&entry.payload, Payload::Normal(data) if quorate_proto::feature_of(data) == Some(Feature::CrossShard))
}

/// Incoming requests.
impl Sequencer {
    /// Whether locks make a read wait, even if it may overtake other requests.
    pub(in crate::model::redis) fn locks_intercept_read(
        &mut self,
        shard: &ShardState<'_>,
        query: &Query,
    ) -> bool {
        if let Query::LockSlots(lock) = query {
            // C2: only a request for additional slots must wait for earlier writes.
            let batch = lock
                .lock_token
                .and_then(|lock_token| self.locks.unbroken(shard, lock.batch, lock_token));
            return !batch.is_some_and(|batch| batch.was_granted(&Slots::asked_by(lock, shard.descriptor)));
        }
        self.locks.known_in != shard.raft.term()
            || self.locks.blocks_read(query)
            || self.locks.awaits_finish(query, shard.applied.index)
    }

    /// Takes a request that was intercepted. It waits in the first stage that concerns it, unless it is a step of a
    /// cross-shard batch that can be answered at once.
    pub(crate) fn push(&mut self, shard: &ShardState<'_>, request: Waiting) {
        let verdict = match &request {
            _ if self.locks.known_in != shard.raft.term() => Verdict::Wait,
            Waiting::Read(read) => match &read.query {
                Query::LockSlots(lock) => self.mark(shard, lock, read.deadline_us),
                // The follower then forwards its reads to this leader, where those of unlocked slots can proceed.
                Query::ReadIndex if self.locks.slow_batch().is_some() => Verdict::Answer(Answer::Nil),
                query if self.locks.blocks_read(query) => Verdict::Wait,
                _ => Verdict::Pass,
            },
            Waiting::Write(queued) => match &queued.op {
                Op::Prepare(prepare) => self.take_prepare(shard, prepare),
                Op::Finish(finish) => self.take_finish(shard, finish),
                op if self.locks.blocks_write(op) => Verdict::Wait,
                _ => Verdict::Pass,
            },
        };
        match (verdict, request) {
            (Verdict::Pass, Waiting::Write(queued)) => {
                if let Some(queued) = self.waits.reservations.intercept(queued) {
                    self.queue.push(Waiting::Write(queued));
                }
            }
            (Verdict::Pass, read) => self.queue.push(read),
            (Verdict::Wait, request) => self.wait_for_lock(request),
            (Verdict::Answer(answer), Waiting::Read(read)) => self.output.answer(read.waiter, answer),
            (Verdict::Answer(answer), Waiting::Write(queued)) => {
                self.output.answer(queued.write.waiter, answer)
            }
        }
    }

    fn wait_for_lock(&mut self, request: Waiting) {
        self.locks.counts.waited += 1;
        self.output
            .interrupt(self.locks.queue.push(request), Interruption::Busy);
    }

    /// Moves on the pops that have waited for earlier ones. Their slots may have been locked meanwhile.
    pub(in crate::model::redis) fn queue_due_pops(&mut self) {
        for pop in self.waits.reservations.take_due() {
            if self.locks.blocks_write(&pop.op) {
                self.wait_for_lock(Waiting::Write(pop));
            } else {
                self.queue.push(Waiting::Write(pop));
            }
        }
    }

    /// Marks the slots of a `LockSlots`, unless an earlier batch must finish first or the lock is lost.
    fn mark(&mut self, shard: &ShardState<'_>, lock: &LockSlots, deadline_us: u64) -> Verdict {
        let is_new = lock.lock_token.is_none() && Some(lock.batch) > self.locks.ended;
        // A newer batch shows that the coordinator has abandoned the unprepared one.
        if is_new
            && self
                .locks
                .batch
                .as_ref()
                .is_some_and(|batch| batch.id < lock.batch && batch.is_unprepared())
        {
            self.end_batch(shard);
        }
        let phase = Phase::Locked {
            until_us: deadline_us,
        };
        match &self.locks.batch {
            Some(batch) if is_new && batch.id < lock.batch => return Verdict::Wait,
            None if is_new => {
                self.locks.batch = Some(Batch::new(lock.batch, phase));
                self.locks.open_in = Term(0);
                self.locks.counts.begun += 1;
            }
            _ => {}
        }
        let Some(batch) =
            self.locks
                .unbroken(shard, lock.batch, lock.lock_token.unwrap_or(lock_token_of(shard)))
        else {
            return BROKEN;
        };
        // The lock must not time out while the coordinator waits for this answer.
        batch.phase = phase;
        batch.marked.add(Slots::asked_by(lock, shard.descriptor));
        Verdict::Pass
    }

    fn take_prepare(&mut self, shard: &ShardState<'_>, prepare: &Prepare) -> Verdict {
        let Some(batch) = self.locks.unbroken(shard, prepare.batch, prepare.lock_token) else {
            return BROKEN;
        };
        let written = Slots::written_by(prepare);
        // Session rows and the generation counter (which numbers large collections) are not covered by slot locks, so a
        // Prepare must not write them.
        let has_slots = prepare.changes.iter().all(|(row, _)| slot_of_row(row).is_some());
        if !(has_slots && written.are_in(shard.descriptor) && batch.was_granted(&written)) {
            return BROKEN;
        }
        batch.phase = Phase::Prepared;
        Verdict::Pass
    }

    fn take_finish(&mut self, shard: &ShardState<'_>, finish: &Finish) -> Verdict {
        let batch = self.locks.batch.as_ref().filter(|batch| batch.id == finish.batch);
        // C9: only an applied Finish proves that no other leader has the prepared row.
        if finish.commits || batch.is_some_and(|batch| !batch.is_unprepared()) {
            return Verdict::Pass;
        }
        if batch.is_some() {
            self.end_batch(shard);
        }
        // The batch's LockSlots may still be in flight, and must then be refused.
        self.locks.ended = self.locks.ended.max(Some(finish.batch));
        Verdict::Answer(Answer::Ok)
    }

    /// Handles a Release, after leadership was confirmed. Answers nil if the lock was lost.
    pub(in crate::model::redis) fn take_release(
        &mut self,
        shard: &ShardState<'_>,
        release: &Release,
    ) -> Answer {
        if self
            .locks
            .unbroken(shard, release.batch, release.lock_token)
            .is_none()
        {
            return Answer::Nil;
        }
        self.end_batch(shard);
        Answer::Ok
    }
}

/// Outgoing requests, and the end of a batch.
impl Sequencer {
    /// C5: a new leader restores the locks of a prepared batch, once no unapplied entry of an earlier term can change
    /// it.
    pub(in crate::model::redis) fn inherit_locks(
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
        if self.locks.known_in == shard.raft.term()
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
        let found = match &mut self.locks.inheriting {
            _ if shard.descriptor.span.is_empty() => Some(None),
            // All requests wait during the search, so the prepared row cannot change.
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
        self.locks.known_in = shard.raft.term();
        self.locks.batch = inherited;
        self.unlock(shard);
        Ok(())
    }

    /// Decides how a write that leaves the main queue is proposed.
    pub(in crate::model::redis) fn release_write(
        &mut self,
        shard: &ShardState<'_>,
        queued: QueuedWrite,
    ) -> Released {
        assert!(
            !self
                .locks
                .granted()
                .is_some_and(|slots| slots.stop_write(&queued.op)),
            "a held slot takes no other write (C1): shard {}",
            shard.descriptor.shard
        );
        match (&queued.op, &mut self.locks.batch) {
            (Op::Finish(finish), Some(batch))
                if batch.id == finish.batch && batch.phase == Phase::Prepared =>
            {
                batch.phase = Phase::Finishing(shard.last_taken().next());
                Released::Urgent(queued)
            }
            _ => Released::Write(queued),
        }
    }

    /// Unlocks the slots as soon as their Finish is in the log, so that the waiting writes share its fsync.
    pub(in crate::model::redis) fn follow_finish(&mut self, shard: &ShardState<'_>) {
        if let Some(batch) = &mut self.locks.batch
            && let Phase::Finishing(index) = batch.phase
        {
            if shard.raft.last_index() >= index {
                self.locks.finishing = Some((std::mem::take(&mut batch.marked), index));
                self.end_batch(shard);
            } else {
                batch.phase = Phase::Prepared;
            }
        }
        let locks = &mut self.locks;
        locks
            .finishing
            .take_if(|(_, index)| *index <= shard.applied.index);
        if locks.batch.is_none() && locks.finishing.is_none() && locks.known_in == shard.raft.term() {
            assert!(
                locks.queue.is_empty(),
                "requests wait for locks only while a batch has them"
            );
            locks.open_in = locks.known_in;
        }
    }

    fn end_batch(&mut self, shard: &ShardState<'_>) {
        if let Some(batch) = self.locks.batch.take() {
            assert!(
                batch.phase != Phase::Prepared,
                "only Finish ends a prepared batch (C6): {}",
                batch.id
            );
            self.locks.ended = self.locks.ended.max(Some(batch.id));
            self.unlock(shard);
        }
    }

    /// Resubmits the requests of the lock queue. The next batch goes last, so that no request waits for two batches.
    fn unlock(&mut self, shard: &ShardState<'_>) {
        let locks_slots = |request: &Waiting| matches!(request, Waiting::Read(read) if matches!(read.query, Query::LockSlots(_)));
        let next_batch = self.locks.queue.take(locks_slots);
        for requests in [self.locks.queue.take_all(), next_batch] {
            requests.into_iter().for_each(|request| self.push(shard, request));
            self.queue_due_pops();
        }
    }

    /// Ends a lock that the coordinator has not renewed in time. While a batch is slow, also drops the background work
    /// that waits for it, so that such work continues in other slots.
    pub(in crate::model::redis) fn tick_locks(&mut self, shard: &ShardState<'_>, timeouts: Timeouts) {
        if let Some(batch) = &mut self.locks.batch {
            batch.ticks += 1;
            if matches!(batch.phase, Phase::Locked { until_us } if timeouts.has_passed(until_us)) {
                self.locks.counts.timed_out += 1;
                self.end_batch(shard);
            }
        }
        let just_slow = self
            .locks
            .batch
            .as_ref()
            .filter(|batch| batch.ticks == SLOW_TICKS);
        if let Some(batch) = just_slow {
            // R8: reads of unlocked slots stop waiting for the writes that came before them.
            let is_free = |request: &Waiting| {
                matches!(request, Waiting::Read(read)
                    if !matches!(read.query, Query::LockSlots(_)) && !batch.marked.stop_read(&read.query))
            };
            for read in self.locks.queue.take(is_free) {
                self.queue.push(read);
            }
        }
        if self.locks.slow_batch().is_some() {
            let is_background = |op: &Op| {
                matches!(
                    op,
                    Op::Sweep { .. }
                        | Op::SweepElements { .. }
                        | Op::SweepDatabases { .. }
                        | Op::Convert { .. }
                )
            };
            let dropped = (self.locks.queue)
                .take(|request| matches!(request, Waiting::Write(queued) if is_background(&queued.op)));
            self.output.interrupt(dropped, Interruption::Busy);
        }
    }
}

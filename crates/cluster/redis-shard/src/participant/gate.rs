//! Enforces the locks of cross-shard transactions at a shard's leader. Their coordinator locks and commits them in
//! *batches*, with two-phase commit. This file decides which requests pass while batches have locks. Those that pass join
//! the sequencer's *main queue*, which leads to the Raft log. The others are *parked* in the *lock queue* until a batch
//! ends.
//!
//! A batch sends a shard these requests, which change its `Phase` there:
//!
//! 1. `LockSlots` (`Locked`) first *marks* its locks (in `marking`), so that later requests for them wait. It then queues
//!    behind the earlier requests, and is *granted* (in `fetch`) when those have completed.
//! 2. `Stage` (still `Locked`) stores one page of a large value that the batch copies. Most batches have none.
//! 3. `Prepare` (`Prepared`) logs the batch's writes, and is answered with the shard's vote. A shard that was only read
//!    gets `Release` instead, which ends the batch there.
//! 4. `Finish` (`Finishing`) commits or aborts. The batch ends as soon as that entry is in the log.
//!
//! Until the Prepare, locks are only in the leader's memory, and a timeout or an election *breaks* them. `locks.unbroken`
//! finds a batch only if that has not happened, and it is not prepared yet. A request's *footprint* is the list of locks
//! that would conflict with it.
//!
//! The fields of `locks` that end in `_in` hold a Raft term, and mean yes while that is the current one. So an election
//! resets them all:
//!
//! - `known_in`: this leader has restored the locks of the batches that earlier leaders have prepared.
//! - `open_in`: moreover no batch is here, so requests skip this file.
//! - `serves_followers_in`: followers serve reads, so batches must lock whole slots instead of keys (C19).
//!
//! Codes such as C2 name rules in `docs/internals/rules.md`.

use quorate_proto::{
    Answer, Delay, Finish, Format, Lock, LockSlots, MergeStep, Op, Prepare, Query, Release, Stage,
};
use quorate_raft::{Entry, Payload};
use quorate_storage::engine::EngineError;
use quorate_store::redis_hooks::{
    Interruption, JobKind, QueuedWrite, Released, Rows, Searcher, ShardState, Timeouts, Waiting, Wake,
};

use super::lock_queue::Parked;
use super::locks::{Batch, Phase, SLOW_TICKS};
use super::{footprint, prepared};
use crate::blocking::ready_keys::UsedKeys;
use crate::sequencer::Sequencer;
use crate::two_phase::{LockResult, Vote};

/// What happens to an intercepted request.
pub(super) enum Passage {
    /// The request joins the main queue, after all that passed before it.
    Pass,
    /// The request waits in the lock queue, until it can use what these locks protect.
    Wait(Vec<Lock>),
    Answer(Answer),
}

/// Whether an entry may be a Prepare or a Finish.
fn may_be_of_batch(entry: &Entry) -> bool {
    matches!(&entry.payload, Payload::Normal(data) if quorate_proto::version_of_entry(data) == Format::CrossShard.version())
}

fn lock_request(request: &Waiting) -> Option<&LockSlots> {
    match request {
        Waiting::Read(read) => match &read.query {
            Query::LockSlots(lock) => Some(lock),
            _ => None,
        },
        Waiting::Write(_) => None,
    }
}

/// Whether a request is garbage collection or a conversion of stored keys. The leader proposes those again by itself.
fn is_background(request: &Waiting) -> bool {
    matches!(request, Waiting::Write(queued) if matches!(
        queued.op,
        Op::Sweep { .. } | Op::SweepElements { .. } | Op::SweepDatabases { .. } | Op::Convert { .. }
    ))
}

/// Whether a request freezes this shard as the right one of a merge. The left shard is frozen first.
fn is_second_freeze(request: &Waiting, shard: &ShardState<'_>) -> bool {
    let Waiting::Write(queued) = request else {
        return false;
    };
    matches!(&queued.op, Op::Merge(MergeStep::Freeze(merge)) if merge.right.shard == shard.descriptor.shard)
}

/// Incoming requests.
impl Sequencer {
    /// Whether locks make a read wait. `in_order` says that it must not overtake earlier requests.
    pub(crate) fn locks_intercept_read(
        &mut self,
        shard: &ShardState<'_>,
        query: &Query,
        in_order: bool,
    ) -> bool {
        if let Query::LockSlots(lock) = query {
            // C2: only a request for additional locks must wait for earlier writes.
            let batch = lock
                .lock_token
                .and_then(|lock_token| self.locks.unbroken(shard, lock.batch, lock_token));
            let asked = || footprint::asked_by(lock, shard.descriptor).into_iter();
            return !batch.is_some_and(|batch| batch.was_granted(asked().map(|(_, lock)| lock)));
        }
        if matches!(query, Query::ReadIndex) {
            self.locks.serves_followers_in = shard.raft.term();
        }
        let may_follow = in_order && !self.locks.queue.is_empty();
        // `u64::MAX`: the read has only just come, so it must wait for any batch that conflicts, however new.
        self.locks.known_in != shard.raft.term()
            || self.locks.blocks_read(query, may_follow, u64::MAX).is_some()
            || self.locks.awaits_finish(query, shard.applied.index)
    }

    /// Takes a request that was intercepted. It waits in the first stage that concerns it, unless it is a step of a
    /// cross-shard batch that can be answered at once.
    pub(crate) fn push(&mut self, shard: &ShardState<'_>, request: Waiting) {
        let is_parked = self.admit(shard, (request, self.locks.begun));
        self.locks.counts.waited += u64::from(is_parked);
    }

    /// Sends a request on, parks it or answers it. Returns whether it has to wait for locks. `begun` is the number of
    /// batches that had begun in this shard when the request came: a read of the whole shard waits only for those.
    fn admit(&mut self, shard: &ShardState<'_>, (request, begun): Parked) -> bool {
        let unless = |footprint: Option<Vec<Lock>>| footprint.map_or(Passage::Pass, Passage::Wait);
        let verdict = match &request {
            // C5: any key may be locked by an earlier leader's Prepare, so all requests wait for `inherit_locks`.
            _ if self.locks.known_in != shard.raft.term() => Passage::Wait(Vec::new()),
            Waiting::Read(read) => match &read.query {
                Query::LockSlots(lock) => self.mark(shard, lock, read.deadline.at_us()),
                // A read index would have to wait for the slow batch, so it is refused. The follower then forwards its
                // reads to this leader, where those of unlocked keys can proceed.
                Query::ReadIndex if self.locks.has_slow_batch() => Passage::Answer(Answer::Nil),
                query => {
                    let follows = read.in_order && self.locks.queue.has(read.ordering_queue());
                    unless(self.locks.blocks_read(query, follows, begun))
                }
            },
            Waiting::Write(queued) => match &queued.op {
                Op::Stage(stage) => self.take_stage(shard, stage),
                Op::Prepare(prepare) => self.take_prepare(shard, prepare),
                Op::Finish(finish) => self.take_finish(shard, finish),
                _ => unless(self.locks.blocks_write(queued)),
            },
        };
        match (verdict, request) {
            (Passage::Pass, Waiting::Write(queued)) => {
                if let Some(queued) = self.waits.reservations.intercept(queued) {
                    self.queue.push(Waiting::Write(queued));
                }
            }
            (Passage::Pass, read) => self.queue.push(read),
            (Passage::Wait(footprint), request) => {
                self.locks.queue.push((request, begun), footprint);
                return true;
            }
            (Passage::Answer(answer), Waiting::Read(read)) => self.output.answer(read.waiter, answer),
            (Passage::Answer(answer), Waiting::Write(queued)) => {
                self.output.answer(queued.write.waiter, answer)
            }
        }
        false
    }

    /// The pop of a woken client (BLPOP and the like) waits in `reservations` for the pops of clients that were woken
    /// before it. This moves those whose turn has come to the main queue, or parks them if a batch has locked their keys
    /// meanwhile.
    pub(crate) fn queue_due_pops(&mut self) {
        for pop in self.waits.reservations.take_due() {
            if let Some(footprint) = self.locks.blocks_write(&pop) {
                self.locks.counts.waited += 1;
                self.locks
                    .queue
                    .push((Waiting::Write(pop), self.locks.begun), footprint);
            } else {
                self.queue.push(Waiting::Write(pop));
            }
        }
    }

    /// Lets a Stage pass only while its batch has the lock on the whole slot (C23). The staged elements are stored under a
    /// new *generation* (the number that ties them to their key), with a marker that makes them garbage unless the batch
    /// commits. Without the lock, garbage collection might have removed them already, or another value might have got that
    /// generation.
    fn take_stage(&mut self, shard: &ShardState<'_>, stage: &Stage) -> Passage {
        let batch = self.locks.unbroken(shard, stage.batch, stage.lock_token);
        match batch.is_some_and(|batch| batch.was_granted([Lock::Slot(stage.at.slot())].into_iter())) {
            true => Passage::Pass,
            false => Passage::Answer(Vote::No.into()),
        }
    }

    /// Votes no unless the batch still has the locks for all that it writes. Otherwise the Prepare goes to the log, and the
    /// vote follows when it is applied.
    fn take_prepare(&mut self, shard: &ShardState<'_>, prepare: &Prepare) -> Passage {
        let Some(batch) = self.locks.unbroken(shard, prepare.batch, prepare.lock_token) else {
            return Passage::Answer(Vote::No.into());
        };
        // Session rows and the generation counter (which numbers large collections) have no slot and no lock, so a
        // Prepare must not write them.
        let is_here = |slot: Option<u16>| slot.is_some_and(|slot| shard.descriptor.has_slot(slot));
        if !(footprint::slots_written_by(prepare).all(is_here)
            && batch.was_granted(footprint::written_by(prepare)))
        {
            return Passage::Answer(Vote::No.into());
        }
        batch.note_prepare(prepare);
        batch.written_keys = (!self.waits.is_empty()).then(|| {
            if prepare.flushes {
                UsedKeys::All
            } else {
                UsedKeys::of_rows(prepare.changes.iter().map(|(row, _)| row))
            }
        });
        Passage::Pass
    }

    /// A Finish goes through the log, unless it aborts a batch that is not prepared here and so has left nothing in it.
    fn take_finish(&mut self, shard: &ShardState<'_>, finish: &Finish) -> Passage {
        let position = self.locks.position(finish.batch);
        if let Some(batch) = position
            .map(|position| &mut self.locks.batches[position])
            .filter(|batch| !batch.is_unprepared())
        {
            batch.is_decided = true;
            return Passage::Pass;
        }
        // C9: only an applied Finish proves that no other leader has the prepared row.
        if finish.commits {
            return Passage::Pass;
        }
        // The batch's LockSlots may still be in flight, and must then be refused.
        self.locks.note_ended(finish.batch);
        if let Some(position) = position {
            self.end_batch(shard, position);
        }
        Passage::Answer(Answer::Ok)
    }

    /// Handles a Release, after leadership was confirmed. Votes no if the lock was lost.
    pub(crate) fn take_release(&mut self, shard: &ShardState<'_>, release: &Release) -> Vote {
        let is_unbroken = (self.locks.unbroken(shard, release.batch, release.lock_token)).is_some();
        let Some(position) = self.locks.position(release.batch).filter(|_| is_unbroken) else {
            return Vote::No;
        };
        self.end_batch(shard, position);
        Vote::Yes
    }
}

/// Outgoing requests, and the end of a batch.
impl Sequencer {
    /// C5: a new leader restores the locks of the prepared batches, once no unapplied entry of an earlier term can
    /// change them.
    pub(crate) fn inherit_locks(
        &mut self,
        searcher: &mut dyn Searcher,
        shard: &ShardState<'_>,
    ) -> Result<(), EngineError> {
        let unapplied =
            || (shard.raft.log().iter().rev()).take_while(|entry| entry.index > shard.applied.index);
        if self.locks.known_in == shard.raft.term()
            || !shard.descriptor.span.is_empty() && unapplied().any(may_be_of_batch)
        {
            return Ok(());
        }
        let descriptor = shard.descriptor.clone();
        let load = move |rows: &Rows<'_>| {
            let all = prepared::load(rows, &descriptor)?;
            Ok(Vec::from_iter(
                all.iter().map(|prepare| Batch::inherited(prepare, &descriptor)),
            ))
        };
        let found = match &mut self.locks.inheriting {
            _ if shard.descriptor.span.is_empty() => Some(Vec::new()),
            // All requests wait during the search, so the prepared rows cannot change.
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
        self.locks.batches = inherited;
        // O8: writes also wait for an earlier leader's split.
        let is_split =
            |entry: &&Entry| matches!(&entry.payload, Payload::Normal(data) if quorate_proto::is_split(data));
        self.queue.awaited_split = unapplied().find(is_split).map(|entry| entry.index);
        self.unlock(shard);
        Ok(())
    }

    /// Decides how a write that leaves the main queue is proposed.
    pub(crate) fn release_write(&mut self, shard: &ShardState<'_>, queued: QueuedWrite) -> Released {
        assert!(
            !self.locks.forbids(&queued.op, queued.session.as_ref()),
            "a held slot takes no other write (C1): shard {}",
            shard.descriptor.shard
        );
        if let Op::Finish(finish) = &queued.op
            && let Some(position) = self.locks.position(finish.batch)
            && self.locks.batches[position].phase == Phase::Prepared
        {
            self.locks.batches[position].phase = Phase::Finishing(shard.last_taken().next());
            return Released::Urgent(queued);
        }
        Released::Write(queued)
    }

    /// Unlocks the keys as soon as their Finish is in the log, so that the waiting writes share its fsync.
    pub(crate) fn follow_finish(&mut self, shard: &ShardState<'_>) {
        let finishing = |(position, batch): (usize, &Batch)| match batch.phase {
            Phase::Finishing(index) => Some((position, index)),
            Phase::Locked { .. } | Phase::Prepared => None,
        };
        while let Some((position, index)) = self.locks.batches.iter().enumerate().find_map(finishing) {
            let batch = &mut self.locks.batches[position];
            if shard.raft.last_index() >= index {
                self.logged_slots.add_finish(batch.written_slots.as_ref(), index);
                if let Some(keys) = batch.written_keys.take() {
                    self.waits.keys_proposed(keys, index);
                }
                self.locks
                    .finishing
                    .push((std::mem::take(&mut batch.marked), index));
                self.end_batch(shard, position);
            } else {
                // Raft has refused the proposal. The batch keeps its locks until its Finish is sent again.
                batch.phase = Phase::Prepared;
            }
        }
        let locks = &mut self.locks;
        locks.finishing.retain(|(_, index)| *index > shard.applied.index);
        if locks.batches.is_empty() && locks.finishing.is_empty() && locks.known_in == shard.raft.term() {
            assert!(
                locks.queue.is_empty(),
                "requests wait for locks only while a batch has them"
            );
            locks.open_in = locks.known_in;
        }
    }

    pub(super) fn end_batch(&mut self, shard: &ShardState<'_>, position: usize) {
        let batch = self.locks.batches.remove(position);
        assert!(
            batch.phase != Phase::Prepared,
            "only Finish ends a prepared batch (C6): {}",
            batch.id
        );
        self.locks.note_ended(batch.id);
        if batch.is_awaited {
            self.unlock(shard);
        }
    }

    fn unlock(&mut self, shard: &ShardState<'_>) {
        let parked = self.locks.queue.take_all();
        self.resubmit(shard, parked);
    }

    /// Resubmits the requests of the lock queue. Those of batches go last, so that a request for one key never waits for
    /// two batches.
    fn resubmit(&mut self, shard: &ShardState<'_>, parked: Vec<Parked>) {
        // Writes that were set aside for blocked clients (see `blocking::yielding`) may have waited for these locks too.
        self.retry_yielding();
        let (of_batches, others): (Vec<_>, _) =
            (parked.into_iter()).partition(|(request, _)| lock_request(request).is_some());
        for requests in [others, of_batches] {
            requests
                .into_iter()
                .for_each(|parked| _ = self.admit(shard, parked));
            self.queue_due_pops();
        }
    }

    /// Ends the locks that their coordinators have not renewed in time, and the parked requests whose time is over. While
    /// a batch is slow, also drops the background work that waits, so that such work continues on other keys.
    pub(crate) fn tick_locks(&mut self, shard: &ShardState<'_>, timeouts: Timeouts) {
        self.locks.batches.iter_mut().for_each(|batch| batch.ticks += 1);
        // F1: a batch that keeps the right shard of a merge from freezing is probably waiting for the frozen left one.
        let must_freeze = self
            .locks
            .queue
            .iter()
            .any(|request| is_second_freeze(request, shard));
        let is_silent = |batch: &Batch| match batch.phase {
            Phase::Locked { until_us } => until_us <= timeouts.now_us || must_freeze && batch.is_slow(),
            Phase::Prepared | Phase::Finishing(_) => false,
        };
        while let Some(position) = self.locks.batches.iter().position(is_silent) {
            self.locks.counts.timed_out += 1;
            self.end_batch(shard, position);
        }
        let locks = &mut self.locks;
        let has_slow_batch = locks.has_slow_batch();
        let must_leave =
            |request: &Waiting| request.has_expired(timeouts) || has_slow_batch && is_background(request);
        // R8: reads of unlocked keys stop waiting for the writes that came before them.
        let has_turned_slow =
            (locks.batches.iter()).any(|batch| batch.is_awaited && batch.ticks == SLOW_TICKS);
        if !has_turned_slow && !locks.queue.iter().any(must_leave) {
            return;
        }
        let (left, parked): (Vec<_>, _) =
            (locks.queue.take_all().into_iter()).partition(|(request, _)| must_leave(request));
        for (request, _) in left {
            // A `LockSlots` that has waited in vain gets `Busy`, because a timeout would make the coordinator avoid this
            // shard as unresponsive. A *lane* is a batch's place at its coordinator. Lanes count from 1; lane 0 is an old
            // format, whose batches always wait for their locks.
            let is_busy =
                !locks.batches.is_empty() && lock_request(&request).is_some_and(|lock| lock.batch.lane > 0);
            match request {
                Waiting::Read(read) if is_busy => self.output.answer(read.waiter, LockResult::Busy.into()),
                request if request.has_expired(timeouts) => self
                    .output
                    .interrupt([request], Interruption::Delayed(Delay::Lock)),
                request => self.output.interrupt([request], Interruption::Busy),
            }
        }
        self.resubmit(shard, parked);
    }
}

//! Serves reads from the applied state, and keeps those that cannot be answered at once (J1 to J3).
//!
//! A read that is long, or needs the disk, must not stall the reactor. It takes a view of the engine and becomes a job.
//! Later reads do not wait for that job to take their own views, so the cold reads of a pipeline wait for the disk
//! together. Only the *answers* of a connection are kept in order: an earlier read may still turn out too long for its
//! client, and would have to be refused if a later one had passed it (rule 2 of `ordering_queues`).
//!
//! A read that ends here stops its job, whether it has timed out, its caller has gone, or the node stops (J6).
//!
//! Leaders and followers both bring their reads here. [`ReadQueue::proceed`] is the one place that acts on what the
//! model has said about a read.
//!
//! Codes such as J1 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_model_common::Budgeted;
use quorate_proto::Delay;
use quorate_raft::Index;
use quorate_storage::ShardId;
use quorate_storage::engine::EngineError;

use super::long_polls::LongPolls;
use super::read_context::ReadContext;
use super::read_turns::{Attempt, Owner, Pool, Turns, Work};
use super::reader::{Caller, Leadership, Reader, answer_at_leader};
use crate::host::Host;
use crate::model::{Found, Reading, Served, ShardEvent};
use crate::pending::fair_queue::Backlog;
use crate::pending::jobs::{Awaited, JobKind, Wake};
use crate::pending::tasks::{AwaitedScript, ScriptTaskRead, Task};
use crate::pending::waiters::{PendingRead, ReadGroup, ReadPlace};
use crate::pending::waiting::{Interruption, Waiting};
use crate::time::Times;

/// The budget of a medium job, as a multiple of the reactor's.
const MEDIUM_FACTOR: u64 = 128;

/// The reads of a worker that run as jobs, and the reads that wait for those.
#[derive(Default)]
pub(super) struct ReadQueue {
    reads: BTreeMap<ReadPlace, (Reader, State)>,
    /// The places of the reads in [`State::AwaitsWrite`]. Some of them may have moved on since.
    awaiting_write: BTreeSet<ReadPlace>,
    turns: BTreeMap<Pool, Turns>,
    /// The number in the newest place.
    last_number: u64,
    long_polls: LongPolls,
}

enum State {
    /// A job reads the rows.
    Job(AwaitedJob, JobKind),
    /// The driver runs the model's task.
    Task(AwaitedScript),
    /// The read is served again once `index` is applied, or at `tick` if that comes first.
    AwaitsWrite { index: Index, tick: u64 },
    /// The read waits only for the reads before it.
    Ready(Served),
}

/// The claim to the result of a read's job. Dropping it stops the job.
struct AwaitedJob {
    result: Awaited<(Box<Reading>, Result<Found, EngineError>)>,
    attempt: Attempt,
}

impl Drop for AwaitedJob {
    fn drop(&mut self) {
        self.attempt.stop();
    }
}

impl ReadQueue {
    /// Serves a leader's read that is confirmed, and whose index is applied.
    pub(super) fn serve(
        &mut self,
        context: &mut ReadContext<'_>,
        times: Times,
        replica_index: usize,
        read: PendingRead,
    ) -> Result<(), EngineError> {
        let Some(read) = return_if_premature(context, read) else {
            return Ok(());
        };
        let descriptor = context.shards[replica_index].descriptor();
        let shard = descriptor.shard;
        // R2: the shard may have been split since the read came.
        let served = match context.host.models.redis.moved_address(descriptor, &read.query) {
            Some(address) => {
                let outcome = context.shards.stale_epoch(replica_index, Some(address));
                context.host.answer(read.waiter.retrying(read.request), outcome);
                return Ok(());
            }
            None => context.read(times, replica_index, &read)?,
        };
        match served {
            Served::Done(outcome) if self.reads.is_empty() => answer_at_leader(context, shard, read, outcome),
            served => {
                let reader = Reader::Leader(read, Leadership::of(&context.shards[replica_index]));
                self.submit(context, times, reader, served);
            }
        }
        Ok(())
    }

    /// Takes a read that was just served. It gets a place in the queue if it needs a job or the removal of an expired key,
    /// or must follow such a read.
    pub(super) fn submit(
        &mut self,
        context: &mut ReadContext<'_>,
        times: Times,
        mut reader: Reader,
        served: Served,
    ) {
        let group = reader.group();
        let follows_job = reader.is_in_order() && self.first_of(group).is_some();
        let needs_place = match served {
            Served::Job(..) | Served::Task(..) => true,
            // J3: it will show a later state, and so must those after it.
            Served::After(..) | Served::AfterQueue(Some(_)) => reader.may_be_followed(),
            _ => false,
        };
        if !follows_job && !needs_place {
            return self.proceed(context, times, None, reader, served);
        }
        if let Reader::Leader(read, _) = &mut reader {
            read.keep_time(times.wall_ms);
        }
        self.last_number += 1;
        let place = (group, self.last_number);
        self.proceed(context, times, Some(place), reader, served);
        self.answer_in_order(context, times, place);
    }

    /// Does what `served` asks for. A read with a `place` keeps it, whatever it has to wait for. A read without one is
    /// answered, or waits in its replica, where later reads may pass it.
    fn proceed(
        &mut self,
        context: &mut ReadContext<'_>,
        times: Times,
        place: Option<ReadPlace>,
        reader: Reader,
        served: Served,
    ) {
        let leader = reader.leader(context).map(|(replica_index, _)| replica_index);
        let owner = matches!(served, Served::Job(..) | Served::Task(..)).then(|| reader.owner(context));
        let (host, owner) = (&mut *context.host, owner.flatten());
        let (place, reader, state) = match (served, place, reader, leader) {
            (Served::Job(reading, kind), Some(place), reader, _) => {
                return self.begin_job(host, times, (place, reader, owner), (reading, kind), 0);
            }
            (Served::Task(work, is_cancelled), Some(place), reader, _) => {
                let (task, awaited) = Task::for_read(work, is_cancelled, place);
                (self.turns(host, Pool::Tasks)).add(host, owner, (place, Work::Task(task)), times.mono_us);
                (place, reader, State::Task(awaited))
            }
            (served @ (Served::Done(_) | Served::Kept | Served::Held(..)), Some(place), reader, _) => {
                (place, reader, State::Ready(served))
            }
            (Served::Done(outcome), None, reader, _) => return reader.answer(context, outcome),
            (Served::Held(answer, seen), None, reader, _) => {
                return self.long_polls.hold(context, reader, *answer, seen);
            }
            (Served::Kept, None, Reader::Leader(read, _), Some(replica_index)) => {
                context.shards[replica_index].tell_model(host, ShardEvent::Serve(read, times));
                return context.shards[replica_index].mark_dirty(host);
            }
            (
                Served::After(index, write),
                place,
                Reader::Leader(mut read, leadership),
                Some(replica_index),
            ) => {
                let replica = &mut context.shards[replica_index];
                if let Some(op) = write {
                    let taken = replica.take_own_write(host, times, *op);
                    assert_eq!(taken, index, "a read waits for the write that it has caused");
                }
                read.has_awaited_write = true;
                let Some(place) = place else {
                    return replica
                        .raft
                        .reads_mut()
                        .wait_for(index, read.overtakable(times.wall_ms));
                };
                // Raft may refuse the write, and then the index may never be applied.
                let tick = host.ticks() + u64::from(host.options.election_ticks);
                (
                    place,
                    Reader::Leader(read, leadership),
                    State::AwaitsWrite { index, tick },
                )
            }
            (Served::AfterQueue(write), place, Reader::Leader(mut read, leadership), Some(replica_index)) => {
                let replica = &mut context.shards[replica_index];
                read.has_awaited_write = true;
                let Some(place) = place else {
                    return replica.enqueue(host, Waiting::Read(read.overtakable(times.wall_ms)));
                };
                // The read must keep its place here, so only the write that it needs goes to the model.
                if let Some(op) = write {
                    replica.take_background_write(host, times, *op);
                }
                let (index, tick) = (replica.applied().index.next(), host.ticks() + 1);
                (
                    place,
                    Reader::Leader(read, leadership),
                    State::AwaitsWrite { index, tick },
                )
            }
            (Served::Kept | Served::After(..) | Served::AfterQueue(_), place, reader, _) => {
                return self.proceed(context, times, place, reader, Served::ELSEWHERE);
            }
            (Served::Job(..) | Served::Task(..), None, ..) | (Served::Reading(_), ..) => {
                unreachable!("a reading is run before it comes here, and a job has a place")
            }
        };
        if matches!(state, State::AwaitsWrite { .. }) {
            self.awaiting_write.insert(place);
        }
        self.reads.insert(place, (reader, state));
    }

    fn turns(&mut self, host: &Host, pool: Pool) -> &mut Turns {
        self.turns.entry(pool).or_insert_with(|| Turns::new(host, pool))
    }

    fn begin_job(
        &mut self,
        host: &mut Host,
        times: Times,
        (place, reader, owner): (ReadPlace, Reader, Option<Owner>),
        (reading, kind): (Box<Reading>, JobKind),
        preemptions: u32,
    ) {
        let (bytes_max, stop) = (reader.bytes_max(), Arc::default());
        let attempt = Attempt {
            stop: Arc::clone(&stop),
            preemptions,
        };
        let rows = match kind {
            JobKind::Short => host.options.work_rows_max,
            JobKind::Medium => host.options.work_rows_max.saturating_mul(MEDIUM_FACTOR),
            JobKind::Long | JobKind::Apply | JobKind::Background => u64::MAX,
        };
        let (job, result) = host.make_job(kind, Wake::Read(place, kind), move || {
            let found = reading.run(&Budgeted::waiting(reading.view(), rows).until(&stop));
            (reading, found.map(|found| found.within(bytes_max)))
        });
        (self.turns(host, Pool::Jobs(kind))).add(
            host,
            owner,
            (place, Work::Job(job, attempt.clone())),
            times.mono_us,
        );
        let state = State::Job(AwaitedJob { result, attempt }, kind);
        self.reads.insert(place, (reader, state));
    }

    /// Takes the result of a read's task.
    pub(super) fn task_ended(
        &mut self,
        context: &mut ReadContext<'_>,
        times: Times,
        read: &ScriptTaskRead,
        found: Result<Found, EngineError>,
    ) -> Result<(), EngineError> {
        let place = read.place;
        (self.turns(context.host, Pool::Tasks)).ended(context.host, place, times.mono_us);
        // Otherwise the read has ended, or was served again.
        if let Some((_, State::Task(awaited))) = self.reads.get(&place)
            && awaited.is_for(read)
            && let Some((reader, _)) = self.reads.remove(&place)
        {
            let served = match found {
                Err(error) => context.host.fail_read(error)?,
                Ok(found) => context.conclude(times, reader.leader(context), reader.bytes_max(), found),
            };
            self.proceed(context, times, Some(place), reader, served);
            self.answer_in_order(context, times, place);
        }
        Ok(())
    }

    /// Takes the result of a read's job. A job that has run out of its budget is followed by one of the next larger kind,
    /// and one that was preempted by another attempt.
    pub(super) fn job_ended(
        &mut self,
        context: &mut ReadContext<'_>,
        times: Times,
        place: ReadPlace,
        kind: JobKind,
    ) -> Result<(), EngineError> {
        (self.turns(context.host, Pool::Jobs(kind))).ended(context.host, place, times.mono_us);
        // Otherwise the read has ended, or was served again.
        if let Some((_, State::Job(job, _))) = self.reads.get(&place)
            && let (Some((reading, found)), preemptions) = (job.result.take(), job.attempt.preemptions)
            && let Some((reader, _)) = self.reads.remove(&place)
        {
            let served = match (found, kind) {
                (Err(error), JobKind::Short) if error.is_would_block() => {
                    Served::Job(reading, JobKind::Medium)
                }
                (Err(error), JobKind::Medium) if error.is_would_block() => {
                    Served::Job(reading, JobKind::Long)
                }
                (Err(error), JobKind::Long) if error.is_would_block() => {
                    let owner = reader.owner(context);
                    context.host.counters.reads_preempted += 1;
                    self.begin_job(
                        context.host,
                        times,
                        (place, reader, owner),
                        (reading, kind),
                        preemptions + 1,
                    );
                    return Ok(());
                }
                (Err(error), _) => context.host.fail_read(error)?,
                (Ok(found), _) => context.conclude(times, reader.leader(context), reader.bytes_max(), found),
            };
            self.proceed(context, times, Some(place), reader, served);
            self.answer_in_order(context, times, place);
        }
        Ok(())
    }

    /// Whether a read waits for the next change of this shard.
    #[inline]
    pub(super) fn has_long_polls(&self, shard: ShardId) -> bool {
        self.long_polls.has(shard)
    }

    /// Whether any read waits for an entry to be applied.
    pub(super) fn awaits_entries(&self) -> bool {
        !self.awaiting_write.is_empty() || !self.long_polls.is_empty()
    }

    /// Serves the reads that a replica has confirmed and whose index it has applied, and those here whose write is applied.
    pub(super) fn serve_applied(
        &mut self,
        context: &mut ReadContext<'_>,
        times: Times,
        replica_index: usize,
    ) -> Result<(), EngineError> {
        let applied = context.shards[replica_index].applied().index;
        while let Some(reads) = context.shards[replica_index].raft.reads_mut().take_ready(applied) {
            for read in reads {
                self.serve(context, times, replica_index, read)?;
            }
        }
        if !self.awaiting_write.is_empty() {
            self.serve_again(context, times)?;
        }
        if !self.long_polls.is_empty() {
            self.long_polls
                .applied(context, context.shards[replica_index].descriptor().shard);
        }
        Ok(())
    }

    /// Serves the reads in [`State::AwaitsWrite`] that are due.
    fn serve_again(&mut self, context: &mut ReadContext<'_>, times: Times) -> Result<(), EngineError> {
        for first in std::mem::take(&mut self.awaiting_write) {
            let Some(waiting @ (_, State::AwaitsWrite { .. })) = self.reads.get(&first) else {
                continue;
            };
            if still_awaits_write(context, waiting) {
                self.awaiting_write.insert(first);
                continue;
            }
            // J3: the reads after it are served again too, or they would show an older state than it does.
            let later = (self.after(first))
                .filter(|(_, later)| later.0.is_in_order() && !still_awaits_write(context, later))
                .map(|(place, _)| *place);
            for place in Vec::from_iter([first].into_iter().chain(later)) {
                if let Some((reader, _)) = self.reads.remove(&place) {
                    let served = match reader.leader(context) {
                        Some((replica_index, read)) => context.read(times, replica_index, read)?,
                        None => Served::ELSEWHERE,
                    };
                    self.proceed(context, times, Some(place), reader, served);
                }
            }
            self.answer_in_order(context, times, first);
        }
        Ok(())
    }

    /// Answers the read at `place` if it is ready and need not wait for others, and then those that have waited for it.
    fn answer_in_order(&mut self, context: &mut ReadContext<'_>, times: Times, place: ReadPlace) {
        let mut next = Some(place);
        while let Some(place) = next
            && let Some((reader, State::Ready(_))) = self.reads.get(&place)
            && (!reader.is_in_order() || self.first_of(place.0) == Some(place))
            && let Some((reader, State::Ready(served))) = self.reads.remove(&place)
        {
            let reader = match reader {
                Reader::Leader(read, leadership) => {
                    return_if_premature(context, read).map(|read| Reader::Leader(read, leadership))
                }
                reader => Some(reader),
            };
            if let Some(reader) = reader {
                self.proceed(context, times, None, reader, served);
            }
            next = self.first_of(place.0);
        }
    }

    /// Renews the deadlines of the reads whose waits make progress, ends those whose time is over, and retries those that have
    /// waited long enough for a write.
    pub(super) fn tick(&mut self, context: &mut ReadContext<'_>, times: Times) -> Result<(), EngineError> {
        let (timeouts, mut expired) = (context.host.timeouts(times), Vec::new());
        let short = self.turns.get(&Pool::Jobs(JobKind::Short));
        let (at_disk, disk_us) =
            short.map_or_else(Default::default, |turns| (turns.running(), turns.ended_us));
        let mut before = (ReadGroup::None, 0);
        for (place, (reader, state)) in &mut self.reads {
            let own_us = match state {
                // A short job is slow only if the disk is, or if it waits for memory.
                State::Job(_, JobKind::Short) if context.host.may_jobs_await_memory() => timeouts.running_us,
                State::Job(_, JobKind::Short) if at_disk.contains(place) => 0,
                State::Job(_, JobKind::Short) => disk_us,
                State::Job(..) | State::Task(_) => timeouts.running_us,
                State::AwaitsWrite { .. } => (reader.leader(context)).map_or(0, |(replica_index, _)| {
                    context.shards[replica_index].progress_us()
                }),
                State::Ready(_) if before.0 == place.0 => before.1,
                State::Ready(_) => 0,
            };
            if before.0 != place.0 || !matches!(state, State::Ready(_)) {
                before = (place.0, own_us);
            }
            reader.renew(context, own_us, times.mono_us);
            if reader.has_expired(timeouts) {
                expired.push(*place);
            }
        }
        self.end(context, times, expired, Interruption::Delayed(Delay::Read));
        self.long_polls.tick(context, timeouts);
        (self.turns.values_mut()).for_each(|turns| turns.tick(times.mono_us));
        self.serve_again(context, times)
    }

    /// J6: ends the reads that wait for a job or a script, if their callers have gone.
    pub(super) fn cancel(
        &mut self,
        context: &mut ReadContext<'_>,
        times: Times,
        cause: Interruption,
        mut has_gone: impl FnMut(Caller) -> bool,
    ) {
        let own = context.host.id();
        let cancelled = self.reads.iter().filter(|(_, (reader, state))| {
            matches!(state, State::Job(..) | State::Task(_)) && reader.caller(own).is_some_and(&mut has_gone)
        });
        let cancelled = Vec::from_iter(cancelled.map(|(place, _)| *place));
        if !cancelled.is_empty() {
            context.host.counters.reads_cancelled += cancelled.len() as u64;
            self.end(context, times, cancelled, cause);
        }
    }

    fn end(
        &mut self,
        context: &mut ReadContext<'_>,
        times: Times,
        places: Vec<ReadPlace>,
        cause: Interruption,
    ) {
        for place in places {
            if let Some((reader, _)) = self.reads.remove(&place) {
                reader.interrupt(context, cause);
            }
            if let Some(first) = self.first_of(place.0) {
                self.answer_in_order(context, times, first);
            }
        }
        for turns in self.turns.values_mut() {
            turns.drop_ended(context.host, |place| !self.reads.contains_key(place));
        }
    }

    /// The reads that wait for their turn at a thread, for each client with the shard of its first.
    pub(super) fn backlogs(&self, host: &Host) -> impl Iterator<Item = (ShardId, Backlog)> {
        let rows = host.options.work_rows_max.max(1);
        let all = self.turns.values().flat_map(move |turns| turns.backlogs(rows));
        all.filter_map(|(place, backlog)| Some((self.reads.get(&place)?.0.shard()?, backlog)))
    }

    /// Ends all reads. Lost leadership and splits need no such call: a view that was taken before them is still valid.
    pub(super) fn shut_down(&mut self, context: &mut ReadContext<'_>) {
        self.long_polls.answer_all(context);
        for (reader, _) in std::mem::take(&mut self.reads).into_values() {
            reader.interrupt(context, Interruption::Shutdown);
        }
    }

    fn first_of(&self, group: ReadGroup) -> Option<ReadPlace> {
        self.after((group, 0)).next().map(|(place, _)| *place)
    }

    fn after(&self, (group, number): ReadPlace) -> impl Iterator<Item = (&ReadPlace, &(Reader, State))> {
        self.reads.range((group, number + 1)..=(group, u64::MAX))
    }
}

/// Sends a read back if an earlier request of its connection has to be tried again (rule 5 of `ordering_queues`).
/// Returns any other read.
#[inline(always)]
fn return_if_premature(context: &mut ReadContext<'_>, read: PendingRead) -> Option<PendingRead> {
    match read.request {
        Some(routed) if context.requests.is_premature(&routed) => {
            context.requests.return_premature(context.host, *routed, 0);
            None
        }
        _ => Some(read),
    }
}

fn still_awaits_write(context: &ReadContext<'_>, (reader, state): &(Reader, State)) -> bool {
    let State::AwaitsWrite { index, tick } = *state else {
        return false;
    };
    let lacks_write = |(replica_index, _): (usize, _)| context.shards[replica_index].applied().index < index;
    context.host.ticks() < tick && reader.leader(context).is_some_and(lacks_write)
}

//! The apply loop: applies committed entries of all shards without stalling the reactor, the event loop's thread (rules A).
//!
//! Each turn (one iteration of that loop) has a budget of work, counted in *rows* (key-value pairs of the engine), which
//! `apply_queue` shares among the shards. Each shard takes one step: it executes a *run* (consecutive entries), applies a
//! membership change, or adopts the result of its background job. Entries that exceed the budget or need the disk go to
//! such a job. The steps on the reactor share one write batch of the engine, and their clients are answered after it is
//! written.
//!
//! Codes such as A5 name rules in `docs/internals/rules.md`.

use quorate_model_common::Budgeted;
use quorate_proto::{ForwardBody, Outcome, properties};
use quorate_raft::{Entry, Payload};
use quorate_request::Span;
use quorate_storage::ShardId;
use quorate_storage::engine::{PreparedBatch, View};

use super::Store;
use super::worker_model::{ChangedKeys, WorkerEvent};
use crate::api::ClientOutcome;
use crate::error::StoreError;
use crate::membership::split::{apply_split, begin_split};
use crate::model::{Lookups, Notifications, Occasion, Outdated, ShardEvent};
use crate::pending::deadline::Deadline;
use crate::pending::routed::Routed;
use crate::pending::search::Searcher;
use crate::pending::waiters::Waiter;
use crate::pending::waiting::Interruption;
use crate::replica::apply::Batch;
use crate::replica::apply_job::Cause;
use crate::replica::backlog::{JobOutput, PreparedRun};
use crate::replica::execute::can_be_undone;
use crate::replica::execute::{Attempt, Executed, data_of};
use crate::replica::fetched::Fetching;
use crate::replica::proposed::{DecidedWrite, Retry};
use crate::replica::split::PreparedSplit;
use crate::time::Times;

impl Store {
    /// Applies committed entries within the turn's budget, and answers the requests that waited for them. The driver calls
    /// it after each `advance`, so it may run several times in a turn.
    pub fn apply(&mut self, times: Times) -> Result<(), StoreError> {
        self.apply_observed(times, |_, _| {})
    }

    /// As [`Store::apply`], and shows each entry that takes effect, for the simulator's checks.
    pub fn apply_observed(
        &mut self,
        times: Times,
        mut observe: impl FnMut(ShardId, &Entry),
    ) -> Result<(), StoreError> {
        if self.to_apply.has_work(&self.host.options) {
            let mut stepped = std::mem::take(&mut self.to_apply.stepped);
            let mut batch = self.to_apply.batch.take().unwrap_or_default();
            batch.begin();
            while let Some((shard, share)) = self.to_apply.next(&self.host.options) {
                // The replica may have been removed since it was queued.
                if let Some(replica_index) = self.shards.find(shard)
                    && std::mem::take(&mut self.shards[replica_index].backlog.is_queued_to_apply)
                {
                    let applied_term = self.shards[replica_index].applied().term;
                    let rows = self.apply_step(times, replica_index, share, &mut batch)?;
                    self.to_apply.spend(rows);
                    self.shards[replica_index].load.applied(applied_term, rows);
                    stepped.push(replica_index);
                }
            }
            self.write_batch(times, None, &mut batch)?;
            for replica_index in stepped.drain(..) {
                self.end_step(times, replica_index, &mut observe)?;
            }
            (self.to_apply.stepped, self.to_apply.batch) = (stepped, Some(batch));
            self.poll_worker_model(times)?;
            self.finish_handovers(times)?;
        }
        if self.follower_reads.has_waiting() {
            let (mut context, queue, follower_reads) = self.read_context();
            follower_reads.serve_applied(&mut context, queue, times)?;
        }
        self.run_queues(times)
    }

    /// The committed entries not yet passed to the observer, for the simulator's checks. After a failed write the
    /// engine may have them.
    pub fn entries_to_apply(&self) -> impl Iterator<Item = (ShardId, &Entry)> {
        self.shards.iter().flat_map(|replica| {
            let entries = replica.backlog.entries.iter();
            entries.map(|entry| (replica.descriptor().shard, entry))
        })
    }

    /// Queues a replica to apply its committed entries, unless it may defer them and nothing waits for them (A16).
    #[inline]
    pub(super) fn schedule_apply(&mut self, replica_index: usize) {
        let replica = &mut self.shards[replica_index];
        let shard = replica.descriptor().shard;
        if replica.backlog.has_deferred()
            && (!replica.may_defer(&self.host)
                || self.follower_reads.awaits(shard)
                || self.read_queue.has_long_polls(shard)
                || self.snapshots.awaits(shard))
        {
            replica.end_deferral();
        }
        self.to_apply.offer(replica);
    }

    /// Takes a replica's next step. Returns its work in rows.
    fn apply_step(
        &mut self,
        times: Times,
        replica_index: usize,
        share: u64,
        batch: &mut Batch,
    ) -> Result<u64, StoreError> {
        let (host, replica) = (&mut self.host, &mut self.shards[replica_index]);
        let Notifications {
            key_events,
            tracks_keys,
        } = host.model_status.notifications;
        let fetched = match (replica.backlog.take_result(host)?, replica.backlog.first()) {
            (Some(JobOutput::Run(run)), _) => return self.take_run(times, replica_index, run, batch),
            (Some(JobOutput::Split(split)), _) => {
                return self.take_split(times, replica_index, *split).map(|()| 0);
            }
            (Some(JobOutput::TooLong), _) => {
                replica.apply_in_job(host, key_events, Cause::Long);
                return Ok(0);
            }
            (Some(JobOutput::NeedsMachine(rows)), _) => Some(rows),
            (None, None) => unreachable!("a replica without entries is not in line"),
            (None, Some(entry)) => match data_of(entry) {
                // Backpressure (A5). The replica is queued again in its next turn, at the latest by a tick.
                Some(data)
                    if (host.awaits_flush()
                        || host.spaces.pauses(replica.descriptor().shard)
                        || self.spilled_answers.has(replica.descriptor().shard))
                        && !data.is_empty()
                        && can_be_undone(replica.descriptor()) =>
                {
                    return Ok(0);
                }
                Some(_) => None,
                None if matches!(entry.payload, Payload::ConfChange(_)) => {
                    return replica.apply_membership_change(batch).map(|()| 0);
                }
                None => return begin_split(host, replica).map(|()| 0),
            },
        };
        let is_tracked = tracks_keys && replica.is_leader();
        let limits = replica.limits(host.options.work_rows_max, share);
        let view = Budgeted::new(&*host.engine, 0);
        let fetching = fetched.as_ref().map(|rows| Fetching { view: &view, rows });
        let base = fetching.as_ref().map_or(&view as &dyn View, |fetching| fetching);
        let notifications = Notifications {
            key_events,
            tracks_keys: is_tracked,
        };
        let machine = self.control.machine();
        let (run, entries) = replica.begin_run(base, machine, host.spaces.fresh(), notifications, batch);
        let mut rows = 0;
        match run.attempt(&view, entries.iter(), limits, &mut rows)? {
            Attempt::Done(mut executed, written) => {
                if let Some(lookups) = replica.model.look_up(replica.descriptor(), &executed.model_notes)
                    && !look_up(host, &lookups, &mut executed)?
                {
                    let (model, shard) = replica.model_and_state();
                    model.forget(shard.descriptor, Outdated::CachedRows);
                    replica.apply_in_job(host, key_events, Cause::Cold);
                    return Ok(rows);
                }
                replica.adopt(
                    (host, &mut *self.worker_model),
                    &mut executed,
                    Some(&written.changes),
                    is_tracked,
                    batch,
                )?;
                batch.add(written, executed);
            }
            Attempt::TooLong => replica.apply_in_job(host, key_events, Cause::Long),
            Attempt::Lacking => {
                replica.apply_in_job(host, key_events, Cause::Cold);
                if replica.has_writes_behind_disk() {
                    replica.mark_dirty(host);
                }
            }
        }
        Ok(rows)
    }

    /// Answers committed blind writes (such as plain SETs) before they are applied, while the leader's apply job waits for
    /// the disk (A12). Does nothing if invalidations (E6) or keyspace events (E9) must be delivered before the answers.
    #[cold]
    pub(super) fn answer_early(&mut self, replica_index: usize) -> Result<(), StoreError> {
        let Notifications {
            key_events,
            tracks_keys,
        } = self.host.model_status.notifications;
        if tracks_keys || key_events.by_key() || key_events.by_event() {
            return Ok(());
        }
        for write in self.shards[replica_index].decide_early(&self.host)? {
            self.host.counters.early_answers += 1;
            self.end(write);
        }
        Ok(())
    }

    /// Adopts the entries that a job has executed. Returns the work in rows.
    #[cold]
    fn take_run(
        &mut self,
        times: Times,
        replica_index: usize,
        mut run: Box<PreparedRun>,
        batch: &mut Batch,
    ) -> Result<u64, StoreError> {
        let replica = &mut self.shards[replica_index];
        if let Some(lookups) = replica
            .model
            .look_up(replica.descriptor(), &run.executed.model_notes)
            && !look_up(&mut self.host, &lookups, &mut run.executed)?
        {
            replica.look_up_in_job(&mut self.host, run, lookups);
            return Ok(0);
        }
        let PreparedRun {
            mut executed,
            rows,
            row_count,
        } = *run;
        self.host.counters.rows_written += row_count;
        if rows.has_spill() {
            self.copies.note_unknown_writes(replica.descriptor().shard);
        }
        let is_tracked = self.host.model_status.notifications.tracks_keys && replica.is_leader();
        let commands = executed.command_count() as u64;
        let (model, shard) = replica.model_and_state();
        model.forget(shard.descriptor, Outdated::CachedRows);
        let worker = (&mut self.host, &mut *self.worker_model as _);
        let noted_rows = replica.adopt(worker, &mut executed, None, is_tracked, batch)?;
        self.write_batch(times, Some(rows), batch)?;
        if noted_rows as u64 > self.host.options.turn_rows_max() {
            self.host.discard(executed);
        }
        Ok(commands)
    }

    #[cold]
    fn take_split(
        &mut self,
        times: Times,
        replica_index: usize,
        split: PreparedSplit,
    ) -> Result<(), StoreError> {
        for ended in apply_split(&mut self.host, &mut self.shards, times, replica_index, split)? {
            self.end(ended);
        }
        self.shards[replica_index].tell_model(&mut self.host, ShardEvent::Interrupted(Interruption::Split));
        Ok(())
    }

    /// Writes the batch to the engine, together with a job's rows if there are any, and answers the decided writes.
    fn write_batch(
        &mut self,
        times: Times,
        of_job: Option<PreparedBatch>,
        batch: &mut Batch,
    ) -> Result<(), StoreError> {
        // Every step that applies something writes its applied index, so an empty batch means no work.
        if batch.rows.changes.is_empty() {
            return Ok(());
        }
        let host = &mut self.host;
        // Before the entries themselves: if a power loss keeps any of them, the store still knows the version.
        host.note_version(batch.version)?;
        let rows = batch.take_rows();
        host.counters.rows_written += rows.changes.len() as u64;
        if !self.copies.is_empty() {
            self.copies.note_writes(&rows, of_job.as_ref());
        }
        let seq = match of_job {
            None => host.engine.write(rows)?,
            // A1: one batch, or a restart could run the entries again.
            Some(prepared) => host.engine.write_prepared(prepared, rows)?,
        };
        for spaces in std::mem::take(&mut batch.dropped) {
            host.drop_data(seq, ShardId(0), host.models.redis.data(spaces, &Span::ALL_SLOTS));
        }
        if std::mem::take(&mut batch.has_notes) || !batch.changed.is_empty() {
            let changed = batch.changed.drain(..).map(|(keys, write)| ChangedKeys {
                keys,
                by: write.map(|place| &batch.ended[place].waiter),
            });
            self.tell_worker_model(times, WorkerEvent::Written(changed.collect()))?;
        }
        for ended in batch.ended.drain(..) {
            self.end(ended);
        }
        for replica_index in std::mem::take(&mut batch.new_members) {
            self.host.counters.memberships_changed += 1;
            self.shards.membership_changed(&mut self.host, replica_index);
        }
        for (replica_index, is_rollback) in std::mem::take(&mut batch.merge_steps) {
            self.merge_step_applied(times, replica_index, is_rollback)?;
        }
        Ok(())
    }

    /// Finishes a replica's step after its batch was written, and resumes whatever waited for those entries.
    fn end_step(
        &mut self,
        times: Times,
        replica_index: usize,
        observe: &mut impl FnMut(ShardId, &Entry),
    ) -> Result<(), StoreError> {
        let replica = &mut self.shards[replica_index];
        let (shard, applied) = (replica.descriptor().shard, replica.applied().index);
        if !replica
            .backlog
            .drop_through(applied, &mut self.buffers, |entry| observe(shard, entry))
        {
            return Ok(());
        }
        replica.note_applied(times.mono_us);
        self.to_apply.offer(replica);
        let is_coordinator = replica.descriptor().span.is_coordinator();
        replica
            .raft
            .apply_done(applied)
            .map_err(StoreError::raft(shard))?;
        if is_coordinator {
            self.tell_worker_model(times, WorkerEvent::CoordinatorApplied(shard))?;
        }
        self.snapshots.applied(&mut self.host, &mut self.shards, shard)?;
        self.collect_log(replica_index);
        // Usually nothing follows, and scheduling the replica again would be wasted.
        let replica = &mut self.shards[replica_index];
        let pending = replica.pending();
        if replica.needs_turn() || pending.may_release || pending.has_blocked || !replica.admission.is_empty()
        {
            replica.mark_dirty(&mut self.host);
        }
        if pending.awaits_entries {
            replica.let_model_work(&mut self.host, times, Occasion::Applied)?;
        }
        self.serve_applied(times, replica_index)
    }

    /// Answers a decided write. A write that certainly did not run (O1) is retried: in the shard that has its slot
    /// after a split, or after the entry that replaced it.
    fn end(&mut self, ended: DecidedWrite) {
        let DecidedWrite {
            replica_index,
            waiter,
            deadline,
            outcome,
            retry,
            spilled,
        } = ended;
        if let Some(answer) = spilled {
            let shard = self.shards[replica_index].descriptor().shard;
            return (self.spilled_answers).add(&mut self.host, (shard, waiter, deadline), *answer);
        }
        let (outcome, op) = match retry.map(|retry| *retry) {
            None => return self.answer_write(replica_index, waiter, outcome, deadline),
            Some(Retry::Moved(address, op)) => (self.shards.stale_epoch(replica_index, Some(address)), op),
            Some(Retry::Superseded(op)) => (outcome, op),
        };
        match waiter {
            Waiter::Client(ticket) => {
                let routed = Routed::again(ticket, ForwardBody::Write(op), deadline);
                debug_assert!(
                    !properties::is_changed_by_leader(&routed.request.body),
                    "a retry is the request as it came (V3)"
                );
                self.requests.attempt_ended_here(&mut self.host, routed, outcome);
            }
            Waiter::BlindWrites(tickets) => {
                for (ticket, op) in tickets.into_iter().zip(op.into_single_writes()) {
                    let routed = Routed::again(ticket, ForwardBody::Write(op), deadline);
                    self.requests
                        .attempt_ended_here(&mut self.host, routed, outcome.clone());
                }
            }
            waiter => self.host.answer(waiter, outcome),
        }
    }

    /// Sends the answer that a job has read from disk, and lets its shard go on after the last.
    #[cold]
    pub(super) fn send_spilled_answer(&mut self) -> Result<(), StoreError> {
        if let Some(((shard, waiter, deadline), answer)) = self.spilled_answers.take(&mut self.host)? {
            (self.read_context().0).answer_after_delivery(shard, waiter, Outcome::Done(answer), deadline);
            if let Some(replica_index) = self.shards.find(shard) {
                self.shards[replica_index].mark_dirty(&mut self.host);
            }
        }
        Ok(())
    }

    /// Sends the outcome of a write to whoever waits for it.
    #[inline]
    fn answer_write(&mut self, replica_index: usize, waiter: Waiter, outcome: Outcome, deadline: Deadline) {
        // A local client's answer skips the queue of pending actions, unless it would overtake something there.
        let is_next = self.host.actions.is_empty() && !self.host.model_status.is_delivering;
        match (waiter, outcome) {
            (Waiter::Client(ticket), Outcome::Done(answer)) if is_next => {
                self.requests
                    .finish(&mut self.host, &ticket, ClientOutcome::Done(answer));
            }
            // All others, including packed SETs (`Waiter::BlindWrites`). If Pub/Sub messages of the shard's applied entries
            // are still being delivered, the answer waits for them.
            (waiter, outcome) => {
                let shard = self.shards[replica_index].descriptor().shard;
                self.read_context()
                    .0
                    .answer_after_delivery(shard, waiter, outcome, deadline);
            }
        }
    }
}

/// Does the lookups on this thread and adds their result to the run. Returns false if they need a job.
#[cold]
fn look_up(searcher: &mut dyn Searcher, lookups: &Lookups, run: &mut Executed) -> Result<bool, StoreError> {
    Ok(searcher
        .try_here(|rows| lookups(rows, &mut run.model_notes))?
        .is_some())
}

//! Calls a replica's [`ShardModel`], which gives the shard's commands their meaning, and does what it asks: answers
//! requests, and proposes background writes such as the removal of expired keys.
//!
//! The model may make requests wait before they enter the Raft log, for example for a lock. So this file also ends the
//! replica's waiting requests when they time out, or when it loses its leadership.
//!
//! Codes such as C5 name rules in `docs/internals/rules.md`.

use quorate_proto::{Op, Outcome, SessionWrite};
use quorate_storage::engine::EngineError;

use super::Replica;
use crate::host::Host;
use crate::model::shard_events::{Condition, Pending};
use crate::model::{Occasion, Released, ShardEvent, ShardModel, ShardOutput, ShardState, Tick};
use crate::pending::waiters::{NewWrite, PendingRead, QueuedWrite, Waiter};
use crate::pending::waiting::{Interruption, Progress, Waiting};
use crate::time::Times;

/// The fields of a [`ShardState`]. A method would borrow the whole replica, and so its model too.
macro_rules! state_of {
    ($replica:ident) => {
        ShardState {
            descriptor: &$replica.descriptor,
            applied: &$replica.applied,
            sessions: &$replica.sessions,
            raft: &$replica.raft,
            unproposed: $replica.writes.new.len(),
            stamp_ms: $replica.writes.stamp_ms,
            progress_us: $replica.progress_us(),
            is_being_rebuilt: $replica.is_being_rebuilt(),
        }
    };
}

impl Replica {
    /// The part of the replica that a model may read.
    #[inline]
    pub(crate) fn state(&self) -> ShardState<'_> {
        state_of!(self)
    }

    #[inline]
    pub(crate) fn model_and_state(&mut self) -> (&mut dyn ShardModel, ShardState<'_>) {
        let shard = state_of!(self);
        (&mut *self.model, shard)
    }

    #[inline]
    pub(crate) fn pending(&self) -> Pending {
        let mut pending = self.model.pending(self.raft.term());
        pending.may_have_locks &= self.is_leader();
        pending.may_release |= pending.may_have_locks;
        pending
    }

    pub(crate) fn condition(&self) -> Condition {
        self.model.condition(&self.state())
    }

    /// Gives the model an event for which it proposes nothing. Returns the reads that it lets go.
    pub(crate) fn tell_model(&mut self, host: &mut Host, event: ShardEvent) -> Vec<PendingRead> {
        let (model, shard) = self.model_and_state();
        let mut output = model.on(host, &shard, event);
        assert!(output.writes.is_empty(), "a write needs the time");
        let reads = std::mem::take(&mut output.reads);
        self.take_output(host, Times::default(), output);
        reads
    }

    /// Lets the model do work of its own.
    pub(crate) fn let_model_work(
        &mut self,
        host: &mut Host,
        times: Times,
        occasion: Occasion,
    ) -> Result<(), EngineError> {
        let (model, shard) = self.model_and_state();
        let output = model.work(host, &shard, times, occasion)?;
        self.take_output(host, times, output);
        Ok(())
    }

    /// See [`ShardModel::release`].
    pub(crate) fn release(&mut self, host: &mut Host, times: Times, may_split: bool) -> Option<Released> {
        let ((model, shard), mut output) = (self.model_and_state(), ShardOutput::default());
        let released = model.release(host, &shard, may_split, &mut output);
        self.take_output(host, times, output);
        released
    }

    pub(crate) fn take_output(&mut self, host: &mut Host, times: Times, output: ShardOutput) {
        assert!(
            output.reads.is_empty(),
            "only optional waits end without a release"
        );
        for (waiter, outcome) in output.answers {
            self.answer_unproposed(host, waiter, outcome);
        }
        for op in output.writes {
            self.take_background_write(host, times, op);
        }
        if output.wants_turn {
            self.mark_dirty(host);
        }
    }

    /// Answers a request that never got into the log. Background work that has failed is found and proposed again.
    pub(super) fn answer_unproposed(&mut self, host: &mut Host, waiter: Waiter, outcome: Outcome) {
        if matches!(waiter, Waiter::None) && !matches!(outcome, Outcome::Done(_)) {
            self.reset_background_writes();
        }
        host.answer(waiter, outcome);
    }

    #[inline]
    pub(crate) fn intercepts_write(&self, op: &Op) -> bool {
        self.model.intercepts_write(self.raft.term(), op)
    }

    /// Takes a write for the next proposal, or leaves it to the model if it must wait.
    #[inline(always)]
    pub(crate) fn take_or_queue_write(
        &mut self,
        host: &mut Host,
        times: Times,
        op: Op,
        session: Option<SessionWrite>,
        write: NewWrite,
    ) {
        if !self.intercepts_write(&op) {
            return self.take_write(host, times, op, session, write);
        }
        let queued = QueuedWrite::new(&self.descriptor, op, session, write, times.mono_us);
        self.enqueue(host, Waiting::Write(queued));
    }

    /// Takes an internal write, such as the removal of expired keys, for which no client waits.
    pub(crate) fn take_background_write(&mut self, host: &mut Host, times: Times, op: Op) {
        self.take_or_queue_write(host, times, op, None, NewWrite::own());
    }

    /// Leaves a request to the model, which has intercepted it.
    pub(crate) fn enqueue(&mut self, host: &mut Host, request: Waiting) {
        if let Waiting::Write(queued) = &request {
            self.admission.held.add_ahead(queued.write.cost);
        }
        self.tell_model(host, ShardEvent::Intercepted(request));
        self.mark_dirty(host);
    }

    /// Proposes the model's background work, if this replica leads.
    pub(crate) fn work_in_background(
        &mut self,
        host: &mut Host,
        times: Times,
        number: u64,
        steady_ms: u64,
    ) -> Result<(), EngineError> {
        if !self.takes_requests() {
            return Ok(());
        }
        let tick = Tick {
            number,
            steady_ms,
            cluster_version: host.version.in_force(),
            converts_old_data: host.options.converts_old_data,
            is_out_of_space: self.lacks_space(host),
            work_rows_max: host.options.work_rows_max,
            window_rows: self.window_rows(host),
        };
        self.let_model_work(host, times, Occasion::Tick(tick))
    }

    /// The interruption for requests that need the leader, with the store that leads if it is another one.
    pub(crate) fn not_leader(&self) -> Interruption {
        Interruption::LostLeadership(self.leader_store().filter(|_| !self.is_leader()))
    }

    /// Ends the waits of all requests that are not in the log. That includes reads that only wait for an index: the
    /// entry that they wait for may never be committed.
    pub(crate) fn interrupt(&mut self, host: &mut Host, cause: Interruption) {
        self.tell_model(host, ShardEvent::Interrupted(cause));
        for read in self.raft.reads_mut().take_all() {
            host.interrupt(Waiting::Read(read), cause);
        }
        for request in self.admission.take_all() {
            host.answer(
                request.waiter.retrying(request.request),
                cause.outcome(Progress::NotProposed),
            );
        }
        self.reset_background_writes();
    }

    /// Renews the deadlines of the requests whose waits make progress, and ends the requests whose time is over.
    pub(crate) fn time_out(&mut self, host: &mut Host, times: Times) {
        let (timeouts, log_us) = (host.timeouts(times), self.progress_us());
        self.proposed.end_late(host, timeouts, log_us, self.outage);
        if !self.admission.is_empty() {
            // A script has a time limit of its own.
            let queue_us = log_us.max(if self.condition().runs_script {
                timeouts.running_us
            } else {
                0
            });
            self.admission_tick(host, timeouts, queue_us);
        }
        let late = self.raft.reads_mut().take_late(|read| {
            host.renew(&read.waiter, &mut read.deadline, log_us, times.mono_us);
            self.model.read_renewed(read);
            read.has_expired(timeouts)
        });
        for read in late {
            host.interrupt(
                Waiting::Read(read),
                Interruption::Timeout(Some(self.descriptor.shard)),
            );
        }
        self.tell_model(host, ShardEvent::Timeouts(times, timeouts));
    }
}

//! Connects a replica to its model's [`Sequencer`], which holds back requests that must wait before they enter the log:
//! for a script, a locked slot or a blocking pop. This file passes requests to the sequencer, and answers those that
//! end there.
//!
//! Codes such as C5 name rules in `docs/internals/rules.md`.

use quorate_proto::{Feature, IntactWatch, Op, Outcome, PeerMessage, Query, SessionWrite, WatchTable};
use quorate_raft::Index;
use quorate_request::Span;
use quorate_storage::StoreId;
use quorate_storage::engine::EngineError;

use super::Replica;
use crate::host::Host;
use crate::model::{Model, Sequencer, ShardState, Tick};
use crate::pending::held::Held;
use crate::pending::waiters::{NewWrite, QueuedWrite, Waiter};
use crate::pending::waiting::{Interruption, Progress, Timeouts, Waiting};
use crate::time::Times;

impl Replica {
    /// The model, and the part of the replica that the model may read.
    #[inline]
    pub(crate) fn model_and_state(&mut self) -> (&mut Model, ShardState<'_>) {
        let shard = ShardState {
            descriptor: &self.descriptor,
            applied: &self.applied,
            sessions: &self.sessions,
            raft: &self.raft,
            unproposed: self.writes.new.len(),
            stamp_ms: self.writes.stamp_ms,
            is_being_rebuilt: self.is_being_rebuilt(),
        };
        (&mut self.model, shard)
    }

    /// Calls the sequencer, and then answers the requests that have ended in it. `None` if the model has no sequencer.
    pub(crate) fn with_sequencer<T>(
        &mut self,
        host: &mut Host,
        call: impl FnOnce(&mut Sequencer, &ShardState<'_>, &mut Host) -> T,
    ) -> Option<T> {
        let (model, shard) = self.model_and_state();
        let sequencer = model.sequencer_mut()?;
        let result = call(sequencer, &shard, host);
        let output = std::mem::take(&mut sequencer.output);
        output.panics.into_iter().for_each(|panic| host.note_panic(panic));
        for (waiter, outcome) in output.answers {
            self.answer_unproposed(host, waiter, outcome);
        }
        Some(result)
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
        let sequencer = self.model.sequencer();
        sequencer.is_some_and(|sequencer| sequencer.intercepts_write(self.raft.term(), op))
    }

    /// Whether a read must go to [`Replica::enqueue`] first.
    #[inline]
    pub(crate) fn intercepts_read(&mut self, query: &Query, in_order: bool) -> bool {
        let sequencer = self.model.sequencer();
        sequencer.is_some_and(|sequencer| sequencer.may_intercept_read(self.raft.term(), query, in_order))
            && {
                let (model, shard) = self.model_and_state();
                let sequencer = model.sequencer_mut();
                sequencer.is_some_and(|sequencer| sequencer.intercepts_read(&shard, query, in_order))
            }
    }

    /// Takes a write for the next proposal, or leaves it to the sequencer if it must wait.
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
        let queued = QueuedWrite {
            op,
            session,
            write,
            since_us: times.mono_us,
            yields_since_us: None,
            in_order: false,
            version: self.descriptor.epoch.version,
        };
        self.enqueue(host, Waiting::Write(queued));
    }

    /// Leaves a request to the sequencer.
    pub(crate) fn enqueue(&mut self, host: &mut Host, request: Waiting) {
        if let Waiting::Write(queued) = &request {
            self.admission.held.add_ahead(queued.write.cost);
        }
        self.with_sequencer(host, |sequencer, shard, _| sequencer.push(shard, request))
            .expect("only a sequencer intercepts requests");
        self.mark_dirty(host);
    }

    /// Whether this is a leader that has locked slots, or does not know yet that it has none (C5).
    #[inline]
    pub(crate) fn is_guarded(&self) -> bool {
        let sequencer = self.model.sequencer();
        sequencer.is_some_and(|sequencer| !sequencer.locks.is_open(self.raft.term())) && self.is_leader()
    }

    /// Whether the sequencer may have requests to release, or locks to update.
    #[inline]
    pub(crate) fn may_release(&self) -> bool {
        self.model.sequencer().is_some_and(Sequencer::may_release) || self.is_guarded()
    }

    /// Whether clients are blocked on the shard's keys or in WAIT.
    #[inline]
    pub(crate) fn has_blocked(&self) -> bool {
        self.model.sequencer().is_some_and(Sequencer::has_blocked)
    }

    /// The intact watches on the keys of `span`, which this replica has.
    pub(crate) fn intact_watches(&mut self, span: &Span) -> Vec<IntactWatch> {
        let (model, shard) = self.model_and_state();
        (model.sequencer_mut()).map_or(Vec::new(), |sequencer| sequencer.intact_watches(&shard, span))
    }

    /// V5: passes the watches on to a store that may be about to lead their keys.
    pub(crate) fn hand_over_watches(&mut self, host: &mut Host, to: StoreId) {
        let table = WatchTable {
            shard: self.descriptor.shard,
            index: self.applied.index,
            term: self.applied.term,
            watches: self.intact_watches(&self.descriptor.span.clone()),
        };
        if !table.watches.is_empty() && to != host.id() && host.knows(Feature::WatchHandover) {
            host.pass(to, PeerMessage::Watches(Box::new(table)));
        }
    }

    /// Takes watches that are intact at `index`.
    pub(crate) fn inherit_watches(&mut self, index: Index, intact: Vec<IntactWatch>, now_us: u64) {
        let (model, shard) = self.model_and_state();
        if let Some(sequencer) = model.sequencer_mut() {
            sequencer.inherit_watches(&shard, (index, intact), now_us);
        }
    }

    /// Takes an internal write, such as the removal of expired keys, for which no client waits.
    pub(crate) fn take_background_write(&mut self, host: &mut Host, times: Times, op: Op) {
        self.take_or_queue_write(host, times, op, None, NewWrite::own());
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
            version: host.version.in_force(),
            is_out_of_space: self.lacks_space(host),
            work_rows_max: host.options.work_rows_max,
            window_rows: self.window_rows(host),
        };
        let (model, shard) = self.model_and_state();
        for op in model.background_work(host, &shard, tick)? {
            self.take_background_write(host, times, op);
        }
        Ok(())
    }

    /// Proposes the sweeps that are not to wait for the next tick, if this replica leads (T8).
    #[cold]
    pub(crate) fn continue_sweeps(&mut self, host: &mut Host, times: Times) -> Result<(), EngineError> {
        if !self.takes_requests() {
            return Ok(());
        }
        let version = host.version.in_force();
        let (model, shard) = self.model_and_state();
        for op in model.further_sweeps(host, &shard, times.wall_ms, version)? {
            self.take_background_write(host, times, op);
        }
        Ok(())
    }

    /// The interruption for requests that need the leader, with the store that leads if it is another one.
    pub(crate) fn not_leader(&self) -> Interruption {
        Interruption::LostLeadership(self.leader_store().filter(|_| !self.is_leader()))
    }

    /// Ends the waits of all requests that are not in the log. That includes reads that only wait for an index: the
    /// entry that they wait for may never be committed.
    pub(crate) fn interrupt(&mut self, host: &mut Host, cause: Interruption) {
        self.with_sequencer(host, |sequencer, _, _| sequencer.interrupt(cause));
        self.interrupt_kept(host, cause);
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

    /// The cost of the writes in the sequencer.
    pub(crate) fn held_by_sequencer(&self, timeouts: Timeouts) -> Held {
        let sequencer = self.model.sequencer();
        sequencer.map_or_else(Held::default, |sequencer| {
            sequencer.held(self.progress_us(), timeouts)
        })
    }

    /// Renews the deadlines of the requests whose waits make progress, and ends the requests whose time is over.
    pub(crate) fn time_out(&mut self, host: &mut Host, times: Times) {
        let (timeouts, log_us) = (host.timeouts(times), self.progress_us());
        self.end_late_writes(host, timeouts);
        let queue_us = (self.model.sequencer())
            .map_or(log_us, |sequencer| sequencer.queue_progress_us(log_us, timeouts));
        if !self.admission.is_empty() {
            self.admission_tick(host, timeouts, queue_us);
        }
        let late = self.raft.reads_mut().take_late(|read| {
            host.renew(&read.waiter, &mut read.deadline, log_us, times.mono_us);
            read.has_expired(timeouts)
        });
        for read in late {
            host.interrupt(
                Waiting::Read(read),
                Interruption::Timeout(Some(self.descriptor.shard)),
            );
        }
        self.with_sequencer(host, |sequencer, shard, host| {
            sequencer.renew(log_us, timeouts, &mut |waiter, deadline, progress_us| {
                host.renew(waiter, deadline, progress_us, times.mono_us)
            });
            sequencer.tick(shard, times, timeouts);
            let counts = sequencer.locks.take_counts();
            host.counters.holds += counts.begun;
            host.counters.holds_timed_out += counts.timed_out;
            host.counters.requests_parked += counts.waited;
        });
    }
}

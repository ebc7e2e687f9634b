//! Lends a replica's model what it needs, and sends back the requests that the model has held.

use quorate_proto::{Answer, CommandError, Feature, Op, Outcome, Query, SessionWrite};
use quorate_raft::ProposeError;
use quorate_storage::engine::EngineError;

use super::Replica;
use crate::host::Host;
use crate::model::{Model, Returned, ShardState, Tick};
use crate::pending::waiters::{NewWrite, PendingRead, QueuedWrite};
use crate::time::Times;

impl Replica {
    /// Its model, and what that may see of it.
    #[inline]
    pub(crate) fn lend(&mut self) -> (&mut Model, ShardState<'_>) {
        let shard = ShardState {
            descriptor: &self.descriptor,
            applied: &self.applied,
            sessions: &self.sessions,
            raft: &self.raft,
            unproposed: self.writes.payloads.len(),
            stamp_ms: self.writes.stamp_ms,
            is_being_rebuilt: self.is_being_rebuilt(),
        };
        (&mut self.model, shard)
    }

    /// Takes a write, unless the model holds it back.
    #[inline(always)]
    pub(crate) fn take_in_turn(
        &mut self,
        host: &mut Host,
        times: Times,
        op: Op,
        session: Option<SessionWrite>,
        write: NewWrite,
    ) {
        if !self.model.holds_back(self.raft.term(), &op) {
            return self.take_write(host, times, op, session, write);
        }
        let version = self.descriptor.epoch.version;
        let (model, shard) = self.lend();
        model.hold_write(
            &shard,
            QueuedWrite {
                op,
                session,
                write,
                version,
            },
        );
        self.send_returned(host);
        self.mark_dirty(host);
    }

    /// Whether a read must wait for a batch over shards, or is a step of one.
    #[inline]
    pub(crate) fn stops_read(&mut self, query: &Query) -> bool {
        self.model.may_stop_read(self.raft.term(), query) && {
            let (model, shard) = self.lend();
            model.stops_read(&shard, query)
        }
    }

    /// Keeps a read behind what the model holds back.
    pub(crate) fn hold_read(&mut self, host: &mut Host, read: PendingRead) {
        let (model, shard) = self.lend();
        model.hold_read(&shard, read);
        self.send_returned(host);
        self.mark_dirty(host);
    }

    /// Whether it leads, and has held slots or does not know yet that it has none (C5).
    #[inline]
    pub(crate) fn is_guarded(&self) -> bool {
        self.model.is_guarded(self.raft.term()) && self.is_leader()
    }

    /// Sends back the requests that the model has not kept.
    pub(crate) fn send_returned(&mut self, host: &mut Host) {
        let returned = self.model.take_returned();
        self.send_back(host, returned);
    }

    /// Takes a write of the store itself for which nobody waits.
    pub(crate) fn take_sweep(&mut self, host: &mut Host, times: Times, op: Op) {
        self.take_in_turn(host, times, op, None, NewWrite::own());
    }

    /// Proposes the model's background work, if this replica leads.
    pub(crate) fn work_in_background(
        &mut self,
        host: &mut Host,
        times: Times,
        number: u64,
        steady_ms: u64,
    ) -> Result<(), EngineError> {
        if !self.serves() || self.raft.transferring_to().is_some() {
            return Ok(());
        }
        let tick = Tick {
            number,
            steady_ms,
            version: host.version.in_force(),
            is_out_of_space: self.is_out_of_space(host, &Op::Walked { pass: 0, next: None }, times.wall_ms),
        };
        let (model, shard) = self.lend();
        for op in model.background_work(host, &shard, tick)? {
            self.take_sweep(host, times, op);
        }
        Ok(())
    }

    /// Leaves a read to the model.
    pub(crate) fn adopt_read(&mut self, host: &mut Host, times: Times, read: PendingRead) {
        let (model, shard) = self.lend();
        let returned = model.adopt_read(&shard, times, read);
        self.send_back(host, returned);
        self.mark_dirty(host);
    }

    /// Answers those of them whose time has come.
    pub(crate) fn wake(&mut self, host: &mut Host, times: Times) -> Result<(), EngineError> {
        let (model, shard) = self.lend();
        let returned = model.wake(host, &shard, times)?;
        self.send_back(host, returned);
        Ok(())
    }

    /// Sends back all that is held, because this replica no longer leads.
    pub(crate) fn return_held(&mut self, host: &mut Host) {
        let returned = self.model.return_held();
        self.send_back(host, returned);
    }

    /// Sends back what cannot be held any longer.
    pub(crate) fn end_late_held(&mut self, host: &mut Host, times: Times) {
        let (model, shard) = self.lend();
        let returned = model.return_late(&shard, &host.deadlines, times, host.options.tick_us);
        self.send_back(host, returned);
        self.send_returned(host);
        let counts = self.model.take_hold_counts();
        host.counters.holds += counts.begun;
        host.counters.holds_timed_out += counts.timed_out;
        host.counters.requests_parked += counts.parked;
    }

    fn send_back(&mut self, host: &mut Host, returned: Vec<Returned>) {
        for request in returned {
            match request {
                Returned::Answered(waiter, answer) => host.answer(waiter, Outcome::Done(answer)),
                Returned::Panicked(waiter, panic) => {
                    host.note_panic(panic);
                    host.answer(waiter, Outcome::Done(Answer::Error(CommandError::Internal)));
                }
                Returned::Read(read) => self.retry_read(host, read),
                Returned::LateWrite(write) if write.request.is_none() => {
                    // After Busy it is sent again, and may be on its way at its deadline, which makes it UNKNOWN.
                    let outcome = if host.knows(Feature::CrossShard) {
                        Outcome::Late { silent: None }
                    } else {
                        Outcome::Busy
                    };
                    host.answer(write.waiter, outcome)
                }
                Returned::Unparked(write) if write.request.is_none() => {
                    host.answer(write.waiter, Outcome::Busy)
                }
                Returned::Write(write) | Returned::LateWrite(write) | Returned::Unparked(write) => {
                    self.refused(host, write, &ProposeError::NotLeader { leader: None });
                }
            }
        }
    }
}

//! How a leader here takes requests.

use quorate_model_common::Budgeted;
use quorate_proto::{Answer, ForwardBody, Op, Outcome, Query, Session, SessionWrite};
use quorate_raft::Index;
use quorate_storage::engine::EngineError;

use super::Store;
use super::read_jobs::line_of;
use super::read_lines::Reader;
use crate::api::{ClientOutcome, ClientRequest, Refusal};
use crate::error::StoreError;
use crate::host::pending_actions::RequestEvent;
use crate::membership::manage::manage;
use crate::model::{self, Admission, Context, Model, Served};
use crate::pending::jobs::JobKind;
use crate::pending::routed::Room;
use crate::pending::waiters::{Line, NewWrite, PendingRead, Waiter};
use crate::requests::ForLeader;
use crate::time::Times;

impl Store {
    /// A replica's model, and what it needs to serve a request.
    #[inline]
    pub(super) fn lend(&mut self, times: Times, at: usize) -> (&mut Model, Context<'_>) {
        let (model, shard) = self.shards[at].lend();
        let context = Context {
            shard,
            times,
            cluster_version: self.host.version.in_force(),
            engine: &*self.host.engine,
            services: &mut self.services,
            machine: self.control.machine(),
        };
        (model, context)
    }

    /// Takes a request of a client of this node.
    pub(super) fn client(&mut self, times: Times, request: ClientRequest) -> Result<(), StoreError> {
        if let Some(served) = self.services.serve_here(&request.body, times.mono_us) {
            let deadline_us = times.mono_us.saturating_add(u64::from(request.timeout_ms) * 1000);
            self.line_up(times, Line::None, Reader::Here(request.id, deadline_us), served);
            return Ok(());
        }
        match self
            .requests
            .arrive(&mut self.host, &self.shards, times, request, Room::Any)
        {
            Some(request) => self.lead(times, request),
            None => Ok(()),
        }
    }

    /// Takes a request for a shard that this store leads.
    pub(super) fn lead(&mut self, times: Times, request: ForLeader) -> Result<(), StoreError> {
        if self.shards[request.at].model.coordinates(&request.body) {
            self.ask_coordinator(times, request);
            return Ok(());
        }
        let ForLeader {
            at,
            waiter,
            deadline_us,
            in_order,
            body,
            bytes_max,
            session,
            request,
        } = request;
        let write = |waiter, request| NewWrite {
            waiter,
            deadline_us,
            request,
        };
        match body {
            ForwardBody::Write(op) => self.lead_write(times, at, op, session, write(waiter, request)),
            ForwardBody::Manage(command) => {
                let write = write(waiter, request);
                manage(&mut self.host, &mut self.shards, times, at, &command, write)
            }
            ForwardBody::Read(query) => {
                let read = PendingRead {
                    waiter,
                    deadline_us,
                    query,
                    bytes_max,
                    in_order,
                    wall_ms_max: u64::MAX,
                    request,
                };
                if in_order && self.shards[at].model.holds_any() || self.shards[at].stops_read(&read.query) {
                    self.shards[at].hold_read(&mut self.host, read);
                    return Ok(());
                }
                match self.shards[at].take_read(&mut self.host, times, in_order, read) {
                    Some(read) => self.serve_read(times, at, read),
                    None => Ok(()),
                }
            }
        }
    }

    /// Takes a write, unless it is answered at once.
    fn lead_write(
        &mut self,
        times: Times,
        at: usize,
        mut op: Op,
        session: Option<Session>,
        write: NewWrite,
    ) -> Result<(), StoreError> {
        let replica = &mut self.shards[at];
        let host = &mut self.host;
        let session = session.map(|session| SessionWrite {
            session,
            fingerprint: model::fingerprint(&op),
        });
        if let Some(identity) = &session
            && let Some(outcome) = replica.known_outcome(&*host.engine, times, identity, &op)?
        {
            // E9: a replica that was elected in this turn has not yet sent the messages of the first attempt again.
            let (shard, term) = (replica.descriptor().shard, replica.raft.term());
            if replica.is_leader() {
                self.services.pubsub.elected(host, times.mono_us, shard, term);
            }
            self.answer_behind_messages(at, write.waiter, outcome, write.deadline_us);
            return Ok(());
        }
        let (model, context) = self.lend(times, at);
        let admission = model.admit(&context, &mut op);
        let (replica, host) = (&mut self.shards[at], &mut self.host);
        match admission {
            Admission::Now => {}
            Admission::Later => {
                match write.request {
                    Some(request) => host
                        .pending_actions
                        .tell_requests(RequestEvent::NotProposed(request)),
                    None => host.answer(write.waiter, Outcome::Busy),
                }
                return Ok(());
            }
            Admission::Never(reason) => {
                host.answer(write.waiter, Outcome::Done(Answer::Error(reason)));
                return Ok(());
            }
        }
        if replica.is_out_of_space(host, &op, times.wall_ms) {
            host.answer(write.waiter, Outcome::DiskFull);
            return Ok(());
        }
        if op == Op::Flush && replica.is_splitting() {
            self.refuse_flush(write);
            return Ok(());
        }
        self.services.complete(&mut op);
        replica.take_in_turn(host, times, op, session, write);
        Ok(())
    }

    /// A flush is also meant for the slots that a split takes away.
    pub(super) fn refuse_flush(&mut self, write: NewWrite) {
        match write.waiter {
            Waiter::Client(ticket) => self
                .host
                .finish(ticket, ClientOutcome::NotApplied(Refusal::ShardSplit)),
            waiter => self.host.answer(waiter, Outcome::Busy),
        }
    }

    /// Answers the reads whose index is applied.
    pub(super) fn serve_applied(&mut self, times: Times, at: usize) -> Result<(), StoreError> {
        let applied = self.shards[at].applied().index;
        while let Some(reads) = self.shards[at].raft.reads_mut().take_ready(applied) {
            for read in reads {
                self.serve_read(times, at, read)?;
            }
        }
        if !self.read_lines.put_off.is_empty() {
            self.serve_put_off(times)?;
        }
        Ok(())
    }

    /// Answers a read from the applied state.
    pub(super) fn serve_read(
        &mut self,
        times: Times,
        at: usize,
        read: PendingRead,
    ) -> Result<(), StoreError> {
        if self.is_premature(&read) {
            self.return_premature(read);
            return Ok(());
        }
        let descriptor = self.shards[at].descriptor();
        // R2: the shard may have been split since the read came.
        let address = model::address_of_query(&read.query);
        let gone = address.filter(|address| !descriptor.has(address));
        if let Some(address) =
            gone.or_else(|| descriptor.gave_away(|| model::unsplittables::of_query(&read.query)))
        {
            let outcome = self.shards.stale_epoch(at, Some(address));
            self.reroute_read(read, outcome);
            return Ok(());
        }
        let is_behind_job = read.in_order
            && !self.read_lines.is_empty()
            && self
                .read_lines
                .first_of(line_of(descriptor.shard, &read))
                .is_some();
        match self.try_read(times, at, &read)? {
            served if is_behind_job => self.line_up_at_leader(times, at, read, served),
            // It has waited for the removal of an expired key, which may have published an event.
            Served::Done(outcome) if read.wall_ms_max != u64::MAX => {
                self.answer_behind_messages(at, read.waiter, outcome, read.deadline_us);
            }
            Served::Done(outcome) => self.host.answer(read.waiter, outcome),
            Served::TooLong(bytes) => self.defer_read(read, bytes),
            Served::Elsewhere => self.shards[at].retry_read(&mut self.host, read),
            Served::Behind(_) => self.shards[at].hold_read(&mut self.host, read.put_off(times.wall_ms)),
            Served::Adopted => self.shards[at].adopt_read(&mut self.host, times, read),
            Served::After(index, write) => {
                self.propose_for_read(times, at, index, write);
                let reads = self.shards[at].raft.reads_mut();
                reads.wait_for(index, read.put_off(times.wall_ms));
            }
            served @ Served::Job(..) => self.line_up_at_leader(times, at, read, served),
            Served::Reading(_) => unreachable!("it was tried"),
        }
        Ok(())
    }

    /// Has the model serve a read, within the budget (J1).
    #[inline(always)]
    pub(super) fn try_read(
        &mut self,
        times: Times,
        at: usize,
        read: &PendingRead,
    ) -> Result<Served, EngineError> {
        if matches!(read.query, Query::Barrier | Query::ReadIndex) {
            let answer = match read.query {
                Query::ReadIndex => Answer::ReadIndex(self.shards[at].give_read_index(times)),
                _ => Answer::Ok,
            };
            return Ok(Served::Done(Outcome::Done(answer)));
        }
        let rows = self.host.allowance.rows();
        let (model, mut context) = self.lend(times, at);
        let view = Budgeted::new(context.engine, rows);
        let mut served = model.serve(&mut context, &view, read);
        if served.as_ref().is_err_and(EngineError::is_postponed) {
            served = Ok(Served::Job(model.reading(&context, read), JobKind::after(&view)));
        }
        let used = rows - view.left();
        self.host.allowance.spend(used);
        match served {
            Ok(Served::Reading(reading)) => self.try_reading(times, at, read, reading),
            Err(error) => self.host.fail_read(error),
            served => served,
        }
    }

    /// Proposes the write of a [`Served::After`].
    pub(super) fn propose_for_read(&mut self, times: Times, at: usize, index: Index, write: Option<Box<Op>>) {
        if let Some(op) = write {
            let taken = self.shards[at].take_own_write(&mut self.host, times, *op);
            assert_eq!(taken, index, "a read waits for the write that it has caused");
        }
    }

    /// Whether an earlier request of its connection has come back (rule 5 of `ordering_queues`).
    #[inline]
    pub(super) fn is_premature(&self, read: &PendingRead) -> bool {
        let request = read.request.as_deref();
        request.is_some_and(|routed| self.requests.is_premature(routed))
    }

    pub(super) fn return_premature(&mut self, read: PendingRead) {
        let routed = read
            .request
            .expect("only a read of a client of this worker can be premature");
        self.requests.return_premature(&mut self.host, *routed, 0);
    }

    /// Has a read made again.
    pub(super) fn return_read(&mut self, read: PendingRead) {
        match read.request {
            // At once, so that the next read of its ordering queue finds it there.
            Some(routed) => self.requests.not_proposed(*routed),
            None => self.host.answer(read.waiter, Outcome::Busy),
        }
    }

    /// The read's slot belongs to another shard by now, which `outcome` names.
    fn reroute_read(&mut self, read: PendingRead, outcome: Outcome) {
        match read.request {
            Some(routed) => self.host.pending_actions.tell_requests(RequestEvent::Moved {
                routed,
                reported: Vec::new(),
                by: self.host.id(),
            }),
            None => self.host.answer(read.waiter, outcome),
        }
    }
}

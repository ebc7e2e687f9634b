//! The entry point of requests at a shard's leader.
//!
//! Once it is admitted (see `admission`), a write is checked against its exactly-once session, the model's
//! admission rules and the free disk space, and then goes to the replica to be proposed. A read is confirmed
//! by the lease or a read index, and then served. Either may first have to wait in the shard's *model*, the
//! code that gives its commands their meaning. `in_order` says that earlier requests of the same connection
//! may still be under way. A `Waiter` says who gets a request's outcome.
//!
//! Codes such as E9 name rules in `docs/internals/rules.md`.

use quorate_proto::{
    Answer, CoordinatorReason, ForwardBody, Op, Outcome, Query, Session, SessionWrite, continuation,
    properties,
};

use super::reader::{Reader, Sender};
use super::worker_model::WorkerEvent;
use super::{Store, oracle};
use crate::api::{ClientOutcome, ClientRequest, Target};
use crate::error::StoreError;
use crate::membership::manage::manage;
use crate::model::shard_events::Interception;
use crate::model::{Admission, Served, dispatch};
use crate::pending::cost::Cost;
use crate::pending::deadline::Deadline;
use crate::pending::routed::AnswerLimit;
use crate::pending::waiters::{ForLeader, NewWrite, OrderingQueueId, PendingRead, QueuedWrite};
use crate::pending::waiting::Waiting;
use crate::replica::reads::Follows;
use crate::replica::writes::WriteObstacle;
use crate::time::Times;

impl Store {
    /// Takes a request of a client of this node.
    pub(super) fn client(&mut self, times: Times, mut request: ClientRequest) -> Result<(), StoreError> {
        let deadline = Deadline::new(times.mono_us, request.timeout_ms, request.limit_ms);
        // The fast path: a write without a session may skip routing if this worker leads its shard.
        if let (Target::Slot(slot), ForwardBody::Write(_), None) =
            (request.target, &request.body, request.session)
            && self.write_at_leader(
                times,
                request.id,
                request.stream,
                slot,
                &mut request.body,
                deadline,
            )
        {
            return Ok(());
        }
        // The models' services may intercept a request before it is routed. Those for a hash slot must be
        // cheap, and skip them.
        if !matches!(request.target, Target::Slot(_)) {
            match self.offer_to_services(times, request) {
                Some(passed) => request = passed,
                None => return Ok(()),
            }
        }
        if matches!(request.target, Target::Shard(shard) if self.host.worker().has(shard))
            && let Some(answer) = self.archived_logs.read(&self.host, &self.shards, &request.body)
        {
            self.host.reply(request.id, ClientOutcome::Done(answer));
            return Ok(());
        }
        if let Some(served) = self.serve_here(times, &request.body) {
            self.serve_unrouted(times, Sender::Client(request.id), deadline, served);
            return Ok(());
        }
        self.route(times, request)
    }

    /// Serves a request that needs no routing, because it is invalid or reads from a snapshot that is kept here.
    #[inline]
    pub(super) fn serve_here(&self, times: Times, body: &ForwardBody) -> Option<Served> {
        match continuation::snapshot_of(body) {
            Some(_) => self.worker_model.continue_read(body, times.mono_us),
            None => self.services.serve_here(body, times.mono_us),
        }
    }

    /// Sends a request to its shard's leader, which may be here.
    #[inline(always)]
    pub(super) fn route(&mut self, times: Times, request: ClientRequest) -> Result<(), StoreError> {
        match self
            .requests
            .arrive(&mut self.host, &self.shards, times, request, AnswerLimit::Any)
        {
            Some(request) => self.take_as_leader(times, request),
            None => Ok(()),
        }
    }

    /// Answers a request that needs no replica, after its job if it has one.
    #[cold]
    pub(super) fn serve_unrouted(
        &mut self,
        times: Times,
        sender: Sender,
        deadline: Deadline,
        served: Served,
    ) {
        let reader = Reader::Unrouted {
            sender,
            since_us: times.mono_us,
            deadline,
        };
        let (mut context, queue, _) = self.read_context();
        queue.submit(&mut context, times, reader, served);
    }

    /// Takes a request that was admitted at `cost`.
    pub(super) fn take_admitted(
        &mut self,
        times: Times,
        request: ForLeader,
        cost: Cost,
    ) -> Result<(), StoreError> {
        if properties::is_coordinated(&request.body)
            && self.shards[request.replica_index]
                .descriptor()
                .span
                .is_coordinator()
        {
            return self.ask_coordinator(times, request, cost);
        }
        let ForLeader {
            replica_index,
            waiter,
            deadline,
            client,
            in_order,
            body,
            bytes_max,
            session,
            request,
        } = request;
        let write = |waiter, request| NewWrite {
            waiter,
            deadline,
            client,
            cost,
            request,
        };
        match body {
            ForwardBody::Write(op) => self.lead_write(
                times,
                replica_index,
                in_order,
                op,
                session,
                write(waiter, request),
            ),
            ForwardBody::Manage(command) => {
                let write = write(waiter, request);
                manage(
                    &mut self.host,
                    &mut self.shards,
                    times,
                    replica_index,
                    &command,
                    write,
                )
            }
            ForwardBody::Read(query) => {
                let mut read = PendingRead {
                    waiter,
                    since_us: times.mono_us,
                    deadline,
                    client,
                    query,
                    bytes_max,
                    in_order,
                    is_wait_optional: false,
                    wall_ms_max: u64::MAX,
                    has_awaited_write: false,
                    request,
                };
                let replica = &mut self.shards[replica_index];
                if matches!(read.query, Query::Archive(_)) {
                    replica.take_archive_read(&mut self.host, times, read);
                    return self.serve_applied(times, replica_index);
                }
                if let Query::Oracle(query) = read.query {
                    match oracle::answer(self.control.machine(), replica, times, query) {
                        Ok(answer) => self.host.answer(read.waiter, Outcome::Done(answer)),
                        Err(query) => self.lead_read(
                            times,
                            replica_index,
                            Follows::log_if(in_order),
                            PendingRead { query, ..read },
                        )?,
                    }
                    return Ok(());
                }
                // This asks only about the shard's range, so the model has no reason to make it wait.
                if matches!(read.query, Query::ConfirmMerge(_)) {
                    return self.lead_read(times, replica_index, Follows::log_if(in_order), read);
                }
                let (model, shard) = replica.model_and_state();
                let interception = model.intercepts_read(&shard, &read.query, in_order);
                read.is_wait_optional = interception == Interception::Optional;
                if interception != Interception::No {
                    replica.enqueue(&mut self.host, Waiting::Read(read));
                    return Ok(());
                }
                self.lead_read(times, replica_index, self.followed_by(&read), read)
            }
        }
    }

    /// Which earlier writes a read must wait for, if the shard's model has not intercepted it.
    #[inline]
    fn followed_by(&self, read: &PendingRead) -> Follows {
        if !read.in_order {
            return Follows::Nothing;
        }
        match read.ordering_queue() {
            // The fast path does not record which entries have its writes.
            Some(OrderingQueueId::Here(queue)) if self.requests.has_write_in_flight(queue) => Follows::Log,
            queue => queue.map_or(Follows::Log, Follows::Queue),
        }
    }

    /// Takes a write, unless it is answered at once.
    fn lead_write(
        &mut self,
        times: Times,
        replica_index: usize,
        in_order: bool,
        mut op: Op,
        session: Option<Session>,
        write: NewWrite,
    ) -> Result<(), StoreError> {
        let replica = &mut self.shards[replica_index];
        let host = &mut self.host;
        let session = session.map(|session| SessionWrite {
            session,
            fingerprint: host.models.fingerprint(&op),
        });
        // Some writes record an answer for each key, and those answers are looked up only when the write's
        // entry is applied. So a retry cannot be recognized here. A full disk must not refuse a retry, so the
        // write then goes to the coordinator of cross-shard transactions.
        let is_each = properties::has_answer_per_key(&op);
        if is_each && replica.is_out_of_space(host, &op) {
            host.answer(
                write.waiter.retrying(write.request),
                Outcome::NeedsCoordinator(CoordinatorReason::DiskFull),
            );
            return Ok(());
        }
        // Earlier writes of the connection may yet be returned: if they are queued, if they follow a split or merge, or if a
        // leadership transfer begins before they are proposed. An answer now would overtake them.
        let would_overtake = in_order
            && (replica.has_unproposed() || replica.is_changing_span() || replica.intercepts_write(&op))
            && !replica.lacks_space(host);
        if let Some(identity) = session.as_ref().filter(|_| !is_each && !would_overtake)
            && let Some(outcome) = replica.known_outcome(&*host.engine, times, identity, &op)?
        {
            // A replica that was elected in this turn (event-loop iteration) has not yet re-sent the messages that the
            // first attempt published (E9).
            let shard = replica.descriptor().shard;
            if replica.is_leader() {
                self.tell_worker_model(times, WorkerEvent::Leads(shard))?;
            }
            self.read_context()
                .0
                .answer_after_delivery(shard, write.waiter, outcome, write.deadline);
            return Ok(());
        }
        let admission = dispatch::admit(replica.model_and_state(), self.control.machine(), times, &mut op);
        let (replica, host) = (&mut self.shards[replica_index], &mut self.host);
        match admission {
            Admission::Now => {}
            Admission::Later => {
                host.answer(write.waiter.retrying(write.request), Outcome::Busy);
                return Ok(());
            }
            Admission::Never(reason) => {
                host.answer(write.waiter, Outcome::Done(Answer::Error(reason)));
                return Ok(());
            }
        }
        let must_wait = match replica.obstacle(host, &op) {
            None => false,
            Some(WriteObstacle::Model) => true,
            Some(WriteObstacle::DiskFull) => {
                host.answer(write.waiter, Outcome::DiskFull);
                return Ok(());
            }
            Some(WriteObstacle::SpanChanges) => {
                self.refuse_flush(write);
                return Ok(());
            }
        };
        let is_incomplete = !self.worker_model.complete(host, &mut op);
        if must_wait || is_incomplete {
            let queued = QueuedWrite {
                in_order,
                is_incomplete,
                ..QueuedWrite::new(replica.descriptor(), op, session, write, times.mono_us)
            };
            replica.enqueue(host, Waiting::Write(queued));
        } else {
            replica.take_write(host, times, op, session, write);
        }
        Ok(())
    }

    /// Refuses a flush that raced with a split or merge, because it would miss the slots that move away. The client's
    /// node routes it again.
    pub(super) fn refuse_flush(&mut self, write: NewWrite) {
        self.host
            .answer(write.waiter.retrying(write.request), Outcome::Busy);
    }

    /// Takes a read that the model has not intercepted, or has released.
    #[inline(always)]
    pub(super) fn lead_read(
        &mut self,
        times: Times,
        replica_index: usize,
        follows: Follows,
        read: PendingRead,
    ) -> Result<(), StoreError> {
        if let Some(read) = self.shards[replica_index].take_read(&mut self.host, times, follows, read) {
            let (mut context, queue, _) = self.read_context();
            queue.serve(&mut context, times, replica_index, read)?;
        }
        Ok(())
    }

    /// Serves the reads whose index is applied.
    #[inline(always)]
    pub(super) fn serve_applied(&mut self, times: Times, replica_index: usize) -> Result<(), StoreError> {
        if !self.shards[replica_index].raft.reads().has_confirmed() && !self.read_queue.awaits_entries() {
            return Ok(());
        }
        let (mut context, queue, _) = self.read_context();
        Ok(queue.serve_applied(&mut context, times, replica_index)?)
    }
}
